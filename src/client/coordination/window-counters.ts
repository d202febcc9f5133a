/**
 * Gives each window length that is used with a key its own counter (docs/design/clients.md#rate-limits).
 *
 * The first window length counts in the key itself, and a *claim* beside the key records that length. Any other length counts
 * in a *side counter*. A length never uses the key while its side counter exists, so it has one counter at a time.
 *
 * A program that makes no claims shares the key's count, and ends it early if it uses a shorter window. A crash leaves
 * only keys that expire, or a counter without a TTL, which the next request gives one.
 */
import { concatBytes, encodeUtf8, slotOfKey } from '../../foundation/base/index.js';
import { CacheSetCondition, type Comparison } from '../../foundation/cache-codec/index.js';
import type { AgeMs } from '../age-clock.js';
import type { Call } from '../calls/call.js';
import type { SharedDeadline } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { encodeKey, hashTagOf } from '../keys-and-values.js';
import {
  countedOf,
  countSteps,
  readCall,
  readString,
  readWithMetaCall,
  readWritten,
  setCall,
  touchCall,
  transactionCall,
  ttlCall,
  type Counted,
} from '../keys/operations.js';

/** A claim outlives the last request's window by this time. */
const CLAIM_EXTRA_MS = 5000;
/** A write that relies on a claim with less time left checks that the claim is unchanged. */
const CLAIM_LEFT_MS_MIN = 2000;
/** How many choices of a counter a client remembers. */
const CHOICES_MAX = 10_000;
const REMEMBERED_KEY_BYTES_MAX = 256;

/** The keys of one window length. They share the key's prefix and slot, and so its permissions, rules and shard. */
interface Window {
  readonly lengthMs: number;
  readonly key: Uint8Array;
  readonly claim: Uint8Array;
  readonly side: Uint8Array;
}

interface Choice {
  readonly usesKey: boolean;
  /** What the write must check, because another process may choose differently in the meantime. */
  readonly comparisons: readonly Comparison[];
}

export class WindowCounters {
  /** Saves the reads while a claim is known to last. */
  private readonly choices = new Map<string, { readonly usesKey: boolean; readonly until: AgeMs }>();

  constructor(private readonly deps: ClientDeps) {}

  /** Adds `cost` to the counter of the current window, and starts a window if there is none. */
  async count(key: Uint8Array, lengthMs: number, cost: number, options: SharedDeadline): Promise<Counted> {
    const window = windowOf(key, lengthMs);
    const id = key.length <= REMEMBERED_KEY_BYTES_MAX ? `${lengthMs} ${key.toHex()}` : null;
    for (;;) {
      const choice = this.recall(id) ?? (await this.choose(window, options));
      const sentAt = this.deps.ageClock.nowMs();
      const written = await this.write(window, choice, cost, options);
      if (id !== null) this.choices.delete(id);
      if (written === null) continue;
      const { counted, claimMs } = written;
      if (id !== null && claimMs > CLAIM_LEFT_MS_MIN)
        this.remember(id, choice.usesKey, sentAt + claimMs - CLAIM_LEFT_MS_MIN);
      if (counted.ttlMs !== Infinity) return counted;
      // Another program has left a counter without a TTL, whose window would never end.
      await this.run(options, touchCall(choice.usesKey ? key : window.side, lengthMs));
      return { ...counted, ttlMs: lengthMs };
    }
  }

  private async choose({ lengthMs, key, claim, side }: Window, options: SharedDeadline): Promise<Choice> {
    const [claimed, counter, sideMs] = await Promise.all([
      this.run(options, readWithMetaCall(claim, undefined, readString)),
      this.run(options, readWithMetaCall(key, undefined, readString)),
      this.run(options, ttlCall(side)),
    ]);
    const isLonger = outlasts(counter?.ttlMs ?? 0, Math.max(lengthMs, claimed?.ttlMs ?? 0));
    const isSettled = (claimed?.ttlMs ?? 0) > CLAIM_LEFT_MS_MIN;
    return {
      usesKey: sideMs === null && !isLonger && (claimed === null || claimed.value === String(lengthMs)),
      comparisons: isSettled ? [] : [{ key: claim, version: claimed?.version ?? 0 }],
    };
  }

  /** Returns null if the choice is outdated. `claimMs` is how long the claim will go on supporting the choice. */
  private async write(
    { lengthMs, key, claim, side }: Window,
    { usesKey, comparisons }: Choice,
    cost: number,
    options: SharedDeadline,
  ): Promise<{ counted: Counted; claimMs: number } | null> {
    const length = String(lengthMs);
    const ttl = Math.min(lengthMs + CLAIM_EXTRA_MS, Number.MAX_SAFE_INTEGER);
    const { applied, results } = await this.run(
      options,
      transactionCall(usesKey ? [...comparisons, { key: side, version: 0 }] : comparisons, [
        ...countSteps(usesKey ? key : side, cost, lengthMs),
        ...(usesKey
          ? [setCall(claim, length, { ttl }, readWritten, CacheSetCondition.ifAbsent), touchCall(claim, ttl)]
          : []),
        readCall(claim, undefined, readString),
        ttlCall(claim),
      ]),
    );
    if (!applied) return null;
    const counted = countedOf(results);
    if (usesKey && outlasts(counted.ttlMs, ttl)) return null;
    const [claimedLength, claimMs] = (results ?? []).slice(-2) as [string | null, number | null];
    return { counted, claimMs: usesKey === (claimedLength === length) ? (claimMs ?? 0) : 0 };
  }

  private recall(id: string | null): Choice | undefined {
    const known = id === null ? undefined : this.choices.get(id);
    if (known === undefined || this.deps.ageClock.nowMs() >= known.until) return undefined;
    return { usesKey: known.usesKey, comparisons: [] };
  }

  private remember(id: string, usesKey: boolean, until: AgeMs): void {
    // Forgetting all at once costs each key one more round trip.
    if (this.choices.size === CHOICES_MAX) this.choices.clear();
    this.choices.set(id, { usesKey, until });
  }

  private run<T>(options: SharedDeadline, call: Call<T>): Promise<T> {
    return this.deps.runner.run('rateLimit', options, () => call);
  }
}

/** A program that makes no claims may have started a longer window in the key. */
function outlasts(counterTtlMs: number, ms: number): boolean {
  return counterTtlMs > ms && counterTtlMs !== Infinity;
}

function windowOf(key: Uint8Array, lengthMs: number): Window {
  const tag = hashTagOf(slotOfKey(key));
  const beside = (name: string): Uint8Array => encodeKey(concatBytes([key, encodeUtf8(`:${name}${tag}`)]));
  return { lengthMs, key, claim: beside('window'), side: beside(`window-${lengthMs}`) };
}
