/**
 * A growable byte writer and a bounds-checked byte reader. Both are big-endian and work on plain `Uint8Array`s.
 *
 * Reuse a writer with `reset`, so that hot paths don't allocate per command. The reader never reads past its end. It
 * throws `ShortBytesError` instead, which decoders report as malformed input.
 */
import { allocateBytes } from './allocations.js';
import { POOLED_BYTES_MAX, type BufferPool } from './buffer-pool.js';
import { decodeUtf8, encodeUtf8Into } from './utf8.js';

export class ShortBytesError extends Error {
  override readonly name = 'ShortBytesError';
}

export const EMPTY_BYTES = new Uint8Array(0);

/** Up to this length, a loop copies about as fast as `set(subarray)`, which has to allocate a view. */
const LOOP_COPY_MAX = 128;

/** Copies `source[start, end)` to `target` at `at`. The two ranges must not overlap. */
export function copyInto(
  target: Uint8Array,
  at: number,
  source: Uint8Array,
  start: number,
  end: number,
): void {
  if (end - start > LOOP_COPY_MAX) {
    target.set(end - start === source.length ? source : source.subarray(start, end), at);
    return;
  }
  // The loop is unrolled by hand, because V8 doesn't unroll loops. Without `| 0`, V8 would check each sum for an
  // overflow.
  let i = start | 0;
  let to = at | 0;
  for (; ((i + 4) | 0) <= end; i = (i + 4) | 0, to = (to + 4) | 0) {
    const a = source[i] as number;
    const b = source[(i + 1) | 0] as number;
    const c = source[(i + 2) | 0] as number;
    const d = source[(i + 3) | 0] as number;
    target[to] = a;
    target[(to + 1) | 0] = b;
    target[(to + 2) | 0] = c;
    target[(to + 3) | 0] = d;
  }
  while (i < end) target[to++] = source[i++] as number;
}

/** Returns a copy of `source[start, end)`. `slice` won't do, because Node's Buffer overrides it to share memory. */
export function copyBytes(source: Uint8Array, start = 0, end = source.length): Uint8Array {
  const copy = allocateBytes(end - start);
  copyInto(copy, 0, source, start, end);
  return copy;
}

/** Slabs are small, because a single live copy keeps its whole slab in memory. */
const SLAB_BYTES = 4 * 1024;
/** Anything larger gets a buffer of its own. */
export const SLAB_ITEM_BYTES_MAX = SLAB_BYTES / 4;

/**
 * Allocates small copies from a shared buffer, because allocating a buffer costs as much as running a small command.
 * Use one slab for copies that become garbage at about the same time.
 */
export class Slab {
  private bytes = EMPTY_BYTES;
  private usedBytes = 0;

  /** A copy of `source[start, end)`. */
  copy(source: Uint8Array, start = 0, end = source.length): Uint8Array {
    const copy = this.allocate(end - start);
    copyInto(copy, 0, source, start, end);
    return copy;
  }

  allocate(count: number): Uint8Array {
    if (count > SLAB_ITEM_BYTES_MAX) return allocateBytes(count);
    if (this.usedBytes + count > this.bytes.length) {
      this.bytes = allocateBytes(SLAB_BYTES);
      this.usedBytes = 0;
    }
    const at = this.usedBytes;
    this.usedBytes += count;
    return this.bytes.subarray(at, at + count);
  }
}

/** The FNV-1a hash of `source[start, end)`. It is fast, but not collision-resistant. */
export function hashBytes(source: Uint8Array, start = 0, end = source.length): number {
  let hash = 0x811c9dc5;
  for (let i = start; i < end; i++) hash = Math.imul(hash ^ (source[i] as number), 0x01000193);
  return hash;
}

/**
 * A field of at least this size is large. If doubling a `ByteWriter`'s capacity isn't enough for a large field, the
 * writer grows to fit the field. It also adds this many spare bytes for later fields, which are assumed to be small.
 */
const LARGE_FIELD_BYTES = 256 * 1024;

export class ByteWriter {
  buffer: Uint8Array;
  /** Bytes written so far; also the position of the next write. */
  length = 0;

  /** With a `pool`, the writer owns `buffer`, and a view of it is valid only until the writer grows. */
  constructor(
    capacity = 256,
    private readonly pool: BufferPool | null = null,
  ) {
    this.buffer = pool === null ? allocateBytes(capacity) : pool.take(capacity);
  }

  reset(): void {
    this.length = 0;
  }

  /** Ensures capacity for `count` more bytes. It is short, because V8 limits the total size of the code that it inlines. */
  reserve(count: number): void {
    if (this.length + count > this.buffer.length) this.grow(count);
  }

  protected grow(count: number): void {
    const { pool } = this;
    const needed = this.length + count;
    let capacity = Math.max(1, this.buffer.length * 2);
    // Don't keep doubling for one large field. New memory is zero-filled, so that could take twice as long.
    // A pool rounds sizes up itself.
    if (pool?.hasSize(needed) === true) capacity = Math.min(POOLED_BYTES_MAX, Math.max(capacity, needed));
    else if (capacity < needed && count >= LARGE_FIELD_BYTES) capacity = needed + LARGE_FIELD_BYTES;
    while (capacity < needed) capacity *= 2;
    const grown = pool === null ? allocateBytes(capacity) : pool.take(capacity);
    grown.set(this.buffer.subarray(0, this.length));
    pool?.give(this.buffer);
    this.buffer = grown;
  }

  u8(value: number): void {
    this.reserve(1);
    this.buffer[this.length++] = value;
  }

  u16(value: number): void {
    this.reserve(2);
    this.buffer[this.length++] = value >>> 8;
    this.buffer[this.length++] = value;
  }

  u32(value: number): void {
    this.reserve(4);
    this.putU32(this.length, value);
    this.length += 4;
  }

  /** A safe integer in eight bytes. A negative one is written like `i64`, so `ByteReader.u64` can't read it. */
  u64(value: number): void {
    this.reserve(8);
    this.putU32(this.length, Math.floor(value / 4294967296) | 0);
    this.putU32(this.length + 4, value | 0);
    this.length += 8;
  }

  /** A signed 64-bit integer, two's complement. */
  i64(value: bigint): void {
    this.reserve(8);
    const unsigned = BigInt.asUintN(64, value);
    this.putU32(this.length, Number(unsigned >> 32n));
    this.putU32(this.length + 4, Number(unsigned & 0xffffffffn));
    this.length += 8;
  }

  /** Copies `source[start, end)`. */
  bytes(source: Uint8Array, start = 0, end = source.length): void {
    const count = end - start;
    this.reserve(count);
    copyInto(this.buffer, this.length, source, start, end);
    this.length += count;
  }

  /** A string as UTF-8, without a length. */
  utf8(text: string): void {
    this.reserve(text.length * 3);
    this.length += encodeUtf8Into(text, this.buffer, this.length);
  }

  /** A string with one byte per character, without a length. For ASCII, it equals `utf8`, but allocates nothing. */
  latin1(text: string): void {
    this.reserve(text.length);
    const target = this.buffer;
    let at = this.length;
    for (let i = 0; i < text.length; i++) target[at++] = text.charCodeAt(i);
    this.length = at;
  }

  /** Writes a string of at most 65,535 UTF-8 bytes, after its length (u16). */
  string16(text: string): void {
    const at = this.length;
    this.u16(0);
    this.utf8(text);
    const count = this.length - at - 2;
    if (count > 65535) throw new RangeError(`string of ${count} bytes does not fit a u16 length`);
    this.buffer[at] = count >>> 8;
    this.buffer[at + 1] = count;
  }

  /** Overwrites the four bytes at `position`, which must have been written already. */
  putU32(position: number, value: number): void {
    const b = this.buffer;
    b[position] = value >>> 24;
    b[position + 1] = value >>> 16;
    b[position + 2] = value >>> 8;
    b[position + 3] = value;
  }

  /** A view of what was written; valid until the next write or reset. */
  view(): Uint8Array {
    return this.buffer.subarray(0, this.length);
  }

  /** A copy of what was written. */
  take(): Uint8Array {
    return this.buffer.slice(0, this.length);
  }
}

export class ByteReader {
  position: number;

  constructor(
    public buffer: Uint8Array,
    start = 0,
    public end = buffer.length,
  ) {
    this.position = start;
  }

  /** Sets the bytes to read, so that one reader can be reused for many frames. */
  reset(buffer: Uint8Array, start = 0, end = buffer.length): this {
    this.buffer = buffer;
    this.position = start;
    this.end = end;
    return this;
  }

  get remaining(): number {
    return this.end - this.position;
  }

  private need(count: number): number {
    const at = this.position;
    if (count > this.end - at) throw this.shortage(count);
    this.position = at + count;
    return at;
  }

  private shortage(count: number): ShortBytesError {
    return new ShortBytesError(`need ${count} bytes, have ${this.remaining}`);
  }

  u8(): number {
    return this.buffer[this.need(1)] as number;
  }

  u16(): number {
    const at = this.need(2);
    return ((this.buffer[at] as number) << 8) | (this.buffer[at + 1] as number);
  }

  u32(): number {
    return readU32(this.buffer, this.need(4));
  }

  /** Throws `ShortBytesError` for a value above 2^53 - 1, which counts as malformed. */
  u64(): number {
    const at = this.need(8);
    const high = readU32(this.buffer, at);
    if (high > 0x1fffff) throw new ShortBytesError(`integer above 2^53 at ${at}`);
    const low = readU32(this.buffer, at + 4);
    // Skip the arithmetic for small values. V8 would represent the sum as a double, and then store every object field
    // that it is assigned to as a double too.
    return high === 0 ? low : high * 4294967296 + low;
  }

  i64(): bigint {
    const at = this.need(8);
    const unsigned = (BigInt(readU32(this.buffer, at)) << 32n) | BigInt(readU32(this.buffer, at + 4));
    return BigInt.asIntN(64, unsigned);
  }

  /** Like `i64`, but returns a number for a safe integer, so that most values don't allocate a BigInt. */
  safeI64(): number | bigint {
    const at = this.need(8);
    const high = readU32(this.buffer, at) | 0;
    const value = high * 4294967296 + readU32(this.buffer, at + 4);
    if (Number.isSafeInteger(value)) return value;
    this.position = at;
    return this.i64();
  }

  /** A copy of the next `count` bytes. */
  bytes(count: number): Uint8Array {
    const at = this.need(count);
    return copyBytes(this.buffer, at, at + count);
  }

  /** A view of the next `count` bytes; shares memory with the buffer. */
  view(count: number): Uint8Array {
    const at = this.need(count);
    return this.buffer.subarray(at, at + count);
  }

  skip(count: number): void {
    this.need(count);
  }

  utf8(count: number): string {
    const at = this.need(count);
    return decodeUtf8(this.buffer, at, at + count);
  }

  string16(): string {
    return this.utf8(this.u16());
  }
}

export function readU32(b: Uint8Array, at: number): number {
  return (
    (((b[at] as number) << 24) |
      ((b[at + 1] as number) << 16) |
      ((b[at + 2] as number) << 8) |
      (b[at + 3] as number)) >>>
    0
  );
}

export function writeU32(b: Uint8Array, at: number, value: number): void {
  b[at] = value >>> 24;
  b[at + 1] = value >>> 16;
  b[at + 2] = value >>> 8;
  b[at + 3] = value;
}

/** The maximum number of arguments for one `String.fromCharCode` call. They are passed on V8's stack. */
const CHUNK_BYTES = 4096;
/** Scratch arrays for short strings, one of each length. Filling one is faster than creating a view. */
const SHORT_CODES = Array.from({ length: 65 }, (_, length) => Array.from({ length }, () => 0));

/** The bytes `[start, end)` as a string with one character per byte. */
export function decodeLatin1(bytes: Uint8Array, start = 0, end = bytes.length): string {
  const codes = SHORT_CODES[end - start];
  if (codes !== undefined) {
    for (let i = 0; i < codes.length; i++) codes[i] = bytes[start + i] as number;
    return String.fromCharCode.apply(null, codes);
  }
  let text = '';
  for (let at = start; at < end; at += CHUNK_BYTES) {
    const chunk = bytes.subarray(at, Math.min(end, at + CHUNK_BYTES));
    text += String.fromCharCode.apply(null, chunk as unknown as number[]);
  }
  return text;
}

const HEX_BYTES = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));

/** Formats 32 bits as eight hexadecimal digits. `toString(16)` is slow for numbers that V8 represents as doubles. */
export function hex32(value: number): string {
  let text = '';
  for (let shift = 24; shift >= 0; shift -= 8) text += HEX_BYTES[(value >>> shift) & 0xff] as string;
  return text;
}

/** Whether `a[aStart, aEnd)` and `b[bStart, bEnd)` hold the same bytes. */
export function equalBytes(
  a: Uint8Array,
  b: Uint8Array,
  aStart = 0,
  aEnd = a.length,
  bStart = 0,
  bEnd = b.length,
): boolean {
  if (aEnd - aStart !== bEnd - bStart) return false;
  for (let i = aStart, j = bStart; i < aEnd; i++, j++) if (a[i] !== b[j]) return false;
  return true;
}

export function concatBytes(parts: readonly Uint8Array[]): Uint8Array {
  const whole = allocateBytes(lengthOfPieces(parts));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}

/**
 * A buffer that is reused for successive results. The OS has to map newly allocated memory, which costs many times as
 * much as filling it.
 */
export class Scratch {
  private kept = new Uint8Array(0);

  /** A result larger than `keptBytesMax` gets a separate buffer that isn't reused. */
  constructor(private readonly keptBytesMax: number) {}

  /** Returns `count` bytes, not zeroed, which are valid until the next call. */
  take(count: number): Uint8Array {
    if (count > this.keptBytesMax) return allocateBytes(count);
    if (count > this.kept.length) this.kept = allocateBytes(Math.min(this.keptBytesMax, count * 2));
    return this.kept.subarray(0, count);
  }
}

/**
 * Whether the value is a Uint8Array or Buffer. Unlike `instanceof`, this also works across JavaScript realms. Under
 * Jest, for example, Node's own buffers come from another realm.
 */
export function isBytes(value: unknown): value is Uint8Array {
  return (
    value instanceof Uint8Array ||
    (ArrayBuffer.isView(value) && (value as Uint8Array)[Symbol.toStringTag] === 'Uint8Array')
  );
}

export function lengthOfPieces(pieces: readonly Uint8Array[]): number {
  let length = 0;
  for (const piece of pieces) length += piece.length;
  return length;
}
