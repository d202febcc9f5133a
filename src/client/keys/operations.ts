/** Builds the `Call` for each operation from the public API's arguments. Invalid arguments throw INVALID_ARGUMENT. */
import {
  BUFFERS,
  copyBytes,
  decodeUtf8,
  encodeUtf8,
  equalBytes,
  QuorateError,
  staysPlain,
  UNPLACED,
  type Pieced,
  type ScanRange,
  type Slot,
} from '../../foundation/base/index.js';
import {
  CacheExpiryKind,
  CacheSetCondition,
  KEY_INFO,
  OperationKind,
  type KeyInfo,
  PipelineRequestWriter,
  PipelineResponseReader,
  SCAN_OPERATION,
  SCAN_PAGE,
  TRANSACTION_COMPARISONS,
  type Comparison,
  type ScanOperation,
  type ScanPage,
} from '../../foundation/cache-codec/index.js';
import { invalidArgument, parseDuration, type Duration } from '../arguments.js';
import { Call, type ReplyReader } from '../calls/call.js';
import {
  readConsistency,
  readMaxStaleness,
  type ExpiryOptions,
  type ReadOptions,
} from '../client-options.js';
import { errorOf, hasUnknownKeys, writeOperation } from '../connections/operation.js';
import { encodeCallKey, encodeCallValue, hashTagOf, type Key } from '../keys-and-values.js';
import { keepLent } from '../lent-bytes.js';
import type { Applied, Entry, Written } from './key-client.js';

export type ValueWithMeta<T> = Pick<Entry<T>, 'value' | 'version' | 'ttlMs'>;

const INT64_MIN = -(2n ** 63n);
const INT64_MAX = 2n ** 63n - 1n;

/** The options of the SDK's own reads. */
export interface OwnReadOptions extends ReadOptions {
  /** See `ClientOperation.isForAnyReplica`. */
  readonly isForAnyReplica?: boolean;
}

export function readCall<T>(key: Key, options: OwnReadOptions | undefined, read: ReplyReader<T>): Call<T> {
  const call = new Call(OperationKind.get, encodeCallKey(key), read);
  call.consistency = readConsistency(options?.consistency);
  call.maxStalenessMs = readMaxStaleness(options?.maxStaleness, call.consistency);
  call.isForAnyReplica = options?.isForAnyReplica === true;
  return call;
}

/** The cluster leaves this read out of its hit rate. It is the SDK's own, or its namespace reports how it ended. */
export function readWithMetaCall<T>(
  key: Key,
  options: OwnReadOptions | undefined,
  readValue: ReplyReader<T | null>,
): Call<ValueWithMeta<T> | null> {
  const call = readCall(key, options, (reply) => {
    const { found, version, ttlMs } = reply;
    return found ? { value: readValue(reply) as T, version, ttlMs: ttlMs === 0 ? null : ttlMs } : null;
  });
  call.withMeta = call.isUncounted = true;
  return call;
}

/** The result is in milliseconds. It is Infinity for a key that doesn't expire, and null for a missing key. */
export function ttlCall(key: Key, options?: ReadOptions): Call<number | null> {
  const call = readCall(key, options, ({ found, ttlMs }) => (found ? ttlMs || Infinity : null));
  call.ttlOnly = true;
  return call;
}

/** Reads the metadata of a key of any type, without its value. */
export function keyInfoCall(key: Key): Call<(KeyInfo & Omit<ValueWithMeta<never>, 'value'>) | null> {
  const call = readCall(key, undefined, ({ found, bytes, valueStart, valueEnd, version, ttlMs }) =>
    found
      ? { ...KEY_INFO.decode(bytes.subarray(valueStart, valueEnd)), version, ttlMs: ttlMs || null }
      : null,
  );
  call.ttlOnly = call.withMeta = true;
  return call;
}

export function setCall<T>(
  key: Key,
  value: string | Pieced,
  expiry: ExpiryOptions | undefined,
  read: ReplyReader<T>,
  condition: CacheSetCondition = CacheSetCondition.none,
): Call<T> {
  const call = new Call(OperationKind.set, encodeCallKey(key), read);
  call.value = encodeCallValue(value);
  call.condition = condition;
  call.staysPlain = staysPlain(expiry);
  setExpiry(call, expiry);
  return call;
}

export function compareAndSetCall(
  key: Key,
  version: number,
  value: string | Pieced,
  expiry?: ExpiryOptions,
): Call<Applied> {
  const call = new Call(OperationKind.compareAndSet, encodeCallKey(key), readApplied);
  call.expectedVersion = readVersion(version);
  call.value = encodeCallValue(value);
  call.staysPlain = staysPlain(expiry);
  setExpiry(call, expiry);
  return call;
}

export function compareAndDeleteCall(key: Key, version: number): Call<Applied> {
  const call = new Call(OperationKind.compareAndDelete, encodeCallKey(key), readApplied);
  call.expectedVersion = readVersion(version);
  return call;
}

export function deleteCall(key: Key): Call<boolean> {
  return new Call(OperationKind.delete, encodeCallKey(key), readFound);
}

export function readDelta(delta: unknown): number | bigint {
  if (typeof delta === 'number' && Number.isSafeInteger(delta)) return delta;
  if (typeof delta === 'bigint' && delta >= INT64_MIN && delta <= INT64_MAX) return delta;
  throw invalidArgument('delta', delta, 'a safe integer, or a signed 64-bit bigint');
}

export function incrementCall(key: Key, given: unknown): Call<number | bigint> {
  const delta = readDelta(given);
  const call = new Call(OperationKind.increment, encodeCallKey(key), (reply) => reply.number);
  call.delta = delta;
  return call;
}

export function touchCall(key: Key, ttl: unknown): Call<boolean> {
  const call = new Call(OperationKind.touch, encodeCallKey(key), readFound);
  call.expiryKind = CacheExpiryKind.ttl;
  call.expiryMs = parseDuration('ttl', ttl);
  return call;
}

export function persistCall(key: Key): Call<boolean> {
  return new Call(OperationKind.persist, encodeCallKey(key), (reply) => reply.applied);
}

function setExpiry(call: Call<unknown>, options: ExpiryOptions | undefined): void {
  if (options === undefined) return;
  const { ttl, expireAt, keepTtl } = options;
  if (ttl === undefined && expireAt === undefined && keepTtl === undefined) return;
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
      throw invalidArgument('expireAt', expireAt, 'a positive integer of milliseconds since the Unix epoch');
    }
    call.expiryKind = CacheExpiryKind.at;
    call.expiryMs = expireAt;
  }
  if (keepTtl !== undefined && typeof keepTtl !== 'boolean') {
    throw invalidArgument('keepTtl', keepTtl, 'true or false');
  }
  call.keepTtl = keepTtl === true;
}

export function readVersion(given: unknown): number {
  if (typeof given === 'number' && Number.isSafeInteger(given) && given >= 0) return given;
  throw invalidArgument(
    'expectedVersion',
    given,
    'a version that the client returned, or 0 for a missing key',
  );
}

const readFound: ReplyReader<boolean> = (reply) => reply.found;
export const readWritten: ReplyReader<Written> = ({ version }) => ({ version });
export const readApplied: ReplyReader<Applied> = ({ applied, version }) => ({ applied, version });

export const readBytes: ReplyReader<Uint8Array | null> = ({ found, bytes, valueStart, valueEnd }) =>
  found ? copyBytes(bytes, valueStart, valueEnd) : null;
/** The result may keep the whole response in memory. */
export const keepBytes: ReplyReader<Uint8Array> = ({ bytes, valueStart, valueEnd }) =>
  keepLent(bytes.subarray(valueStart, valueEnd));
/** Returns a view of the response, which the caller must give back to `BUFFERS`. */
export const holdBytes: ReplyReader<Uint8Array> = ({ bytes, valueStart, valueEnd }) => {
  BUFFERS.hold(bytes);
  return bytes.subarray(valueStart, valueEnd);
};
/** For a tag's marker. A marker that another client has overwritten with other bytes just matches no value. */
export const readString: ReplyReader<string | null> = ({ found, bytes, valueStart, valueEnd }) =>
  found ? decodeUtf8(bytes, valueStart, valueEnd) : null;

// Operations on several keys in a shard

type ResultsOf<Steps extends readonly Call<unknown>[]> = {
  -readonly [I in keyof Steps]: Steps[I] extends Call<infer T> ? T : never;
};

/**
 * A transaction's outcome. `results` is null if it wasn't applied. It can also be null for an applied transaction, if
 * the response was lost and the shard no longer had a copy of it when the client retried. A shard whose reply cache is
 * full drops replies that are more than a minute old.
 */
export interface Transacted<Results> {
  readonly applied: boolean;
  readonly results: Results | null;
}

/** Runs the steps if all comparisons hold. The call rejects with the error of the first step that failed. */
export function transactionCall<const Steps extends readonly Call<unknown>[]>(
  comparisons: readonly Comparison[],
  steps: Steps,
): Call<Transacted<ResultsOf<Steps>>> {
  const { key } = (steps[0] ?? comparisons[0]) as { readonly key: Uint8Array };
  const call = new Call(OperationKind.transaction, key, ({ applied, bytes, valueStart, valueEnd }) => {
    if (valueStart === valueEnd) return { applied, results: null };
    const reader = new PipelineResponseReader().reset(bytes.subarray(valueStart, valueEnd));
    const results = steps.map((step) => {
      reader.nextResult();
      if (reader.errorReason !== 0) throw errorOf(step, reader.error);
      return step.read(reader);
    });
    return { applied, results: results as ResultsOf<Steps> };
  });
  call.otherKeys = steps.map((step) => step.key).filter((other) => !equalBytes(other, key));
  call.listsAllKeys = !steps.some(hasUnknownKeys);
  const pieces = PipelineRequestWriter.piecesOf((writer) => {
    for (const [id, step] of steps.entries()) writeOperation(writer, id, step);
  });
  call.value = [...pieces, TRANSACTION_COMPARISONS.encode({ comparisons })];
  return call;
}

export interface Counted {
  readonly count: number | bigint;
  /** The counter's remaining TTL, or Infinity if the key already existed without a TTL. */
  readonly ttlMs: number;
}

/** Increments a counter atomically. A missing counter starts at `initial`, and gets the TTL. */
export function countCall(key: Key, delta: unknown, ttl: Duration, initial = '0'): Call<Counted> {
  return transactionCall([], countSteps(key, delta, ttl, initial)).map(({ results }) => countedOf(results));
}

/** The steps of `countCall`, for a transaction that goes on with others. */
export function countSteps(key: Key, delta: unknown, ttl: Duration, initial = '0'): Call<unknown>[] {
  const create = setCall(key, initial, { ttl }, readApplied, CacheSetCondition.ifAbsent);
  return [create, incrementCall(key, delta), ttlCall(key)];
}

/** Reads the results of an applied transaction that starts with `countSteps`. Throws INCOMPLETE. */
export function countedOf(results: readonly unknown[] | null): Counted {
  if (results === null)
    throw new QuorateError(
      'INCOMPLETE',
      'the counter was incremented, but the response with its value was lost',
    );
  return { count: results[1] as Counted['count'], ttlMs: (results[2] as number | null) ?? 0 };
}

/**
 * Reads one page of keys from the shard that owns the range's first slot. The page covers only that shard's part of the
 * range. Keys are read in hash order, and the page stops at `endHash` unless that is 0.
 */
export function scanCall(
  { firstSlot, lastSlot, hash }: ScanRange,
  {
    endHash = 0,
    ...fields
  }: Partial<Pick<ScanOperation, 'prefix' | 'database' | 'listsPops' | 'tagListing'>> & {
    count: number;
    endHash?: number;
  },
): Call<ScanPage> {
  return pageCall({ ...fields, firstSlot, endSlot: lastSlot + 1, cursor: hash, endCursor: endHash });
}

export function pageCall(operation: Partial<ScanOperation>): Call<ScanPage> {
  const call = new Call(
    OperationKind.scan,
    encodeUtf8(hashTagOf(operation.firstSlot ?? 0)),
    ({ bytes, valueStart, valueEnd }) => SCAN_PAGE.decode(copyBytes(bytes, valueStart, valueEnd)),
  );
  call.database = UNPLACED;
  call.value = SCAN_OPERATION.encode(operation);
  return call;
}

/** Deletes all keys in the shard that owns this slot. */
export function clearCall(slot: Slot, barrier: number): Call<void> {
  const call = new Call(OperationKind.clear, encodeUtf8(hashTagOf(slot)), () => undefined);
  call.database = UNPLACED;
  call.barrier = barrier;
  return call;
}
