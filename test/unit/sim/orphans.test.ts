/** Rule S8, on the shortest scenarios that satisfy and violate it. Nodes, links and the meta group's state are fake. */
import { expect, test } from 'vitest';
import { EMPTY_META, type MetaReplica, type MetaState, type Plan } from '../../../src/cluster/meta/index.js';
import { LEARNER_MS_MAX, Orphans, REPLICA_MS_MAX, type OrphanWorld } from '../../sim/checks/orphans.js';

const STEP_MS = 250;
const replicaOn = (node: number, isLearner = false): MetaReplica => ({ replica: node, node, isLearner });

/** The meta group is on node 1, which also leads shard 1. That shard has the given replicas. */
function stateOf(replicas: readonly MetaReplica[], plans: readonly Plan[] = []): MetaState {
  const members = { configurationVersion: 1, highestId: 3, replicas };
  return {
    ...EMPTY_META,
    clusterId: 'c',
    plans,
    shards: [{ id: 1, firstSlot: 0, lastSlot: 16_383, initialClusterVersion: 1, ...members }],
    metaGroup: { ...members, replicas: [replicaOn(1)] },
  };
}

/** The move that brings replica 3 to node 3. */
const PLAN: Plan = {
  id: 1,
  kind: 'migrate',
  state: 'running',
  node: 0,
  begunMs: 0,
  endedMs: 0,
  note: '',
  moves: [
    {
      group: 1,
      add: [{ node: 3, replica: 3 }],
      drop: [],
      staysLearner: false,
      phase: 'adding',
      sinceMs: 0,
      note: '',
    },
  ],
};

class Story {
  nowMs = 0;
  state = stateOf([replicaOn(1), replicaOn(2)]);
  /** The nodes that have a replica of shard 1, and those that have its files. */
  holders = [1, 2];
  files = [1, 2];
  isCut = false;
  private readonly orphans: Orphans;

  constructor() {
    const truth = {};
    Object.defineProperty(truth, 'state', { get: () => this.state });
    const machines = [1, 2, 3].map((nodeId) => ({
      nodeId,
      name: `n${nodeId}`,
      lives: 1,
      life: { owner: nodeId },
      disk: {
        names: (directory: string) => (directory.endsWith('g1') && this.files.includes(nodeId) ? ['f'] : []),
      },
    }));
    const status = ({ nodeId }: { readonly nodeId: number }) => ({
      ready: true,
      replicas: [
        ...(nodeId === 1 ? [{ group: 0, replica: 1, role: 'leader' }] : []),
        ...(this.holders.includes(nodeId)
          ? [{ group: 1, replica: nodeId, role: nodeId === 1 ? 'leader' : 'follower' }]
          : []),
      ],
    });
    this.orphans = new Orphans({
      loop: { now: () => this.nowMs, isPaused: () => false },
      network: { isCut: (from: number, to: number) => this.isCut && from !== to },
      cluster: { machines, status, highestGroup: 1 },
      truth,
      // Has only the machine and status fields that the checker reads.
    } as unknown as OrphanWorld);
  }

  run(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.nowMs += STEP_MS) this.orphans.check();
  }

  get missing(): string | null {
    return this.orphans.missing();
  }
}

test('members may stay forever', () => {
  const story = new Story();
  story.run(10 * LEARNER_MS_MAX);
  expect(story.missing).toBe(null);
});

test('S8 a non-member replica gets a few seconds while its node is reachable', () => {
  const story = new Story();
  story.holders = [1, 2, 3];
  story.run(REPLICA_MS_MAX);
  expect(story.missing).toBe('n3 has replica 3 of group 1, which is no member');
  story.isCut = true;
  story.run(10 * REPLICA_MS_MAX);
  story.isCut = false;
  story.run(REPLICA_MS_MAX);
  expect(() => story.run(2 * STEP_MS)).toThrow(/^S8: n3 has replica 3 of group 1, which is no member/);
});

test('a replica that an open move names may wait', () => {
  const story = new Story();
  story.holders = [1, 2, 3];
  story.state = stateOf([replicaOn(1), replicaOn(2)], [PLAN]);
  story.run(10 * REPLICA_MS_MAX);
  story.state = stateOf([replicaOn(1), replicaOn(2)], [{ ...PLAN, state: 'aborted' }]);
  expect(() => story.run(2 * REPLICA_MS_MAX)).toThrow(/S8/);
});

test('S8 files of a replica that is gone', () => {
  const story = new Story();
  story.files = [1, 2, 3];
  expect(() => story.run(2 * REPLICA_MS_MAX)).toThrow(/S8: n3 keeps checkpoints of group 1/);
});

test('S8 a learner without a plan', () => {
  const story = new Story();
  story.holders = [1, 2, 3];
  story.state = stateOf([replicaOn(1), replicaOn(2), replicaOn(3, true)], [PLAN]);
  story.run(2 * LEARNER_MS_MAX);
  story.state = { ...story.state, plans: [] };
  story.run(LEARNER_MS_MAX);
  expect(() => story.run(2 * STEP_MS)).toThrow(/S8: replica 3 of group 1 on node 3 is a learner of no plan/);
});
