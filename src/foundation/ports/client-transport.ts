/**
 * The SDK's connections to nodes, which use gRPC in production and a simulated network in the simulator. Messages are
 * encoded as defined in proto/quorate/v1/cache.proto (see foundation/cache-codec). Handlers are never called
 * synchronously from a call that the SDK makes.
 */
import type { BufferPool, ErrorReason } from '../base/index.js';

/** A client's credentials: either a user and password, or a token. */
export interface LoginOptions {
  /** The user name. Defaults to `default`, or to the token's user. */
  readonly user?: string | undefined;
  /** The user's password. Pass either this or `token`. */
  readonly password?: string | undefined;
  /** An access token from `quorate token create`. */
  readonly token?: string | undefined;
}

/** Why a stream closed. `UNAVAILABLE` means that the connection couldn't be established or was lost. */
export interface TransportFailure {
  readonly code: ErrorReason;
  readonly message: string;
}

export interface ClientStreamHandler {
  /** If true, a `Pipeline` stream may lend messages in pooled buffers. To keep one after `onMessage`, the handler holds it. */
  readonly borrowsMessages?: boolean;
  /**
   * The node has accepted the stream. This is called once, before any other callback. If the stream fails before it is
   * accepted, only `onEnd` is called. A caller that waits for `onOpen` before writing then knows that nothing was sent.
   */
  onOpen(): void;
  /** Receives one complete message. The handler takes ownership of the bytes, unless it `borrowsMessages`. */
  onMessage(bytes: Uint8Array): void;
  /** The stream can accept messages again after `write` returned false. */
  onDrain(): void;
  /** The stream has closed. This is the last callback, and runs once. Pending messages have an unknown outcome. */
  onEnd(failure: TransportFailure): void;
}

export interface ClientStream {
  /**
   * Sends one message, which must not be modified afterward. Returns false if the caller must wait for `onDrain` before
   * sending more.
   */
  write(bytes: Uint8Array): boolean;
  /** Closes the stream without calling `onEnd`. */
  close(): void;
}

export interface ClientTransport {
  /** If set, a stream whose handler `borrowsMessages` accepts messages in this pool's buffers, and holds or copies them. */
  readonly pool?: BufferPool;
  /**
   * Opens a `Cache.Pipeline` stream to HOST:PORT. Messages can be written immediately and are queued until connected.
   */
  openPipeline(address: string, handler: ClientStreamHandler): ClientStream;
  /** Opens a `Cache.Watch` stream, in the same way as `openPipeline`. */
  openWatch(address: string, handler: ClientStreamHandler): ClientStream;
  /**
   * Opens a `Cache.WatchShardMap` stream to HOST:PORT. `onMessage` receives an encoded `ShardMap` immediately and after
   * every change.
   */
  watchShardMap(address: string, handler: ClientStreamHandler): { close(): void };
  /** Starts the DNS lookup for HOST:PORT, so that a later stream doesn't have to wait for all of it. */
  lookUpAhead?(address: string): void;
  /** What is wrong with the recent DNS lookups for HOST:PORT, or an empty string. */
  dnsProblemOf?(address: string): string;
  /** Closes all connections without calling `onEnd`. */
  close(): void;
}

/** Creates tracing spans for a client's calls. The transport propagates their context to the server. */
export interface ClientTracer {
  /** Starts a child of the caller's active span. */
  begin(operation: string): ClientSpan;
}

export interface ClientSpan {
  /** The W3C `traceparent` value, or an empty string if the span isn't sampled. */
  readonly traceParent: string;
  /** Runs `work` with this span as the active span. */
  run<T>(work: () => T): T;
  /** Ends the span. Pass undefined as `error` on success. */
  end(error: unknown): void;
}
