/** Which keys each shard owns, according to the meta group (docs/design/moving-keys.md#slot-migrations). */
import {
  containsSlots,
  hasSlots,
  NO_PLACEMENTS,
  NO_SLOTS,
  slotCountOf,
  type GroupId,
  type KeyPlacements,
  type OwnedKeys,
  type Ownership,
  type SlotRange,
} from '../../foundation/base/index.js';
import { isPlanFinished, type SlotMigration, type Plan } from './plans.js';
import type { MetaShard, MetaState } from './state.js';

export type SlotMigrationPlan = Plan & { readonly slotMigration: SlotMigration };

/** The unfinished slot migration, if any. There is at most one. */
export function openSlotMigration({ plans }: Pick<MetaState, 'plans'>): SlotMigrationPlan | undefined {
  return plans.find(
    (plan): plan is SlotMigrationPlan => plan.slotMigration !== undefined && !isPlanFinished(plan),
  );
}

export function placementsOf({ placements = NO_PLACEMENTS }: Pick<MetaState, 'placements'>): KeyPlacements {
  return placements;
}

export function shardWithId({ shards }: Pick<MetaState, 'shards'>, id: GroupId): MetaShard | undefined {
  return shards.find((shard) => shard.id === id);
}

const NAMED_MAX = 16;

export function noSuchShard({ shards }: Pick<MetaState, 'shards'>, id: GroupId): string {
  const ids = shards.filter(hasSlots).map((shard) => shard.id);
  if (ids.length === 1) return `there is no shard ${id}; the only shard is ${ids[0]}`;
  const more = ids.length > NAMED_MAX ? ` and ${ids.length - NAMED_MAX} more` : '';
  const known = ids.at(-1) === ids.length ? `1 to ${ids.length}` : ids.slice(0, NAMED_MAX).join(', ') + more;
  return `there is no shard ${id}; the cluster's shards are ${known}`;
}

/** The id that the next new shard gets. Ids are never reused. */
export function nextShardIdOf({ shards, nextShardId }: MetaState): GroupId {
  return nextShardId ?? (shards.at(-1)?.id ?? 0) + 1;
}

/** Whether the cluster once had this shard and will never need it again. */
export function isRetired(state: MetaState, group: GroupId): boolean {
  return group > 0 && group < (state.nextShardId ?? 0) && shardWithId(state, group) === undefined;
}

/**
 * Whether the shard gives up or receives keys. A placement is a rule that keeps all keys of a prefix or database in one
 * shard, so changing one involves every shard that has slots.
 */
export function takesPart({ source, target, placements }: SlotMigration, shard: MetaShard): boolean {
  return placements === null ? shard.id === source || shard.id === target : hasSlots(shard);
}

/** The ownership (epoch, slots and placements) that the shard must apply to match this state. */
export function ownershipOf(state: MetaState, shard: MetaShard): Ownership {
  const { epoch = 0, firstSlot, lastSlot } = shard;
  const slotMigration = openSlotMigration(state)?.slotMigration;
  const isInAttempt = slotMigration?.phase === 'copying' && takesPart(slotMigration, shard);
  const next = isInAttempt ? keysAfter(state, slotMigration, shard) : null;
  const isResuming = isInAttempt && slotMigration.placements !== null && slotMigration.attempts > 1;
  return {
    epoch,
    firstSlot,
    lastSlot,
    placements: placementsOf(state),
    next,
    ...(isResuming && { isResuming }),
  };
}

/** What the shard will own after the current slice of a slot migration commits. */
export function keysAfter(state: MetaState, slotMigration: SlotMigration, shard: MetaShard): OwnedKeys {
  const { source, target, slice, placements } = slotMigration;
  const { firstSlot, lastSlot } =
    shard.id === source ? slotsWithout(shard, slice) : shard.id === target ? slotsWith(shard, slice) : shard;
  return { firstSlot, lastSlot, placements: placements ?? placementsOf(state) };
}

/**
 * The next `count` slots to move, or all that are left if there are fewer. They are at the source's edge and next to the
 * target, so that both shards keep one range. A placement change has no slots.
 */
export function nextSlice(state: MetaState, migration: SlotMigration, count: number): SlotRange {
  const { slots, movedSlotCount } = migration;
  const size = Math.min(Math.max(1, count), slotCountOf(slots) - movedSlotCount);
  if (size === 0) return NO_SLOTS;
  const source = shardWithId(state, migration.source) ?? NO_SLOTS;
  const target = shardWithId(state, migration.target) ?? NO_SLOTS;
  const isDownward = (hasSlots(target) ? target : slots).firstSlot > source.firstSlot;
  const firstSlot = isDownward
    ? slots.lastSlot + 1 - movedSlotCount - size
    : slots.firstSlot + movedSlotCount;
  return { firstSlot, lastSlot: firstSlot + size - 1 };
}

/** Whether the plan starts another slice after the current one has been cleaned up. */
export function hasMoreSlices({ state, slotMigration }: SlotMigrationPlan): boolean {
  return state !== 'aborting' && !slotMigration.isCommitted;
}

/** Returns `range` without `part`, which must be at one end of `range`. */
function slotsWithout(range: SlotRange, part: SlotRange): SlotRange {
  if (containsSlots(part, range)) return NO_SLOTS;
  return part.firstSlot === range.firstSlot
    ? { firstSlot: part.lastSlot + 1, lastSlot: range.lastSlot }
    : { firstSlot: range.firstSlot, lastSlot: part.firstSlot - 1 };
}

/** Returns `range` extended by `part`. The two must be adjacent, unless `range` is empty. */
function slotsWith(range: SlotRange, part: SlotRange): SlotRange {
  if (!hasSlots(range)) return part;
  return {
    firstSlot: Math.min(range.firstSlot, part.firstSlot),
    lastSlot: Math.max(range.lastSlot, part.lastSlot),
  };
}
