/** Makes the calls for operations from the arguments of the public API. Every function throws INVALID_ARGUMENT. */
import { CacheExpiryKind, CacheSetCondition, OperationKind } from '../../codec/cache/index.js';
import { Call, type AnswerReader } from '../calls/call.js';
import { readConsistency, readMaxStaleness } from '../client-options.js';
import type { ExpiryOptions, ReadOptions } from '../client-options.js';
import { parseDuration } from '../durations.js';
import { invalidArgument } from '../invalid-argument.js';
import type { Applied, ValueWithMeta, Written } from './key-client.js';
import { decodeBytes, decodeJson, decodeString, encodeKey, encodeValue } from './keys-and-values.js';
import type { Key, Value } from './keys-and-values.js';

const INT64_MIN = -(2n ** 63n);
const INT64_MAX = 2n ** 63n - 1n;

export function readCall<T>(key: Key, options: ReadOptions | undefined, read: AnswerReader<T>): Call<T> {
  const call = new Call(OperationKind.get, encodeKey(key), read);
  call.consistency = readConsistency(options?.consistency);
  call.maxStalenessMs = readMaxStaleness(options?.maxStaleness, call.consistency);
  return call;
}

export function readWithMetaCall<T>(
  key: Key,
  options: ReadOptions | undefined,
  readValue: AnswerReader<T | null>,
): Call<ValueWithMeta<T> | null> {
  const call = readCall(key, options, (answer) => {
    const { found, version, ttlMs } = answer;
    return found ? { value: readValue(answer) as T, version, ttlMs: ttlMs === 0 ? null : ttlMs } : null;
  });
  call.withMeta = true;
  return call;
}

/** Its result is in milliseconds: Infinity for a key that does not expire, null for an absent one. */
export function ttlCall(key: Key, options?: ReadOptions): Call<number | null> {
  const call = readCall(key, options, ({ found, ttlMs }) => (found ? ttlMs || Infinity : null));
  call.ttlOnly = true;
  // For servers that don't know `ttlOnly` yet.
  call.withMeta = true;
  return call;
}

export function setCall<T>(
  key: Key,
  value: Value,
  expiry: ExpiryOptions | undefined,
  read: AnswerReader<T>,
  condition: CacheSetCondition = CacheSetCondition.none,
): Call<T> {
  const call = new Call(OperationKind.set, encodeKey(key), read);
  call.value = encodeValue(value);
  call.condition = condition;
  setExpiry(call, expiry);
  return call;
}

export function compareAndSetCall(
  key: Key,
  version: number,
  value: Value,
  expiry?: ExpiryOptions,
): Call<Applied> {
  const call = new Call(OperationKind.compareAndSet, encodeKey(key), readApplied);
  call.expectedVersion = readVersion(version);
  call.value = encodeValue(value);
  setExpiry(call, expiry);
  return call;
}

export function compareAndDeleteCall(key: Key, version: number): Call<Applied> {
  const call = new Call(OperationKind.compareAndDelete, encodeKey(key), readApplied);
  call.expectedVersion = readVersion(version);
  return call;
}

export function deleteCall(key: Key): Call<boolean> {
  return new Call(OperationKind.delete, encodeKey(key), readFound);
}

export function incrementCall(key: Key, delta: unknown): Call<number | bigint> {
  const isSafe = typeof delta === 'number' && Number.isSafeInteger(delta);
  if (!isSafe && !(typeof delta === 'bigint' && delta >= INT64_MIN && delta <= INT64_MAX)) {
    throw invalidArgument('delta', delta, 'a safe integer, or a bigint of signed 64 bits');
  }
  const call = new Call(OperationKind.increment, encodeKey(key), (answer) => answer.number);
  call.delta = delta;
  return call;
}

export function touchCall(key: Key, ttl: unknown): Call<boolean> {
  const call = new Call(OperationKind.touch, encodeKey(key), readFound);
  call.expiryKind = CacheExpiryKind.ttl;
  call.expiryMs = parseDuration('ttl', ttl);
  return call;
}

export function persistCall(key: Key): Call<boolean> {
  return new Call(OperationKind.persist, encodeKey(key), (answer) => answer.applied);
}

function setExpiry(call: Call<unknown>, options: ExpiryOptions | undefined): void {
  if (options === undefined) return;
  const { ttl, expireAt, keepTtl } = options;
  const given: string[] = [];
  if (ttl !== undefined) given.push('ttl');
  if (expireAt !== undefined) given.push('expireAt');
  if (keepTtl === true) given.push('keepTtl');
  if (given.length > 1) {
    throw invalidArgument('options', given.join(' with '), 'only one of ttl, expireAt and keepTtl');
  }
  if (ttl !== undefined) {
    call.expiryKind = CacheExpiryKind.ttl;
    call.expiryMs = parseDuration('ttl', ttl);
  }
  if (expireAt !== undefined) {
    if (!Number.isSafeInteger(expireAt) || expireAt < 1) {
      throw invalidArgument('expireAt', expireAt, 'milliseconds since the Unix epoch as an integer from 1');
    }
    call.expiryKind = CacheExpiryKind.at;
    call.expiryMs = expireAt;
  }
  if (keepTtl !== undefined && typeof keepTtl !== 'boolean') {
    throw invalidArgument('keepTtl', keepTtl, 'true or false');
  }
  call.keepTtl = keepTtl === true;
}

function readVersion(given: unknown): number {
  if (typeof given === 'number' && Number.isSafeInteger(given) && given >= 0) return given;
  throw invalidArgument(
    'expectedVersion',
    given,
    'a version that the client returned, or 0 for an absent key',
  );
}

const readFound: AnswerReader<boolean> = (answer) => answer.found;
export const readWritten: AnswerReader<Written> = ({ version }) => ({ version });
export const readApplied: AnswerReader<Applied> = ({ applied, version }) => ({ applied, version });

export const readBytes: AnswerReader<Uint8Array | null> = ({ found, bytes, valueStart, valueEnd }) =>
  found ? decodeBytes(bytes, valueStart, valueEnd) : null;
export const readString: AnswerReader<string | null> = ({ found, bytes, valueStart, valueEnd }) =>
  found ? decodeString(bytes, valueStart, valueEnd) : null;
const readJson: AnswerReader<unknown> = ({ found, bytes, valueStart, valueEnd }) =>
  found ? decodeJson(bytes, valueStart, valueEnd) : null;

/** The reader for the option `as`. */
export function readerOf<T>(form: unknown): AnswerReader<T | null> {
  if (form === undefined || form === 'bytes') return readBytes as AnswerReader<T | null>;
  if (form === 'string') return readString as AnswerReader<T | null>;
  if (form === 'json') return readJson as AnswerReader<T | null>;
  throw invalidArgument('as', form, "'bytes', 'string' or 'json'");
}
