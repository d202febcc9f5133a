/**
 * Cuts the bytes of a connection into frames, takes their padding off, and joins the frames of a header block. It holds at
 * most one incomplete frame and one incomplete header block, whatever the client sends.
 */
import { ByteWriter } from '../../base/index.js';
import {
  ConnectionError,
  ErrorCode,
  Flag,
  FRAME_HEADER_BYTES,
  FrameType,
  PAYLOAD_BYTES_MAX,
  u24At,
  u32At,
} from './frames.js';
import { HEADER_LIST_BYTES_MAX, headersTooLarge } from './hpack.js';

/** Empty frames add no bytes, so the frames of a header block are counted, too. */
const CONTINUATIONS_MAX = 16;
/** A dependency and a weight, which this server ignores. */
const PRIORITY_BYTES = 5;

/** The payload is `bytes[start, end)`, and is never changed afterwards. */
export interface Frame {
  type: number;
  flags: number;
  streamId: number;
  /** The length with padding, which flow control counts. */
  length: number;
  bytes: Uint8Array;
  start: number;
  end: number;
}

interface OpenBlock {
  readonly streamId: number;
  readonly flags: number;
  readonly fragments: ByteWriter;
  continuationCount: number;
}

export class FrameReader {
  private readonly header = new Uint8Array(FRAME_HEADER_BYTES);
  /** The incomplete frame; `header` until its length is known. */
  private partial: Uint8Array = this.header;
  private partialBytes = 0;
  private block: OpenBlock | null = null;
  private readonly frame: Frame = {
    type: 0,
    flags: 0,
    streamId: 0,
    length: 0,
    bytes: this.header,
    start: 0,
    end: 0,
  };

  /** `onFrame` gets the same object each time. A HEADERS frame has its whole block, and no CONTINUATION follows. */
  constructor(private readonly onFrame: (frame: Readonly<Frame>) => void) {}

  /** Throws `ConnectionError`, after which nothing more may be read. */
  read(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length;) {
      const hasHeader = this.partialBytes === 0 && at + FRAME_HEADER_BYTES <= bytes.length;
      const end = hasHeader ? at + frameBytesAt(bytes, at) : Infinity;
      if (end > bytes.length) at = this.collect(bytes, at);
      else {
        this.takeFrame(bytes, at, end);
        at = end;
      }
    }
    this.frame.bytes = this.header;
  }

  /** Adds to the incomplete frame. Returns the position behind the bytes that it took. */
  private collect(bytes: Uint8Array, at: number): number {
    const end = Math.min(bytes.length, at + this.partial.length - this.partialBytes);
    this.partial.set(bytes.subarray(at, end), this.partialBytes);
    this.partialBytes += end - at;
    if (this.partial === this.header && this.partialBytes === FRAME_HEADER_BYTES) {
      this.partial = new Uint8Array(frameBytesAt(this.header, 0));
      this.partial.set(this.header);
    }
    const { partial } = this;
    if (this.partialBytes === partial.length) {
      this.partial = this.header;
      this.partialBytes = 0;
      this.takeFrame(partial, 0, partial.length);
    }
    return end;
  }

  private takeFrame(bytes: Uint8Array, at: number, end: number): void {
    const { frame } = this;
    frame.type = bytes[at + 3] as number;
    frame.flags = bytes[at + 4] as number;
    frame.streamId = u32At(bytes, at + 5) & 0x7fffffff;
    frame.bytes = bytes;
    frame.start = at + FRAME_HEADER_BYTES;
    frame.end = end;
    frame.length = end - frame.start;
    if (this.block !== null || frame.type === FrameType.continuation) return this.continueBlock(frame);
    if (frame.type === FrameType.data || frame.type === FrameType.headers) trim(frame);
    if (frame.type !== FrameType.headers || (frame.flags & Flag.endHeaders) !== 0) return this.onFrame(frame);
    this.block = {
      streamId: frame.streamId,
      flags: frame.flags,
      fragments: new ByteWriter(),
      continuationCount: 0,
    };
    this.block.fragments.bytes(bytes, frame.start, frame.end);
  }

  private continueBlock(frame: Frame): void {
    const { block } = this;
    if (block === null || frame.type !== FrameType.continuation || frame.streamId !== block.streamId)
      throw new ConnectionError(ErrorCode.protocol, 'the frames of a header block must follow each other');
    const { fragments } = block;
    if (
      ++block.continuationCount > CONTINUATIONS_MAX ||
      fragments.length + frame.length > HEADER_LIST_BYTES_MAX
    )
      throw headersTooLarge();
    fragments.bytes(frame.bytes, frame.start, frame.end);
    if ((frame.flags & Flag.endHeaders) === 0) return;
    this.block = null;
    frame.type = FrameType.headers;
    frame.flags = block.flags;
    frame.bytes = fragments.buffer;
    frame.start = 0;
    frame.end = fragments.length;
    this.onFrame(frame);
  }
}

function frameBytesAt(bytes: Uint8Array, at: number): number {
  const length = u24At(bytes, at);
  if (length > PAYLOAD_BYTES_MAX)
    throw new ConnectionError(ErrorCode.frameSize, `a frame has ${length} bytes`);
  return FRAME_HEADER_BYTES + length;
}

function trim(frame: Frame): void {
  if ((frame.flags & Flag.padded) !== 0) frame.end -= frame.bytes[frame.start++] ?? 0;
  if (frame.type === FrameType.headers && (frame.flags & Flag.priority) !== 0) frame.start += PRIORITY_BYTES;
  if (frame.start > frame.end)
    throw new ConnectionError(ErrorCode.protocol, 'a frame is shorter than its padding');
}
