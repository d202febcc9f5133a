/** Listeners for clients: byte streams (RESP), and HTTP (health, metrics, the API and the console). */

/** A stream keeps no write of fewer bytes than this, so the writer may use their memory again. */
export const COPIED_WRITE_BYTES = 8 * 1024;

export interface ByteStream {
  /** Unique among the streams of this process. */
  readonly id: number;
  readonly remoteAddress: string;
  /** The address of this process that the client connected to. */
  readonly localAddress: string;
  /** As `Caller.subject`; absent without TLS. */
  readonly subject?: string;
  /**
   * Queues the bytes. If they are `COPIED_WRITE_BYTES` or more, they must not be changed afterwards. Returns false when the
   * queue is full: the caller has to wait for `onDrain`.
   */
  write(bytes: Uint8Array): boolean;
  /** Queued bytes. */
  bufferedBytes(): number;
  /** Writes are dropped, including one that has just failed: the connection is lost, or has been ended. */
  readonly isLost?: boolean;
  pause(): void;
  resume(): void;
  /** Closes the stream once everything queued was sent. */
  end(): void;
  /** Closes the stream at once. */
  destroy(): void;
}

export interface StreamHandler {
  /** The bytes belong to the callee, and are not changed afterwards. */
  onData(bytes: Uint8Array): void;
  onDrain(): void;
  /** The other side will send nothing more. It may still read, or it may be gone. */
  onEnd?(): void;
  /** Called once; nothing follows. */
  onClose(): void;
}

export type CloseListener = (done: () => void) => void;

export interface StreamListeners {
  /**
   * `done` gets the bound address; an address in use is an error with `code: 'EADDRINUSE'`. Closing the
   * listener frees the address, and leaves streams open.
   */
  listen(
    address: string,
    accept: (stream: ByteStream) => StreamHandler,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
}

/** The connection of a gRPC or HTTP client: the same object for all its calls. */
export interface Caller {
  readonly address: string;
  /** The first valid name that a gRPC client sent on this connection. It is only a label, and isn't authenticated. */
  name?: string;
  /** The subject of the client's verified certificate, such as `CN=alice`; empty without one. */
  readonly subject: string;
  /** Calls the listener once the connection is closed. */
  onClose(listener: () => void): void;
  /** Tells the listener which user has logged in, if it uses that to choose which connection to close at its limit. */
  onLogin?(user: string): void;
}

export interface HttpRequest {
  readonly method: string;
  /** Both are as they were sent, with their percent-encoding. */
  readonly path: string;
  readonly query: string;
  readonly caller: Caller;
  /** `name` is in small letters. Empty if the request has no such header. */
  header(name: string): string;
  /** For whatever response the request gets. */
  setResponseHeader(name: string, value: string): void;
  /** Reads the body. `done` gets the reason in its place if the body is too large, comes too slowly, or breaks off. */
  readBody(bytesMax: number, done: (body: Uint8Array | 'TOO_LARGE' | 'OVERLOADED') => void): void;
  /**
   * Reads the next piece of a body of any size: about so many bytes, fewer at the end, and none after it. The client has to wait between
   * two calls. `done` gets null if the body breaks off, or the piece comes too slowly.
   */
  readPiece(bytes: number, done: (piece: Uint8Array | null) => void): void;
  /** Answers with status 200 and a body of unknown size. Any other answer is ignored from then on. */
  openStream(
    contentType: string,
    handler: Omit<StreamHandler, 'onData'>,
    headers?: HttpResponse['headers'],
  ): HttpStream;
  /** Calls the listener if the connection is closed before the whole response was sent. */
  onAbandoned(listener: () => void): void;
}

export interface HttpStream {
  /** Returns false when the queue is full: the caller has to wait for `onDrain`. */
  write(data: string | Uint8Array): boolean;
  end(): void;
  /** Closes the connection so that the client sees that the body is incomplete. */
  abort(): void;
}

export interface HttpResponse {
  readonly status: number;
  readonly contentType: string;
  readonly body: string | Uint8Array;
  /** Further headers, by their names in small letters. */
  readonly headers?: Readonly<Record<string, string>>;
}

export interface HttpListeners {
  /** `answer` may be called later. */
  listen(
    address: string,
    handle: (request: HttpRequest, answer: (response: HttpResponse) => void) => void,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
  /** Reads a file of the web console. `done` gets null if this installation doesn't have it. */
  readConsoleFile(name: string, done: (bytes: Uint8Array | null) => void): void;
}

export type ListenerKind = 'grpc' | 'peer' | 'resp' | 'http';

/** All IP addresses that have the first `bits` in common with `address`. */
export interface Network {
  readonly address: string;
  readonly bits: number;
  /** It counts only at the listener with this port; 0: at all listeners of the kind. */
  readonly port: number;
}

export interface AllowLists {
  /** From now on only these networks may connect; null: all. Open connections of other clients are closed. */
  set(listener: ListenerKind, networks: readonly Network[] | null): void;
}
