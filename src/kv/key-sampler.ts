/**
 * Measures how keys are used on one node, for all its shards and whatever protocol the commands came by
 * (docs/decisions/0065-key-sampling.md). It is not part of the replicated state, and decides no result. There are two samples:
 *
 *   - Uses are drawn at random, about `SAMPLES_PER_ROUND` between two calls of `advance`. They give hot keys, the load of slots,
 *     and the reads and misses of prefixes. With little load every use is drawn.
 *   - Keys are chosen by their hashes, and followed through expiry and eviction. They explain misses.
 *
 * A command that is in neither sample costs a decrement and a few comparisons.
 */
import type { WallMs } from '../base/index.js';
import { chargeOfItem } from './eviction/budget.js';
import { EventKind } from './feed/feed-events.js';
import type { Item, StoredItem } from './table/item.js';
import { HotKeys, type SampledUse } from './usage/hot-keys.js';
import { KeyFates } from './usage/key-fates.js';
import { MEMORY_FACTORS, PrefixUsage } from './usage/prefix-usage.js';
import { SlotLoad } from './usage/slot-load.js';

const SAMPLES_PER_ROUND = 24;
/** At most one key in so many is followed, and about so many of those that exist. */
const FOLLOWED_ONE_IN_MIN = 16;
const FOLLOWED_KEYS = 1024;

/** The command that has just looked for a key. */
export interface KeyLookup {
  readonly keyBytes: Uint8Array;
  readonly keyStart: number;
  readonly keyEnd: number;
  readonly nowMs: number;
  readonly isWrite: boolean;
  readonly state: { readonly database: number; readonly lookupHash: number; readonly found: StoredItem };
}

export class KeySampler {
  readonly hotKeys = new HotKeys();
  readonly slotLoad = new SlotLoad();
  readonly prefixes = new PrefixUsage();
  /** Takes memory only once a key expires or is evicted. */
  private fates: KeyFates | null = null;
  /** One use in `oneIn` is drawn: the one at which `countdown` gets to 0. */
  private oneIn = 1;
  private countdown = 1;
  private random = 1;
  private roundSamples = 0;
  private roundUses = 0;
  /** A key is followed if its hash has none of these bits. */
  private followedMask = FOLLOWED_ONE_IN_MIN - 1;
  private charge = 0;

  /** To be called a few times a second, with the number of items on the node and the sum of their charges. */
  advance(nowMs: WallMs, items: number, charge: number): void {
    this.hotKeys.advance(nowMs);
    this.slotLoad.advance(nowMs);
    this.prefixes.advance(nowMs);
    this.charge = charge;
    this.oneIn = Math.max(1, Math.floor(this.roundUses / SAMPLES_PER_ROUND));
    this.roundSamples = this.roundUses = 0;
    if (this.countdown >= 2 * this.oneIn) this.drawNext();
    this.fitFollowedKeys(items);
  }

  /** Forgets what was measured of misses and evictions: it no longer holds once limits or rules have changed. */
  restartPrefixes(): void {
    this.prefixes.clear();
    this.fates = null;
  }

  clear(): void {
    this.hotKeys.clear();
    this.slotLoad.clear();
    this.restartPrefixes();
  }

  /** A command has looked for a key, at the replica that answers it. */
  onLookup(lookup: KeyLookup, isThere: boolean): void {
    if (--this.countdown === 0) this.sample(lookup, isThere);
    if (!isThere && !lookup.isWrite && (lookup.state.lookupHash & this.followedMask) === 0)
      this.explain(lookup);
  }

  /** An item is about to change, at any replica. `isCounted`: at the one that proposed the change. */
  onChange(kind: EventKind, item: Item, nowMs: number, isCounted: boolean): void {
    if ((item.hash & this.followedMask) === 0) this.follow(kind, item, nowMs, isCounted);
  }

  private sample(lookup: KeyLookup, isThere: boolean): void {
    const { found, database } = lookup.state;
    const weight = this.oneIn;
    const use: SampledUse = {
      key: keyOf(lookup),
      database,
      kind: lookup.isWrite ? 'write' : isThere ? 'hit' : 'miss',
      valueBytes: isThere ? found.valueEnd - found.valueStart : 0,
      weight,
    };
    this.hotKeys.add(use);
    this.slotLoad.add(use);
    if (use.kind !== 'write') {
      const counts = this.prefixes.of(use.key);
      counts.reads += weight;
      if (!isThere) counts.misses += weight;
    }
    this.roundUses += weight;
    // The load has grown since the last round.
    if (++this.roundSamples % (2 * SAMPLES_PER_ROUND) === 0) this.oneIn *= 4;
    this.drawNext();
  }

  /** The gaps vary, so that a client that repeats a pattern of commands is not always seen at the same one. */
  private drawNext(): void {
    this.random = (Math.imul(this.random, 1664525) + 1013904223) | 0;
    this.countdown = 1 + ((this.random >>> 8) % (2 * this.oneIn - 1));
  }

  private follow(kind: EventKind, item: Item, nowMs: number, isCounted: boolean): void {
    const { hash, expiryMs } = item;
    if (kind === EventKind.expired) return;
    if (kind === EventKind.evicted) {
      const weight = this.followedMask + 1;
      const bytes = weight * chargeOfItem(item);
      (this.fates ??= new KeyFates()).onEvicted(hash, bytes);
      if (!isCounted) return;
      const counts = this.prefixes.of(item.keyBytes.subarray(item.keyStart, item.keyEnd));
      counts.evictedKeys += weight;
      counts.evictedBytes += bytes;
    } else if (kind === EventKind.deleted || expiryMs === 0) this.fates?.forget(hash);
    else (this.fates ??= new KeyFates()).onExpiring(hash, expiryMs, expiryMs - nowMs);
  }

  private explain(lookup: KeyLookup): void {
    const cause = this.fates?.explainMiss(lookup.state.lookupHash, lookup.nowMs) ?? null;
    if (cause === null) return;
    const weight = this.followedMask + 1;
    const counts = this.prefixes.of(keyOf(lookup));
    if (cause.kind === 'expired') {
      counts.expiredMisses += weight;
      counts.ttlMsSum += weight * cause.ttlMs;
      counts.lateMsSum += weight * cause.lateMs;
      return;
    }
    counts.evictedMisses += weight;
    const factor = 1 + cause.bytesInFront / this.charge;
    for (let at = 0; at < MEMORY_FACTORS.length; at++) {
      if (factor <= (MEMORY_FACTORS[at] as number))
        counts.savedMisses[at] = (counts.savedMisses[at] as number) + weight;
    }
  }

  /** What is known of keys is lost with each change, so the sample changes only when it is far too large or too small. */
  private fitFollowedKeys(items: number): void {
    const oneIn = this.followedMask + 1;
    const wanted = Math.max(FOLLOWED_ONE_IN_MIN, 2 ** Math.ceil(Math.log2(items / FOLLOWED_KEYS)));
    if (wanted <= oneIn && wanted > oneIn / 4) return;
    this.followedMask = wanted - 1;
    this.fates = null;
  }
}

function keyOf({ keyBytes, keyStart, keyEnd }: KeyLookup): Uint8Array {
  return keyBytes.subarray(keyStart, keyEnd);
}
