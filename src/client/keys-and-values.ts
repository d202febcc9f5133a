/**
 * Low-level encoding of keys, text and JSON. It also defines formats that all clients must agree on: the hash tag for
 * each slot, and the value of a held lock.
 */
import {
  copyBytes,
  concatBytes,
  decodeExactUtf8,
  encodeUtf8,
  equalBytes,
  fitsAsUtf8,
  isBytes,
  OWNER_DIGITS,
  OWNER_PREFIX,
  QuorateError,
  SLAB_ITEM_BYTES_MAX,
  SLOT_COUNT,
  slotOfKey,
  type Slot,
  type Pieced,
} from '../foundation/base/index.js';
import type { Entropy } from '../foundation/ports/index.js';
import { invalidArgument } from './arguments.js';
import { CALL_SLAB, copyForCall } from './call-bytes.js';

/** A string is encoded as UTF-8, and is rejected if it has an unpaired surrogate. A key has at most 65,535 bytes. */
export type Key = string | Uint8Array;

/**
 * A string, number, bigint, boolean, null, `Uint8Array`, `Date`, `Map` or `Set`, or an array or plain object that
 * contains them. Instances of other classes are rejected with INVALID_ARGUMENT.
 */
export type Value = Uint8Array | string | number | bigint | boolean | object | null;

export const KEY_BYTES_MAX = 65_535;
/** V8 keeps typed arrays of up to this many bytes on its heap, where they are cheap to allocate. */
const SHORT_TEXT_MAX = 64;
const DEPTH_MAX = 100;

/** The result shares no memory with the key, which the caller may reuse. Throws INVALID_ARGUMENT. */
export function encodeKey(key: unknown, name = 'key'): Uint8Array {
  if (typeof key === 'string') return checkKeyBytes(encodeText(key, name), name);
  return copyBytes(checkKeyBytes(key, name));
}

/** Like `encodeKey`, for bytes that only a pending call holds (call-bytes.ts). */
export function encodeCallKey(key: unknown): Uint8Array {
  if (typeof key !== 'string') return copyForCall(checkKeyBytes(key, 'key'));
  if (key.length > SHORT_TEXT_MAX) return encodeKey(key);
  return encodeShortText(key, CALL_SLAB.allocate(key.length), 'key');
}

function checkKeyBytes(key: unknown, name: string): Uint8Array {
  if (!isBytes(key)) throw invalidArgument(name, key, 'a string or a Uint8Array');
  if (key.length <= KEY_BYTES_MAX) return key;
  const message = `${name}: expected at most ${KEY_BYTES_MAX} bytes, got ${key.length}`;
  throw new QuorateError('INVALID_ARGUMENT', message, { argument: name });
}

/** Like `encodeValue`, for bytes that only a pending call holds. ASCII text needs no buffer of its own. */
export function encodeCallValue(value: string | Pieced): Pieced {
  if (typeof value !== 'string') return value;
  if (value.length > SLAB_ITEM_BYTES_MAX) return encodeAnyText(value, 'value');
  const bytes = CALL_SLAB.allocate(value.length);
  return fitsAsUtf8(value, bytes) ? bytes : encodeAnyText(value, 'value');
}

/** Throws the same errors as `encodeKey`, but encodes a string only if it might be invalid. */
export function checkKey(key: unknown, name: string): Key {
  return isValidText(key) ? key : encodeKey(key, name);
}

/** Whether the key is a string that is valid without having to be encoded. */
export function isValidText(key: unknown): key is string {
  return typeof key === 'string' && 3 * key.length <= KEY_BYTES_MAX && key.isWellFormed();
}

/** Returns bytes unchanged, a string as UTF-8, and anything else as JSON. Throws INVALID_ARGUMENT. */
export function encodeValue(value: unknown, name = 'value'): Uint8Array {
  if (isBytes(value)) return value;
  return typeof value === 'string' ? encodeText(value, name) : encodeJson(value, name);
}

/** Encodes any value as JSON, including a string. Throws INVALID_ARGUMENT. */
export function encodeJson(value: unknown, name = 'value'): Uint8Array {
  try {
    // `JSON.stringify` escapes lone surrogates.
    return encodeUtf8(JSON.stringify(checked(value, isJsonLeaf, () => true, name)));
  } catch (cause) {
    const problem = cause instanceof Error ? cause.message : String(cause);
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `${name}: can't be stored as JSON: ${problem}`,
      { argument: name },
      { cause },
    );
  }
}

function encodeText(text: string, name: string): Uint8Array {
  if (text.length > SHORT_TEXT_MAX) return encodeAnyText(text, name);
  return encodeShortText(text, new Uint8Array(text.length), name);
}

/** Most keys are short ASCII strings. For those, this fills `bytes`, which is several times faster than `TextEncoder`. */
function encodeShortText(text: string, bytes: Uint8Array, name: string): Uint8Array {
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code > 0x7f) return encodeAnyText(text, name);
    bytes[i] = code;
  }
  return bytes;
}

function encodeAnyText(text: string, name: string): Uint8Array {
  if (!text.isWellFormed())
    throw invalidArgument(name, text, "a string without unpaired surrogates, which UTF-8 can't represent");
  return encodeUtf8(text);
}

export function isJsonLeaf(value: unknown): boolean {
  return value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value);
}

/**
 * Returns the value if it consists only of arrays, plain objects and supported leaves. JSON and MessagePack would
 * silently change anything else. Undefined properties are allowed: encoding drops them, but a missing property also
 * reads as undefined.
 */
export function checked(
  value: unknown,
  isLeaf: (value: unknown) => boolean,
  isName: (name: string) => boolean,
  path: string,
  depth = 0,
): unknown {
  if (isLeaf(value)) return value;
  if (depth > DEPTH_MAX)
    throw new TypeError(`the value is circular, or is nested more than ${DEPTH_MAX} levels deep`);
  const isList = Array.isArray(value);
  if (!isList && !isPlainObject(value)) {
    throw new TypeError(
      `${path} (${kindOf(value)}) would not read back unchanged; convert it to plain data, or use the codec 'structured'`,
    );
  }
  for (const [name, part] of isList ? value.entries() : Object.entries(value)) {
    if (typeof name === 'string' && !isName(name))
      throw new TypeError(`${path} has a property name that would not read back unchanged`);
    if (!isLeaf(part) && (isList || part !== undefined))
      checked(part, isLeaf, isName, `${path}.${name}`, depth + 1);
  }
  return value;
}

export function kindOf(value: unknown): string {
  if (typeof value === 'number') return String(value);
  return typeof value === 'object' && value !== null ? (value.constructor?.name ?? 'object') : typeof value;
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
 * Decodes a value in the given form. The `bytes` form returns a copy, because the response's buffer is
 * used again.
 */
export function decodeValue(bytes: Uint8Array, form: 'bytes' | 'string' | 'json'): unknown {
  if (form === 'bytes') return new Uint8Array(bytes);
  return (form === 'string' ? decodeString : decodeJson)(bytes, 0, bytes.length);
}

/** Throws WRONG_TYPE if the bytes aren't valid UTF-8. */
export function decodeString(bytes: Uint8Array, start: number, end: number): string {
  const text = decodeExactUtf8(bytes, start, end);
  if (text !== null) return text;
  throw new QuorateError('WRONG_TYPE', "the data is not valid UTF-8; read it with the option `as: 'bytes'`");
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

const PREFIX_BYTES = encodeUtf8(OWNER_PREFIX);

/** The server recognizes this value, and never evicts its key (foundation/base/lease-values.ts). */
export function drawLockValue(entropy: Entropy): Uint8Array {
  return encodeUtf8(OWNER_PREFIX + entropy.bytes(OWNER_DIGITS / 2).toHex());
}

export function withHolder(owner: Uint8Array, token: number, name: string): Uint8Array {
  return concatBytes([owner, encodeUtf8(` ${token} ${name}`)]);
}

/** The reverse of `withHolder`. Returns null for any other value. */
export function holderOf(value: Uint8Array): { token: number; name: string } | null {
  if (!equalBytes(value.subarray(0, PREFIX_BYTES.length), PREFIX_BYTES)) return null;
  const text = decodeExactUtf8(value.subarray(PREFIX_BYTES.length)) ?? '';
  const [, token, name] = /^[0-9a-f]{32} ([0-9]+) (.+)$/s.exec(text) ?? [];
  return name === undefined ? null : { token: Number(token), name };
}
