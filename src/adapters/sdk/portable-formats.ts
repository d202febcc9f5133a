/** The serialization formats that work in both Node.js and browsers: `devalue` for structured values, and MessagePack. */
import { decode, encode } from '@msgpack/msgpack';
import { DevalueError, parse, stringify } from 'devalue';
import { isBytes } from '../../foundation/base/index.js';
import type { ValueFormat } from '../../foundation/ports/index.js';

interface Base64 {
  encode(bytes: Uint8Array): string;
  decode(text: string): Uint8Array;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true });

export const msgpackFormat: ValueFormat = {
  encode: (value) => encode(value, { ignoreUndefined: true }),
  // Decode a copy, because byte arrays in the result are views of the input.
  decode: (bytes) => decode(new Uint8Array(bytes)),
};

export function structuredFormat(base64: Base64): ValueFormat {
  // Store only the bytes inside a view. The library would store the whole underlying buffer, which may hold other data.
  const reducers = {
    Bytes: (value: unknown) => isBytes(value) && [base64.encode(value)],
    View: (value: unknown) =>
      ArrayBuffer.isView(value) && value.byteLength < value.buffer.byteLength && [copyView(value)],
  };
  const revivers = {
    Bytes([text]: [unknown]) {
      // Stored values are untrusted. Without this check, an object such as `{ length: 1e9 }` would allocate that many
      // bytes.
      if (typeof text !== 'string') throw new TypeError('bytes must be encoded as a string');
      return base64.decode(text);
    },
    View: ([view]: [unknown]) => view,
  };
  return {
    encode(value) {
      try {
        return encoder.encode(stringify(value, reducers));
      } catch (cause) {
        if (!(cause instanceof DevalueError)) throw cause;
        const advice = 'convert it to plain data, or use a namespace with a custom codec';
        throw new TypeError(`value${cause.path} is not supported (${cause.message}); ${advice}`, { cause });
      }
    },
    decode: (bytes) => parse(decoder.decode(bytes), revivers) as unknown,
  };
}

/** Returns a view of the same type whose buffer has only the view's bytes. */
function copyView(view: ArrayBufferView): ArrayBufferView {
  const { buffer, byteOffset, byteLength } = view;
  const View = view.constructor as new (buffer: ArrayBufferLike) => ArrayBufferView;
  return new View(buffer.slice(byteOffset, byteOffset + byteLength));
}
