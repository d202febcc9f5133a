/** Locks that renew themselves, say when they are lost, and have a fencing token. */
import { QuorateError } from '../../base/index.js';
import type { PlatformSignal } from '../calls/abort-signals.js';
import type { ClientDeps } from '../client-deps.js';
import { callOptionsOf, readSignal, type CallOptions } from '../client-options.js';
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
  /** Fires when the lock is lost or released, and before anybody else can have it, unless this process stands still. */
  readonly signal: PlatformSignal;
  /** Whether the lock is held at this moment, by this process' clock. */
  readonly isHeld: boolean;
  /** Returns false if the lock had been lost, or released before. If this call fails, the lock ends by its `ttl`. */
  release(options?: CallOptions): Promise<boolean>;
}

export async function tryLock(deps: ClientDeps, key: Key, options?: TryLockOptions): Promise<Lock | null> {
  checkOptions(options, [...CALL_OPTIONS, 'ttl']);
  return acquire(deps, key, options, 0);
}

export async function lock(deps: ClientDeps, key: Key, options?: LockOptions): Promise<Lock> {
  checkOptions(options, [...CALL_OPTIONS, 'ttl', 'wait']);
  const waitMs = parseDuration('wait', options?.wait ?? WAIT_MS_DEFAULT);
  const held = await acquire(deps, key, options, waitMs);
  if (held !== null) return held;
  throw new QuorateError('DEADLINE_EXCEEDED', `the lock could not be taken within ${waitMs} ms`, {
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
  try {
    const result = await work(held);
    if (!held.isHeld)
      throw held.signal.reason ?? new QuorateError('DEADLINE_EXCEEDED', 'the lock has expired');
    return result;
  } finally {
    // The lock ends by itself, and the caller wants the outcome of the work.
    await held.release().catch(() => false);
  }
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
  waitMs: number,
): Promise<Lock | null> {
  const lease = new Lease(deps, encodeKey(key).slice(), readLeaseTtl('ttl', options?.ttl));
  const polling = new Polling(deps, waitMs, readSignal(options?.signal));
  const call = callOptionsOf(options);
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
