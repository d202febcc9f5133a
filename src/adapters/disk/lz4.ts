/**
 * LZ4 frames that are compatible with the `lz4` tool (docs/design/storage.md#checkpoints). lz4-block.ts handles their
 * blocks.
 *
 * Frames are untrusted. Every length is checked against the available bytes, and memory is allocated based on the size
 * that the caller expects. Frame checksums are ignored, because callers have their own CRCs.
 *
 * Results are returned in a buffer that the next call reuses, because allocating a new buffer would cost more than
 * compressing or decompressing.
 */
import { EMPTY_BYTES, Scratch } from '../../foundation/base/index.js';
import { REUSED_RESULT_BYTES_MAX, type Compressor } from '../../foundation/ports/index.js';
import {
  blockBytesMax,
  compressBlock,
  decompressBlock,
  isWorthCompressing,
} from '../../foundation/base/compression/index.js';
import { Lz4Thread } from './lz4-thread.js';

const MAGIC = 0x184d2204;
const VERSION_MASK = 0xc0;
const VERSION = 0x40;
const FLAG = { blockChecksum: 0x10, contentSize: 0x08, contentChecksum: 0x04, dictionary: 0x01 } as const;
const UNCOMPRESSED = 0x80000000;
/** The maximum block size for each code in the frame header. */
const BLOCK_BYTES = new Map([
  [4, 64 * 1024],
  [5, 256 * 1024],
  [6, 1024 * 1024],
  [7, 4 * 1024 * 1024],
]);

/**
 * `compress` stores input above this size uncompressed. Such input comes from a single large value. `compress` is
 * synchronous, so it blocks the event loop and delays heartbeats. Compressing an 8 MiB value would take longer than all
 * other work on that value.
 */
const COMPRESSED_BYTES_MAX = 1024 * 1024;
/**
 * The header of every frame written here: the magic number, the flags (version 1, no checksums), the maximum block size
 * (4 MiB), and one byte of the xxHash of the flags and the block size.
 */
const FRAME_HEADER = Uint8Array.of(0x04, 0x22, 0x4d, 0x18, 0x40, 0x70, 0xdf);
const WRITTEN_BLOCK_BYTES = 4 * 1024 * 1024;
const FIRST_BLOCK_AT = FRAME_HEADER.length + 4;

const packedScratch = new Scratch(frameBytesMax(REUSED_RESULT_BYTES_MAX));
const plainScratch = new Scratch(REUSED_RESULT_BYTES_MAX);

export const lz4Compressor: Compressor = {
  compress(plain) {
    const frame = packedScratch.take(frameBytesMax(plain.length));
    if (plain.length > COMPRESSED_BYTES_MAX || !isWorthCompressing(plain)) return writeFrame(frame, plain, 0);
    return writeFrame(frame, plain, compressBlock(plain, frame.subarray(FIRST_BLOCK_AT)));
  },

  decompress(packed, plainBytes) {
    const view = new DataView(packed.buffer, packed.byteOffset, packed.length);
    const frame = readFrameHeader(view, plainBytes);
    const plain = plainScratch.take(plainBytes);
    let from = frame.headerBytes;
    let to = 0;
    for (;;) {
      const word = u32(view, from);
      from += 4;
      if (word === 0) break;
      const blockBytes = word & ~UNCOMPRESSED;
      if (blockBytes > frame.blockBytesMax || from + blockBytes > packed.length) {
        throw new Error(`invalid LZ4 block of ${blockBytes} bytes at ${from} of ${packed.length}`);
      }
      if (word >= UNCOMPRESSED) {
        if (to + blockBytes > plainBytes) throw new Error(`LZ4 frame holds more than ${plainBytes} bytes`);
        plain.set(packed.subarray(from, from + blockBytes), to);
        to += blockBytes;
      } else to = decompressBlock(packed, from, from + blockBytes, plain, to);
      from += blockBytes + (frame.blockChecksum ? 4 : 0);
    }
    from += frame.contentChecksum ? 4 : 0;
    if (from !== packed.length) throw new Error(`LZ4 frame ends at ${from} of ${packed.length} bytes`);
    if (to !== plainBytes) throw new Error(`LZ4 frame holds ${to} bytes, expected ${plainBytes}`);
    return plain;
  },
};

/** Returns `lz4Compressor` with `compressInBackground`, which uses the event loop if no thread can be started. */
export function lz4CompressorWithThread(): Compressor {
  const thread = new Lz4Thread(FIRST_BLOCK_AT);
  return {
    ...lz4Compressor,
    compressInBackground(chunks, done) {
      const wanted = chunks.map((chunk) => (isWorthCompressing(chunk) ? chunk : EMPTY_BYTES));
      thread.compress(wanted, (blocks) =>
        done((index) => {
          const plain = chunks[index] as Uint8Array;
          const block = blocks?.[index];
          if (block === undefined) return lz4Compressor.compress(plain);
          const frame = packedScratch.take(frameBytesMax(plain.length));
          frame.set(block, FIRST_BLOCK_AT);
          return writeFrame(frame, plain, block.length);
        }),
      );
    },
  };
}

/** The bound for a block also covers the length fields of a large input, which is stored as several blocks. */
function frameBytesMax(plainBytes: number): number {
  return FIRST_BLOCK_AT + blockBytesMax(plainBytes) + 4;
}

/** Completes a frame that has a block of `blockBytes` at `FIRST_BLOCK_AT`. If that saves nothing, `plain` is stored uncompressed. */
function writeFrame(frame: Uint8Array, plain: Uint8Array, blockBytes: number): Uint8Array {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  frame.set(FRAME_HEADER);
  let at = FRAME_HEADER.length;
  if (blockBytes > 0 && blockBytes < plain.length) {
    view.setUint32(at, blockBytes, true);
    at += 4 + blockBytes;
  } else {
    for (let from = 0; from < plain.length; from += WRITTEN_BLOCK_BYTES) {
      const block = plain.subarray(from, from + WRITTEN_BLOCK_BYTES);
      view.setUint32(at, block.length | UNCOMPRESSED, true);
      frame.set(block, at + 4);
      at += 4 + block.length;
    }
  }
  view.setUint32(at, 0, true);
  return frame.subarray(0, at + 4);
}

interface FrameHeader {
  readonly headerBytes: number;
  readonly blockBytesMax: number;
  readonly blockChecksum: boolean;
  readonly contentChecksum: boolean;
}

function readFrameHeader(view: DataView, plainBytes: number): FrameHeader {
  if (u32(view, 0) !== MAGIC || view.byteLength < 7) throw new Error('not an LZ4 frame');
  const flags = view.getUint8(4);
  if ((flags & VERSION_MASK) !== VERSION || (flags & FLAG.dictionary) !== 0) {
    throw new Error(`LZ4 frame with unsupported flags ${flags}`);
  }
  const blockSize = BLOCK_BYTES.get((view.getUint8(5) >> 4) & 7);
  if (blockSize === undefined) throw new Error('LZ4 frame with an unknown block size');
  const hasSize = (flags & FLAG.contentSize) !== 0;
  if (hasSize) {
    const size = u32(view, 6) + u32(view, 10) * 4294967296;
    if (size !== plainBytes) throw new Error(`LZ4 frame of ${size} bytes, expected ${plainBytes}`);
  }
  return {
    headerBytes: hasSize ? 15 : 7,
    blockBytesMax: blockSize,
    blockChecksum: (flags & FLAG.blockChecksum) !== 0,
    contentChecksum: (flags & FLAG.contentChecksum) !== 0,
  };
}

function u32(view: DataView, at: number): number {
  if (at + 4 > view.byteLength) throw new Error('LZ4 frame is truncated');
  return view.getUint32(at, true);
}
