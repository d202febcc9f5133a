/** One connection to a node. It batches what is written, and divides what arrives into frames. */
import { BUFFERS, ByteWriter, POOLED_BYTES_MAX } from '../foundation/base/index.js';
import type { ByteStream, ConnectStream, OutgoingStreamHandler } from '../foundation/ports/index.js';
import { FrameScanner, INCOMPLETE, MALFORMED, writeCommand, type Words } from './frames.js';
import { TICK_MS } from './options.js';
import { Output, release, trim } from './output.js';

export const NOT_RESP =
  "it doesn't speak the Redis protocol; use a node's Redis port (7379 by default), not its gRPC or HTTP port";

/** The bytes are valid only during a call. Nothing is called after `destroy` or `end`. */
export interface LinkListener {
  onFrame(bytes: Uint8Array, start: number, end: number): void;
  /** Offers the start of an incomplete frame. If this returns true, the rest goes to `onRest`. */
  takeStart?(bytes: Uint8Array, end: number): boolean;
  onRest?(bytes: Uint8Array, start: number, end: number, isLast: boolean): void;
  /** Called after the frames of one chunk. */
  advance?(): void;
  onLost(problem: string): void;
}

export class Link implements OutgoingStreamHandler {
  readonly output: Output;
  /** How long nothing has arrived. The owner resets it while it expects nothing. */
  silentMs = 0;
  ageMs = 0;
  hasReplied = false;
  isPaused = false;
  isClosed = false;
  private readonly stream: ByteStream;
  private readonly scanner = new FrameScanner();
  /** The start of an incomplete frame. */
  private readonly held = new ByteWriter(0, BUFFERS);
  private isStreaming = false;

  constructor(
    connect: ConnectStream,
    address: string,
    private readonly listener: LinkListener,
  ) {
    this.stream = connect(address, this);
    this.output = new Output(this.stream);
  }

  get bufferedBytes(): number {
    return this.held.length + this.stream.bufferedBytes();
  }

  add(words: Words): void {
    writeCommand(this.output, words);
  }

  flush(): void {
    if (this.isClosed) release(this.output);
    else this.output.flush();
  }

  setPaused(isPaused: boolean): void {
    if (isPaused === this.isPaused) return;
    this.isPaused = isPaused;
    if (isPaused) this.stream.pause();
    else this.stream.resume();
  }

  tick(): void {
    this.ageMs += TICK_MS;
    if (!this.isPaused) this.silentMs += TICK_MS;
    trim(this.output);
    trim(this.held);
  }

  halfClose(): void {
    this.flush();
    this.stream.end();
  }

  /** Closes the link once its output has been sent. */
  end(): void {
    this.isClosed = true;
    this.setPaused(false);
    this.output.flush();
    this.stream.end();
    this.releaseBuffers();
  }

  destroy(): void {
    this.isClosed = true;
    this.releaseBuffers();
    this.stream.destroy();
  }

  private releaseBuffers(): void {
    release(this.output);
    release(this.held);
  }

  onData(bytes: Uint8Array): void {
    const { listener, held } = this;
    this.silentMs = 0;
    this.hasReplied = true;
    for (let at = 0; at < bytes.length && !this.isClosed;) {
      const found = this.scanner.scan(bytes, at);
      if (found === MALFORMED) return this.onError(NOT_RESP);
      const isComplete = found !== INCOMPLETE;
      const end = isComplete ? found : bytes.length;
      if (this.isStreaming) {
        this.isStreaming = !isComplete;
        listener.onRest?.(bytes, at, end, isComplete);
      } else if (isComplete && held.length === 0) listener.onFrame(bytes, at, end);
      else this.addPart(bytes, at, end, isComplete);
      at = end;
    }
    if (!this.isClosed) listener.advance?.();
  }

  private addPart(bytes: Uint8Array, start: number, end: number, isLast: boolean): void {
    const { listener, held } = this;
    // Growing with each part would copy the earlier ones again.
    held.reserve(Math.min(end - start + this.scanner.missingBytes, POOLED_BYTES_MAX - held.length));
    held.bytes(bytes, start, end);
    const { buffer, length } = held;
    // The listener may close the link while it reads the frame.
    BUFFERS.hold(buffer);
    if (isLast) listener.onFrame(buffer, 0, length);
    else this.isStreaming = listener.takeStart?.(buffer, length) === true;
    BUFFERS.give(buffer);
    if (!isLast && !this.isStreaming) return;
    held.reset();
    if (BUFFERS.hasSize(buffer.length)) release(held);
  }

  onDrain(): void {
    this.silentMs = 0;
  }

  onEnd(): void {
    this.onClose();
  }

  onClose(): void {
    this.onError(
      this.hasReplied
        ? 'it closed the connection'
        : "it closed the connection without a reply; use a node's Redis port, not its gRPC port, and check the TLS options",
    );
  }

  onError(problem: string): void {
    if (this.isClosed) return;
    this.destroy();
    this.listener.onLost(problem);
  }
}
