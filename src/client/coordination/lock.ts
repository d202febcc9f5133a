/**
 * Distributed locks, and the lease that they are built on. A lock renews itself, signals when it is lost, and has a
 * fencing token.
 */
/// <reference lib="esnext.disposable" preserve="true" />
import {
  equalBytes,
  isLackOfMemory,
  QuorateError,
  stayingPlain,
  type MonoMs,
} from '../../foundation/base/index.js';
import type { CancelTimer } from '../../foundation/ports/index.js';
import type { AgeMs } from '../age-clock.js';
import { checkFunction, checkOptions, invalidArgument, parseDuration, type Duration } from '../arguments.js';
import type { Call } from '../calls/call.js';
import { runCallback } from '../calls/call-errors.js';
import { beforeDeadline, Polling, sharedDeadline, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { PlatformSignal } from '../calls/waits.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import { CALL_OPTIONS, callOptionsOf, DEADLINE_MS_MAX, type CallOptions } from '../client-options.js';
import { clientIsClosed, isWrongType } from '../connections/operation.js';
import { drawLockValue, encodeKey, type Key } from '../keys-and-values.js';
import {
  compareAndDeleteCall,
  compareAndSetCall,
  readBytes,
  readWithMetaCall,
  touchCall,
  transactionCall,
  type ValueWithMeta,
} from '../keys/operations.js';

const TTL_MS_DEFAULT = 10_000;
const TTL_MS_MIN = 100;
export const WAIT_MS_DEFAULT = 30_000;

/** The options of `cache.tryLock`. */
export interface TryLockOptions extends CallOptions {
  /**
   * How long the lock outlives a crashed holder. The holder renews the lock after each third of this time. Default 10
   * s, minimum 100 ms.
   */
  readonly ttl?: Duration;
}

/** The options of `cache.lock` and `cache.withLock`. */
export interface LockOptions extends TryLockOptions {
  /** How long to wait while another caller holds the lock. Default 30 s. */
  readonly wait?: Duration;
}

/** A held lock, semaphore permit or leadership. It is renewed until you release it or close the client. */
export interface Lock {
  /**
   * A fencing token that is higher than that of every earlier holder. Send it with writes to other systems, and have
   * those systems reject a token lower than the highest they have seen. That is the only way to stop a holder whose
   * process was paused.
   */
  readonly token: number;
  /**
   * Fires when the lock is released, or shortly before the lock expires. If the key is deleted, the signal fires at the
   * next renewal.
   */
  readonly signal: PlatformSignal;
  /**
   * Whether the lock is known to be held now. Time that the process or its machine was suspended counts, so check this
   * before each step: `signal` fires only at the next renewal after a suspension. Setting the wall clock forward looks like
   * a suspension, and can make this false until that renewal.
   */
  readonly isHeld: boolean;
  /** Returns false if the lock was already lost or released. If this call fails, the lock expires after its `ttl`. */
  release(options?: CallOptions): Promise<boolean>;
  /**
   * Releases the lock at the end of an `await using` block. It never rejects; if the release fails, the lock expires.
   */
  [Symbol.asyncDispose](): Promise<void>;
}

export async function tryLock(
  deps: ClientDeps,
  key: Key,
  options?: TryLockOptions,
): Promise<Lock | undefined> {
  checkOptions(options, [...CALL_OPTIONS, 'ttl']);
  return acquire(deps, key, options, Polling.of(deps, 0, options));
}

export async function lock(deps: ClientDeps, key: Key, options?: LockOptions): Promise<Lock> {
  checkOptions(options, [...CALL_OPTIONS, 'ttl', 'wait']);
  const polling = Polling.of(deps, parseDuration('wait', options?.wait ?? WAIT_MS_DEFAULT), options);
  const held = await acquire(deps, key, options, polling);
  if (held !== undefined) return held;
  throw new QuorateError('DEADLINE_EXCEEDED', `the lock could not be acquired within ${polling.waitMs} ms`, {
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
  return runWhileHeld(await lock(deps, key, options), work);
}

/** Runs `work`, and releases the lock. Resolves only if the lock was held the whole time. */
export async function runWhileHeld<T>(held: Lock, work: (lock: Lock) => T | Promise<T>): Promise<T> {
  let result: T;
  try {
    result = await runCallback(() => work(held));
  } catch (error) {
    // Report the function's error. If the release fails, the lock expires anyway.
    await held.release().catch(() => false);
    throw error;
  }
  // A lock that is held hasn't fired its signal, which is created only if someone asks for it.
  let cause: unknown = held.isHeld ? undefined : held.signal.reason;
  try {
    // Only a successful release proves that we held the key the whole time.
    if (cause !== undefined) held.release().catch(() => false);
    else if (await held.release()) return result;
    else cause = keyIsGone();
  } catch (error) {
    cause = error;
  }
  const message = `the function has run, but another caller may have held the lock meanwhile: ${messageOf(cause)}`;
  throw new QuorateError('INCOMPLETE', message, {}, { cause });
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
): Promise<Lock | undefined> {
  const lease = new Lease(deps, encodeKey(key), readLeaseTtl('ttl', options?.ttl));
  const call = sharedDeadlineIfGiven(deps, options);
  // Waiting callers poll with reads, because writes would go through the Raft log.
  for (
    let found = await lease.take(call);
    found !== 'taken';
    found = (await lease.read(call)) ?? (await lease.take(call))
  ) {
    if (!(await polling.next())) return undefined;
  }
  return lockOf(lease);
}

/** Handles share their getters, because V8 keeps an object with a getter of its own until its next full collection. */
const LEASE = Symbol('lease');
const GETTERS = (['signal', 'isHeld'] as const).map((name) => ({
  name,
  enumerable: true,
  configurable: true,
  get(this: { readonly [LEASE]: Lease }): unknown {
    return this[LEASE][name];
  },
}));

/** The public handle of a lease that has been taken. It can be spread, and its methods need no receiver. */
export function lockOf(lease: Lease): Lock {
  const handle: Omit<Lock, 'signal' | 'isHeld'> = {
    token: lease.token,
    async release(releaseOptions) {
      checkOptions(releaseOptions, CALL_OPTIONS);
      return lease.end(callOptionsOf(releaseOptions));
    },
    async [Symbol.asyncDispose]() {
      await lease.end({}).catch(() => false);
    },
  };
  Object.defineProperty(handle, LEASE, { value: lease });
  for (const getter of GETTERS) Object.defineProperty(handle, getter.name, getter);
  return handle as Lock;
}

/** The owner relies on only this fraction of the TTL, because clocks drift and timers fire late. */
const TRUSTED_RATIO = 0.9;
const RENEW_RATIO = 1 / 3;
const RETRY_MS = 100;

/**
 * Holds a key for one owner by writing a unique value with a TTL and renewing it. Locks, semaphores, elections and
 * idempotent calls are built on this.
 *
 * Each write is followed by a read, and the lease relies only on that read. The read shows whether the value is ours,
 * even if the write's outcome is unknown. It also shows the actual TTL, which the cluster's rule for the key's prefix
 * may have shortened. The owner starts counting that TTL just before it sends the read, on this process's own
 * clocks. So the owner gives up the lease before the cluster can grant it to anyone else.
 */
export class Lease {
  /** The key's version when we first saw that it was ours. Every later owner has a higher version. */
  token = 0;

  /** Set once the lease has ended. Most holders never look at `signal`, and an error or a signal costs more than a request. */
  private whyEnded: (() => QuorateError) | null = null;
  private controller: AbortController | null = null;
  private readonly owner: Uint8Array;
  private version = 0;
  /** The cluster that `version` belongs to. */
  private clusterId = '';
  /** When to give up renewing. A jump of the wall clock doesn't move this, so it never costs a lease that is still ours. */
  private heldUntil: MonoMs = 0;
  /** Until when `isHeld` is true. This comes before `heldUntil` if the machine may have been suspended. */
  private certainUntil: AgeMs = 0;
  /** The latest renewal, or null before the first. */
  private renewal: Promise<void> | null = null;
  private stops: CancelTimer[] = [];

  constructor(
    private readonly deps: ClientDeps,
    private readonly key: Uint8Array,
    private readonly ttlMs: number,
    /** Builds the key's value, which starts with `owner`. */
    private readonly valueFor: (owner: Uint8Array, token: number) => Uint8Array = (owner) => owner,
  ) {
    this.owner = drawLockValue(deps.entropy);
  }

  get signal(): PlatformSignal {
    const controller = (this.controller ??= new AbortController());
    if (this.whyEnded !== null && !controller.signal.aborted) controller.abort(this.whyEnded());
    return controller.signal;
  }

  private get hasEnded(): boolean {
    return this.whyEnded !== null;
  }

  get isHeld(): boolean {
    return !this.hasEnded && this.deps.ageClock.nowMs() < this.certainUntil;
  }

  /**
   * Takes the key if it doesn't exist, and returns `'taken'`. Otherwise returns the key's current value, or null if the
   * key has become free again in the meantime.
   */
  async take(given: CallOptions): Promise<'taken' | ValueWithMeta<Uint8Array> | null> {
    const options = sharedDeadline(this.deps, given);
    const found = await this.writeAndRead(options, this.writeCall()).catch((error: unknown) => {
      // The write may have taken effect. Other callers shouldn't have to wait for it to expire.
      this.giveBack({}).catch(() => undefined);
      throw error;
    });
    if (this.version === 0) return found;
    if (this.isHeld) {
      this.token = this.version;
      return 'taken';
    }
    // The response took so long that another process may hold the key by now.
    await this.giveBack(options);
    return null;
  }

  read(options: CallOptions): Promise<ValueWithMeta<Uint8Array> | null> {
    const found = this.deps.runner.run('getEntry', options, () =>
      readWithMetaCall(this.key, undefined, readBytes),
    );
    // Once the lease has been taken, a key of the wrong type (such as a list) means that the lease is lost. That isn't
    // reported as an error.
    return this.token === 0
      ? found
      : found.catch((error: unknown) => (isWrongType(error) ? null : Promise.reject(error)));
  }

  /** Ends the lease, and deletes the key. Returns false if the key was no longer ours, as do the next two methods. */
  end(given: CallOptions): Promise<boolean> {
    return this.endWith(given, () => compareAndDeleteCall(this.key, this.version));
  }

  /** Ends the lease, and replaces the key's value. For `isOptional`, see `Call.asOptional`. */
  replace(value: Uint8Array, ttlMs: number, isOptional: boolean): Promise<boolean> {
    return this.endWith({}, () => {
      const call = compareAndSetCall(this.key, this.version, value, stayingPlain({ ttl: ttlMs }));
      return isOptional ? call.asOptional() : call;
    });
  }

  /** Ends the lease, but keeps others from taking the key for `ttlMs`. That needs no memory. `replace` may follow. */
  async block(ttlMs: number): Promise<boolean> {
    if (!(await this.endWith({}, () => this.touchCall(ttlMs)))) return false;
    this.version = this.versionIfOurs(await this.read({}));
    return this.version !== 0;
  }

  private async endWith(
    given: CallOptions,
    write: () => Call<{ readonly applied: boolean }>,
  ): Promise<boolean> {
    const { deps } = this;
    this.abort(() => new QuorateError('REJECTED', 'the lock was released'));
    const options = sharedDeadline(deps, given);
    if (this.version !== 0 && this.renewal !== null)
      await beforeDeadline(deps, options, 'a renewal of the lock', this.renewal);
    while (this.version !== 0 && this.clusterId === deps.dispatcher.routes.clusterId) {
      const { applied } = await deps.runner.run('release', options, write);
      // A renewal with an unknown outcome may have changed the key's version.
      const found = applied ? null : await this.read(options);
      this.version = this.versionIfOurs(found);
      if (applied) return true;
    }
    return false;
  }

  /** Deletes the key if it is ours. Unlike `end`, this allows `take` to be called again. */
  private async giveBack(options: CallOptions): Promise<void> {
    this.stopTimers();
    this.version = 0;
    const version = this.versionIfOurs(await this.read(options));
    if (version !== 0)
      await this.deps.runner.run('release', options, () => compareAndDeleteCall(this.key, version));
  }

  private writeCall(): Call<unknown> {
    const value = this.valueFor(this.owner, this.token);
    return compareAndSetCall(this.key, this.version, value, stayingPlain({ ttl: this.ttlMs }));
  }

  private touchCall(ttlMs: number): Call<{ readonly applied: boolean }> {
    return transactionCall([{ key: this.key, version: this.version }], [touchCall(this.key, ttlMs)]);
  }

  private async writeAndRead(
    options: CallOptions,
    write: Call<unknown>,
  ): Promise<ValueWithMeta<Uint8Array> | null> {
    const { runner, clock, ageClock } = this.deps;
    await runner.run('lease', options, () => write).catch(ignoreUnknownOutcome);
    const sentAt = { monoMs: clock.monoMs(), ageMs: ageClock.nowMs() };
    const found = await this.read(options);
    this.version = this.versionIfOurs(found);
    this.clusterId = this.deps.dispatcher.routes.clusterId;
    if (this.version !== 0 && !this.hasEnded)
      this.holdFor(sentAt, Math.min(this.ttlMs, found?.ttlMs ?? Infinity));
    return found;
  }

  private holdFor(from: { monoMs: MonoMs; ageMs: AgeMs }, ttlMs: number): void {
    const { clock, waits, events } = this.deps;
    // The client may have been closed since the read's reply arrived. Its timers and listeners would then never run, so
    // fire the signal now.
    if (waits.isClosed) return this.abort(clientIsClosed);
    this.heldUntil = from.monoMs + TRUSTED_RATIO * ttlMs;
    this.certainUntil = from.ageMs + TRUSTED_RATIO * ttlMs;
    const nowMs = clock.monoMs();
    this.stopTimers();
    this.stops = [
      waits.after(this.heldUntil - nowMs, () => this.abort(notRenewed)),
      waits.after(from.monoMs + RENEW_RATIO * ttlMs - nowMs, () => void (this.renewal = this.renew())),
      waits.onClose(() => this.abort(clientIsClosed)),
      events.on('resync', ({ shard }) => this.onResync(shard)),
    ];
  }

  /** A recovered shard may have lost the key, so this checks it without waiting for the next renewal. */
  private onResync(shard: number | undefined): void {
    if (shard === undefined)
      this.abort(() => new QuorateError('REJECTED', 'the lock is lost: the cluster was replaced'));
    else if (shard === this.deps.dispatcher.routes.shardOfKey(this.key))
      this.renewal = Promise.resolve(this.renewal).then(() => (this.hasEnded ? undefined : this.renew()));
  }

  private async renew(): Promise<void> {
    const { clock, waits } = this.deps;
    try {
      const untilLost = (): CallOptions => ({
        deadline: Math.min(Math.max(1, Math.ceil(this.heldUntil - clock.monoMs())), DEADLINE_MS_MAX),
      });
      await this.writeAndRead(untilLost(), this.writeCall().asOptional()).catch((error: unknown) => {
        // A node that is short of memory rejects even an overwrite, but never a new TTL.
        if (!QuorateError.is(error) || !isLackOfMemory(error.code)) throw error;
        return this.writeAndRead(untilLost(), this.touchCall(this.ttlMs));
      });
      if (this.version === 0) this.abort(keyIsGone);
    } catch {
      if (this.hasEnded) return;
      this.stops.push(waits.after(RETRY_MS, () => void (this.renewal = this.renew())));
    }
  }

  private abort(why: () => QuorateError): void {
    this.stopTimers();
    if (this.hasEnded) return;
    this.whyEnded = why;
    this.controller?.abort(why());
  }

  private stopTimers(): void {
    for (const stop of this.stops.splice(0)) stop();
  }

  private versionIfOurs(found: ValueWithMeta<Uint8Array> | null): number {
    const { owner } = this;
    return found !== null && equalBytes(found.value.subarray(0, owner.length), owner) ? found.version : 0;
  }
}

function keyIsGone(): QuorateError {
  return new QuorateError('REJECTED', 'the lock is lost: its key was deleted or has expired');
}

function notRenewed(): QuorateError {
  return new QuorateError('DEADLINE_EXCEEDED', 'the lock is lost: it could not be renewed in time');
}

function ignoreUnknownOutcome(error: unknown): void {
  if (!QuorateError.is(error) || error.code !== 'OUTCOME_UNKNOWN') throw error;
}
