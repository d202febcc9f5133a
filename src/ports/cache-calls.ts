/**
 * The service `Cache` of proto/quorate/v1/cache.proto, as the server implements it: called over gRPC in
 * production, directly in the simulator. Messages are bytes, which codec/cache reads and writes. Calls of one
 * connection arrive in the order in which they were sent.
 */
import type { ErrorReason } from '../base/index.js';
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
  | 'BatchGet'
  | 'BatchWrite'
  | 'GetShardMap'
  | 'OpenSession';

/** `details`: an encoded `Error`, which is sent as the trailer `quorate-error-bin`. */
export interface CacheFailure {
  readonly code: ErrorReason;
  readonly message: string;
  readonly details: Uint8Array;
}

/** A stream of messages to one client. */
export interface MessageStream {
  readonly remoteAddress: string;
  /** Present if all operations of the stream belong to one request, as with the HTTP API: its span, or null without one. */
  readonly span?: Span | null;
  /** The id of that request. */
  readonly correlationId?: string;
  /** The metadata of that name of a gRPC call. */
  readonly traceParent?: string;
  /**
   * Queues one message; the bytes must not be changed afterwards. Returns false when the queue is full: the
   * caller has to wait for `onDrain`.
   */
  write(bytes: Uint8Array): boolean;
  /** Queued bytes. */
  bufferedBytes(): number;
  /** Stops reading from the client, whose writes then have to wait. */
  pause(): void;
  resume(): void;
  /** Ends the call once everything queued was sent, with the failure as its status. */
  end(failure: CacheFailure | null): void;
}

export interface MessageStreamHandler {
  /** One message; the bytes belong to the callee. */
  onMessage(bytes: Uint8Array): void;
  onDrain(): void;
  /** The client sends no more messages, and still waits for answers. */
  onHalfClose(): void;
  /** The call was cancelled, has expired, broken or ended. Called once; nothing follows. */
  onClose(): void;
}

export interface CacheHandler {
  /**
   * Answers one call. `deadlineMs`: time until the gRPC deadline; Infinity without one. `answer` is called
   * once, unless the returned function was called before, which means that the client has cancelled the call.
   * `traceParent`: the call's metadata of that name.
   */
  unary(
    method: CacheUnaryMethod,
    request: Uint8Array,
    deadlineMs: number,
    answer: (failure: CacheFailure | null, response: Uint8Array | null) => void,
    traceParent?: string,
  ): () => void;
  pipeline(stream: MessageStream): MessageStreamHandler;
  watch(stream: MessageStream): MessageStreamHandler;
  /** `request`: the only message of the client. */
  watchShardMap(request: Uint8Array, stream: MessageStream): MessageStreamHandler;
}
