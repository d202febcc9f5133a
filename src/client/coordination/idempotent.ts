/**
 * Runs a function once per key across the cluster, and returns its result to every caller that uses the key. While the
 * function runs, the key holds a lease (lock.ts). The result then replaces the lease atomically. A cache evicts
 * neither, and grants the lease only if it has room for results (docs/design/memory.md#what-is-evictable).
 */
import {
  concatBytes,
  ERROR_REASONS,
  isLackOfMemory,
  isLockValue,
  LEASE_VALUE_BYTES_MAX,
  QuorateError,
  RESULT_MARK,
  RUNNING_MARK,
  stayingPlain,
} from '../../foundation/base/index.js';
import { runCallback } from '../calls/call-errors.js';
import type { PlatformSignal } from '../calls/waits.js';
import { Polling, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import { CALL_OPTIONS, type CallOptions } from '../client-options.js';
import { checkFunction, checkOptions, parseDuration, type Duration } from '../arguments.js';
import { encodeKey, type Key } from '../keys-and-values.js';
import { compareAndSetCall } from '../keys/operations.js';
import { Lease, readLeaseTtl } from './lock.js';

const TTL_MS_DEFAULT = 24 * 3_600_000;
const WAIT_MS_DEFAULT = 30_000;
/** The length of a running call's lease. A result up to this length needs no more memory. */
const RESERVED_BYTES = LEASE_VALUE_BYTES_MAX;
const SPACE = 0x20;

/** The options of `cache.idempotent`. `deadline` never limits your own function. */
export interface IdempotentOptions extends CallOptions {
  /** How long the result is kept. Default 24 h. */
  readonly ttl?: Duration;
  /** How long to wait while another caller is running the function. Default 30 s. */
  readonly wait?: Duration;
  /** If a process crashes inside the function, another caller may run it after this time. Default 10 s. */
  readonly lease?: Duration;
}

/** What `cache.idempotent` passes to your function. */
export interface IdempotentContext {
  /** Fires when the lease is lost, which means that another caller may also run the function. */
  readonly signal: PlatformSignal;
  /** A fencing token that increases with each run for this key. */
  readonly token: number;
}

export async function idempotent<T>(
  deps: ClientDeps,
  key: Key,
  work: (context: IdempotentContext) => T | Promise<T>,
  options?: IdempotentOptions,
): Promise<T> {
  checkFunction('work', work);
  checkOptions(options, [...CALL_OPTIONS, 'ttl', 'wait', 'lease']);
  const ttlMs = parseDuration('ttl', options?.ttl ?? TTL_MS_DEFAULT);
  const waitMs = parseDuration('wait', options?.wait ?? WAIT_MS_DEFAULT);
  const bytes = encodeKey(key);
  const lease = new Lease(deps, bytes, readLeaseTtl('lease', options?.lease), runningValueOf);
  const polling = Polling.of(deps, waitMs, options);
  const call = sharedDeadlineIfGiven(deps, options);
  for (;;) {
    const found = (await lease.read(call)) ?? (await lease.take(call));
    if (found === 'taken') break;
    if (found !== null && !isLockValue(found.value, 0, found.value.length))
      return resultOf(deps, found.value) as T;
    if (await polling.next()) continue;
    throw new QuorateError(
      'DEADLINE_EXCEEDED',
      `another caller is still running the function after ${polling.waitMs} ms, or could not store its result`,
      {
        waitedFor: 'idempotent',
      },
    );
  }

  let result: T;
  try {
    result = await runCallback(() => work({ signal: lease.signal, token: lease.token }));
  } catch (error) {
    await lease.end({}).catch(() => false);
    throw error;
  }
  const { value, failure } = recordOf(deps, result);
  await keep(deps, lease, bytes, value, ttlMs);
  if (failure !== null) throw failure;
  // The first caller gets what later callers get, such as a `Uint8Array` for a `Buffer`.
  return resultOf(deps, value) as T;
}

function runningValueOf(owner: Uint8Array): Uint8Array {
  const value = new Uint8Array(RESERVED_BYTES).fill(SPACE);
  value.set(owner);
  value.set(RUNNING_MARK, owner.length);
  return value;
}

function encodeRecord({ formats }: ClientDeps, record: [] | [unknown]): Uint8Array {
  return concatBytes([RESULT_MARK, formats.structured.encode(record)]);
}

function notStored(cause: unknown, certainty = "can't be"): QuorateError {
  const message = `the function has run, but its result ${certainty} stored: ${messageOf(cause)}`;
  return new QuorateError('INCOMPLETE', message, {}, { cause });
}

/**
 * Encodes the record to store, which is a list that contains the result. If the result can't be encoded, an empty list
 * is stored instead, which still keeps the function from running again.
 */
function recordOf(deps: ClientDeps, result: unknown): { value: Uint8Array; failure: QuorateError | null } {
  try {
    return { value: encodeRecord(deps, [result]), failure: null };
  } catch (cause) {
    return { value: encodeRecord(deps, []), failure: notStored(cause) };
  }
}

function resultOf({ formats }: ClientDeps, value: Uint8Array): unknown {
  let record: unknown[];
  try {
    const decoded = formats.structured.decode(value);
    if (!Array.isArray(decoded) || decoded.length > 1)
      throw new TypeError('expected a list with at most one result');
    record = decoded;
  } catch (cause) {
    throw new QuorateError(
      'WRONG_TYPE',
      'the key holds a value that was not written by idempotent()',
      {},
      { cause },
    );
  }
  if (record.length === 1) return record[0];
  throw new QuorateError('INCOMPLETE', 'the function has run, but its result could not be stored');
}

/** Stores the record. If it doesn't fit, something else must keep the function from running again. Throws INCOMPLETE. */
async function keep(
  deps: ClientDeps,
  lease: Lease,
  key: Uint8Array,
  value: Uint8Array,
  ttlMs: number,
): Promise<void> {
  const store = async (record: Uint8Array, isOptional: boolean): Promise<void> => {
    if (await lease.replace(record, ttlMs, isOptional)) return;
    // The lease was lost. That is harmless if no other caller has taken the key since.
    const { applied } = await deps.runner.run('idempotent', {}, () =>
      compareAndSetCall(key, 0, record, stayingPlain({ ttl: ttlMs })),
    );
    if (!applied) throw new Error("this caller's lease was lost, and another caller has taken the key");
  };
  if (value.length <= RESERVED_BYTES) {
    try {
      return await store(value, true);
    } catch (cause) {
      if (!isLackOfRoom(cause)) throw mayRunAgain(cause);
    }
  }
  // The write may have to wait for memory, for longer than the lease would last.
  let isSafe = await lease.block(ttlMs).catch(() => false);
  try {
    await store(value, false);
  } catch (cause) {
    const isRejected = QuorateError.is(cause) && ERROR_REASONS[cause.code].definite;
    if (isRejected)
      await store(encodeRecord(deps, []), true).then(
        () => (isSafe = true),
        () => undefined,
      );
    throw isSafe ? notStored(cause, isRejected ? "can't be" : 'might not have been') : mayRunAgain(cause);
  }
}

function isLackOfRoom(error: unknown): boolean {
  if (!QuorateError.is(error)) return false;
  return isLackOfMemory(error.code) || ['OVERLOADED', 'PREFIX_FULL', 'DISK_FULL'].includes(error.code);
}

function mayRunAgain(cause: unknown): QuorateError {
  const message = `the function has run, but may run again because its result might not have been stored: ${messageOf(cause)}`;
  return new QuorateError('INCOMPLETE', message, {}, { cause });
}
