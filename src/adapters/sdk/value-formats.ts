/** The serialization formats of SDK values in Node.js: those that also work in browsers, plus DEFLATE. */
import { isDeepStrictEqual } from 'node:util';
import { deflateRawSync, inflateRawSync } from 'node:zlib';
import type { ValueFormats } from '../../foundation/ports/index.js';
import { msgpackFormat, structuredFormat } from './portable-formats.js';

/** The fastest level, because compression runs on the application's event loop. */
const DEFLATE_LEVEL = 1;

export const valueFormats: ValueFormats = {
  structured: structuredFormat({
    encode: (bytes) => Buffer.from(bytes).toString('base64'),
    decode: (text) => new Uint8Array(Buffer.from(text, 'base64')),
  }),
  msgpack: msgpackFormat,
  deflate: (bytes) => deflateRawSync(bytes, { level: DEFLATE_LEVEL }),
  inflate: (bytes, bytesMax) => inflateRawSync(bytes, { maxOutputLength: bytesMax }),
  areEqual: (a, b) => isDeepStrictEqual(a, b),
};
