/**
 * How a key enters a shard's table if no client's command has built it there. Each source has its own encoding, and
 * decodes it into a `MovedKey`. Only `storeMovedKey` stores one, and `Origin` lists how the sources differ.
 *
 * Changing a row of `Origin` changes what a log entry does, and so needs a new cluster version.
 */
import type { ShardMs } from '../../../foundation/base/index.js';
import { stepsForWrite } from '../../compute/index.js';
import type { KeyCounts } from '../../protocol/index.js';
import {
  chargeOfItem,
  Item,
  type ColdTierDeps,
  type LargeBuffer,
  type StoredItem,
} from '../../store/index.js';
import { EventKind, EventName } from '../feed/feed-events.js';
import type { WrittenShard } from '../rules/shard-rules.js';
import { mergeUsage, type UsedShard } from './key-uses.js';

/** A decoded key on its way into the selected database. It is a reusable view, so that a load allocates nothing per key. */
export class MovedKey {
  /** The key with its hash, value and expiry. Unless the origin's event is a `write`, it also has its version and tier. */
  readonly item = new Item();
  /** What the lookup of the key has found, or null. The origins `snapshot` and `otherTier` replace nothing. */
  replaced: StoredItem | null = null;
  /** How often its former shard saw the key used (`usageOf`), or null if the encoding doesn't say. */
  usage: number | null = null;
  /** What the change feed calls a `write`. */
  event: EventName = EventName.ofKind;
  /** False for a `write` that WATCH ignores. */
  isWatched = true;
  /** A buffer with a long string's key and value, which a `load` keeps instead of a copy. */
  buffer: LargeBuffer | undefined = undefined;

  /** Makes this ready for the next key, and lets go of the last one's memory. */
  release(): void {
    this.item.release();
    this.item.isCold = false;
    this.replaced = this.usage = null;
    this.event = EventName.ofKind;
    this.isWatched = true;
    this.buffer = undefined;
  }
}

export interface Origin {
  /**
   * What happens to a key that has expired by this shard's time.
   * - `store`: it stays invisible until it is reaped, as it would have where it came from.
   * - `extend`: it lives for another millisecond. A transaction saw it alive, on a shard whose clock may be behind.
   * - `delete`: it isn't stored, and the key that it would have replaced is deleted.
   */
  readonly ifExpired: 'store' | 'extend' | 'delete';
  /**
   * How it counts toward its prefix rules.
   * - `limited`: like a client's write. The rules may reject it, cap its expiry, and choose its tier.
   * - `orphaned`: as a key that the shard doesn't own yet. The rules only choose its tier.
   * - `loaded`: the snapshot's header has the totals, so only the indexes and the tiers' shares are rebuilt.
   * - `tier`: it is already counted, and only its tier changes.
   */
  readonly totals: 'limited' | 'orphaned' | 'loaded' | 'tier';
  /** A `write` gets a new version and an event, and can be rolled back. With `none`, clients notice nothing. */
  readonly event: 'write' | 'none';
  /** Whether storing it counts against the request's `budget`, or only brings the end of the `slice` closer. */
  readonly work: 'budget' | 'slice' | 'none';
  /** The method of `Table` that stores it. For `putAtLookup`, the table's last lookup must be that of this key. */
  readonly put: 'putAtLookup' | 'put' | 'load';
}

export const Origin = {
  /** A checkpoint, or a snapshot from another replica (snapshot.ts). */
  snapshot: { ifExpired: 'store', totals: 'loaded', event: 'none', work: 'none', put: 'load' },
  /** A record of a slot migration (requests/slot-migration-commands.ts). */
  migration: { ifExpired: 'store', totals: 'orphaned', event: 'none', work: 'slice', put: 'putAtLookup' },
  /** A cold record that returns to memory, or the reverse (`ShardState.moveFound`). */
  otherTier: { ifExpired: 'store', totals: 'tier', event: 'none', work: 'slice', put: 'put' },
  /** An image from another shard of a transaction (commands/key-images.ts). */
  image: { ifExpired: 'extend', totals: 'limited', event: 'write', work: 'budget', put: 'putAtLookup' },
  /** An item that passes between a shard and a transaction's scratch state (transactions/remote-keys.ts). */
  scratch: { ifExpired: 'store', totals: 'limited', event: 'write', work: 'budget', put: 'putAtLookup' },
  /** The pieces of a backup or an import (commands/copies.ts), or the payload of RESTORE (commands/dump.ts). */
  copy: { ifExpired: 'delete', totals: 'limited', event: 'write', work: 'budget', put: 'putAtLookup' },
} as const satisfies Record<string, Origin>;

/** The part of `ShardState` that an arriving key changes. */
interface ReceivingShard extends WrittenShard, UsedShard {
  readonly entryData: Uint8Array | null;
  readonly slotMigration: { readonly orphans: KeyCounts };
  readonly cold: ColdTierDeps;
  recordWrite(item: Item, name: EventName, isWatched: boolean): void;
  removeFound(kind: EventKind): void;
}

/**
 * Stores the key in the selected database. Returns false if it has expired, and was deleted instead.
 *
 * @param checkLimits Called before anything changes, unless the key is deleted. It may throw.
 * @throws PREFIX_FULL before it changes anything, if the origin's totals are `limited`.
 */
export function storeMovedKey(
  shard: ReceivingShard,
  origin: Origin,
  key: MovedKey,
  checkLimits?: (item: StoredItem) => void,
): boolean {
  const { item } = key;
  if (origin.ifExpired === 'extend') item.expiryMs = extendedExpiry(item.expiryMs, shard.timestampMs);
  else if (origin.ifExpired === 'delete' && item.expiryMs !== 0 && item.expiryMs <= shard.timestampMs) {
    if (key.replaced !== null) shard.removeFound(EventKind.deleted);
    return false;
  }
  checkLimits?.(item);
  addToTotals(shard, origin, key);
  if (origin.event === 'write') shard.recordWrite(item, key.event, key.isWatched);
  if (origin.work === 'budget') shard.work.spend(stepsForWrite(item));
  else if (origin.work === 'slice') shard.work.shortenSlice(stepsForWrite(item));
  // An entry's bytes never change, so the table may borrow a large value from them.
  if (item.valueBytes === shard.entryData) item.isValueRetainable = true;
  if (origin.put === 'load') shard.table.load(item, key.buffer);
  else if (origin.put === 'put') shard.table.put(item);
  else shard.table.putAtLookup(item);
  if (key.usage !== null) mergeUsage(shard, item, key.usage);
  return true;
}

/** The expiry that keeps a key alive at `nowMs`. See `Origin.ifExpired`. */
export function extendedExpiry(expiryMs: ShardMs, nowMs: ShardMs): ShardMs {
  return expiryMs === 0 ? 0 : Math.max(expiryMs, nowMs + 1);
}

function addToTotals(shard: ReceivingShard, { totals }: Origin, { item, replaced }: MovedKey): void {
  const { rules, database } = shard;
  switch (totals) {
    case 'loaded':
      return rules.onLoaded(database, item);
    case 'limited':
      return rules.isEmpty ? undefined : rules.beforePut(shard, item, null);
    case 'orphaned':
      return addOrphan(shard, item, replaced);
    case 'tier':
      rules.countCold(database, item, item.isCold ? 1 : -1);
      rules.countInMemory(database, item, item.isCold ? -1 : 1);
      return shard.cold.counters?.[item.isCold ? 'demoted' : 'promoted'].inc();
  }
}

function addOrphan(shard: ReceivingShard, item: StoredItem, replaced: StoredItem | null): void {
  const { rules, database } = shard;
  const { orphans } = shard.slotMigration;
  if (replaced !== null) orphans.count(database, replaced.version, -1);
  orphans.count(database, item.version, 1);
  if (rules.isEmpty) return;
  rules.addOrphaned(database, item, chargeOfItem(item) - (replaced === null ? 0 : chargeOfItem(replaced)));
  rules.areLimitsSuspended = true;
  // Keep the source's expiry, because this shard's time or rules may lag behind the source's. The shard applies its
  // own rules after the commit.
  rules.beforePut(shard, item, null, true);
  rules.areLimitsSuspended = false;
}
