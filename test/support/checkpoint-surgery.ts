/**
 * Builds checkpoint files with known defects: truncated, bit-flipped, rearranged, or written by another version. Also
 * finds the section boundaries of a valid file. See src/replication/codec/disk/checkpoint-file.ts for the layout.
 */
import { crc32 } from '../../src/adapters/hashes.js';
import { concatBytes } from '../../src/foundation/base/index.js';
import {
  decodeFrameOrFooter,
  encodeCheckpointFooter,
  encodeFrameSection,
  FRAME_SECTION_BYTES,
  isFooter,
  readSectionHead,
  SECTION_HEAD_BYTES,
} from '../../src/replication/codec/index.js';

export interface Anatomy {
  readonly header: Uint8Array;
  /** Each frame's section, including its compressed bytes, and its uncompressed length. */
  readonly frames: readonly { readonly bytes: Uint8Array; readonly plainBytes: number }[];
  readonly footer: Uint8Array;
  /**
   * The offsets at which a section or a frame's compressed bytes begin, in ascending order, followed by the file's
   * length.
   */
  readonly boundaries: readonly number[];
}

export function dissect(file: Uint8Array): Anatomy {
  let at = SECTION_HEAD_BYTES + readSectionHead(file);
  const header = file.subarray(0, at);
  const frames: { bytes: Uint8Array; plainBytes: number }[] = [];
  const boundaries = [0, at];
  for (;;) {
    const end = at + SECTION_HEAD_BYTES + readSectionHead(file, at);
    const section = decodeFrameOrFooter(file.subarray(at + SECTION_HEAD_BYTES, end));
    if (isFooter(section)) {
      boundaries.push(end);
      return { header, frames, footer: file.subarray(at, end), boundaries };
    }
    const next = end + section.packedBytes;
    frames.push({ bytes: file.subarray(at, next), plainBytes: section.plainBytes });
    boundaries.push(end, next);
    at = next;
  }
}

/** Joins the parts and adds a footer with correct counts and CRC, so that only the frames reveal a defect. */
export function assemble(header: Uint8Array, frames: Anatomy['frames']): Uint8Array {
  const body = concatBytes([header, ...frames.map(({ bytes }) => bytes)]);
  const plainBytes = frames.reduce((sum, frame) => sum + frame.plainBytes, 0);
  return concatBytes([body, encodeCheckpointFooter(frames.length, plainBytes, crc32(body), crc32)]);
}

function withFooter(header: Uint8Array, frames: Anatomy['frames'], footer: Uint8Array): Uint8Array {
  return concatBytes([header, ...frames.map(({ bytes }) => bytes), footer]);
}

export function flipped(file: Uint8Array, at: number, bit = 0): Uint8Array {
  const copy = file.slice();
  copy[at] = (copy[at] as number) ^ (1 << bit);
  return copy;
}

/** An internally consistent file, as another version of the program would write it. */
export function ofVersion(file: Uint8Array, version: number): Uint8Array {
  const { header, frames } = dissect(file);
  const copy = header.slice();
  copy[SECTION_HEAD_BYTES + 5] = version; // after the tag and the magic number
  const crc = crc32(copy.subarray(SECTION_HEAD_BYTES, copy.length - 4));
  new DataView(copy.buffer).setUint32(copy.length - 4, crc);
  return assemble(copy, frames);
}

/** Builds frame `number` from these packed bytes and the claimed uncompressed length, with correct CRCs. */
export function frameOf(
  number: number,
  packed: Uint8Array,
  plain: Uint8Array,
  statedBytes = plain.length,
): Anatomy['frames'][number] {
  const section = encodeFrameSection(number, packed, plain, crc32).slice();
  const view = new DataView(section.buffer);
  view.setUint32(SECTION_HEAD_BYTES + 9, statedBytes);
  const body = section.subarray(SECTION_HEAD_BYTES, FRAME_SECTION_BYTES - 4);
  view.setUint32(FRAME_SECTION_BYTES - 4, crc32(packed, crc32(body)));
  return { bytes: concatBytes([section, packed]), plainBytes: statedBytes };
}

/**
 * Yields corrupt variants of a file at every section boundary, each with its expected error. A flipped bit may also
 * make a file look truncated.
 */
export function* wrongFiles(file: Uint8Array): Generator<{ what: string; bytes: Uint8Array; code: RegExp }> {
  const { header, frames, footer, boundaries } = dissect(file);
  const cut = /^TRUNCATED_CHECKPOINT$/;
  const damaged = /^CORRUPT_CHECKPOINT$/;
  yield { what: 'no bytes', bytes: new Uint8Array(0), code: /^EMPTY_CHECKPOINT$/ };
  yield { what: 'zeros', bytes: new Uint8Array(file.length), code: damaged };
  yield { what: 'version 2', bytes: ofVersion(file, 2), code: /^UNKNOWN_CHECKPOINT_VERSION$/ };
  yield { what: 'bytes behind the end', bytes: concatBytes([file, Uint8Array.of(0)]), code: damaged };
  yield { what: 'twice itself', bytes: concatBytes([file, file]), code: damaged };
  for (const at of boundaries) {
    for (const end of [at - 1, at, at + 1]) {
      if (end > 0 && end < file.length) yield { what: `cut at ${end}`, bytes: file.slice(0, end), code: cut };
    }
    for (const place of [at - 1, at, at + 4, at + SECTION_HEAD_BYTES]) {
      for (const bit of [0, 7]) {
        if (place < 0 || place >= file.length) continue;
        yield { what: `bit ${bit} flipped at ${place}`, bytes: flipped(file, place, bit), code: damaged };
      }
    }
  }
  for (let i = 0; i < frames.length; i++) {
    const without = frames.filter((_, n) => n !== i);
    // A file without its last frame but with a matching footer is valid. Only the loader detects that the state is
    // incomplete.
    const isLast = i === frames.length - 1;
    const rest = isLast ? withFooter(header, without, footer) : assemble(header, without);
    yield { what: `without frame ${i}`, bytes: rest, code: damaged };
    const frame = frames[i] as (typeof frames)[number];
    const twice = [...frames.slice(0, i), frame, ...frames.slice(i)];
    yield { what: `frame ${i} twice`, bytes: assemble(header, twice), code: damaged };
    if (i === 0) continue;
    const swapped = [...frames];
    [swapped[i - 1], swapped[i]] = [frame, frames[i - 1] as typeof frame];
    yield { what: `frames ${i - 1} and ${i} exchanged`, bytes: assemble(header, swapped), code: damaged };
  }
}
