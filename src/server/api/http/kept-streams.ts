/** Each connection keeps one Pipeline stream between its requests, because opening one costs more than a small request. */
import type { Login } from '../../access/index.js';
import type { Caller as Connection } from '../../../foundation/ports/index.js';
import { CacheStream, type StreamListener } from '../cache-stream.js';
import type { RouteCall } from './route.js';

type Request = Pick<RouteCall, 'deps' | 'session' | 'request'> & Partial<Pick<RouteCall, 'span'>>;

class KeptStream {
  stream: CacheStream | null = null;
  login: Login | null = null;
  isConnectionClosed = false;

  constructor(connection: Connection) {
    connection.onClose(() => {
      this.isConnectionClosed = true;
      this.stream?.finish();
    });
  }
}

const KEPT = new WeakMap<Connection, KeptStream>();

function keptFor({ request }: Request): KeptStream {
  return KEPT.getOrInsertComputed(request.caller, (connection) => new KeptStream(connection));
}

/** Sends the message on a stream that nothing else uses. */
export function takeStream(request: Request, message: Uint8Array, listener: StreamListener): CacheStream {
  const kept = keptFor(request);
  const { stream } = kept;
  if (stream?.mayServe(listener) !== true || kept.login !== request.session.login)
    return new CacheStream(request, 'pipeline', message, listener);
  kept.stream = null;
  stream.reuse(request, message, listener);
  return stream;
}

/** Call this instead of `close`, once all of the stream's operations have their results. */
export function keepStream(request: Request, stream: CacheStream): void {
  const kept = keptFor(request);
  if (kept.isConnectionClosed) return stream.close();
  kept.stream?.finish();
  kept.stream = stream;
  kept.login = request.session.login;
  stream.idle();
}
