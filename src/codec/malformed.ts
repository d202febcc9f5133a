/**
 * The error that all decoders of peers' bytes throw, and checks that encoders and decoders share. A malformed frame
 * is an operating error (another version, a broken link): it costs the sender its connection, never the process. A
 * field that can't be encoded is a bug, and fails an assertion.
 */
import { assert, ShortBytesError, type ByteReader, type ByteWriter } from '../base/index.js';
import { COPIED_FRAME_BYTES_MAX } from '../ports/index.js';

export class MalformedFrame extends Error {
  override readonly name = 'MalformedFrame';
}

/**
 * Turns a `ShortBytesError` into a `MalformedFrame`. Other errors, such as those of a visitor, are returned
 * unchanged.
 */
export function asMalformed(error: unknown, what: string): unknown {
  return error instanceof ShortBytesError ? new MalformedFrame(`${what}: ${error.message}`) : error;
}

/** Fails unless all bytes were read. */
export function expectEnd(reader: ByteReader, what: string): void {
  if (reader.remaining !== 0) throw new MalformedFrame(`${what}: ${reader.remaining} bytes left over`);
}

export function expectVersion(reader: ByteReader, version: number, what: string): void {
  const found = reader.u8();
  if (found !== version) throw new MalformedFrame(`${what}: version ${found}, expected ${version}`);
}

/**
 * Reads the number of records (u32), each of which has at least `recordBytesMin` bytes. So a wrong number never makes
 * a decoder allocate memory.
 */
export function readCount(reader: ByteReader, recordBytesMin: number, what: string): number {
  const count = reader.u32();
  if (count * recordBytesMin > reader.remaining) {
    throw new MalformedFrame(`${what}: ${count} records announced in ${reader.remaining} bytes`);
  }
  return count;
}

/** Reads a byte of flags, of which only those in `known` may be set. */
export function readFlags(reader: ByteReader, known: number, what: string): number {
  const flags = reader.u8();
  if ((flags & ~known) !== 0) throw new MalformedFrame(`${what}: unknown flags ${flags}`);
  return flags;
}

/** Writes an id (node, replica, group) in four bytes. */
export function putId(w: ByteWriter, value: number): void {
  if (!(Number.isInteger(value) && value >= 0 && value <= 0xffffffff)) assert(false, `id ${value} is no u32`);
  w.u32(value);
}

/** Writes a term, index or version in eight bytes. It must be a safe, non-negative integer. */
export function putSafe(w: ByteWriter, value: number): void {
  if (!(Number.isSafeInteger(value) && value >= 0))
    assert(false, `${value} is no safe index, term or version`);
  w.u64(value);
}

/** Empties a reused writer. The memory of a large frame is not used again, since the link may still be sending it. */
export function resetWriter(w: ByteWriter): void {
  if (w.buffer.length > COPIED_FRAME_BYTES_MAX) w.buffer = new Uint8Array(64 * 1024);
  w.reset();
}
