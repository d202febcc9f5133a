/** Collects the frames for one client, so that all frames of a turn of the event loop leave in one write. */
import { ByteWriter } from '../../base/index.js';
import { toBuffer } from '../tcp/buffers.js';
import { Flag, FrameType, PAYLOAD_BYTES_MAX } from './frames.js';

const CAPACITY_BYTES = 1024;
/** More bytes than this take the buffer along, so that an idle connection keeps little memory. */
const COPIED_BYTES_MAX = 4096;
/** The instruction of HPACK that sets the size of the table to 0. */
const NO_TABLE = 0x20;

export class FrameWriter {
  /** The client has named a size for its table of headers. The next header block has to confirm one. */
  mustSizeTable = false;
  private buffer = new ByteWriter(CAPACITY_BYTES);

  get length(): number {
    return this.buffer.length;
  }

  /** Writes a frame's header. The caller writes `length` bytes of payload to the returned writer. */
  begin(type: number, flags: number, streamId: number, length: number): ByteWriter {
    const { buffer } = this;
    buffer.u32(length * 256 + type);
    buffer.u8(flags);
    buffer.u32(streamId);
    return buffer;
  }

  headers(streamId: number, fields: Uint8Array, endsStream: boolean): void {
    const block = this.mustSizeTable ? Buffer.concat([Uint8Array.of(NO_TABLE), fields]) : fields;
    this.mustSizeTable = false;
    for (let at = 0; at < block.length; at += PAYLOAD_BYTES_MAX) {
      const end = Math.min(block.length, at + PAYLOAD_BYTES_MAX);
      const flags =
        (end === block.length ? Flag.endHeaders : 0) | (at === 0 && endsStream ? Flag.endStream : 0);
      this.begin(at === 0 ? FrameType.headers : FrameType.continuation, flags, streamId, end - at).bytes(
        block,
        at,
        end,
      );
    }
  }

  windowUpdate(streamId: number, bytes: number): void {
    this.begin(FrameType.windowUpdate, 0, streamId, 4).u32(bytes);
  }

  reset(streamId: number, code: number): void {
    this.begin(FrameType.reset, 0, streamId, 4).u32(code);
  }

  /** `why` must be ASCII. */
  goaway(lastStreamId: number, code: number, why: string): void {
    const payload = this.begin(FrameType.goaway, 0, 0, 8 + why.length);
    payload.u32(lastStreamId);
    payload.u32(code);
    payload.utf8(why);
  }

  /** Returns the frames written so far, and forgets them. */
  take(): Buffer {
    const frames = this.buffer.view();
    if (frames.length > COPIED_BYTES_MAX) {
      this.buffer = new ByteWriter(CAPACITY_BYTES);
      return toBuffer(frames);
    }
    const copy = Buffer.allocUnsafe(frames.length);
    copy.set(frames);
    this.buffer.reset();
    return copy;
  }
}
