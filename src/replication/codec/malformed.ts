/**
 * The error that decoders throw for invalid bytes from a peer, and checks that encoders and decoders share. A malformed
 * frame is an operational error, caused for example by a version mismatch or a faulty link. It closes the sender's
 * connection but never crashes the process. A field that can't be encoded is a bug and fails an assertion.
 */
import { assert, ShortBytesError, type ByteReader, type ByteWriter } from '../../foundation/base/index.js';
import { COPIED_FRAME_BYTES_MAX } from '../../foundation/ports/index.js';

export class MalformedFrame extends Error {
  override readonly name = 'MalformedFrame';
}

/** Converts a `ShortBytesError` into a `MalformedFrame`. Other errors, such as a visitor's, are returned unchanged. */
export function asMalformed(error: unknown, what: string): unknown {
  return error instanceof ShortBytesError ? new MalformedFrame(`${what}: ${error.message}`) : error;
}

/** Throws unless all bytes have been read. */
export function expectEnd(reader: ByteReader, what: string): void {
  if (reader.remaining !== 0) throw new MalformedFrame(`${what}: ${reader.remaining} bytes left over`);
}

export function expectVersion(reader: ByteReader, version: number, what: string): void {
  const found = reader.u8();
  if (found !== version) throw new MalformedFrame(`${what}: version ${found}, expected ${version}`);
}

/**
 * Reads a u32 record count, and checks that the remaining bytes can hold that many records of at least `recordBytesMin`
 * bytes. This keeps a bad count from causing a huge allocation.
 */
export function readCount(reader: ByteReader, recordBytesMin: number, what: string): number {
  const count = reader.u32();
  if (count * recordBytesMin > reader.remaining) {
    throw new MalformedFrame(`${what}: ${count} records cannot fit in ${reader.remaining} bytes`);
  }
  return count;
}

/** Reads a flags byte, and throws if any flag outside `known` is set. */
export function readFlags(reader: ByteReader, known: number, what: string): number {
  const flags = reader.u8();
  if ((flags & ~known) !== 0) throw new MalformedFrame(`${what}: unknown flags ${flags}`);
  return flags;
}

/** Writes an id (node, replica, group) in four bytes. */
export function putId(w: ByteWriter, value: number): void {
  if (!(Number.isInteger(value) && value >= 0 && value <= 0xffffffff))
    assert(false, `id ${value} is not a u32`);
  w.u32(value);
}

/** Writes a term, index or version in eight bytes. It must be a safe, non-negative integer. */
export function putSafe(w: ByteWriter, value: number): void {
  if (!(Number.isSafeInteger(value) && value >= 0))
    assert(false, `${value} is not a valid index, term or version`);
  w.u64(value);
}

/** Resets a reused writer. A large frame's buffer is replaced, because the link may still be sending it. */
export function resetWriter(w: ByteWriter): void {
  if (w.buffer.length > COPIED_FRAME_BYTES_MAX) w.buffer = new Uint8Array(64 * 1024);
  w.reset();
}
