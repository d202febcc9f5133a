/**
 * One request and its response on an HTTP/2 connection, with flow control in both directions.
 *
 * Invariants: a listener is never called from inside a method that it has called. `onClose` is called once, and nothing
 * follows it. A paused stream receives at most one more window of 64 KiB.
 */
import type { FrameWriter } from './frame-writer.js';
import {
  ConnectionError,
  ErrorCode,
  FrameType,
  PAYLOAD_BYTES_MAX,
  WINDOW_BYTES_FIRST,
  WINDOW_BYTES_MAX,
} from './frames.js';

export interface StreamListener {
  /** The next bytes of the request are `bytes[start, end)`, which are never changed. `isLast`: the client sends no more. */
  onData(bytes: Uint8Array, start: number, end: number, isLast: boolean): void;
  /** Some of the queued bytes were sent. */
  onSent(): void;
  /** The response is complete, the client has reset the stream, or the connection is closed. */
  onClose(): void;
}

/** What a stream needs of its connection. */
export interface StreamOwner {
  readonly output: FrameWriter;
  /** Sends the frames of `output` at the end of this turn of the event loop. */
  flushSoon(): void;
  /** The stream has more to send; `bytes` of it are new. */
  onQueued(stream: Http2Stream, bytes: number): void;
}

export class Http2Stream {
  listener: StreamListener | null = null;
  /** Bytes of the response that wait for a window, or for the socket. */
  queuedBytes = 0;
  isRequestComplete = false;
  isClosed = false;
  private readonly queue: Uint8Array[] = [];
  /** How much of the first piece in the queue was sent. */
  private sentBytes = 0;
  private trailers: Uint8Array | null = null;
  /** Received bytes that the client wasn't given a new window for. */
  private receivedBytes = 0;
  private isPaused = false;

  constructor(
    readonly id: number,
    private readonly owner: StreamOwner,
    private sendWindowBytes: number,
  ) {}

  // For the listener.

  /** Sends the header block that begins the response. */
  respond(headers: Uint8Array): void {
    if (this.isClosed) return;
    this.owner.output.headers(this.id, headers, false);
    this.owner.flushSoon();
  }

  /** Queues bytes of the response, which must not be changed afterwards. */
  write(bytes: Uint8Array): void {
    if (this.isClosed || bytes.length === 0) return;
    this.queue.push(bytes);
    this.queuedBytes += bytes.length;
    this.owner.onQueued(this, bytes.length);
  }

  /** Ends the response with a header block, behind the queued bytes. */
  end(trailers: Uint8Array): void {
    if (this.isClosed) return;
    this.trailers = trailers;
    this.owner.onQueued(this, 0);
  }

  /** While the stream is paused, the client gets no new window. */
  setPaused(isPaused: boolean): void {
    this.isPaused = isPaused;
    if (isPaused || this.isRequestComplete || this.isClosed || this.receivedBytes < WINDOW_BYTES_FIRST / 2)
      return;
    this.owner.output.windowUpdate(this.id, this.receivedBytes);
    this.owner.flushSoon();
    this.receivedBytes = 0;
  }

  // For the connection.

  /** `countedBytes` includes padding. Throws `ConnectionError`. */
  receive(bytes: Uint8Array, start: number, end: number, countedBytes: number, isLast: boolean): void {
    if (this.isRequestComplete)
      throw new ConnectionError(ErrorCode.streamClosed, 'a request goes on after its end');
    this.receivedBytes += countedBytes;
    if (this.receivedBytes > WINDOW_BYTES_FIRST)
      throw new ConnectionError(ErrorCode.flowControl, 'a stream has sent more than its window');
    this.isRequestComplete = isLast;
    this.listener?.onData(bytes, start, end, isLast);
    this.setPaused(this.isPaused);
  }

  /** `bytes` is negative if the client has lowered its setting. Throws `ConnectionError`. */
  widenWindow(bytes: number): void {
    this.sendWindowBytes += bytes;
    if (this.sendWindowBytes > WINDOW_BYTES_MAX)
      throw new ConnectionError(ErrorCode.flowControl, 'a window is too large');
    if (this.canSend) this.owner.onQueued(this, 0);
  }

  /** Whether bytes are queued that the stream's own window allows. */
  get canSend(): boolean {
    return this.queuedBytes > 0 && this.sendWindowBytes > 0;
  }

  /** Writes frames with at most `bytesMax` of the queued bytes. Returns how many it wrote. */
  writeData(bytesMax: number): number {
    const count = Math.max(0, Math.min(bytesMax, this.queuedBytes, this.sendWindowBytes));
    for (let left = count; left > 0; left -= PAYLOAD_BYTES_MAX)
      this.writeFrame(Math.min(left, PAYLOAD_BYTES_MAX));
    this.queuedBytes -= count;
    this.sendWindowBytes -= count;
    return count;
  }

  /** Writes the end of the response, if that is all that is left. Returns whether it did. */
  writeEnd(): boolean {
    if (this.trailers === null || this.queuedBytes > 0) return false;
    const { output } = this.owner;
    output.headers(this.id, this.trailers, true);
    // This tells a client that is still sending to stop (RFC 9113, section 8.1).
    if (!this.isRequestComplete) output.reset(this.id, ErrorCode.none);
    return true;
  }

  close(): void {
    this.isClosed = true;
    this.queue.length = this.queuedBytes = 0;
    this.listener?.onClose();
  }

  private writeFrame(length: number): void {
    const payload = this.owner.output.begin(FrameType.data, 0, this.id, length);
    for (let left = length; left > 0;) {
      const piece = this.queue[0] as Uint8Array;
      const count = Math.min(left, piece.length - this.sentBytes);
      payload.bytes(piece, this.sentBytes, this.sentBytes + count);
      left -= count;
      this.sentBytes += count;
      if (this.sentBytes < piece.length) return;
      this.queue.shift();
      this.sentBytes = 0;
    }
  }
}
