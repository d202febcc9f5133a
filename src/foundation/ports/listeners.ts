/** Listeners for clients: byte streams (RESP), and HTTP (health, metrics, the API and the console). */
import type { WriteListener } from './cache-calls.js';

/** A stream copies writes smaller than this, so the caller can reuse their memory. */
export const COPIED_WRITE_BYTES = 512 * 1024;

export interface ByteStream {
  /** Unique among this process's streams. */
  readonly id: number;
  readonly remoteAddress: string;
  /** The local address that the client connected to. */
  readonly localAddress: string;
  /** See `Caller.subject`. Absent without TLS. */
  readonly subject?: string;
  /**
   * Queues the bytes. If there are `COPIED_WRITE_BYTES` or more, they aren't copied and must not be modified afterward.
   * Returns false if the queue is full, in which case the caller must wait for `onDrain`.
   */
  write(bytes: Uint8Array): boolean;
  /** Returns the number of queued bytes. */
  bufferedBytes(): number;
  /** True if the connection was lost or closed. Writes are then dropped, including one that has just failed. */
  readonly isLost?: boolean;
  pause(): void;
  resume(): void;
  /** Closes the stream once all queued bytes have been sent. */
  end(): void;
  /** Closes the stream immediately. */
  destroy(): void;
  /** Like `destroy`, but also discards what the operating system hasn't sent yet. */
  reset?(): void;
}

/** A client's connection, as seen by a server that is near its memory limit. */
export interface ClientHolder {
  /** An estimate of the size of the connection's requests and replies. */
  readonly heldBytes: number;
  /** Closes the connection, and drops what it holds. */
  disconnect(): void;
  /** Stops reading for a while. It is needed if one read can allocate far more than its size. */
  pauseFor?(ms: number): void;
}

export interface StreamHandler {
  /** Present if the server may disconnect this client near its memory limit. */
  readonly holder?: ClientHolder;
  /** The bytes are valid only during the call. */
  onData(bytes: Uint8Array): void;
  onDrain(): void;
  /** The peer has finished sending. It may still be reading, or it may be gone. */
  onEnd?(): void;
  /** After `onEnd`, a stream that stays silent is ended, unless this returns true. */
  owesReplies?(): boolean;
  /** This is always the last callback, and runs once. */
  onClose(): void;
}

export interface OutgoingStreamHandler extends StreamHandler {
  /** Says why the stream has failed, if that is known. `onClose` follows. */
  onError(problem: string): void;
}

/** Opens a stream that can be written to immediately. The handler is never called synchronously. */
export type ConnectStream = (address: string, handler: OutgoingStreamHandler) => ByteStream;

export type CloseListener = (done: () => void) => void;

export interface StreamListeners {
  /**
   * `done` receives the bound address. If the address is in use, the error has `code: 'EADDRINUSE'`. Closing the
   * listener frees the address but leaves existing streams open.
   */
  listen(
    address: string,
    accept: (stream: ByteStream) => StreamHandler,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
}

/** A gRPC or HTTP client's connection. All calls on the connection share this object. */
export interface Caller {
  readonly address: string;
  /** The first valid name that a gRPC client sent on this connection. It is only a label, and isn't authenticated. */
  name?: string;
  /** The subject of the client's verified certificate, such as `CN=alice`, or an empty string if there is none. */
  readonly subject: string;
  /** Calls the listener once the connection is closed. */
  onClose(listener: () => void): void;
  /** Reports which user logged in. At its connection limit, a listener may use this to choose a connection to close. */
  onLogin?(user: string): void;
  /** Absent if the connection buffers no responses, as in an embedded node. */
  readonly output?: CallerOutput;
}

/** The responses that a client hasn't read yet (docs/design/requests.md#replies). */
export interface CallerOutput {
  /** Their size as a fraction of the limit. It may be above 1. */
  readonly fillRatio: number;
  /**
   * Reports that the next response has `bytes` of a write's result. Those bytes are sent even if they exceed a limit,
   * unless the client disconnects or stops reading.
   */
  keep(bytes: number): void;
}

export interface HttpRequest {
  readonly method: string;
  /** The path and query exactly as they were sent, still percent-encoded. */
  readonly path: string;
  readonly query: string;
  readonly caller: Caller;
  /** Returns a header's value, or an empty string if it is missing. `name` must be lowercase. */
  header(name: string): string;
  /** Sets a header on whichever response is eventually sent. */
  setResponseHeader(name: string, value: string): void;
  /**
   * Reads the body, which no longer changes, and is lent to `done`. If it is too large, too slow or incomplete, `done`
   * receives an error code instead.
   */
  readBody(bytesMax: number, done: (body: Uint8Array | 'TOO_LARGE' | 'OVERLOADED') => void): void;
  /** Starts a streaming response with status 200. Any other response is ignored from then on. */
  openStream(contentType: string, handler: Omit<StreamHandler, 'onData'>): HttpStream;
  /** Calls the listener if the connection is closed before the whole response was sent. */
  onAbandoned(listener: () => void): void;
}

export interface HttpStream {
  /** Returns false if the queue is full, in which case the caller must wait for `onDrain`. */
  write(data: string): boolean;
  /** Calls `onWritten` with true if the whole response was written, or false if not, unless `onClose` runs first. */
  end(onWritten?: WriteListener): void;
  /** Closes the connection, so that the client can tell that the response is incomplete. */
  abort(): void;
}

export interface HttpResponse {
  readonly status: number;
  readonly contentType: string;
  /** Bytes must no longer change, and are lent for the call of `reply`. */
  readonly body: string | Uint8Array;
  /** Additional headers, with lowercase names. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly onWritten?: WriteListener | undefined;
}

export interface HttpListeners {
  /** `reply` may be called asynchronously. */
  listen(
    address: string,
    handle: (request: HttpRequest, reply: (response: HttpResponse) => void) => void,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
  /** Reads one of the web console's files. `done` receives null if this installation doesn't include it. */
  readConsoleFile(name: string, done: (bytes: Uint8Array | null) => void): void;
}

export type ListenerKind = 'grpc' | 'peer' | 'resp' | 'http';

/** A CIDR block: all IP addresses whose first `bits` bits match `address`. */
export interface Network {
  readonly address: string;
  readonly bits: number;
  /** The block applies only to the listener on this port. With 0, it applies to all listeners of that kind. */
  readonly port: number;
}

export interface AllowLists {
  /**
   * Allows connections only from these networks, or from anywhere if null. Closes open connections that no longer
   * match, except on the peer listener.
   */
  set(listener: ListenerKind, networks: readonly Network[] | null): void;
}
