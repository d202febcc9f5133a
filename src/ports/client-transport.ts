/**
 * The SDK's connections to nodes: gRPC in production, a simulated network in the simulator. Messages are
 * encoded messages of proto/quorate/v1/cache.proto (codec/cache). Handlers are never called from within a call
 * of the SDK.
 */
import type { ErrorReason } from '../base/index.js';

/** What a client logs in with: a user and its password, or a token. */
export interface LoginOptions {
  /** Default: `default`, or the user of the token. */
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  readonly token?: string | undefined;
}

/** Why a stream ended. `UNAVAILABLE`: there was no connection, or it broke. */
export interface TransportFailure {
  readonly code: ErrorReason;
  readonly message: string;
}

export interface ClientStreamHandler {
  /**
   * The node has accepted the stream. Called once and first, unless `onEnd` comes before. A caller that writes
   * nothing before this call knows in that case that nothing was sent.
   */
  onOpen(): void;
  /** One whole message; the bytes belong to the callee. */
  onMessage(bytes: Uint8Array): void;
  /** The stream takes more messages, after `write` returned false. */
  onDrain(): void;
  /** Called once; nothing follows. The outcome of messages without an answer is unknown. */
  onEnd(failure: TransportFailure): void;
}

export interface ClientStream {
  /**
   * Sends one message; the bytes must not be changed afterwards. Returns false when the caller has to wait for
   * `onDrain` before it sends more.
   */
  write(bytes: Uint8Array): boolean;
  /** Ends the stream; `onEnd` is not called. */
  close(): void;
}

export interface ClientTransport {
  /** Opens `Cache.Pipeline` at HOST:PORT. Messages can be written at once, and wait for the connection. */
  openPipeline(address: string, handler: ClientStreamHandler): ClientStream;
  /** Opens `Cache.Watch` in the same way. */
  openWatch(address: string, handler: ClientStreamHandler): ClientStream;
  /**
   * Opens `Cache.WatchShardMap` at HOST:PORT: `onMessage` gets one encoded `ShardMap` at once and after each
   * change.
   */
  watchShardMap(address: string, handler: ClientStreamHandler): { close(): void };
  /** Closes every connection; `onEnd` is not called. */
  close(): void;
}

/** Makes the spans of a client's calls, whose context the transport sends along. */
export interface ClientTracer {
  /** A child of the span that is active in the caller. */
  begin(operation: string): ClientSpan;
}

export interface ClientSpan {
  /** W3C `traceparent`; empty if the span is not sampled. */
  readonly traceParent: string;
  /** Runs `work` with this span as the active one. */
  run<T>(work: () => T): T;
  /** `error` is undefined after a success. */
  end(error: unknown): void;
}
