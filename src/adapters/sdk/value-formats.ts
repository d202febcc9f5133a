/** The formats of the SDK's values: `devalue` for structured ones, MessagePack, and DEFLATE. */
import { deflateRawSync, inflateRawSync } from 'node:zlib';
import { decode, encode } from '@msgpack/msgpack';
import { DevalueError, parse, stringify } from 'devalue';
import { isBytes } from '../../base/index.js';
import type { ValueFormats } from '../../ports/index.js';

const INFLATED_BYTES_MAX = 256 * 1024 * 1024;
/** The fastest level: this runs on the program's event loop. */
const DEFLATE_LEVEL = 1;

/** Stores only the bytes that a view shows. The library would store its whole buffer, which may hold other data. */
const REDUCERS = { Bytes: (value: unknown) => isBytes(value) && [Buffer.from(value).toString('base64')] };
const REVIVERS = { Bytes: ([text]: [string]) => new Uint8Array(Buffer.from(text, 'base64')) };

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export const valueFormats: ValueFormats = {
  structured: {
    encode: (value) => encoder.encode(escapeSurrogates(structuredText(value))),
    decode: (bytes) => parse(decoder.decode(bytes), REVIVERS) as unknown,
  },
  msgpack: {
    encode: (value) => encode(value, { ignoreUndefined: true }),
    // A copy, because bytes in the result are views of the input.
    decode: (bytes) => decode(new Uint8Array(bytes)),
  },
  deflate: (bytes) => deflateRawSync(bytes, { level: DEFLATE_LEVEL }),
  inflate: (bytes) => inflateRawSync(bytes, { maxOutputLength: INFLATED_BYTES_MAX }),
};

function structuredText(value: unknown): string {
  try {
    return stringify(value, REDUCERS);
  } catch (cause) {
    if (!(cause instanceof DevalueError)) throw cause;
    const advice = 'give plain data in its place, or use a codec of your own';
    throw new TypeError(`value${cause.path} would not come back as it is (${cause.message}); ${advice}`, {
      cause,
    });
  }
}

/** UTF-8 can't carry half of a surrogate pair, and JSON can. */
function escapeSurrogates(json: string): string {
  return json.replace(/\p{Surrogate}/gu, (half) => `\\u${half.charCodeAt(0).toString(16)}`);
}
