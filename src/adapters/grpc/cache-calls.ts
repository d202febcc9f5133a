/**
 * The methods of the `Cache` service, which connect gRPC calls to foundation/ports/cache-calls.ts. The server doesn't
 * read a request until the caller has been authenticated.
 *
 * Invariants: a stream handler's `onClose` is called exactly once, and nothing is called after it. A unary call is
 * canceled only if it has no response yet. If a stream has ended and its client doesn't read the queued messages, the
 * connection is closed after `LINGER_MS`.
 */
import { BUFFERS } from '../../foundation/base/index.js';
import type {
  CacheFailure,
  CacheHandler,
  CacheUnaryMethod,
  MessageStream,
  MessageStreamHandler,
  WriteListener,
} from '../../foundation/ports/index.js';
import { readRequest, rejectEmptyRequest, type LogIn, type Method, type ServerCall } from './server-call.js';

/** How long a client has to read the messages that were queued when its call ended. */
const LINGER_MS = 5_000;

/**
 * A slow call is answered shortly before the client's deadline. The margin is `REPLY_RATIO` of the call's timeout, but
 * at most `REPLY_MS_MAX`.
 */
const REPLY_RATIO = 0.1;
const REPLY_MS_MAX = 200;

const UNARY: Readonly<Record<CacheUnaryMethod, true>> = {
  Get: true,
  Set: true,
  Delete: true,
  CompareAndSet: true,
  CompareAndDelete: true,
  Increment: true,
  Touch: true,
  Persist: true,
  Call: true,
  BatchGet: true,
  BatchWrite: true,
  GetShardMap: true,
  OpenSession: true,
};
const CACHE_UNARY_METHODS = Object.keys(UNARY) as readonly CacheUnaryMethod[];

const SERVICE = '/quorate.v1.Cache/';

const STREAM_METHODS = ['Pipeline', 'Watch', 'WatchShardMap'] as const;
type StreamMethod = (typeof STREAM_METHODS)[number];

/** Returns the methods keyed by path. */
export function cacheMethods(logIn: LogIn): [string, Method][] {
  const entry = (name: string, serve: (call: ServerCall, cache: CacheHandler) => void): [string, Method] => [
    SERVICE + name,
    (call) =>
      logIn(call, ({ rejection, cache }) => {
        if (rejection !== null) call.fail(rejection);
        else if (!call.isOver) serve(call, cache);
      }),
  ];
  return [
    ...CACHE_UNARY_METHODS.map((name) => entry(name, (call, cache) => serveUnary(call, cache, name))),
    ...STREAM_METHODS.map((name) => entry(name, (call, cache) => new StreamCall(call, cache).open(name))),
  ];
}

function serveUnary(call: ServerCall, cache: CacheHandler, method: CacheUnaryMethod): void {
  call.lendsMessages = true;
  readRequest(call, call.connection.options.limits.grpcMessageBytesMax, (request) => {
    let hasReply = false;
    const cancel = cache.unary(
      method,
      request,
      timeToReplyMs(call),
      (failure, response, onWritten) => {
        hasReply = true;
        if (failure !== null) call.fail(failure);
        else if (response === null) call.fail({ code: 'INTERNAL', message: 'no response' });
        else call.reply(response, onWritten);
      },
      call.header('traceparent'),
      BUFFERS,
    );
    return () => {
      if (!hasReply) cancel();
    };
  });
}

/**
 * Returns how long the server has to respond: the time until the call's deadline, minus a margin for the response to
 * arrive. Responding early matters because a client resets a call whose deadline passes. After too many resets, the
 * server closes the connection along with all its calls (docs/reference/grpc.md).
 */
function timeToReplyMs({ timeLeftMs }: ServerCall): number {
  return timeLeftMs - Math.min(REPLY_MS_MAX, timeLeftMs * REPLY_RATIO);
}

/**
 * For `Pipeline` and `Watch`, the client streams messages to the handler. For `WatchShardMap`, the client's only
 * message opens the stream.
 */
class StreamCall implements MessageStream, MessageStreamHandler {
  readonly pool = BUFFERS;
  private handler: MessageStreamHandler | null = null;
  private linger: ReturnType<typeof setTimeout> | null = null;

  constructor(
    private readonly call: ServerCall,
    private readonly cache: CacheHandler,
  ) {}

  open(method: StreamMethod): void {
    // Send the headers immediately, so that the client knows that its stream is open.
    this.call.respond();
    this.call.hasOperations = this.call.lendsMessages = method === 'Pipeline';
    if (method === 'Pipeline') this.handler = this.cache.pipeline(this);
    else if (method === 'Watch') this.handler = this.cache.watch(this);
    this.call.listen(this);
  }

  // Called by the `ServerCall`.

  onMessage(bytes: Uint8Array): void {
    if (this.handler === null) this.handler = this.cache.watchShardMap(bytes, this);
    else this.handler.onMessage(bytes);
  }

  onMessagePart(): void {
    this.handler?.onMessagePart?.();
  }

  onHalfClose(): void {
    if (this.handler === null) rejectEmptyRequest(this.call);
    else this.handler.onHalfClose();
  }

  onDrain(): void {
    this.handler?.onDrain();
  }

  onClose(): void {
    if (this.linger !== null) clearTimeout(this.linger);
    this.handler?.onClose();
  }

  // Called by the handler.

  get traceParent(): string {
    return this.call.header('traceparent');
  }

  write(bytes: Uint8Array, onWritten?: WriteListener): boolean {
    return this.call.write(bytes, onWritten);
  }

  bufferedBytes(): number {
    return this.call.queuedBytes;
  }

  pause(): void {
    this.call.pause();
  }

  resume(): void {
    this.call.resume();
  }

  end(failure: CacheFailure | null): void {
    const { call } = this;
    if (call.isOver) return;
    if (call.queuedBytes > 0)
      this.linger = setTimeout(() => call.connection.cutOff('output_limit'), LINGER_MS).unref();
    if (failure === null) call.finish();
    else call.fail(failure);
  }
}
