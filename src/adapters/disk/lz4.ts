/**
 * LZ4 frames that are compatible with the `lz4` tool. Blocks are handled by lz4js, which works everywhere. If the
 * optional lz4-napi package is installed, it handles the blocks instead, and can compress checkpoints off the event loop
 * (docs/design/storage.md#checkpoints).
 *
 * Frames are untrusted. Every length is checked against the available bytes, and memory is allocated based on the size
 * that the caller expects. Frame checksums are ignored, because callers have their own CRCs.
 *
 * Results are returned in a buffer that the next call reuses, because allocating a new buffer would cost more than
 * compressing or decompressing.
 */
import { createRequire } from 'node:module';
import * as lz4js from 'lz4js';
import { equalBytes, Scratch } from '../../foundation/base/index.js';
import { REUSED_RESULT_BYTES_MAX, type Compressor } from '../../foundation/ports/index.js';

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

const hashTable = new Uint32Array(1 << 16);
const packedScratch = new Scratch(REUSED_RESULT_BYTES_MAX);
const blockScratch = new Scratch(REUSED_RESULT_BYTES_MAX);
const plainScratch = new Scratch(REUSED_RESULT_BYTES_MAX);

export const lz4Compressor: Compressor = {
  compress(plain) {
    const frame = packedScratch.take(frameBytesMax(plain));
    if (plain.length > COMPRESSED_BYTES_MAX) return writeFrame(frame, plain, 0);
    const block = frame.subarray(FIRST_BLOCK_AT);
    return writeFrame(frame, plain, lz4js.compressBlock(plain, block, 0, plain.length, hashTable.fill(0)));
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
      } else {
        checkBlock(packed, from, from + blockBytes, to, plainBytes);
        to = lz4js.decompressBlock(packed, plain, from, blockBytes, to);
      }
      from += blockBytes + (frame.blockChecksum ? 4 : 0);
    }
    from += frame.contentChecksum ? 4 : 0;
    if (from !== packed.length) throw new Error(`LZ4 frame ends at ${from} of ${packed.length} bytes`);
    if (to !== plainBytes) throw new Error(`LZ4 frame holds ${to} bytes, expected ${plainBytes}`);
    return plain;
  },
};

/**
 * Returns `lz4Compressor`. If lz4-napi is installed and has a binary for this machine, the result is faster, and
 * with `usesThreadPool` it also has `compressInBackground`. That costs memory, because each thread has a heap of its
 * own, whose blocks are freed only after a full garbage collection, once that thread compresses again.
 */
export function loadFastCompressor(usesThreadPool: boolean): Compressor {
  const native = loadNative();
  if (native === null) return lz4Compressor;
  const compress = async (plain: Uint8Array): Promise<Uint8Array> => {
    try {
      const block = (await native.compress(plain)).subarray(4); // skip the uncompressed length
      const isSmaller = block.length < plain.length;
      const frame = new Uint8Array(FIRST_BLOCK_AT + Math.min(block.length, plain.length) + 4);
      if (isSmaller) frame.set(block, FIRST_BLOCK_AT);
      return writeFrame(frame, plain, isSmaller ? block.length : 0);
    } catch {
      return lz4Compressor.compress(plain).slice();
    }
  };
  const onEventLoop: Compressor = {
    compress(plain) {
      if (plain.length > COMPRESSED_BYTES_MAX) return lz4Compressor.compress(plain);
      const block = native
        .compressSync(Buffer.from(plain.buffer, plain.byteOffset, plain.length))
        .subarray(4);
      const frame = packedScratch.take(frameBytesMax(plain));
      if (block.length < plain.length) frame.set(block, FIRST_BLOCK_AT);
      return writeFrame(frame, plain, block.length);
    },
    decompress(packed, plainBytes) {
      const block = onlyBlockOf(packed, plainBytes);
      try {
        const plain = block === null ? null : native.uncompressSync(block);
        if (plain?.length === plainBytes) return new Uint8Array(plain.buffer, plain.byteOffset, plain.length);
      } catch {
        // `lz4Compressor.decompress` reports what is wrong with the block.
      }
      return lz4Compressor.decompress(packed, plainBytes);
    },
  };
  if (!usesThreadPool) return onEventLoop;
  return {
    ...onEventLoop,
    compressInBackground(chunks, done) {
      // The callback runs outside the promise chain, so that an error in it is an uncaught exception.
      void Promise.all(chunks.map(compress)).then((frames) => process.nextTick(done, frames));
    },
  };
}

interface NativeLz4 {
  compress(plain: Uint8Array): Promise<Buffer>;
  compressSync(plain: Buffer): Buffer;
  uncompressSync(block: Uint8Array): Buffer;
}

/**
 * lz4-napi has its own allocator, mimalloc, which reads its options from the environment when it is loaded. By default, it
 * keeps the memory that each of the pool's threads has freed, which can break the node's memory bound.
 */
function loadNative(): NativeLz4 | null {
  const isSet = 'MIMALLOC_PURGE_DELAY' in process.env;
  if (!isSet) process.env['MIMALLOC_PURGE_DELAY'] = '0';
  try {
    return createRequire(import.meta.url)('lz4-napi') as NativeLz4;
  } catch {
    return null;
  } finally {
    if (!isSet) delete process.env['MIMALLOC_PURGE_DELAY'];
  }
}

/**
 * Returns the uncompressed length followed by a copy of the frame's block, which is the format that lz4-napi expects.
 * Returns null unless the frame has a single compressed block, as `compress` writes it.
 */
function onlyBlockOf(packed: Uint8Array, plainBytes: number): Uint8Array | null {
  const blockBytes = packed.length - FIRST_BLOCK_AT - 4;
  if (blockBytes <= 0 || blockBytes >= plainBytes || plainBytes > COMPRESSED_BYTES_MAX) return null;
  if (!equalBytes(packed, FRAME_HEADER, 0, FRAME_HEADER.length)) return null;
  const view = new DataView(packed.buffer, packed.byteOffset, packed.length);
  if (u32(view, FRAME_HEADER.length) !== blockBytes || u32(view, packed.length - 4) !== 0) return null;
  const block = blockScratch.take(4 + blockBytes);
  new DataView(block.buffer, block.byteOffset).setUint32(0, plainBytes, true);
  block.set(packed.subarray(FIRST_BLOCK_AT, FIRST_BLOCK_AT + blockBytes), 4);
  return block;
}

/**
 * The maximum size of a frame for `plain`. A large input is stored as several uncompressed blocks, each with its own
 * length field. `compressBound` exceeds the input's size by enough to cover those fields.
 */
function frameBytesMax(plain: Uint8Array): number {
  return FIRST_BLOCK_AT + lz4js.compressBound(plain.length) + 4;
}

/**
 * Completes a frame that has a block of `blockBytes` at `FIRST_BLOCK_AT`. If the block saves no space, `plain` is
 * stored uncompressed.
 */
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

/**
 * Throws unless the block `packed[from, end)`, decompressed to offset `at`, stays within its input and output. lz4js
 * does no bounds checks, and would spend seconds on a block that claims to hold a gigabyte. A block is a list of
 * sequences, each with a token, literals and a match distance.
 */
function checkBlock(packed: Uint8Array, from: number, end: number, at: number, plainBytes: number): void {
  while (from < end) {
    const token = packed[from++] as number;
    let literals = token >>> 4;
    for (let continues = literals === 15; continues && from < end; continues = packed[from++] === 255)
      literals += packed[from] as number;
    from += literals;
    at += literals;
    if (at > plainBytes) throw new Error(`LZ4 frame holds more than ${plainBytes} bytes`);
    if (from === end) return; // the last sequence has no match
    if (from + 2 > end) break;
    const distance = (packed[from++] as number) | ((packed[from++] as number) << 8);
    if (distance === 0 || distance > at)
      throw new Error(`LZ4 block has an invalid match ${distance} bytes before ${at}`);
    at += (token & 15) + 4;
    for (let continues = (token & 15) === 15; continues && from < end; continues = packed[from++] === 255)
      at += packed[from] as number;
  }
  throw new Error('LZ4 block is truncated');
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
  const blockBytesMax = BLOCK_BYTES.get((view.getUint8(5) >> 4) & 7);
  if (blockBytesMax === undefined) throw new Error('LZ4 frame with an unknown block size');
  const hasSize = (flags & FLAG.contentSize) !== 0;
  if (hasSize) {
    const size = u32(view, 6) + u32(view, 10) * 4294967296;
    if (size !== plainBytes) throw new Error(`LZ4 frame of ${size} bytes, expected ${plainBytes}`);
  }
  return {
    headerBytes: hasSize ? 15 : 7,
    blockBytesMax,
    blockChecksum: (flags & FLAG.blockChecksum) !== 0,
    contentChecksum: (flags & FLAG.contentChecksum) !== 0,
  };
}

function u32(view: DataView, at: number): number {
  if (at + 4 > view.byteLength) throw new Error('LZ4 frame is truncated');
  return view.getUint32(at, true);
}
