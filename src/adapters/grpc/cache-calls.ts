/**
 * Connects calls of the service `Cache` in grpc-js with ports/calls/cache-calls.ts. An interceptor takes them from
 * the library, below its stream objects. Those would read up to sixteen messages ahead of a handler that
 * paused, and cost an object stream per call. Here one message is read at a time, and bytes stay bytes.
 *
 * Invariants: `onClose` of a handler (the cancel function of a unary call) is called exactly once, and nothing
 * after it. If a call has ended, and its client does not read what is queued, the connection is closed after
 * `LINGER_MS`.
 */
import { Metadata, ServerInterceptingCall, status } from '@grpc/grpc-js';
import type { ServerInterceptingCallInterface } from '@grpc/grpc-js';
import { ERROR_REASONS } from '../../base/index.js';
import type {
  CacheFailure,
  CacheHandler,
  CacheUnaryMethod,
  CallHandlers,
  MessageStream,
  MessageStreamHandler,
} from '../../ports/index.js';
import type { OutputLedger } from './connections.js';
import { plainBytes, toBuffer } from '../tcp/buffers.js';

/** Trailer with the encoded `Error`; gRPC demands `-bin` at the end of names whose values are bytes. */
const ERROR_KEY = 'quorate-error-bin';
/** Above this number of queued bytes `write` returns false; `onDrain` is called when it has fallen below. */
const HIGH_WATER_BYTES = 64 * 1024;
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
  BatchGet: true,
  BatchWrite: true,
  GetShardMap: true,
  OpenSession: true,
};
export const CACHE_UNARY_METHODS = Object.keys(UNARY) as readonly CacheUnaryMethod[];

const SERVICE = '/quorate.v1.Cache/';

/** Every path of the service, and whether its requests and responses are streams. */
export const CACHE_PATHS: readonly {
  readonly path: string;
  readonly type: 'unary' | 'bidi' | 'serverStream';
}[] = [
  ...CACHE_UNARY_METHODS.map((method) => ({ path: SERVICE + method, type: 'unary' as const })),
  { path: `${SERVICE}Pipeline`, type: 'bidi' },
  { path: `${SERVICE}Watch`, type: 'bidi' },
  { path: `${SERVICE}WatchShardMap`, type: 'serverStream' },
];

/** Finds the handlers for a call by its connection and metadata. `done` is not called if the connection is closed. */
export type LogIn = (peer: string, metadata: Metadata, done: (handlers: CallHandlers) => void) => void;

/** Returns null if the path does not belong to this service. */
export function interceptCacheCall(
  path: string,
  base: ServerInterceptingCallInterface,
  logIn: LogIn,
  output: OutputLedger,
): ServerInterceptingCall | null {
  if (!path.startsWith(SERVICE)) return null;
  const method = path.slice(SERVICE.length);
  if (Object.hasOwn(UNARY, method)) return new UnaryCall(base, output, logIn, method as CacheUnaryMethod);
  return method === 'Pipeline' || method === 'Watch' || method === 'WatchShardMap'
    ? new StreamCall(base, output, logIn, method)
    : null;
}

/**
 * The time until the call's deadline, less what the answer needs to arrive. A client whose deadline passes
 * resets the call, and HTTP/2 closes a connection with all its calls after some thousand resets (docs/grpc.md).
 */
function timeLeftMs(base: ServerInterceptingCallInterface): number {
  const deadline = base.getDeadline();
  const endMs = typeof deadline === 'number' ? deadline : deadline.getTime();
  if (endMs === Infinity) return Infinity;
  const leftMs = Math.max(0, endMs - Date.now());
  return leftMs - Math.min(ANSWER_MS_MAX, leftMs * ANSWER_RATIO);
}

function sendFailure(base: ServerInterceptingCallInterface, failure: CacheFailure): void {
  const metadata = new Metadata();
  metadata.set(ERROR_KEY, toBuffer(failure.details));
  const code = status[ERROR_REASONS[failure.code].grpc];
  base.sendStatus({ code, details: failure.message, metadata });
}

class UnaryCall extends ServerInterceptingCall {
  private cancel: (() => void) | null = null;
  private state: 'waiting' | 'asked' | 'over' = 'waiting';
  private handler: CacheHandler | null = null;
  private unsentBytes = 0;
  private readonly peer: string;

  constructor(
    private readonly base: ServerInterceptingCallInterface,
    private readonly output: OutputLedger,
    private readonly logIn: LogIn,
    private readonly method: CacheUnaryMethod,
  ) {
    super(base);
    this.peer = base.getPeer();
  }

  override start(): void {
    this.base.start(this);
  }

  // Called by the library.

  onReceiveMetadata(metadata: Metadata): void {
    this.logIn(this.peer, metadata, ({ refusal, cache }) => {
      this.handler = cache;
      if (refusal !== null) this.answer(refusal, null);
      else if (this.state === 'waiting') this.base.startRead();
    });
  }

  onReceiveMessage(message: Buffer): void {
    if (this.state !== 'waiting' || this.handler === null) return; // a unary call has one message
    this.state = 'asked';
    const cancel = this.handler.unary(
      this.method,
      plainBytes(message),
      timeLeftMs(this.base),
      (failure, response) => this.answer(failure, response),
    );
    if (this.state === 'asked') this.cancel = cancel;
  }

  onReceiveHalfClose(): void {
    if (this.state !== 'waiting') return;
    this.state = 'over';
    this.base.sendStatus({ code: status.INVALID_ARGUMENT, details: 'the call has no request' });
  }

  onCancel(): void {
    releaseLater(this.output, this.peer, this.unsentBytes);
    this.unsentBytes = 0;
    if (this.state === 'over') return;
    this.state = 'over';
    const { cancel } = this;
    this.cancel = null;
    cancel?.();
  }

  private answer(failure: CacheFailure | null, response: Uint8Array | null): void {
    if (this.state === 'over') return;
    this.state = 'over';
    this.cancel = null;
    if (failure !== null) sendFailure(this.base, failure);
    else if (response === null) this.base.sendStatus({ code: status.INTERNAL, details: 'no answer' });
    else this.send(response);
  }

  private send(response: Uint8Array): void {
    this.unsentBytes = response.length;
    this.output.queued(this.peer, response.length);
    this.base.sendMessage(toBuffer(response), () => {
      this.output.released(this.peer, this.unsentBytes);
      this.unsentBytes = 0;
    });
    this.base.sendStatus({ code: status.OK, details: '' });
  }
}

/**
 * After a call has ended, it is unknown whether its queued bytes were dropped (the client cancelled) or still
 * wait (the client does not read). So they are counted for a while longer.
 */
function releaseLater(output: OutputLedger, peer: string, bytes: number): void {
  if (bytes > 0) setTimeout(() => output.released(peer, bytes), LINGER_MS).unref();
}

/**
 * With `Pipeline` and `Watch` the client sends a stream of messages to the handler; with `WatchShardMap` its only
 * message opens the stream.
 */
class StreamCall extends ServerInterceptingCall implements MessageStream {
  readonly remoteAddress: string;
  private handler: MessageStreamHandler | null = null;
  private cache: CacheHandler | null = null;
  private bufferedCount = 0;
  private isFull = false;
  private isReading = true;
  /** A message was requested from the library, and has not come. */
  private isAwaiting = false;
  private hasEnded = false;
  private isClosed = false;
  private linger: ReturnType<typeof setTimeout> | null = null;

  constructor(
    private readonly base: ServerInterceptingCallInterface,
    private readonly output: OutputLedger,
    private readonly logIn: LogIn,
    private readonly method: 'Pipeline' | 'Watch' | 'WatchShardMap',
  ) {
    super(base);
    this.remoteAddress = base.getPeer();
  }

  override start(): void {
    this.base.start(this);
  }

  // Called by the library.

  onReceiveMetadata(metadata: Metadata): void {
    this.logIn(this.remoteAddress, metadata, ({ refusal, cache }) => {
      if (this.isClosed || refusal !== null) return this.end(refusal);
      this.cache = cache;
      // The headers are sent at once, so that the client knows that its stream is open.
      this.base.sendMetadata(new Metadata());
      if (this.method === 'Pipeline') this.handler = cache.pipeline(this);
      else if (this.method === 'Watch') this.handler = cache.watch(this);
      this.read();
    });
  }

  onReceiveMessage(message: Buffer): void {
    this.isAwaiting = false;
    if (this.hasEnded || this.isClosed) return;
    const bytes = plainBytes(message);
    if (this.method !== 'WatchShardMap') this.handler?.onMessage(bytes);
    else this.handler ??= this.cache?.watchShardMap(bytes, this) ?? null;
    this.read();
  }

  onReceiveHalfClose(): void {
    this.isAwaiting = false;
    if (this.hasEnded || this.isClosed) return;
    if (this.handler !== null) this.handler.onHalfClose();
    else {
      this.hasEnded = true;
      this.base.sendStatus({ code: status.INVALID_ARGUMENT, details: 'the call has no request' });
    }
  }

  onCancel(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    if (this.linger !== null) clearTimeout(this.linger);
    releaseLater(this.output, this.remoteAddress, this.bufferedCount);
    this.handler?.onClose();
  }

  private read(): void {
    if (!this.isReading || this.isAwaiting || this.hasEnded || this.isClosed) return;
    this.isAwaiting = true;
    this.base.startRead();
  }

  // MessageStream.

  write(bytes: Uint8Array): boolean {
    if (this.hasEnded || this.isClosed) return false;
    this.bufferedCount += bytes.length;
    this.output.queued(this.remoteAddress, bytes.length);
    this.base.sendMessage(toBuffer(bytes), () => this.sent(bytes.length));
    this.isFull = this.bufferedCount > HIGH_WATER_BYTES;
    return !this.isFull;
  }

  bufferedBytes(): number {
    return this.bufferedCount;
  }

  private sent(bytes: number): void {
    if (this.isClosed) return;
    this.bufferedCount -= bytes;
    this.output.released(this.remoteAddress, bytes);
    if (!this.isFull || this.bufferedCount > HIGH_WATER_BYTES) return;
    this.isFull = false;
    if (!this.hasEnded) this.handler?.onDrain();
  }

  pause(): void {
    this.isReading = false;
  }

  resume(): void {
    this.isReading = true;
    this.read();
  }

  end(failure: CacheFailure | null): void {
    if (this.hasEnded || this.isClosed) return;
    this.hasEnded = true;
    this.linger = setTimeout(() => this.output.cut(this.remoteAddress), LINGER_MS);
    this.linger.unref();
    if (failure === null) this.base.sendStatus({ code: status.OK, details: '' });
    else sendFailure(this.base, failure);
  }
}
