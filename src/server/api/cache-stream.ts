/**
 * Opens the Cache service's streams from inside the node. The handlers are called from `timers.soon`, so that a broken
 * invariant crashes the node instead of rejecting a promise.
 */
import { BUFFERS, EMPTY_BYTES, type BufferPool } from '../../foundation/base/index.js';
import type {
  CacheFailure,
  CacheHandler,
  MessageStream,
  MessageStreamHandler,
  Timers,
  WriteListener,
} from '../../foundation/ports/index.js';

export interface StreamCaller {
  readonly deps: { readonly timers: Timers };
  readonly session: { readonly cache: CacheHandler; readonly correlationId: string };
  readonly span?: NonNullable<MessageStream['span']> | null;
}

export interface StreamListener {
  /** See `MessageStream.pool`. */
  readonly pool?: BufferPool;
  /** Returns false to pause messages until `resume` is called. Only the result of a pop has `onWritten`. */
  onMessage(bytes: Uint8Array, onWritten?: WriteListener): boolean;
  /** Called when the node ends the stream. */
  onEnd(failure: CacheFailure | null): void;
}

const IDLE: StreamListener = { onMessage: () => true, onEnd: () => undefined };

export type StreamMethod = 'pipeline' | 'watch' | 'watchShardMap';

/** An in-process client of one of the Cache service's streams. `message` is its first request, which it gives back to the pool. */
export class CacheStream {
  private handler: MessageStreamHandler | null = null;
  private isClosed = false;
  /** The size of the message after which the listener paused the stream, or 0. */
  private unreadBytes = 0;
  /** The pops that are on their way to the client. The handler stays open for them, so that a shutdown waits. */
  private deliveryCount = 0;
  private readonly timers: Timers;
  private readonly stream: { -readonly [Name in keyof MessageStream]: MessageStream[Name] };

  constructor(
    { deps, session, span = null }: StreamCaller,
    method: StreamMethod,
    message: Uint8Array | null,
    private listener: StreamListener,
  ) {
    this.timers = deps.timers;
    const stream = (this.stream = {
      span,
      ...(listener.pool && { pool: listener.pool }),
      correlationId: session.correlationId,
      write: (bytes, onWritten) => {
        if (this.isClosed) onWritten?.(false);
        const hasRoom = !this.isClosed && this.listener.onMessage(bytes, onWritten && this.track(onWritten));
        if (!hasRoom && method === 'pipeline') this.unreadBytes = bytes.length;
        return hasRoom;
      },
      bufferedBytes: () => this.unreadBytes,
      pause: () => undefined,
      resume: () => undefined,
      end: (failure) => {
        if (!this.isClosed) this.listener.onEnd(failure);
        this.close();
      },
    });
    this.timers.soon(() => {
      if (method === 'watchShardMap') this.handler = session.cache[method](message ?? EMPTY_BYTES, stream);
      else {
        this.handler = session.cache[method](stream);
        if (message === null) return;
        this.handler.onMessage(message);
        BUFFERS.give(message);
      }
    });
  }

  mayServe({ pool }: StreamListener): boolean {
    return !this.isClosed && pool === this.stream.pool;
  }

  /** Sends another request's first message. The stream must be idle, have the same login, and `mayServe` the listener. */
  reuse({ session, span = null }: StreamCaller, message: Uint8Array, listener: StreamListener): void {
    this.listener = listener;
    this.stream.span = span;
    this.stream.correlationId = session.correlationId;
    this.timers.soon(() => {
      if (!this.isClosed) this.handler?.onMessage(message);
      BUFFERS.give(message);
    });
  }

  /** Lets go of the finished request, so that its memory isn't kept until `reuse`. */
  idle(): void {
    this.listener = IDLE;
    this.stream.span = null;
  }

  /** Lets the node end an idle stream. Unlike `close`, this takes effect before a login that ends in the same event. */
  finish(): void {
    if (!this.isClosed) this.handler?.onHalfClose();
  }

  send(message: Uint8Array): void {
    this.timers.soon(() => void (this.isClosed || this.handler?.onMessage(message)));
  }

  resume(): void {
    this.unreadBytes = 0;
    this.timers.soon(() => void (this.isClosed || this.handler?.onDrain()));
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.closeHandlerIfDone();
  }

  private track(onWritten: WriteListener): WriteListener {
    this.deliveryCount++;
    return (isWritten) => {
      onWritten(isWritten);
      this.deliveryCount--;
      this.closeHandlerIfDone();
    };
  }

  private closeHandlerIfDone(): void {
    if (this.isClosed && this.deliveryCount === 0) this.timers.soon(() => this.handler?.onClose());
  }
}
