/** Redis' format for files and for DUMP, called RDB. It is an entry of its own, since few parts need it. */
export { Crc64, writeCrc64 } from './crc64.js';
export { RdbReader, type RdbEntry } from './rdb-reader.js';
export { MalformedRdb, putLength, readLength, readString, StringEncoding } from './rdb-strings.js';
export { STRING_TYPE, typeNameOf } from './rdb-values.js';
