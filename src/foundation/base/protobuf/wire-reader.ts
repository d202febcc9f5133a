/**
 * Decodes the protobuf wire format from untrusted bytes. A reader is meant to be reused.
 *
 * Invariants:
 * - Nothing is read past `end`.
 * - Every read advances, so a loop over a message always terminates.
 * - A length is never used for an allocation until that many bytes are known to be present.
 * - Invalid input always throws `MalformedMessage`.
 * - Unknown fields are skipped without being parsed and groups are rejected, so nesting is never deeper than in the
 *   known message types.
 */
import { decodeExactUtf8 } from '../utf8.js';
import { EMPTY_BYTES } from '../bytes.js';
import { WireType } from './wire-writer.js';

/** Longer lists are rejected, because each item needs an object that may be larger than its encoded bytes. */
export const LIST_ITEMS_MAX = 65_536;

/**
 * Thrown by all protobuf decoders if the bytes aren't a valid message or exceed a limit
 * (docs/internals/formats-wire.md). This is the sender's fault, and its call or stream fails.
 */
export class MalformedMessage extends Error {
  override readonly name = 'MalformedMessage';
}

export class WireReader {
  bytes: Uint8Array = EMPTY_BYTES;
  /** Position of the next byte; at most `end`. */
  position = 0;
  /** The end of the current message. `enter` and `leave` change it. */
  end = 0;
  /** The low and high 32 bits of the last varint. */
  private low = 0;
  private high = 0;

  reset(bytes: Uint8Array, start = 0, end = bytes.length): this {
    this.bytes = bytes;
    this.position = start;
    this.end = end;
    return this;
  }

  get atEnd(): boolean {
    return this.position >= this.end;
  }

  /** Reads a tag, which is the field number times 8 plus the wire type. */
  tag(): number {
    const tag = this.uint32();
    if (tag < 8) throw new MalformedMessage(`invalid field number 0 at byte ${this.position}`);
    return tag;
  }

  /** Rejects a known field with the wrong wire type. Skipping it would silently read it as zero. */
  expect(tag: number, wireType: number): this {
    if ((tag & 7) !== wireType)
      throw new MalformedMessage(
        `expected wire type ${wireType} but got ${tag & 7} before byte ${this.position}`,
      );
    return this;
  }

  /** Rejects values above 2^32 - 1. */
  uint32(): number {
    const value = this.uint64();
    if (value > 0xffffffff) throw new MalformedMessage(`integer above 2^32 - 1 before byte ${this.position}`);
    return value;
  }

  /** Rejects values above 2^53 - 1. */
  uint64(): number {
    const bytes = this.bytes;
    const at = this.position;
    if (at < this.end) {
      const first = bytes[at] as number;
      if (first < 128) {
        this.position = at + 1;
        return first;
      }
      if (at + 3 < this.end) {
        const second = bytes[at + 1] as number;
        let value = (first & 127) | ((second & 127) << 7);
        if (second < 128) {
          this.position = at + 2;
          return value;
        }
        const third = bytes[at + 2] as number;
        value |= (third & 127) << 14;
        if (third < 128) {
          this.position = at + 3;
          return value;
        }
        const fourth = bytes[at + 3] as number;
        if (fourth < 128) {
          this.position = at + 4;
          return value | (fourth << 21);
        }
      }
    }
    this.varint();
    if (this.high > 0x1fffff)
      throw new MalformedMessage(`integer above 2^53 - 1 before byte ${this.position}`);
    return this.high * 4294967296 + this.low;
  }

  bool(): boolean {
    if (this.position < this.end && (this.bytes[this.position] as number) <= 1) {
      return this.bytes[this.position++] === 1;
    }
    this.varint();
    return this.low !== 0 || this.high !== 0;
  }

  /** Returns a number for a safe integer and a bigint otherwise, so that each value has exactly one representation. */
  sint64(): number | bigint {
    this.varint();
    const flip = -(this.low & 1);
    const low = (((this.low >>> 1) | (this.high << 31)) ^ flip) >>> 0;
    const high = (this.high >>> 1) ^ flip;
    const value = high * 4294967296 + low;
    return Number.isSafeInteger(value) ? value : (BigInt(high) << 32n) | BigInt(low);
  }

  double(): number {
    this.skipBytes(8);
    return new DataView(this.bytes.buffer, this.bytes.byteOffset).getFloat64(this.position - 8, true);
  }

  /** Reads a length prefix, and checks that the message has that many bytes left. */
  byteCount(): number {
    const count = this.uint32();
    if (count > this.end - this.position) {
      throw new MalformedMessage(
        `a field has a length of ${count} bytes, but only ${this.end - this.position} remain`,
      );
    }
    return count;
  }

  /** Begins a nested message. Pass the result to `leave` once `atEnd` is true. */
  enter(): number {
    const count = this.byteCount();
    const outerEnd = this.end;
    this.end = this.position + count;
    return outerEnd;
  }

  leave(outerEnd: number): void {
    this.position = this.end;
    this.end = outerEnd;
  }

  /** Returns a length-delimited field's bytes, which share memory with the message. */
  view(): Uint8Array {
    const count = this.byteCount();
    const at = this.position;
    this.position = at + count;
    return this.bytes.subarray(at, at + count);
  }

  /** Reads the text of a length-delimited field, which protobuf requires to be valid UTF-8. */
  text(): string {
    const count = this.byteCount();
    const at = this.position;
    this.position = at + count;
    const text = decodeExactUtf8(this.bytes, at, at + count);
    if (text === null) throw new MalformedMessage('a string is not valid UTF-8');
    return text;
  }

  /** Skips the value of the field with this tag. */
  skip(tag: number): void {
    switch (tag & 7) {
      case WireType.varint:
        this.varint();
        return;
      case WireType.fixed64:
        this.skipBytes(8);
        return;
      case WireType.bytes:
        this.skipBytes(this.byteCount());
        return;
      case WireType.fixed32:
        this.skipBytes(4);
        return;
      default:
        throw new MalformedMessage(`unsupported wire type ${tag & 7} for field ${tag >>> 3}`);
    }
  }

  /**
   * Skips a field that the caller didn't handle. A known field (numbered up to `fieldMax`) can get here only with the
   * wrong wire type. It is rejected, because skipping it would silently read it as zero.
   */
  skipUnknown(tag: number, fieldMax: number): void {
    if (tag >>> 3 <= fieldMax)
      throw new MalformedMessage(`wrong wire type ${tag & 7} for field ${tag >>> 3}`);
    this.skip(tag);
  }

  private skipBytes(count: number): void {
    if (count > this.end - this.position) {
      throw new MalformedMessage(`need ${count} bytes, have ${this.end - this.position}`);
    }
    this.position += count;
  }

  /** Reads a varint of up to 64 bits into `low` and `high`. */
  private varint(): void {
    const bytes = this.bytes;
    let at = this.position;
    let low = 0;
    let high = 0;
    for (let shift = 0; ; shift += 7) {
      if (at >= this.end) throw new MalformedMessage(`truncated varint at byte ${at}`);
      const byte = bytes[at++] as number;
      if (shift < 28) low |= (byte & 127) << shift;
      else if (shift === 28) {
        low |= (byte & 15) << 28;
        high = (byte & 127) >>> 4;
      } else {
        if (shift === 63 && byte > 1) throw new MalformedMessage(`varint above 64 bits at byte ${at}`);
        high |= (byte & 127) << (shift - 32);
      }
      if (byte < 128) break;
    }
    this.position = at;
    this.low = low >>> 0;
    this.high = high >>> 0;
  }
}
