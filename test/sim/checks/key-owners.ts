/**
 * Checks that no key has two owners, based on the shards' own states rather than on a map.
 *
 * A shard's state is taken from the newest entry that any of its replicas has applied. A lagging replica may still
 * consider itself a key's owner, but it can't commit a write or confirm a read until it has caught up.
 */
import {
  encodeUtf8,
  hasKey,
  hasSlots,
  type GroupId,
  type LogIndex,
  type OwnedKeys,
  type Ownership,
} from '../../../src/foundation/base/index.js';
import type { ShardState } from '../../../src/shard/kv/state/shard-state.js';

/** The key suffixes that are tested for each placement. They hash to slots across the whole range. */
const PROBES = Array.from({ length: 32 }, (_, i) => `~${i}`);
/** The database in which to probe a placement that doesn't specify a database. */
const ANY_DATABASE = 7;

export interface ShardFacts {
  readonly ownership: Ownership;
  readonly isSealed: boolean;
  readonly isPrepared: boolean;
  readonly hasReceived: boolean;
  readonly hasOrphans: boolean;
  readonly hasKeptCopy: boolean;
  /** Prepared parts of cross-shard transactions. */
  readonly preparedParts: number;
  readonly commitRecords: number;
}

export function factsOf(machine: object): ShardFacts | null {
  const { state } = machine as { readonly state?: ShardState };
  if (state?.ownership === undefined) return null;
  const { isSealed, isPrepared, receivedCount, orphans, hasKeptCopy } = state.slotMigration;
  return {
    ownership: state.ownership,
    isSealed,
    isPrepared,
    hasReceived: receivedCount > 0,
    hasOrphans: orphans.keyCount > 0,
    hasKeptCopy,
    preparedParts: state.transactions.prepared.size,
    commitRecords: state.transactions.commits.size,
  };
}

export class KeyOwners {
  /** A group was recovered after losing its majority and possibly entries, so its newest state is unknown. */
  isLost = false;
  private readonly shards = new Map<GroupId, ShardFacts>();
  private readonly applied = new Map<GroupId, LogIndex>();

  of(group: GroupId): ShardFacts | undefined {
    return this.shards.get(group);
  }

  /** Records a shard's state after an entry is applied. Returns the violation, or null. */
  take(group: GroupId, index: LogIndex, facts: ShardFacts): string | null {
    if (this.isLost || index <= (this.applied.get(group) ?? 0)) return null;
    const before = this.shards.get(group);
    this.applied.set(group, index);
    this.shards.set(group, facts);
    if (before?.ownership === facts.ownership && before.isSealed === facts.isSealed) return null;
    const { epoch } = facts.ownership;
    if (before !== undefined && epoch < before.ownership.epoch)
      return `shard ${group} went back from epoch ${before.ownership.epoch} to ${epoch}`;
    for (const [other, others] of this.shards) {
      const shared = other === group ? null : sharedKey(facts, others);
      if (shared !== null)
        return `shard ${group} in epoch ${epoch} and shard ${other} in epoch ${others.ownership.epoch} both serve ${shared}`;
    }
    return null;
  }
}

/** A shard serves only the keys that are in all of the returned sets. */
function servedBy({ ownership, isSealed }: ShardFacts): OwnedKeys[] {
  return isSealed && ownership.next !== null ? [ownership, ownership.next] : [ownership];
}

function sharedKey(a: ShardFacts, b: ShardFacts): string | null {
  const all = [...servedBy(a), ...servedBy(b)];
  const firstSlot = Math.max(...all.map((keys) => keys.firstSlot));
  if (hasSlots({ firstSlot, lastSlot: Math.min(...all.map((keys) => keys.lastSlot)) }))
    return `slot ${firstSlot}`;
  for (const { database = ANY_DATABASE, prefix } of all.flatMap(({ placements }) => placements.list)) {
    for (const probe of PROBES) {
      const key = encodeUtf8(prefix + probe);
      if (all.every((keys) => hasKey(keys, database, key, 0, key.length)))
        return `the key ${prefix + probe} of database ${database}`;
    }
  }
  return null;
}
