/**
 * Kills the node that drives a move at the exact event that starts a step: the coordinator in each phase of a plan, and
 * the shard's leader at each step of the joint consensus change.
 */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import type { Configuration, Raft } from '../../../src/replication/raft/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import {
  SHARDS,
  type Ends,
  GROUP,
  Witnesses,
  endsOf,
  begin,
  move,
  holdersOf,
  fill,
} from '../worlds/witnessed-moves.js';

/** The phases of a move, in order, plus `ending`, in which all moves have finished but the plan hasn't. */
const STAGES = ['planned', 'adding', 'catching_up', 'switching', 'cleaning', 'ending'] as const;

function isAt(world: PlainWorld, id: number, stage: (typeof STAGES)[number]): boolean {
  const moves = world.plan(id)?.moves ?? [];
  if (stage === 'ending') return moves.length > 0 && moves.every(({ phase }) => phase === 'done');
  return moves.some(({ phase }) => phase === stage);
}

/** Kills the coordinator when the plan reaches `stage`, and restarts it a few seconds later. */
function loseCoordinator(world: PlainWorld, id: number, stage: (typeof STAGES)[number]): void {
  world.stepUntil(stage, 30_000, () => isAt(world, id, stage));
  expect([stage, world.plan(id)?.state]).toEqual([stage, 'running']);
  const coordinator = world.leaderOf(0);
  world.cluster.crash(coordinator, 'kill');
  world.run(3_000);
  world.cluster.start(coordinator);
}

/** Checks that the move finished. */
function expectMoved(world: PlainWorld, id: number, { from, to }: Ends, step: string): void {
  const holders = holdersOf(world.settle(() => true));
  const found = [world.plan(id)?.state, holders.includes(to.nodeId), holders.includes(from.nodeId)];
  expect([step, ...found]).toEqual([step, 'done', true, false]);
}

test('if the coordinator is killed in any phase of a move, its successor finishes the move without data loss', () => {
  for (const stage of STAGES) {
    const world = new PlainWorld(SHARDS, 38, { nodes: 4 });
    const keys = fill(world);
    const ends = endsOf(world);
    const witnesses = new Witnesses(world, 20);
    const id = move(world, ends);
    loseCoordinator(world, id, stage);
    expectMoved(world, id, ends, stage);
    witnesses.check(50);
    keys.check();
    expect(world.cluster.failure).toBeNull();
  }
});

test('if the coordinator is killed in any phase of a node removal, the node is removed without data loss', () => {
  for (const stage of STAGES) {
    const world = new PlainWorld(SHARDS, 39, { nodes: 4 });
    const keys = fill(world);
    const [node = 0] = holdersOf(world.look() as ClusterResponse).filter(
      (holder) => holder !== world.leaderOf(0).nodeId,
    );
    const witnesses = new Witnesses(world, 20);
    const id = begin(world, { action: 'remove', node });
    loseCoordinator(world, id, stage);
    const after = world.settle(({ nodes }) => nodes.find((known) => known.id === node)?.state === 'removed');
    expect([stage, world.plan(id)?.state]).toEqual([stage, 'done']);
    expect(after.shards.flatMap(({ replicas }) => replicas).some((replica) => replica.node === node)).toBe(
      false,
    );
    witnesses.check(50);
    keys.check();
    // The node exits when it learns that it was removed.
    expect(world.cluster.failure ?? '').toMatch(/^$|^n\d ended itself: removed: /);
  }
});

/** The steps of a membership change, each as a predicate on the leader's own configuration. */
const JOINT_STEPS: readonly (readonly [string, (now: Configuration, before: Configuration) => boolean])[] = [
  ['a learner more', (now, before) => now.learners.length > before.learners.length],
  ['joint', (now) => now.outgoing.length > 0],
  ['joint is left', (now, before) => now.outgoing.length === 0 && now.version >= before.version + 3],
];

/** The consensus core of the shard's leader. Unlike a node's status, it is cheap to read after every event. */
function leadingRaft(world: PlainWorld): Raft {
  const leader = world.leaderOf(GROUP);
  const replica = world.cluster.status(leader)?.replicas.find(({ group }) => group === GROUP);
  return must(
    leader.rafts.find(({ configuration }) => configuration === replica?.configuration),
    'the core',
  );
}

test('if the shard leader is killed at any step of the joint change, its successor finishes it without data loss', () => {
  for (const [step, isThere] of JOINT_STEPS) {
    const world = new PlainWorld(SHARDS, 42, { nodes: 4 });
    const keys = fill(world);
    const ends = endsOf(world, false);
    const witnesses = new Witnesses(world, 20);
    let raft = leadingRaft(world);
    const before = raft.configuration;
    const id = move(world, ends);
    world.stepUntil(step, 30_000, () => {
      if (raft.role !== 'leader') raft = leadingRaft(world);
      return isThere(raft.configuration, before);
    });
    const leader = world.leaderOf(GROUP);
    world.cluster.crash(leader, 'power');
    world.run(3_000);
    world.cluster.start(leader);
    expectMoved(world, id, ends, step);
    witnesses.check(50);
    keys.check();
    expect(world.cluster.failure).toBeNull();
  }
});
