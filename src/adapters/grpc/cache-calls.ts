/**
 * The methods of the service `Cache`: connects their calls with ports/cache-calls.ts. A request is read only once its
 * call has a login.
 *
 * Invariants: `onClose` of a stream's handler is called exactly once, and nothing after it. A unary call is cancelled only
 * if it has no answer. If a stream has ended, and its client does not read what is queued, the connection is closed after
 * `LINGER_MS`.
 */
import { status } from '@grpc/grpc-js';
import { ERROR_REASONS } from '../../base/index.js';
import type {
  CacheFailure,
  CacheHandler,
  CacheUnaryMethod,
  MessageStream,
  MessageStreamHandler,
} from '../../ports/index.js';
import { toBuffer } from '../tcp/buffers.js';
import { readRequest, refuseEmptyRequest, type LogIn, type Method, type ServerCall } from './server-call.js';

/** Trailer with the encoded `Error`; gRPC demands `-bin` at the end of names whose values are bytes. */
const ERROR_KEY = 'quorate-error-bin';
/** How long a client may take to read what was queued when its call ended. */
const LINGER_MS = 5_000;

/**
 * A late call is answered this share of its time before the client's deadline, and at most this many
 * milliseconds.
 */
const ANSWER_RATIO = 0.1;
const ANSWER_MS_MAX = 200;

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

/** Returns the methods by their paths. */
export function cacheMethods(logIn: LogIn): [string, Method][] {
  const entry = (name: string, serve: (call: ServerCall, cache: CacheHandler) => void): [string, Method] => [
    SERVICE + name,
    (call) =>
      logIn(call, ({ refusal, cache }) => {
        if (refusal !== null) fail(call, refusal);
        else if (!call.isOver) serve(call, cache);
      }),
  ];
  return [
    ...CACHE_UNARY_METHODS.map((name) => entry(name, (call, cache) => serveUnary(call, cache, name))),
    ...STREAM_METHODS.map((name) => entry(name, (call, cache) => new StreamCall(call, cache).open(name))),
  ];
}

function serveUnary(call: ServerCall, cache: CacheHandler, method: CacheUnaryMethod): void {
  readRequest(call, call.connection.options.messageBytesMax, (request) => {
    let isAnswered = false;
    const cancel = cache.unary(
      method,
      request,
      timeToAnswerMs(call),
      (failure, response) => {
        isAnswered = true;
        if (failure !== null) fail(call, failure);
        else if (response === null) call.finish(status.INTERNAL, 'no answer');
        else call.answer(response);
      },
      call.header('traceparent'),
    );
    return () => {
      if (!isAnswered) cancel();
    };
  });
}

/**
 * The time until the call's deadline, less what the answer needs to arrive. A client whose deadline passes
 * resets the call, and a connection is closed with all its calls after too many resets (docs/reference/grpc.md).
 */
function timeToAnswerMs({ timeLeftMs }: ServerCall): number {
  return timeLeftMs - Math.min(ANSWER_MS_MAX, timeLeftMs * ANSWER_RATIO);
}

function fail(call: ServerCall, { code, message, details }: CacheFailure): void {
  call.finish(status[ERROR_REASONS[code].grpc], message, [ERROR_KEY, toBuffer(details)]);
}

/**
 * With `Pipeline` and `Watch` the client sends a stream of messages to the handler; with `WatchShardMap` its only
 * message opens the stream.
 */
class StreamCall implements MessageStream, MessageStreamHandler {
  private handler: MessageStreamHandler | null = null;
  private linger: ReturnType<typeof setTimeout> | null = null;

  constructor(
    private readonly call: ServerCall,
    private readonly cache: CacheHandler,
  ) {}

  open(method: StreamMethod): void {
    // The headers are sent at once, so that the client knows that its stream is open.
    this.call.respond();
    if (method === 'Pipeline') this.handler = this.cache.pipeline(this);
    else if (method === 'Watch') this.handler = this.cache.watch(this);
    this.call.listen(this);
  }

  // Called by the call.

  onMessage(bytes: Uint8Array): void {
    if (this.handler === null) this.handler = this.cache.watchShardMap(bytes, this);
    else this.handler.onMessage(bytes);
  }

  onHalfClose(): void {
    if (this.handler === null) refuseEmptyRequest(this.call);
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

  get remoteAddress(): string {
    return this.call.connection.caller.address;
  }

  get traceParent(): string {
    return this.call.header('traceparent');
  }

  write(bytes: Uint8Array): boolean {
    return this.call.write(bytes);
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
    if (failure === null) call.finish(status.OK, '');
    else fail(call, failure);
  }
}
