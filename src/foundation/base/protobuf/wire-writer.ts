/**
 * Encodes the protobuf wire format: tags, varints, zigzag and length-delimited fields. A writer is meant to be reused.
 *
 * There are two APIs. The `WireWriter` methods reserve space as needed, and fill in the lengths of nested messages
 * afterward. Hot paths use the `put…` functions instead, which write to space that the caller has sized with the
 * `…Bytes` functions. An out-of-range value is a bug in the caller and fails an assertion, so everything written here
 * can be decoded.
 */
import { assert } from '../assert.js';
import type { BufferPool } from '../buffer-pool.js';
import { ByteWriter, EMPTY_BYTES, Slab } from '../bytes.js';
import { keepShape } from '../shapes.js';

/** The supported wire types. Groups aren't supported. */
export const WireType = { varint: 0, fixed64: 1, bytes: 2, fixed32: 5 } as const;

const CAPACITY_BYTES = 4096;
/**
 * For a message above this size, `detach` gives the caller the writer's buffer instead of a copy. That saves time,
 * and the writer doesn't hold on to a large buffer.
 */
const COPIED_BYTES_MAX = 64 * 1024;
/** Up to this length a loop is faster than a call into the engine. */
const LOOP_COPY_MAX = 32;
const VARINT_BYTES_MAX = 10;

/** The encoded size of a varint. `value` must be a non-negative safe integer. */
export function varintBytes(value: number): number {
  if (value < 128) return 1;
  if (value < 16384) return 2;
  if (value < 2097152) return 3;
  if (value < 268435456) return 4;
  let count = 5;
  for (let rest = value / 34359738368; rest >= 1; rest /= 128) count++;
  return count;
}

/** The text's size in UTF-8. A lone surrogate counts as U+FFFD, which is what gets written. */
export function textBytes(text: string): number {
  let count = text.length;
  for (let i = 0; i < text.length; i++) {
    const c = text.charCodeAt(i);
    if (c < 0x80) continue;
    if (c < 0x800) count += 1;
    else if (c >= 0xd800 && c <= 0xdbff && (text.charCodeAt(i + 1) & 0xfc00) === 0xdc00) {
      count += 2; // two units, four bytes
      i++;
    } else count += 2;
  }
  return count;
}

/** The encoded size of an integer field with a one-byte tag. Zero isn't written, so its size is 0. */
export function integerFieldBytes(value: number): number {
  return value === 0 ? 0 : 1 + varintBytes(value);
}

/** The encoded size of a field of `count` bytes with a one-byte tag. An empty field has size 0. */
export function bytesFieldBytes(count: number): number {
  return count === 0 ? 0 : 1 + varintBytes(count) + count;
}

/** The encoded size of a bool field with a one-byte tag. */
export function flagFieldBytes(on: boolean): number {
  return on ? 2 : 0;
}

/** The encoded size of a signed integer field with a one-byte tag. */
export function sint64FieldBytes(value: number | bigint): number {
  return Number(value) === 0 ? 0 : optionalSint64FieldBytes(value);
}

/** The size of an `optional` field, which is also written if it is zero. */
export function optionalSint64FieldBytes(value: number | bigint): number {
  const zigzag = shortZigzag(value);
  if (zigzag >= 0) return 1 + varintBytes(zigzag);
  let count = 1;
  for (let rest = longZigzag(value); rest > 0n; rest >>= 7n) count++;
  return count;
}

/**
 * Writes a non-negative safe integer without validating it. Like all `put…` functions, it returns the next position.
 */
export function putVarint(target: Uint8Array, position: number, value: number): number {
  let at = position;
  let rest = value;
  while (rest > 0x7fffffff) {
    target[at++] = (rest % 128) | 128;
    rest = Math.floor(rest / 128);
  }
  while (rest > 127) {
    target[at++] = (rest & 127) | 128;
    rest >>>= 7;
  }
  target[at++] = rest;
  return at;
}

/** Writes a non-negative safe integer, unless it is 0. */
export function putIntegerField(target: Uint8Array, at: number, tag: number, value: number): number {
  if (value === 0) return at;
  if (!(Number.isSafeInteger(value) && value > 0)) assert(false, `${value} is not a safe uint64`);
  target[at] = tag;
  return putVarint(target, at + 1, value);
}

export function putUint32Field(target: Uint8Array, at: number, tag: number, value: number): number {
  if (value > 0xffffffff) assert(false, `${value} is not a uint32`);
  return putIntegerField(target, at, tag, value);
}

export function putFlagField(target: Uint8Array, at: number, tag: number, on: boolean): number {
  if (!on) return at;
  target[at] = tag;
  target[at + 1] = 1;
  return at + 2;
}

/** Writes the tag, length and bytes of `source[start, end)`, unless the range is empty. */
export function putBytesField(
  target: Uint8Array,
  position: number,
  tag: number,
  source: Uint8Array,
  start: number,
  end: number,
): number {
  const count = end - start;
  if (count === 0) return position;
  target[position] = tag;
  let at = putVarint(target, position + 1, count);
  if (count <= LOOP_COPY_MAX) {
    for (let i = start; i < end; i++) target[at++] = source[i] as number;
    return at;
  }
  target.set(count === source.length ? source : source.subarray(start, end), at);
  return at + count;
}

/** Writes a safe integer or a signed 64-bit bigint, unless it is 0. */
export function putSint64Field(target: Uint8Array, at: number, tag: number, value: number | bigint): number {
  return Number(value) === 0 ? at : putOptionalSint64Field(target, at, tag, value);
}

export function putOptionalSint64Field(
  target: Uint8Array,
  at: number,
  tag: number,
  value: number | bigint,
): number {
  target[at] = tag;
  return putSint64(target, at + 1, value);
}

function putSint64(target: Uint8Array, position: number, value: number | bigint): number {
  const zigzag = shortZigzag(value);
  if (zigzag >= 0) return putVarint(target, position, zigzag);
  let at = position;
  let rest = longZigzag(value);
  for (; rest > 127n; rest >>= 7n) target[at++] = Number(rest & 127n) | 128;
  target[at++] = Number(rest);
  return at;
}

/**
 * Moves the sign to the lowest bit, so that small negative numbers stay short. Returns -1 if the result can't be
 * represented exactly as a number.
 */
function shortZigzag(value: number | bigint): number {
  if (typeof value !== 'number') return -1;
  if (!Number.isSafeInteger(value)) assert(false, `${value} is not a safe sint64`);
  if (value >= 2 ** 52 || value <= -(2 ** 52)) return -1;
  return value < 0 ? -2 * value - 1 : 2 * value;
}

function longZigzag(value: number | bigint): bigint {
  const exact = BigInt(value);
  if (BigInt.asIntN(64, exact) !== exact) assert(false, `${exact} is not a sint64`);
  return BigInt.asUintN(64, (exact << 1n) ^ (exact >> 63n));
}

const shortLived = new Slab();
const doubleBytes = new Uint8Array(8);
const doubleView = new DataView(doubleBytes.buffer);

export class WireWriter extends ByteWriter {
  /** The buffer that a writer with a pool has between its messages. It isn't pooled. */
  private readonly restingBuffer: Uint8Array;
  /** The size of the last message that `detach` returned in a pooled buffer. */
  private lastPooledBytes = 0;

  /** With a `pool`, a message that outgrows `capacityBytes` is written to its buffers, until `detach` or `discard`. */
  constructor(
    capacityBytes = CAPACITY_BYTES,
    private readonly messagePool: BufferPool | null = null,
  ) {
    super(messagePool === null ? capacityBytes : 0, messagePool);
    if (messagePool !== null) this.buffer = new Uint8Array(capacityBytes);
    this.restingBuffer = messagePool === null ? EMPTY_BYTES : this.buffer;
  }

  /**
   * Returns a writer for one short-lived message of about this size. The caller gives its `view` to the pool, or calls
   * `discard`. A small message shares its buffer with others.
   */
  static withRoom(bytes: number, pool: BufferPool | null): WireWriter {
    const isPooled = pool?.hasSize(bytes) === true;
    const w = new WireWriter(0, isPooled ? pool : null);
    if (isPooled) w.reserve(bytes);
    else w.buffer = shortLived.allocate(bytes);
    return w;
  }

  tag(field: number, wireType: number): this {
    this.varint(field * 8 + wireType);
    return this;
  }

  uint32(value: number): void {
    if (!(Number.isInteger(value) && value >= 0 && value <= 0xffffffff))
      assert(false, `${value} is not a uint32`);
    this.varint(value);
  }

  /** Writes a non-negative safe integer. */
  uint64(value: number): void {
    if (!(Number.isSafeInteger(value) && value >= 0)) assert(false, `${value} is not a safe uint64`);
    this.varint(value);
  }

  /** Writes a safe integer or a signed 64-bit bigint. */
  sint64(value: number | bigint): void {
    this.reserve(VARINT_BYTES_MAX);
    this.length = putSint64(this.buffer, this.length, value);
  }

  double(value: number): void {
    doubleView.setFloat64(0, value, true);
    this.bytes(doubleBytes);
  }

  /** Writes the length, then the bytes. */
  delimited(source: Uint8Array): void {
    this.varint(source.length);
    this.bytes(source);
  }

  /** Writes the length, then the UTF-8 bytes. */
  text(text: string): void {
    this.varint(textBytes(text));
    this.utf8(text);
  }

  /** Begins a nested message of unknown length. Pass the result to `closeNested`. */
  openNested(): number {
    this.u8(0);
    return this.length;
  }

  /**
   * Fills in a nested message's length. A length of 128 or more needs extra bytes, so the body is moved to make space.
   */
  closeNested(bodyAt: number): void {
    const body = this.length - bodyAt;
    const extra = varintBytes(body) - 1;
    this.reserve(extra);
    if (extra > 0) this.buffer.copyWithin(bodyAt + extra, bodyAt, this.length);
    putVarint(this.buffer, bodyAt - 1, body);
    this.length += extra;
  }

  /**
   * Returns the message, and empties the writer. The caller owns the bytes, and gives them to the writer's pool. A small
   * message shares its buffer with others if it `isShortLived`.
   */
  detach(isShortLived = this.messagePool !== null): Uint8Array {
    const { length, messagePool } = this;
    if (messagePool === null ? length <= COPIED_BYTES_MAX : this.buffer === this.restingBuffer) {
      this.length = 0;
      return isShortLived ? shortLived.copy(this.buffer, 0, length) : this.buffer.slice(0, length);
    }
    const whole = this.view();
    this.lastPooledBytes = messagePool?.hasSize(length) === true ? length : 0;
    this.reset();
    this.buffer = messagePool === null ? new Uint8Array(CAPACITY_BYTES) : this.restingBuffer;
    return whole;
  }

  /** Empties the writer, and gives back what it has taken from its pool. */
  discard(): void {
    this.length = 0;
    if (this.messagePool === null || this.buffer === this.restingBuffer) return;
    this.messagePool.give(this.buffer);
    this.buffer = this.restingBuffer;
  }

  /** A large message is probably as large as the last one. Starting at that size saves copying it as it grows. */
  protected override grow(count: number): void {
    super.grow(Math.max(count, this.lastPooledBytes - this.length));
  }

  /** Writes a non-negative safe integer without validating it. */
  private varint(value: number): void {
    this.reserve(VARINT_BYTES_MAX);
    this.length = putVarint(this.buffer, this.length, value);
  }
}

keepShape(new WireWriter(1));
