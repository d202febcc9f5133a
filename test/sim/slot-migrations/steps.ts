/** The current slot migration's step and participants, which the simulator sees before any node does. */
import { hasSlots, META_GROUP, type GroupId } from '../../../src/foundation/base/index.js';
import { openSlotMigration, type MetaState } from '../../../src/cluster/meta/index.js';
import type { SafetyCheckers } from '../checks/checkers.js';
import type { ShardFacts } from '../checks/key-owners.js';
import type { Machine, SimCluster } from '../world/cluster.js';

/**
 * Steps are more fine-grained than a plan's phases. A step begins when the first replica applies the entry that causes
 * it.
 */
export const STEPS = [
  'creating',
  'beginning',
  'copying',
  'sealed',
  'prepared',
  'committed',
  'cleaning',
  'aborting',
  'retiring',
] as const;
export type Step = (typeof STEPS)[number];

export const PARTICIPANTS = ['coordinator', 'source', 'target', 'followers', 'gateway', 'everyone'] as const;
export type Participant = (typeof PARTICIPANTS)[number];

/** Null if there is no slot migration, and no shard to retire. */
export function currentStep({ truth: { state }, owners }: SafetyCheckers): Step | null {
  if (state === null) return null;
  const slotMigration = openSlotMigration(state)?.slotMigration;
  if (slotMigration === undefined) return state.shards.every(hasSlots) ? null : 'retiring';
  if (slotMigration.phase === 'waiting' || slotMigration.phase === 'creating') return 'creating';
  const current = state.shards.flatMap(({ id, epoch = 0 }): ShardFacts[] => {
    const facts = owners.of(id);
    return facts?.ownership.epoch === epoch ? [facts] : [];
  });
  if (slotMigration.phase !== 'copying') {
    if (!slotMigration.isCommitted) return 'aborting';
    return current.length < state.shards.length ? 'committed' : 'cleaning';
  }
  const taking = current.filter(({ ownership }) => ownership.next !== null);
  if (taking.some(({ isPrepared }) => isPrepared)) return 'prepared';
  if (taking.some(({ isSealed }) => isSealed)) return 'sealed';
  return taking.some(({ hasReceived }) => hasReceived) ? 'copying' : 'beginning';
}

/**
 * Returns the running machines in this role. `source` and `target` mean that shard's leader, and `followers` means one
 * follower of each shard.
 */
export function machinesOf(participant: Participant, cluster: SimCluster, state: MetaState): Machine[] {
  const up = cluster.machines.filter(({ life }) => life !== null);
  const slotMigration = state.plans.findLast((plan) => plan.slotMigration !== undefined)?.slotMigration;
  // In a placement, one side consists of all other shards.
  const anyBut = (id: GroupId): GroupId => state.shards.find((shard) => shard.id !== id)?.id ?? id;
  const source = slotMigration?.source || anyBut(slotMigration?.target ?? 0);
  const target = slotMigration?.target || anyBut(source);
  const holders = (group: GroupId): Machine[] =>
    up.filter(({ nodeId }) =>
      state.shards.find(({ id }) => id === group)?.replicas.some(({ node }) => node === nodeId),
    );
  // A new shard has no leader yet, so use its first replica, which is the preferred leader.
  const leader = (group: GroupId): Machine[] => [...cluster.leaders(group), ...holders(group)].slice(0, 1);
  const leaders = [META_GROUP, source, target].flatMap(leader);
  const bystander = (machines: Machine[]): Machine[] =>
    [...machines.filter((machine) => !leaders.includes(machine)), ...machines.slice(-1)].slice(0, 1);
  switch (participant) {
    case 'coordinator':
      return leader(META_GROUP);
    case 'source':
      return leader(source);
    case 'target':
      return leader(target);
    case 'followers':
      return [...new Set([source, target].flatMap((group) => bystander(holders(group))))];
    case 'gateway':
      return bystander(up.toReversed());
    case 'everyone':
      return up;
  }
}

/**
 * Describes what slot migrations have left behind. Returns null if every shard has slots, and every replica has only
 * the keys that the map assigns to it.
 */
export function whatIsLeftOver({ truth: { state }, owners }: SafetyCheckers): string | null {
  if (state === null || owners.isLost) return null;
  if (openSlotMigration(state) !== undefined)
    return `a slot migration is open: ${JSON.stringify(openSlotMigration(state))}`;
  for (const shard of state.shards) {
    const { id, epoch = 0 } = shard;
    if (!hasSlots(shard)) return `shard ${id} has no slots, and is not retired`;
    const facts = owners.of(id);
    if (facts?.ownership.epoch !== epoch) return `shard ${id} is not in epoch ${epoch}`;
    if (facts.isSealed) return `shard ${id} is sealed`;
    if (facts.hasOrphans) return `shard ${id} has orphaned keys`;
  }
  return null;
}
