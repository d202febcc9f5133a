/**
 * Edge cases of a shard move: the source is paused during the cut-over, the next leader is lost, the target is full,
 * the coordinator is killed or the move is aborted in each phase, or messages from the previous move arrive.
 *
 * Every node has writers and readers of one key. No two INCRs may return the same value, and no read may be older than
 * an earlier reply.
 */
import { expect, test } from 'vitest';
import type { MovePhase } from '../../../src/cluster/meta/index.js';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { PlainWorld } from '../worlds/plain-world.js';
import {
  SHARDS,
  GROUP,
  KEY,
  Witnesses,
  type Ends,
  endsOf,
  move,
  phaseOf,
  holdersOf,
  fill,
} from '../worlds/witnessed-moves.js';
import type { Machine } from '../world/cluster.js';

test('a source that is paused during its cut-over acknowledges no write and serves no stale read afterward', () => {
  for (const phase of ['catching_up', 'switching', 'cleaning']) {
    const world = new PlainWorld(SHARDS, 31, { nodes: 4 });
    const ends = endsOf(world);
    const witnesses = new Witnesses(world);
    move(world, ends);
    world.until(phase, 20_000, () => ([phase, 'done'].includes(phaseOf(world.look())) ? null : 'not yet'));
    world.cluster.pause(ends.from);
    world.run(3_000);
    world.cluster.resume(ends.from);
    const after = world.settle(() => true);
    expect([phase, holdersOf(after).includes(ends.to.nodeId)]).toEqual([phase, true]);
    expect([phase, holdersOf(after).includes(ends.from.nodeId)]).toEqual([phase, false]);
    world.run(500);
    witnesses.check(100);
  }
});

interface Abort {
  /** The move's phase in the meta group when the abort request arrives. */
  readonly phase: MovePhase;
  /** An extra condition which ensures that there is something to roll back. */
  readonly isReady?: (ends: Ends) => boolean;
  readonly isFromLeader?: boolean;
  readonly outcome: 'aborted' | 'done';
}

const ABORTS: readonly Abort[] = [
  { phase: 'planned', outcome: 'aborted' },
  { phase: 'adding', isReady: ({ from }) => hasLearner(from), outcome: 'aborted' },
  { phase: 'catching_up', isReady: ({ to }) => receivedOf(to) > 0, outcome: 'aborted' },
  { phase: 'switching', outcome: 'aborted' },
  // With no leadership to transfer, the membership change is nearly complete, so the move finishes as planned.
  { phase: 'switching', isFromLeader: false, outcome: 'done' },
  { phase: 'cleaning', outcome: 'done' },
];

function hasLearner({ rafts }: Machine): boolean {
  return rafts.some(({ configuration }) => configuration.learners.length > 0);
}

function filesOf({ disk }: Machine): string[] {
  return disk.filesBelow(`/data/checkpoints/g${GROUP}`);
}

/** Returns how many bytes of the in-flight checkpoint the machine has received. */
function receivedOf({ life }: Machine): number {
  const replica = life?.node.status().replicas.find(({ group }) => group === GROUP);
  return replica?.snapshotIn?.receivedBytes ?? 0;
}

function hasReplica(world: PlainWorld, machine: Machine): boolean {
  return world.cluster.status(machine)?.replicas.some(({ group }) => group === GROUP) === true;
}

/** Sends the abort request, and checks that the move was still in `phase` when the meta group received it. */
function abortIn(world: PlainWorld, { phase, isReady }: Abort, id: number, ends: Ends): void {
  const phaseNow = (): MovePhase | undefined => world.plan(id)?.moves[0]?.phase;
  world.stepUntil(phase, 30_000, () => phaseNow() === phase && isReady?.(ends) !== false);
  let met = phaseNow();
  const request = { action: 'abort', plan: id, dryRun: false, forwarded: false } as const;
  world.cluster.call(world.leaderOf(0), 'manage', request, (failure) => expect(failure).toBeNull());
  world.stepUntil('aborting', 1_000, () => {
    const isDecided = world.plan(id)?.state !== 'running';
    if (!isDecided) met = phaseNow();
    return isDecided;
  });
  expect(met).toBe(phase);
}

test('a move that is aborted in any phase either leaves the source intact and the target empty, or finishes as planned', () => {
  for (const abort of ABORTS) {
    const world = new PlainWorld(SHARDS, 32, { nodes: 4 });
    const keys = fill(world);
    // Slow enough to observe a half-finished transfer.
    if (abort.phase === 'catching_up') world.set('moves.bytesPerSecondMax', '64kb');
    const ends = endsOf(world, abort.isFromLeader ?? true);
    const before = holdersOf(world.look() as ClusterResponse);
    const witnesses = new Witnesses(world, 20);
    const id = move(world, ends);
    abortIn(world, abort, id, ends);
    const after = world.settle(() => true);
    expect([abort, world.plan(id)?.moves[0]?.phase]).toEqual([abort, abort.outcome]);
    const [stays, goes] = abort.outcome === 'aborted' ? [ends.from, ends.to] : [ends.to, ends.from];
    const others = before.filter((node) => node !== ends.from.nodeId);
    expect(holdersOf(after)).toEqual([...others, stays.nodeId].sort((a, b) => a - b));
    world.run(2_000);
    expect([abort, hasReplica(world, goes), filesOf(goes)]).toEqual([abort, false, []]);
    witnesses.check(50);
    keys.check();
    expect(world.cluster.failure).toBeNull();
  }
});

test('a target with a full disk fails the move with its own error message, and the source keeps serving', () => {
  const world = new PlainWorld(SHARDS, 36, { nodes: 4 });
  const keys = fill(world);
  world.set('rebalance', 'manual');
  const ends = endsOf(world);
  const before = holdersOf(world.look() as ClusterResponse);
  ends.to.disk.freeBytes = 0;
  world.run(1_100); // a node checks its free space once a second
  const witnesses = new Witnesses(world, 500);
  const id = move(world, ends);
  world.until('over', 600_000, () =>
    world.plan(id)?.state === 'aborted' ? null : JSON.stringify(world.plan(id)),
  );
  expect(world.plan(id)?.moves[0]?.note).toMatch(/^node \d rejected the data: /);
  expect(holdersOf(world.settle(() => true))).toEqual(before);
  world.run(2_000);
  expect([hasReplica(world, ends.to), filesOf(ends.to)]).toEqual([false, []]);
  // Only the node with the full disk rejects writes.
  expect([...new Set(witnesses.errors)]).toEqual([
    expect.stringMatching(/^MISCONF .*this node is low on disk/),
  ]);
  expect(witnesses.longestSilenceMs).toBeLessThan(1_500);
  witnesses.check(100);
  keys.check();
  expect(world.cluster.failure).toBeNull();
});

/** The longest allowed write pause. */
const PAUSE_MS_MAX = 200;

/** The target node of a leadership transfer, or 0 if the machine hasn't paused writes for one. */
function transferTargetOf({ rafts }: Machine): number {
  const raft = rafts.find(({ isTransferring }) => isTransferring);
  const heir = raft?.status().transferTarget;
  return raft?.configuration.homes.find(({ replica }) => replica === heir)?.node ?? 0;
}

test('if the transfer target dies while writes are paused, writes resume within 2 s and the move continues', () => {
  // The target either hasn't been notified yet, or is already the leader.
  for (const isLate of [false, true]) {
    const world = new PlainWorld(SHARDS, 33, { nodes: 4 });
    const ends = endsOf(world);
    const witnesses = new Witnesses(world, 2);
    const id = move(world, ends);
    world.stepUntil('switching', 20_000, () => world.plan(id)?.moves[0]?.phase === 'switching');
    world.stepUntil('writes are paused', 20_000, () => transferTargetOf(ends.from) > 0);
    const heir = world.cluster.ofNode(transferTargetOf(ends.from)) as Machine;
    const pausedAtMs = world.loop.now();
    if (isLate) world.stepUntil('taken over', 1_000, () => world.cluster.leaders(GROUP).includes(heir));
    world.cluster.crash(heir, 'kill');
    world.stepUntil('no pause any more', 2_000, () => transferTargetOf(ends.from) === 0);
    expect(world.loop.now() - pausedAtMs).toBeLessThan(PAUSE_MS_MAX + 50);
    world.until('done', 60_000, () =>
      world.plan(id)?.state === 'done' ? null : JSON.stringify(world.plan(id)),
    );
    expect(heir.life).toBeNull();
    expect(witnesses.longestSilenceMs).toBeLessThan(2_000);
    world.cluster.start(heir);
    expect(holdersOf(world.settle(() => true))).toContain(ends.to.nodeId);
    witnesses.check(50);
    expect(world.cluster.failure).toBeNull();
  }
});

test('a shard that loses both transfer targets serves again once they are back, and the move finishes', () => {
  const world = new PlainWorld(SHARDS, 33, { nodes: 4 });
  const ends = endsOf(world);
  const witnesses = new Witnesses(world);
  move(world, ends);
  world.until('switching', 20_000, () =>
    ['switching', 'cleaning', 'done'].includes(phaseOf(world.look())) ? null : 'not yet',
  );
  const others = world.cluster.machines.filter((machine) => machine !== ends.from && machine !== ends.to);
  for (const machine of others) world.cluster.crash(machine, 'kill');
  world.run(1_500);
  for (const machine of others) world.cluster.start(machine);
  const after = world.settle(() => true);
  expect(holdersOf(after)).toContain(ends.to.nodeId);
  witnesses.check(50);
});

test('a shard moves away and back under load, over a network that duplicates and delays messages', () => {
  const network = { duplicate: 0.2, reorder: 0.2, delayMs: [0.1, 8] as const };
  const world = new PlainWorld(SHARDS, 34, { nodes: 4, network });
  const ends = endsOf(world);
  const witnesses = new Witnesses(world);
  move(world, ends);
  expect(holdersOf(world.settle(() => true))).toContain(ends.to.nodeId);
  move(world, { from: ends.to, to: ends.from });
  const back = world.settle(() => true);
  expect(holdersOf(back)).toContain(ends.from.nodeId);
  expect(holdersOf(back)).not.toContain(ends.to.nodeId);
  witnesses.check(100);
});

/** The state that a message could change, for each of the shard's replicas. */
function statesOf(world: PlainWorld): unknown[] {
  return world.cluster.machines.flatMap((machine) => {
    const replica = world.cluster.status(machine)?.replicas.find(({ group }) => group === GROUP);
    if (replica === undefined) return [];
    const { replica: id, role, term, commit, lastIndex, hash, configuration } = replica;
    return [{ node: machine.nodeId, id, role, term, commit, lastIndex, hash, configuration }];
  });
}

test('replaying all messages and orders of a move, during and after the move back, changes nothing', () => {
  for (const isFromLeader of [true, false]) {
    const world = new PlainWorld(SHARDS, 37, { nodes: 4 });
    const ends = endsOf(world, isFromLeader);
    const witnesses = new Witnesses(world, 20);
    const repeats: (() => void)[] = [];
    world.network.repeats = repeats;
    move(world, ends);
    expect(holdersOf(world.settle(() => true))).toContain(ends.to.nodeId);
    world.network.repeats = null;
    expect(repeats.length).toBeGreaterThan(500);
    const back = move(world, { from: ends.to, to: ends.from });
    for (const phase of ['adding', 'catching_up', 'switching', 'cleaning']) {
      world.stepUntil(phase, 20_000, () => world.plan(back)?.moves[0]?.phase === phase);
      for (const repeat of repeats) repeat();
    }
    const after = world.settle(() => true);
    expect(world.plan(back)?.state).toBe('done');
    expect(holdersOf(after)).toContain(ends.from.nodeId);
    expect(holdersOf(after)).not.toContain(ends.to.nodeId);
    witnesses.check(50);
    witnesses.stop();
    // Leaderships return to their preferred nodes.
    world.run(8_000);
    const before = statesOf(world);
    expect(before.length).toBe(3);
    for (const repeat of repeats) repeat();
    world.run(3_000);
    expect(statesOf(world)).toEqual(before);
    expect(world.cluster.failure).toBeNull();
  }
});

test('a node that missed a shard move routes its clients correctly right away, and gets the newer map', () => {
  const world = new PlainWorld(SHARDS, 41, { nodes: 5 });
  world.run(15_000);
  const { from, to } = endsOf(world);
  const holders = holdersOf(world.look() as ClusterResponse);
  const stale = world.cluster.machines.find(
    ({ nodeId }) => nodeId !== to.nodeId && !holders.includes(nodeId),
  );
  if (stale === undefined) throw new Error('no node without the shard');
  const versionAt = (machine: Machine): number => {
    let version = 0;
    world.cluster.call(machine, 'status', {}, (_, reply) => {
      ({ mapVersion: version } = JSON.parse(reply?.json ?? '{}') as { mapVersion: number });
    });
    world.run(50);
    return version;
  };
  for (const { nodeId } of world.cluster.machines)
    if (nodeId !== stale.nodeId) world.network.cut(stale.nodeId, nodeId);
  const id = move(world, { from, to });
  world.stepUntil('moved', 30_000, () => world.plan(id)?.state === 'done');
  expect(versionAt(stale)).toBeLessThan(versionAt(to));

  world.network.heal();
  const writer = new IncrementingWriter(world, stale.settings.resp[0]?.address ?? '', KEY);
  world.run(5_000);
  writer.stop();
  expect(writer.errors).toEqual([]);
  expect(writer.replies).toEqual(writer.replies.map((_, i) => i + 1));
  expect(writer.replies.length).toBeGreaterThan(100);
  expect(versionAt(stale)).toBe(versionAt(to));
});
