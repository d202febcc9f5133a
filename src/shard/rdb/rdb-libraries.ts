/**
 * Function libraries in RDB files, and the payload of FUNCTION DUMP:
 *
 *   (u8 245 | string source code)… | u16 version | u64 CRC-64 of everything before it
 */
import { ByteReader, ByteWriter, equalBytes, ShortBytesError } from '../../foundation/base/index.js';
import { Crc64 } from './crc64.js';
import { MalformedRdb, putLittleEndian, putString, readString } from './rdb-strings.js';

export const LIBRARY_OPCODE = 245;
/** The first RDB version with functions, which every later server accepts. */
const VERSION = 10;
const VERSION_BYTES = 2;
const CRC_BYTES = 8;

export function putLibraries(w: ByteWriter, codes: readonly Uint8Array[]): void {
  for (const code of codes) {
    w.u8(LIBRARY_OPCODE);
    putString(w, code);
  }
}

export function dumpLibraries(codes: readonly Uint8Array[]): Uint8Array {
  const w = new ByteWriter();
  putLibraries(w, codes);
  putLittleEndian(w, VERSION, VERSION_BYTES);
  w.bytes(crcOf(w.view()));
  return w.view();
}

/**
 * Returns the libraries' source code, or null if it exceeds `bytesMax` in total. The results may be views of `payload`.
 * @throws MalformedRdb
 */
export function readDumpedLibraries(payload: Uint8Array, bytesMax: number): Uint8Array[] | null {
  const end = payload.length - VERSION_BYTES - CRC_BYTES;
  if (end > bytesMax) return null;
  if (end < 0 || !equalBytes(payload.subarray(-CRC_BYTES), crcOf(payload.subarray(0, -CRC_BYTES))))
    throw new MalformedRdb('DUMP payload version or checksum are wrong');
  const codes: Uint8Array[] = [];
  try {
    for (const reader = new ByteReader(payload, 0, end); reader.remaining > 0;) {
      if (reader.u8() !== LIBRARY_OPCODE) throw new MalformedRdb('given type is not a function');
      const code = readString(reader, bytesMax);
      if (code === null) return null;
      bytesMax -= code.length;
      codes.push(code);
    }
  } catch (error) {
    throw error instanceof ShortBytesError ? new MalformedRdb('the payload is truncated') : error;
  }
  return codes;
}

function crcOf(bytes: Uint8Array): Uint8Array {
  const crc = new Uint8Array(CRC_BYTES);
  new Crc64().add(bytes).writeTo(crc, 0);
  return crc;
}
