/** Mutants that each break one ownership rule, about shard map versions or orphan cleanup. */
import type { ArenaOptions, Mutant } from './mutant.js';

/** Replicas move constantly, and nodes that missed the moves come back. */
const MOVING: ArenaOptions = {
  kind: 'node',
  faults: ['administer', 'administer', 'membership', 'crash'],
  swarm: { nodes: 5, replicas: 3, memory: null },
};

export const COORDINATOR_MUTANTS: readonly Mutant[] = [
  {
    name: 'map-keeps-its-version',
    rule: 'a map with different replicas has a different version',
    arena: MOVING,
    file: 'src/cluster/meta/commands.ts',
    find: '  return { state: { ...state, mapVersion, shards }, nodeId: 0 };\n',
    replace: '  return { state: { ...state, shards }, nodeId: 0 };\n',
  },
  {
    name: 'removed-replica-never-asks',
    rule: 'a node deletes its replica once the meta group confirms that the replica is not a member',
    arena: MOVING,
    file: 'src/cluster/replicas/lifecycle.ts',
    find: '    for (const [group, removal] of this.possibleRemovals) this.askAbout(group, removal, nowMs);\n',
    replace: '',
  },
  {
    name: 'janitor-leaves-learners',
    rule: 'a learner that belongs to no plan is removed',
    arena: MOVING,
    file: 'src/cluster/coordinator/planning/janitor.ts',
    find: 'if (orphan.dueMs > nowMs) continue;',
    replace: 'if (orphan.dueMs > 0) continue;',
  },
];
