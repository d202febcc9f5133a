/**
 * A semaphore with N permits is N locks. Their keys share a hash slot, so they always stay in one shard, and their
 * fencing tokens come from one sequence.
 */
import { encodeUtf8, QuorateError, slotOfKey } from '../../foundation/base/index.js';
import {
  checkFunction,
  checkOptions,
  invalidArgument,
  parseDuration,
  readInteger,
  type Duration,
} from '../arguments.js';
import { asOperation } from '../calls/call-errors.js';
import { beforeDeadline, Polling, sharedDeadline, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, type CallOptions } from '../client-options.js';
import { encodeKey, hashTagOf } from '../keys-and-values.js';
import { ttlCall } from '../keys/operations.js';
import { Lease, lockOf, readLeaseTtl, runWhileHeld, WAIT_MS_DEFAULT, type Lock } from './lock.js';

/** The number of permits is limited because a search for a free permit reads every permit's key. */
const PERMITS_MAX = 1024;

/**
 * The searches for free permits that are in progress, by client and then by semaphore. Callers share a search, because
 * one search per caller would overload the client.
 */
const searchesByClient = new WeakMap<ClientDeps, Map<string, Promise<Uint8Array[]>>>();

/** The options of `cache.semaphore`. */
export interface SemaphoreOptions {
  /**
   * The maximum number of holders, from 1 to 1,024. Use the same number in every process. If the numbers differ, the
   * highest one is the effective limit.
   */
  readonly permits: number;
  /** How long a permit outlives a crashed holder. Default 10 s, minimum 100 ms. */
  readonly ttl?: Duration;
}

/** The options of `Semaphore.acquire` and `Semaphore.withPermit`. */
export interface AcquireOptions extends CallOptions {
  /** How long to wait for a free permit. Default 30 s. */
  readonly wait?: Duration;
}

/** Limits concurrency across processes. A permit behaves like a `Lock`. Waiting callers aren't served in order. */
export interface Semaphore {
  /** Waits for a permit, and renews it until it is released. Rejects with DEADLINE_EXCEEDED after `wait`. */
  acquire(options?: AcquireOptions): Promise<Lock>;
  /** Returns a permit, or undefined if none is free. */
  tryAcquire(options?: CallOptions): Promise<Lock | undefined>;
  /**
   * Runs `work` with a permit, then releases it. Rejects with INCOMPLETE if `work` ran but the permit may have
   * been lost.
   */
  withPermit<T>(work: (permit: Lock) => T | Promise<T>, options?: AcquireOptions): Promise<T>;
}

/** Throws INVALID_ARGUMENT. */
export function createSemaphore(deps: ClientDeps, name: string, options: SemaphoreOptions): Semaphore {
  checkOptions(options, ['permits', 'ttl']);
  const permits = readInteger('permits', options?.permits, 1, PERMITS_MAX);
  const ttlMs = readLeaseTtl('ttl', options.ttl);
  const keys = Array.from({ length: permits }, (_, index) => permitKeyOf(name, index));
  const searchId = `${permits} ${name}`;
  const searches = searchesByClient.get(deps) ?? new Map<string, Promise<Uint8Array[]>>();
  searchesByClient.set(deps, searches);

  /**
   * Searches for free permits. The search has the client's default deadline and no signal, because it doesn't belong to
   * any one caller.
   */
  function startSearch(): Promise<Uint8Array[]> {
    const search = Promise.all(keys.map((key) => deps.runner.run('semaphore', {}, () => ttlCall(key))))
      .then((ttls) => keys.filter((_, index) => ttls[index] === null))
      .finally(() => searches.delete(searchId));
    searches.set(searchId, search);
    return search;
  }

  /**
   * Returns the keys of the free permits. Callers that share a search get the same array, and each removes the keys
   * that it tries to take. With `isFresh`, the result comes from a search that started after this call.
   */
  async function findFree(given: CallOptions, isFresh: boolean): Promise<Uint8Array[]> {
    const call = sharedDeadline(deps, given);
    const earlier = isFresh ? searches.get(searchId) : undefined;
    if (earlier !== undefined)
      await beforeDeadline(
        deps,
        call,
        'a permit',
        earlier.catch(() => undefined),
      );
    for (;;) {
      try {
        return await beforeDeadline(deps, call, 'a permit', searches.get(searchId) ?? startSearch());
      } catch (error) {
        // The search may have timed out before this caller's deadline.
        const hasTimeLeft = call.deadline > 1 && call.signal?.aborted !== true;
        if (!hasTimeLeft || !QuorateError.is(error) || error.code !== 'DEADLINE_EXCEEDED') throw error;
      }
    }
  }

  async function take(polling: Polling, given: CallOptions | undefined): Promise<Lock | undefined> {
    const call = sharedDeadlineIfGiven(deps, given);
    do {
      // A caller that doesn't wait gets only one search. That search must be fresh, so that it finds every permit that
      // was released before the call.
      const free = await findFree(call, polling.waitMs === 0);
      // Random order, so that concurrent callers rarely compete for the same permit.
      while (free.length > 0) {
        const [key] = free.splice(deps.entropy.u32() % free.length, 1);
        const lease = new Lease(deps, key as Uint8Array, ttlMs);
        if ((await lease.take(call)) === 'taken') return lockOf(lease);
      }
    } while (await polling.next());
    return undefined;
  }

  async function acquire(given?: AcquireOptions): Promise<Lock> {
    checkOptions(given, [...CALL_OPTIONS, 'wait']);
    const polling = Polling.of(deps, parseDuration('wait', given?.wait ?? WAIT_MS_DEFAULT), given);
    const permit = await take(polling, given);
    if (permit !== undefined) return permit;
    throw new QuorateError('DEADLINE_EXCEEDED', `no permit became free within ${polling.waitMs} ms`, {
      waitedFor: 'semaphore',
    });
  }

  return {
    acquire: (given) => asOperation('acquire', given, acquire(given)),
    async tryAcquire(given) {
      checkOptions(given, CALL_OPTIONS);
      return asOperation('tryAcquire', given, take(Polling.of(deps, 0, given), given));
    },
    async withPermit(work, given) {
      checkFunction('work', work);
      return asOperation(
        'withPermit',
        given,
        acquire(given).then((permit) => runWhileHeld(permit, work)),
      );
    },
  };
}

/** The key starts with the name, so permissions and rules for the name's prefix apply. Throws INVALID_ARGUMENT. */
export function permitKeyOf(name: string, index: number): Uint8Array {
  // With an empty hash tag (`{}`) in the name, the whole key would determine the slot, so the permits would be in
  // different slots.
  if (typeof name !== 'string' || name === '' || name.includes('{}'))
    throw invalidArgument('name', name, "a non-empty string that doesn't contain {}");
  return encodeKey(`${name}:${hashTagOf(slotOfKey(encodeUtf8(name)))}:${index}`, 'name');
}
