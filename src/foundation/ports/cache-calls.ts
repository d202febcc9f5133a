/**
 * The server side of the `Cache` service in proto/quorate/v1/cache.proto. It is called over gRPC in production and
 * directly in the simulator. Messages are passed as bytes, which foundation/cache-codec encodes and decodes. Calls on
 * one connection arrive in the order in which they were sent.
 */
import type { BufferPool, ErrorReason } from '../base/index.js';
import type { Span } from './tracing.js';

export type CacheUnaryMethod =
  | 'Get'
  | 'Set'
  | 'Delete'
  | 'CompareAndSet'
  | 'CompareAndDelete'
  | 'Increment'
  | 'Touch'
  | 'Persist'
  | 'Call'
  | 'BatchGet'
  | 'BatchWrite'
  | 'GetShardMap'
  | 'OpenSession';

export interface CacheFailure {
  readonly code: ErrorReason;
  readonly message: string;
  /** As in the `Error` message of cache.proto: a value that isn't known is 0 or empty. */
  readonly details: {
    readonly shard: number;
    readonly leaderNode: number;
    readonly leaderAddress: string;
    readonly mapVersion: number;
  };
}

/**
 * Called exactly once: with true when the operating system has accepted a whole response, or with false if that will
 * never happen.
 */
export type WriteListener = (isWritten: boolean) => void;

/** A stream of messages to one client. */
export interface MessageStream {
  /**
   * The request's tracing span, or null if the request isn't traced. The field is undefined unless all of the stream's
   * operations belong to one request, as they do in the HTTP API.
   */
  readonly span?: Span | null;
  /** The correlation id of the request that `span` describes. */
  readonly correlationId?: string;
  /** The gRPC call's `traceparent` metadata. */
  readonly traceParent?: string;
  /** If set, messages may be in this pool's buffers, because `write` holds or copies them. */
  readonly pool?: BufferPool;
  /**
   * Queues one message, which must not be modified afterward. Returns false if the queue is full, in which case the
   * caller must wait for `onDrain`.
   */
  write(bytes: Uint8Array, onWritten?: WriteListener): boolean;
  /** Returns the number of queued bytes. */
  bufferedBytes(): number;
  /** Stops reading from the client, which applies backpressure to its writes. */
  pause(): void;
  resume(): void;
  /** Finishes the call once all queued messages have been sent, with `failure` as its status. */
  end(failure: CacheFailure | null): void;
}

export interface MessageStreamHandler {
  /** Receives one message, which never changes. A `pipeline` holds it to keep it, and any other handler owns it. */
  onMessage(bytes: Uint8Array): void;
  /** Bytes have arrived that `onMessage` can't be called with yet. */
  onMessagePart?(): void;
  onDrain(): void;
  /** The client has finished sending messages but is still waiting for replies. */
  onHalfClose(): void;
  /** The call has finished, failed, timed out or been canceled. This is always the last callback, and runs once. */
  onClose(): void;
}

export interface CacheHandler {
  /**
   * Handles one unary call. `deadlineMs` is the time until the gRPC deadline, or Infinity if there is none.
   * `traceParent` is the call's `traceparent` metadata. Returns a function to call if the client cancels. `reply` is
   * called exactly once unless the call is canceled first. `request` is only lent. With a `pool`, so is the response.
   */
  unary(
    method: CacheUnaryMethod,
    request: Uint8Array,
    deadlineMs: number,
    reply: (failure: CacheFailure | null, response: Uint8Array | null, onWritten?: WriteListener) => void,
    traceParent?: string,
    pool?: BufferPool,
  ): () => void;
  pipeline(stream: MessageStream): MessageStreamHandler;
  watch(stream: MessageStream): MessageStreamHandler;
  /** `request` is the only message that the client sends. */
  watchShardMap(request: Uint8Array, stream: MessageStream): MessageStreamHandler;
}
