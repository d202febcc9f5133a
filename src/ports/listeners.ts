/** Listeners for clients: byte streams (RESP), and HTTP pages (health, metrics). */
export interface ByteStream {
  /** Unique among the streams of this process. */
  readonly id: number;
  readonly remoteAddress: string;
  /** The address of this process that the client connected to. */
  readonly localAddress: string;
  /** As `Caller.subject`; absent without TLS. */
  readonly subject?: string;
  /**
   * Queues the bytes, which must not be changed afterwards. Returns false when the queue is full: the caller
   * has to wait for `onDrain`.
   */
  write(bytes: Uint8Array): boolean;
  /** Queued bytes. */
  bufferedBytes(): number;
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
  /** The subject of the client's verified certificate, such as `CN=alice`; empty without one. */
  readonly subject: string;
  /** Calls the listener once the connection is closed. */
  onClose(listener: () => void): void;
}

export interface HttpRequest {
  readonly path: string;
  readonly caller: Caller;
  /** The header of that name; empty without it. */
  readonly authorization: string;
}

export interface HttpResponse {
  readonly status: number;
  readonly contentType: string;
  readonly body: string;
}

export interface HttpListeners {
  /** Serves GET; `answer` may be called later. */
  listen(
    address: string,
    handle: (request: HttpRequest, answer: (response: HttpResponse) => void) => void,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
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
