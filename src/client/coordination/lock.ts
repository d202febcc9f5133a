/** Locks that renew themselves, say when they are lost, and have a fencing token. */
import { QuorateError } from '../../base/index.js';
import type { PlatformSignal } from '../calls/abort-signals.js';
import { sharedDeadlineIfGiven } from '../calls/deadline.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import { callOptionsOf, type CallOptions } from '../client-options.js';
import { parseDuration, type Duration } from '../durations.js';
import { checkFunction, checkOptions, invalidArgument } from '../invalid-argument.js';
import { CALL_OPTIONS } from '../keys/key-operations.js';
import { encodeKey, type Key } from '../keys/keys-and-values.js';
import { Lease } from './lease.js';
import { Polling } from './polling.js';

const TTL_MS_DEFAULT = 10_000;
const TTL_MS_MIN = 100;
const WAIT_MS_DEFAULT = 30_000;

export interface TryLockOptions extends CallOptions {
  /** How long the lock outlives its process. It is renewed after a third of this. Default 10 s, at least 100 ms. */
  readonly ttl?: Duration;
}

export interface LockOptions extends TryLockOptions {
  /** How long to wait while another caller holds the lock. Default 30 s. */
  readonly wait?: Duration;
}

export interface Lock {
  /**
   * The fencing token: higher than that of every earlier holder. Send it along with writes to other systems, and let them refuse
   * lower ones. Nothing else stops a holder whose process stood still.
   */
  readonly token: number;
  /** Fires when the lock is released, or before it expires. If its key is deleted, it fires only at the next renewal. */
  readonly signal: PlatformSignal;
  /** Whether the lock is held at this moment, by this process' clock. */
  readonly isHeld: boolean;
  /** Returns false if the lock had been lost, or released before. If this call fails, the lock ends by its `ttl`. */
  release(options?: CallOptions): Promise<boolean>;
}

export async function tryLock(deps: ClientDeps, key: Key, options?: TryLockOptions): Promise<Lock | null> {
  checkOptions(options, [...CALL_OPTIONS, 'ttl']);
  return acquire(deps, key, options, Polling.of(deps, 0, options));
}

export async function lock(deps: ClientDeps, key: Key, options?: LockOptions): Promise<Lock> {
  checkOptions(options, [...CALL_OPTIONS, 'ttl', 'wait']);
  const polling = Polling.of(deps, parseDuration('wait', options?.wait ?? WAIT_MS_DEFAULT), options);
  const held = await acquire(deps, key, options, polling);
  if (held !== null) return held;
  throw new QuorateError('DEADLINE_EXCEEDED', `the lock could not be taken within ${polling.waitMs} ms`, {
    waitedFor: 'lock',
  });
}

export async function withLock<T>(
  deps: ClientDeps,
  key: Key,
  work: (lock: Lock) => T | Promise<T>,
  options?: LockOptions,
): Promise<T> {
  checkFunction('work', work);
  const held = await lock(deps, key, options);
  let result: T;
  try {
    result = await work(held);
  } catch (error) {
    // The lock ends by itself, and the caller wants the error of the work.
    await held.release().catch(() => false);
    throw error;
  }
  let cause: unknown =
    held.signal.reason ??
    new QuorateError('REFUSED', 'the lock is lost: its key was deleted, or has expired');
  try {
    // Only the release proves that the key was ours all the time.
    if (!held.isHeld) held.release().catch(() => false);
    else if (await held.release()) return result;
  } catch (error) {
    cause = error;
  }
  const message = `the function has run, but another caller may have held the lock meanwhile: ${messageOf(cause)}`;
  throw new QuorateError('OUTCOME_UNKNOWN', message, {}, { cause });
}

/** Throws INVALID_ARGUMENT. */
export function readLeaseTtl(name: string, given: Duration | undefined): number {
  const ttlMs = parseDuration(name, given ?? TTL_MS_DEFAULT);
  if (ttlMs < TTL_MS_MIN) throw invalidArgument(name, given, `at least ${TTL_MS_MIN} ms`);
  return ttlMs;
}

async function acquire(
  deps: ClientDeps,
  key: Key,
  options: TryLockOptions | undefined,
  polling: Polling,
): Promise<Lock | null> {
  const lease = new Lease(deps, encodeKey(key).slice(), readLeaseTtl('ttl', options?.ttl));
  const call = sharedDeadlineIfGiven(deps, options);
  // Those that wait only read: writes would go through the log.
  for (
    let found = await lease.take(call);
    found !== 'taken';
    found = (await lease.read(call)) ?? (await lease.take(call))
  ) {
    if (!(await polling.next())) return null;
  }
  return {
    token: lease.token,
    signal: lease.signal,
    get isHeld() {
      return lease.isHeld;
    },
    async release(releaseOptions) {
      checkOptions(releaseOptions, CALL_OPTIONS);
      return lease.end(callOptionsOf(releaseOptions));
    },
  };
}
