/** Chooses the splits, merges and slot moves of a chaos run, and tracks their plans. */
import { setTimeout as sleep } from 'node:timers/promises';

import { containsSlots, type Prng, type SlotRange } from '../../src/foundation/base/index.js';
import type { AdminRequest, PlanInfo } from '../../src/foundation/ports/index.js';
import { QUEUE_SLOTS } from '../clients/queues.js';
import { isEnded } from '../report/run-events.js';
import { ownerOf, shardsWithSlots, type ShardSlots } from '../slot-ranges.js';
import type { ChaosCluster } from './cluster.js';

export const SLOT_MIGRATION_FAULTS = ['split', 'merge', 'move-slots'] as const;
export type SlotMigrationFault = (typeof SLOT_MIGRATION_FAULTS)[number];

/** The probability of choosing a shard that holds a queue. Queues are the only keys with blocked clients. */
const QUEUE_CHANCE = 0.4;
const POLL_MS = 50;
/** The timeout is long because a slot migration may have to start over after each fault. */
const SLOT_MIGRATION_MS_MAX = 300_000;

export function isSlotMigrationFault(kind: string): kind is SlotMigrationFault {
  return SLOT_MIGRATION_FAULTS.some((name) => name === kind);
}

function isWaitingSlotMigration(plan: PlanInfo): boolean {
  return !isEnded(plan) && plan.slotMigration?.phase === 'waiting';
}

/**
 * Returns a request for a slot migration that doesn't cut through any of `ranges`, or null if the current shards don't
 * allow this kind of slot migration.
 */
export function chooseSlotMigration(
  kind: SlotMigrationFault,
  allShards: readonly ShardSlots[],
  ranges: readonly SlotRange[],
  prng: Prng,
): AdminRequest | null {
  const shards = shardsWithSlots(allShards);
  const cutsOf = (shard: ShardSlots): number[] =>
    ranges
      .filter((range) => containsSlots(shard, range) && range.firstSlot > shard.firstSlot)
      .map((range) => range.firstSlot);
  const candidates = shards.filter((shard) => kind === 'merge' || cutsOf(shard).length > 0);
  if (candidates.length === 0 || (kind !== 'split' && shards.length === 1)) return null;
  const withQueue = candidates.filter((shard) => QUEUE_SLOTS.some((slot) => ownerOf(shards, slot) === shard));
  const source = prng.pick(withQueue.length > 0 && prng.chance(QUEUE_CHANCE) ? withQueue : candidates);
  if (kind === 'split')
    return {
      action: 'split',
      group: source.id,
      at: prng.pick(cutsOf(source)),
      parts: 0,
      nodes: [],
      force: true,
    };
  const target = prng.pick(
    shards.filter(
      ({ firstSlot, lastSlot }) => lastSlot + 1 === source.firstSlot || firstSlot - 1 === source.lastSlot,
    ),
  );
  if (kind === 'merge') return { action: 'merge', group: target.id, source: source.id, force: true };
  const cut = prng.pick(cutsOf(source));
  const [firstSlot, lastSlot] =
    target.firstSlot < source.firstSlot ? [source.firstSlot, cut - 1] : [cut, source.lastSlot];
  return { action: 'moveSlots', firstSlot, lastSlot, to: target.id, force: true };
}

/** Returns the plan once it reaches the desired state or finishes. Returns null if the cluster no longer lists it. */
export async function followPlan(
  cluster: Pick<ChaosCluster, 'fetchStatus' | 'limits'>,
  id: number,
  isWanted?: (plan: PlanInfo) => boolean,
): Promise<PlanInfo | null> {
  let last: PlanInfo | undefined;
  const fromMs = performance.now();
  while (performance.now() - fromMs < cluster.limits.stuckAfterMs(SLOT_MIGRATION_MS_MAX)) {
    const plans = (await cluster.fetchStatus())?.plans ?? [];
    const plan = plans.find((known) => known.id === id);
    if (plan === undefined && plans.some((known) => known.id > id)) return null;
    if (plan !== undefined && (isEnded(plan) || isWanted?.(plan) === true)) {
      cluster.limits.noteIfSlow(`plan ${id} was ${plan.state}`, fromMs, SLOT_MIGRATION_MS_MAX);
      return plan;
    }
    last = plan ?? last;
    await sleep(isWanted && (last === undefined || !isWaitingSlotMigration(last)) ? POLL_MS : 5 * POLL_MS);
  }
  throw new Error(`plan ${id} is stuck: ${JSON.stringify(last)}`);
}
