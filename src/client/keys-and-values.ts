/**
 * Low-level encoding of keys, text and JSON. It also defines formats that all clients must agree on: the hash tag for
 * each slot, and the value of a held lock.
 */
import {
  concatBytes,
  copyBytes,
  encodeUtf8,
  equalBytes,
  isBytes,
  QuorateError,
  SLOT_COUNT,
  slotOfKey,
  toHex,
  type Slot,
} from '../base/index.js';
import type { Entropy } from '../ports/index.js';
import { invalidArgument } from './arguments.js';

/** A string is encoded as UTF-8. A key has at most 65,535 bytes. */
export type Key = string | Uint8Array;

/**
 * A string, number, bigint, boolean, null, `Uint8Array`, `Date`, `Map` or `Set`, or an array or plain object that
 * contains them. Instances of other classes are rejected with INVALID_ARGUMENT.
 */
export type Value = Uint8Array | string | number | bigint | boolean | object | null;

export const KEY_BYTES_MAX = 65_535;
/** V8 keeps typed arrays of up to this many bytes on its heap, where they are cheap to allocate. */
const SHORT_TEXT_MAX = 64;
const VALUE_ACCEPTED =
  'a Uint8Array, a string, or a JSON value (a plain object, array, finite number, boolean or null)';

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Throws INVALID_ARGUMENT. */
export function encodeKey(key: unknown, name = 'key'): Uint8Array {
  const bytes = typeof key === 'string' ? encodeText(key) : key;
  if (!isBytes(bytes)) throw invalidArgument(name, key, 'a string or a Uint8Array');
  if (bytes.length > KEY_BYTES_MAX) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `${name}: expected at most ${KEY_BYTES_MAX} bytes, got ${bytes.length}`,
      { argument: name },
    );
  }
  return bytes;
}

/** Throws the same errors as `encodeKey`, but encodes the key only if it might be too long. */
export function checkKey(key: unknown, name: string): Key {
  return typeof key === 'string' && 3 * key.length <= KEY_BYTES_MAX ? key : encodeKey(key, name);
}

/** Returns bytes unchanged, a string as UTF-8, and anything else as JSON. Throws INVALID_ARGUMENT. */
export function encodeValue(value: unknown, name = 'value'): Uint8Array {
  if (isBytes(value)) return value;
  return encodeText(typeof value === 'string' ? value : jsonOf(value, name));
}

/** Encodes any value as JSON, including a string. Throws INVALID_ARGUMENT. */
export function encodeJson(value: unknown, name = 'value'): Uint8Array {
  return encodeText(jsonOf(value, name));
}

/** Most keys are short ASCII strings, for which a loop is several times faster than `TextEncoder`. */
function encodeText(text: string): Uint8Array {
  if (text.length > SHORT_TEXT_MAX) return encoder.encode(text);
  const bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code > 0x7f) return encoder.encode(text);
    bytes[i] = code;
  }
  return bytes;
}

function jsonOf(value: unknown, name: string): string {
  if (!isJson(value)) throw invalidArgument(name, value, VALUE_ACCEPTED);
  let text: unknown;
  try {
    text = JSON.stringify(value);
  } catch (error) {
    throw invalidArgument(name, value, VALUE_ACCEPTED, error);
  }
  if (typeof text !== 'string') throw invalidArgument(name, value, VALUE_ACCEPTED);
  return text;
}

/**
 * Whether JSON can represent the value. `JSON.stringify` would write a Map as `{}` and NaN as `null`, so those are
 * rejected.
 */
function isJson(value: unknown): boolean {
  if (value === null || typeof value === 'boolean' || typeof value === 'string') return true;
  if (typeof value === 'number') return Number.isFinite(value);
  if (typeof value !== 'object') return false;
  return Array.isArray(value) || 'toJSON' in value || isPlainObject(value);
}

export function isPlainObject(value: unknown): value is Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || prototype === Object.prototype || isForeignPlain(prototype);
}

/** Whether `prototype` is the `Object.prototype` of another JavaScript realm, such as a test runner's context. */
function isForeignPlain(prototype: unknown): boolean {
  return (
    typeof prototype === 'object' &&
    prototype !== null &&
    Object.getPrototypeOf(prototype) === null &&
    Object.hasOwn(prototype, 'hasOwnProperty')
  );
}

/**
 * Decodes a value in the given form. The `bytes` form returns a copy, because a view would keep the whole response
 * message in memory.
 */
export function decodeValue(bytes: Uint8Array, form: 'bytes' | 'string' | 'json'): unknown {
  return (form === 'bytes' ? copyBytes : form === 'string' ? decodeString : decodeJson)(
    bytes,
    0,
    bytes.length,
  );
}

export function decodeString(bytes: Uint8Array, start: number, end: number): string {
  return decoder.decode(bytes.subarray(start, end));
}

/** Throws WRONG_TYPE when the value is not JSON. */
export function decodeJson(bytes: Uint8Array, start: number, end: number): unknown {
  try {
    return JSON.parse(decodeString(bytes, start, end));
  } catch (error) {
    throw new QuorateError('WRONG_TYPE', 'the value is not JSON', {}, { cause: error });
  }
}

/** For each slot, the lowest positive number whose digits hash to that slot, or 0 if it hasn't been found yet. */
const tagNumbers = new Uint32Array(SLOT_COUNT);
let tagsTried = 0;

/**
 * Returns a hash tag, with its braces, that maps a key to this slot. The client uses the tag to put an internal key,
 * such as a lease, into a specific shard. Different clients share these keys, so all client versions must find the same
 * tag.
 */
export function hashTagOf(slot: Slot): string {
  while (tagNumbers[slot] === 0) tagNumbers[slotOfKey(encodeUtf8(String(++tagsTried)))] ||= tagsTried;
  return `{${tagNumbers[slot]}}`;
}

/**
 * A held lock's value starts with this prefix and random digits that identify the owner. If an application uses the
 * lock to elect a leader, the fencing token and the leader's name follow, each after a space.
 */
const OWNER_PREFIX = 'held by ';
const PREFIX_BYTES = encodeUtf8(OWNER_PREFIX);
const RANDOM_BYTES = 16;
const OWNER_BYTES = PREFIX_BYTES.length + 2 * RANDOM_BYTES;

export function drawLockValue(entropy: Entropy): Uint8Array {
  return encodeUtf8(OWNER_PREFIX + toHex(entropy.bytes(RANDOM_BYTES)));
}

export function withHolder(owner: Uint8Array, token: number, name: string): Uint8Array {
  return concatBytes([owner, encodeUtf8(` ${token} ${name}`)]);
}

/** The reverse of `withHolder`. Returns null for any other value. */
export function holderOf(value: Uint8Array): { token: number; name: string } | null {
  if (!equalBytes(value.subarray(0, PREFIX_BYTES.length), PREFIX_BYTES)) return null;
  const text = decodeString(value, PREFIX_BYTES.length, value.length);
  const [, token, name] = /^[0-9a-f]{32} ([0-9]+) (.+)$/s.exec(text) ?? [];
  return name === undefined ? null : { token: Number(token), name };
}

export function isLockValue(value: Uint8Array): boolean {
  if (value.length !== OWNER_BYTES) return holderOf(value) !== null;
  return equalBytes(value.subarray(0, PREFIX_BYTES.length), PREFIX_BYTES);
}
