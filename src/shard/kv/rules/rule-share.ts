/**
 * A shard's share of a rule's limits (docs/design/memory.md#prefix-limits). It is computed from the keys that the
 * shard owns, so it changes in the same log entry as they do. If the leader sent it afterward, a source shard could
 * refill the share that its target has already taken over. This affects the results of commands.
 */
import {
  coversKeys,
  decodeUtf8,
  hasSlot,
  hasSlots,
  SLOT_COUNT,
  slotCountOf,
  type OwnedKeys,
} from '../../../foundation/base/index.js';

/** Matches a prefix that contains a complete hash tag. All keys with such a prefix are in one slot. */
const HASH_TAG = /^[^{]*\{[^}]+\}/;

/**
 * The share is proportional to the shard's slots. A placement keeps all keys of a prefix or a database in one shard. If
 * the rule's prefix or any database is placed in this shard, all of the rule's keys may be here, so the shard gets the
 * full limit. Narrower placements, such as one for each of a library's queues, divide a second limit among their shards.
 */
export function shareOfRule(prefixBytes: Uint8Array, owned: OwnedKeys): number {
  const prefix = decodeUtf8(prefixBytes);
  if (HASH_TAG.test(prefix)) return 1;
  if (!hasSlots(owned)) return 0;
  const { list } = owned.placements;
  const placed = list.filter(({ slot }) => hasSlot(owned, slot));
  if (placed.some((placement) => placement.database !== undefined || coversKeys(placement, { prefix })))
    return 1;
  const inside = list.filter((placement) => coversKeys({ prefix }, placement));
  const insideHere = inside.filter(({ slot }) => hasSlot(owned, slot));
  return Math.min(1, slotCountOf(owned) / SLOT_COUNT + insideHere.length / (inside.length || 1));
}

/** 0 means no limit, so a part is at least 1. */
export function partOfLimit(limitBytes: number, share: number): number {
  return limitBytes === 0 ? 0 : Math.max(1, Math.floor(limitBytes * share));
}
