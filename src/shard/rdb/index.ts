/** RDB, the format of Redis snapshot files and DUMP payloads. */
export { Crc64 } from './crc64.js';
export { decompressLzfInPieces } from './lzf.js';
export { isElement, ValueState, WHOLE_STRING } from './rdb-layout.js';
export { dumpLibraries, readDumpedLibraries } from './rdb-libraries.js';
export { RdbReader } from './rdb-reader.js';
export { MalformedRdb, putLength, readLength, readString, StringEncoding } from './rdb-strings.js';
export {
  dialectOfPayload,
  EXPIRING_HASH_TYPES,
  putCollection,
  STRING_TYPE,
  valueTypeOf,
  type Dialect,
  type ValueLayout,
} from './rdb-values.js';
export { RdbWriter, UnrepresentableValue } from './rdb-writer.js';
