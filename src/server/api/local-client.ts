/** The ports of an SDK client that runs inside a node. */
import { EMPTY_BYTES, QuorateError } from '../../foundation/base/index.js';
import type { ClientStream, ClientStreamHandler, ClientTransport } from '../../foundation/ports/index.js';
import { CacheStream, type StreamCaller, type StreamMethod } from './cache-stream.js';

/** A stub for the SDK's value formats. Operations work with raw bytes, so they never encode or decode values. */
const unused = (): never => {
  throw new QuorateError('INTERNAL', 'operations do not support value formats');
};
const NO_FORMAT = { encode: unused, decode: unused };
export const NO_FORMATS = {
  structured: NO_FORMAT,
  msgpack: NO_FORMAT,
  deflate: unused,
  inflate: unused,
  areEqual: unused,
};

/**
 * The SDK's transport for an operation. Requests for any address go to this node, which serves any key and uses the caller's
 * login. No flow control is needed, because an operation waits for the response to each batch.
 */
export function localTransport(caller: StreamCaller): ClientTransport {
  const streams = new Set<CacheStream>();
  const open = (method: StreamMethod, handler: ClientStreamHandler): ClientStream => {
    caller.deps.timers.soon(() => void (streams.has(stream) && handler.onOpen()));
    const stream = new CacheStream(caller, method, method === 'watchShardMap' ? EMPTY_BYTES : null, {
      onMessage(bytes) {
        handler.onMessage(bytes);
        return true;
      },
      onEnd(failure) {
        streams.delete(stream);
        handler.onEnd(failure ?? { code: 'UNAVAILABLE', message: 'the node closed the stream' });
      },
    });
    streams.add(stream);
    return {
      write(bytes) {
        stream.send(bytes);
        return true;
      },
      close() {
        streams.delete(stream);
        stream.close();
      },
    };
  };
  return {
    openPipeline: (_address, handler) => open('pipeline', handler),
    openWatch: (_address, handler) => open('watch', handler),
    watchShardMap: (_address, handler) => open('watchShardMap', handler),
    close() {
      for (const stream of streams) stream.close();
      streams.clear();
    },
  };
}
