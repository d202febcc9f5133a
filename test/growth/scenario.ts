/** The course of the growth run, shared by real processes (run.ts) and the simulator (../sim/balancing/growth.test.ts). */
import type { Plan } from '../../src/cluster/meta/index.js';
import type { ClusterResponse, PlanInfo } from '../../src/foundation/ports/index.js';
import { isEnded } from '../../chaos/report/run-events.js';
import { ownerOf } from '../../chaos/slot-ranges.js';

export const FIRST_NODES = 3;
export const LAST_NODES = 6;
export const SHARDS_MIN = 8;
/** The final size of the data, as a multiple of `shards.splitBytes`. */
export const GROWTH = 16;

/** The client node is the one to which the queue clients' proxy has the most connections. */
export const ROLES = [
  'queue leader',
  'migration source',
  'migration target',
  'coordinator',
  'client node',
] as const;
export type Role = (typeof ROLES)[number];

/**
 * In each stage, the data grows to `size` times the split size, nodes join, and a node is killed while keys move. The
 * first kill comes during the first split.
 */
export const STAGES: readonly { size: number; nodes: number; victim: Role }[] = [
  { size: 1.5, nodes: FIRST_NODES, victim: 'queue leader' },
  { size: 3, nodes: FIRST_NODES, victim: 'coordinator' },
  { size: 5, nodes: 4, victim: 'migration target' },
  { size: 8, nodes: 4, victim: 'queue leader' },
  { size: 12, nodes: LAST_NODES, victim: 'migration source' },
  { size: GROWTH, nodes: LAST_NODES, victim: 'client node' },
];

export interface Kill {
  readonly node: number;
  readonly roles: readonly Role[];
}

export function isMovingKeys(plans: readonly (Plan | PlanInfo)[]): boolean {
  return plans.some((plan) => plan.state === 'running' && plan.slotMigration?.phase === 'copying');
}

/** Prefers the node with this role, and then a node with another role. */
export function chooseVictim(
  cluster: ClusterResponse,
  role: Role,
  queueSlots: readonly number[],
  clientNode: number,
): Kill {
  const { shards, plans, coordinator } = cluster;
  const migration = plans.find((plan) => !isEnded(plan) && plan.slotMigration !== undefined)?.slotMigration;
  const leaderOf = (shard?: number): number[] =>
    shards.filter(({ id }) => id > 0 && id === shard).map(({ leader }) => leader);
  const holders: Record<Role, number[]> = {
    'queue leader': queueSlots.flatMap((slot) => leaderOf(ownerOf(shards, slot)?.id)),
    'migration source': leaderOf(migration?.source),
    'migration target': leaderOf(migration?.target),
    coordinator: [coordinator],
    'client node': [clientNode],
  };
  const node = [holders[role], ...Object.values(holders)].flat().find((id) => id !== 0) ?? clientNode;
  return { node, roles: ROLES.filter((each) => holders[each].includes(node)) };
}
