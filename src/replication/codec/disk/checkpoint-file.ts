/**
 * The checkpoint file format. The state is stored in LZ4 frames. Quorate's own fields are stored around them, in
 * sections. A section is an LZ4 "skippable frame", which decompressors ignore, so `lz4 -d FILE` prints just the
 * uncompressed state. Below, "packed" means compressed and "plain" means uncompressed.
 *
 *   section   u32le magic 0x184D2A51 | u32le length | body          (the skippable frame)
 *   file      header section | (frame section | LZ4 frame)… | footer section
 *   header    u8 1 | u32 "QCKP" | u8 version | u32 group | u64 index | u64 term | configuration
 *             | string16 state hash | u32 crc of the body so far
 *   frame     u8 2 | u32 number | u32 packed bytes | u32 plain bytes | u32 plain crc
 *             | u32 crc of the body so far and the packed bytes
 *   footer    u8 3 | u32 frames | u64 plain bytes | u32 crc of the whole file before this field
 *
 * Compressed bytes and their lengths are verified before decompression, because LZ4 itself verifies nothing. The
 * footer's CRC covers everything except the file's last four bytes, which hold that CRC. So the CRC of the whole file
 * can be computed from the footer alone, by continuing the calculation over those four bytes.
 */
import {
  ByteReader,
  ByteWriter,
  type GroupId,
  type LogIndex,
  type Term,
} from '../../../foundation/base/index.js';
import type { Crc32 } from '../../../foundation/ports/index.js';
import type { Configuration } from '../../raft/index.js';
import { putConfiguration, readConfiguration } from '../configuration.js';
import { asMalformed, expectEnd, MalformedFrame, putId, putSafe } from '../malformed.js';
import { joinedCrc } from './joined-crc.js';

export const CHECKPOINT_VERSION = 1;
const HEADER_MAGIC = 0x51434b50;
const SECTION_MAGIC = [0x51, 0x2a, 0x4d, 0x18] as const;
const TAG = { header: 1, frame: 2, footer: 3 } as const;

export const SECTION_HEAD_BYTES = 8;
const FRAME_BODY_BYTES = 21;
const FOOTER_BODY_BYTES = 17;
export const FRAME_SECTION_BYTES = SECTION_HEAD_BYTES + FRAME_BODY_BYTES;
export const FOOTER_SECTION_BYTES = SECTION_HEAD_BYTES + FOOTER_BODY_BYTES;
/** A header has a few hundred bytes, so anything above this limit is corrupt. */
export const HEADER_SECTION_BYTES_MAX = 64 * 1024;
/** One frame holds one chunk: about 256 KiB, or one large item (values are at most 512 MiB). */
const FRAME_BYTES_MAX = 640 * 1024 * 1024;
/** LZ4's maximum compression ratio. A frame that claims a higher ratio is corrupt. */
const RATIO_MAX = 256;

/** An LZ4 frame with a single uncompressed block has these bytes before the block, and these after it. */
const STORED_HEAD_BYTES = 11;
const STORED_TAIL_BYTES = 4;
const STORED_FLAGS = 0x40;
const UNCOMPRESSED_BLOCK = 2 ** 31;

/** The CRCs of a frame's bytes before and after compression. */
export interface FrameCrcs {
  readonly plain: number;
  readonly packed: number;
}

export interface CheckpointHeader {
  readonly group: GroupId;
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
  readonly stateHash: string;
}

export interface FrameSection {
  readonly number: number;
  readonly packedBytes: number;
  readonly plainBytes: number;
  readonly plainCrc: number;
  readonly crc: number;
}

export interface CheckpointFooter {
  readonly frames: number;
  readonly plainBytes: number;
  /** The CRC of all bytes in the file before this field. */
  readonly crc: number;
}

/** Thrown for a valid header from another format version. In every version, the header ends with its own CRC. */
export class UnknownCheckpointVersion extends MalformedFrame {
  constructor(readonly version: number) {
    super(`checkpoint has version ${version}, but this build reads version ${CHECKPOINT_VERSION}`);
  }
}

function beginSection(w: ByteWriter): void {
  for (const byte of SECTION_MAGIC) w.u8(byte);
  w.u32(0);
}

function endSection(w: ByteWriter): Uint8Array {
  const length = w.length - SECTION_HEAD_BYTES;
  for (let i = 0; i < 4; i++) w.buffer[4 + i] = (length >>> (8 * i)) & 0xff;
  return w.take();
}

export function encodeCheckpointHeader(header: CheckpointHeader, crc32: Crc32): Uint8Array {
  const w = new ByteWriter(512);
  beginSection(w);
  w.u8(TAG.header);
  w.u32(HEADER_MAGIC);
  w.u8(CHECKPOINT_VERSION);
  putId(w, header.group);
  putSafe(w, header.index);
  putSafe(w, header.term);
  putConfiguration(w, header.configuration);
  w.string16(header.stateHash);
  w.u32(crc32(w.buffer.subarray(SECTION_HEAD_BYTES, w.length)));
  return endSection(w);
}

/**
 * Computes a frame's CRCs, in a single pass if it stores its bytes uncompressed. Without `plain`, the plain CRC of a
 * compressed frame is -1.
 */
export function frameCrcs(packed: Uint8Array, plain: Uint8Array | null, crc32: Crc32): FrameCrcs {
  const storedEnd = packed.length - STORED_TAIL_BYTES;
  const storedBytes = storedEnd - STORED_HEAD_BYTES;
  const view = new DataView(packed.buffer, packed.byteOffset, packed.length);
  const isStored =
    storedBytes > 0 &&
    packed[4] === STORED_FLAGS &&
    view.getUint32(STORED_HEAD_BYTES - 4, true) === UNCOMPRESSED_BLOCK + storedBytes;
  if (!isStored) return { plain: plain === null ? -1 : crc32(plain), packed: crc32(packed) };
  const plainCrc = crc32(plain ?? packed.subarray(STORED_HEAD_BYTES, storedEnd));
  const beforeTail = joinedCrc(crc32(packed.subarray(0, STORED_HEAD_BYTES)), plainCrc, storedBytes);
  return { plain: plainCrc, packed: crc32(packed.subarray(storedEnd), beforeTail) };
}

export function encodeFrameSection(
  number: number,
  packed: Uint8Array,
  plain: Uint8Array,
  crc32: Crc32,
  crcs = frameCrcs(packed, plain, crc32),
): Uint8Array {
  const w = new ByteWriter(FRAME_SECTION_BYTES);
  beginSection(w);
  w.u8(TAG.frame);
  w.u32(number);
  w.u32(packed.length);
  w.u32(plain.length);
  w.u32(crcs.plain);
  w.u32(joinedCrc(crc32(w.buffer.subarray(SECTION_HEAD_BYTES, w.length)), crcs.packed, packed.length));
  return endSection(w);
}

/** `crcBefore` is the CRC of all bytes before the footer section. */
export function encodeCheckpointFooter(
  frames: number,
  plainBytes: number,
  crcBefore: number,
  crc32: Crc32,
): Uint8Array {
  const w = new ByteWriter(FOOTER_SECTION_BYTES);
  beginSection(w);
  w.u8(TAG.footer);
  w.u32(frames);
  putSafe(w, plainBytes);
  const crcAt = w.length;
  w.u32(0);
  const section = endSection(w);
  const crc = crc32(section.subarray(0, crcAt), crcBefore);
  new DataView(section.buffer, section.byteOffset).setUint32(crcAt, crc);
  return section;
}

/** Returns the length of the body that follows a section's head. Throws if there is no section at `offset`. */
export function readSectionHead(bytes: Uint8Array, offset = 0): number {
  if (bytes.length < offset + SECTION_HEAD_BYTES)
    throw new MalformedFrame('checkpoint ends in the middle of a section head');
  for (let i = 0; i < 4; i++) {
    if (bytes[offset + i] !== SECTION_MAGIC[i]) throw new MalformedFrame('expected a checkpoint section');
  }
  return new DataView(bytes.buffer, bytes.byteOffset + offset + 4, 4).getUint32(0, true);
}

export function decodeCheckpointHeader(body: Uint8Array, crc32: Crc32): CheckpointHeader {
  try {
    const r = new ByteReader(body);
    if (r.u8() !== TAG.header || r.u32() !== HEADER_MAGIC) throw new MalformedFrame('no checkpoint header');
    const version = r.u8();
    // Check the CRC first, because the version in a corrupt header is meaningless.
    const crcAt = body.length - 4;
    if (crcAt < 6 || new ByteReader(body, crcAt).u32() !== crc32(body.subarray(0, crcAt))) {
      throw new MalformedFrame('checkpoint header: CRC mismatch');
    }
    if (version !== CHECKPOINT_VERSION) throw new UnknownCheckpointVersion(version);
    const header: CheckpointHeader = {
      group: r.u32(),
      index: r.u64(),
      term: r.u64(),
      configuration: readConfiguration(r),
      stateHash: r.string16(),
    };
    r.skip(4);
    expectEnd(r, 'checkpoint header');
    return header;
  } catch (error) {
    throw asMalformed(error, 'checkpoint header');
  }
}

/** Decodes the body of any section after the header, which is either a frame section or the footer. */
export function decodeFrameOrFooter(body: Uint8Array): FrameSection | CheckpointFooter {
  try {
    const r = new ByteReader(body);
    const tag = r.u8();
    if (tag === TAG.frame) {
      const section: FrameSection = {
        number: r.u32(),
        packedBytes: r.u32(),
        plainBytes: r.u32(),
        plainCrc: r.u32(),
        crc: r.u32(),
      };
      expectEnd(r, 'checkpoint frame');
      const { packedBytes, plainBytes } = section;
      if (packedBytes > FRAME_BYTES_MAX || plainBytes > Math.min(FRAME_BYTES_MAX, packedBytes * RATIO_MAX)) {
        throw new MalformedFrame(
          `checkpoint frame has invalid sizes: ${packedBytes} bytes compressed, ${plainBytes} uncompressed`,
        );
      }
      return section;
    }
    if (tag !== TAG.footer) throw new MalformedFrame(`unknown checkpoint section ${tag}`);
    const footer: CheckpointFooter = { frames: r.u32(), plainBytes: r.u64(), crc: r.u32() };
    expectEnd(r, 'checkpoint footer');
    return footer;
  } catch (error) {
    throw asMalformed(error, 'checkpoint section');
  }
}

/** Verifies the CRC that covers both a frame section and the compressed bytes that follow it. */
export function isFrameIntact(
  section: Uint8Array,
  packed: Uint8Array,
  crc: number,
  crc32: Crc32,
  packedCrc = crc32(packed),
): boolean {
  return joinedCrc(crc32(section.subarray(0, section.length - 4)), packedCrc, packed.length) === crc;
}

export function isFooter(section: FrameSection | CheckpointFooter): section is CheckpointFooter {
  return 'frames' in section;
}
