/**
 * The coordinator's move metrics match the plans in the cluster state, the state of the shards' replicas, and the bytes
 * that new replicas received.
 */
import { expect, test } from 'vitest';
import type { ClusterResponse, PlanInfo } from '../../../src/foundation/ports/index.js';
import { CountingWorld } from '../worlds/counting-world.js';
import type { Machine } from '../world/cluster.js';

const SHARD = 1;
/** The interval at which a leader checks its own leadership transfer, allowing for 0.1% clock drift. */
const CHECK_INTERVAL_MS = 5.1;

/** Returns the shard's leader, a follower, and a node that has no replica of the shard. */
function partsOf(world: CountingWorld): { leader: Machine; follower: Machine; other: Machine } {
  const leader = world.leaderOf(SHARD);
  const holders =
    world
      .look()
      ?.shards.find(({ id }) => id === SHARD)
      ?.replicas.map(({ node }) => node) ?? [];
  const follower = world.cluster.machines.find((m) => m !== leader && holders.includes(m.nodeId));
  const other = world.cluster.machines.find((m) => !holders.includes(m.nodeId));
  if (follower === undefined || other === undefined) throw new Error('no parts');
  return { leader, follower, other };
}

function begin(world: CountingWorld, from: Machine, to: Machine): number {
  const reply = world.manage({ action: 'migrate', group: SHARD, from: from.nodeId, to: to.nodeId });
  if (typeof reply === 'string' || reply.plan === null) throw new Error(String(reply));
  return reply.plan.id;
}

function planOf(cluster: ClusterResponse | null, id: number): PlanInfo {
  const plan = cluster?.plans.find((known) => known.id === id);
  if (plan === undefined) throw new Error(`no plan ${id}`);
  return plan;
}

/** Reads a gauge on the coordinator, which is the only node that reports plans. */
function coordinatorGauge(world: CountingWorld, gauge: string): number | undefined {
  return world.gaugesOf(world.leaderOf(0))[gauge];
}

/** Measures how long the shard's leader pauses writes for a leadership transfer. */
function watchPause(world: CountingWorld, leader: Machine): () => number {
  // Identify the shard by its log length, because no other group's log is as long.
  const length = world.gaugesOf(leader)[`raft_commit_index ${SHARD}`];
  const raft = leader.rafts.find(({ role, commit }) => role === 'leader' && commit === length);
  if (raft === undefined) throw new Error('it leads nothing');
  const { loop } = world;
  const check = loop.afterEvent;
  let sinceMs: number | null = null;
  let pausedMs = 0;
  loop.afterEvent = () => {
    check?.();
    if (raft.isTransferring) sinceMs ??= loop.now();
    if (sinceMs === null || raft.role === 'leader' || raft.leader === 0) return;
    pausedMs += loop.now() - sinceMs;
    sinceMs = null;
  };
  return () => pausedMs;
}

test('a stalled move counts as active, lags by the length of the log, and is aborted with its plan', () => {
  const world = new CountingWorld(1, 41, { nodes: 4 });
  world.settle(() => true);
  world.set('rebalance', 'manual');
  const { leader, follower, other } = partsOf(world);
  for (const { nodeId } of world.cluster.machines) world.network.cutOneWay(nodeId, other.nodeId);
  const before = world.figures();
  const plan = begin(world, follower, other);
  const hasLearner = (): boolean => planOf(world.look(), plan).moves[0]?.phase === 'catching_up';
  world.until('it has a learner', 5_000, () => (hasLearner() ? null : 'not yet'));
  for (let i = 0; i < 100; i++) world.call('SET', `k${i}`, 'x');
  world.run(1_000);
  const length = world.gaugesOf(leader)[`raft_commit_index ${SHARD}`];
  expect(length).toBeGreaterThan(100);
  expect(coordinatorGauge(world, `migration_lag_entries ${plan}`)).toBe(length);
  expect(coordinatorGauge(world, 'migration_active')).toBe(1);

  world.manage({ action: 'abort', plan });
  for (const { nodeId } of world.cluster.machines) world.network.healOneWay(nodeId, other.nodeId);
  expect(
    planOf(
      world.settle(() => true),
      plan,
    ).state,
  ).toBe('aborted');
  expect(coordinatorGauge(world, 'migration_active')).toBe(0);
  expect(coordinatorGauge(world, `migration_lag_entries ${plan}`)).toBeUndefined();
  const risen = world.risenSince(before);
  expect(risen).toMatchObject({ migration_total: 1, 'migration_failures_total{aborted}': 1 });
  expect(risen).not.toHaveProperty('migration_success_total');
});

test('a move fails if its target is permanently down', () => {
  const world = new CountingWorld(1, 44, { nodes: 4 });
  world.settle(() => true);
  world.set('rebalance', 'manual');
  const { follower, other } = partsOf(world);
  const before = world.figures();
  for (const { nodeId } of world.cluster.machines) world.network.cutOneWay(nodeId, other.nodeId);
  const plan = begin(world, follower, other);
  world.run(1_000);
  world.cluster.leaveOut(other);
  const { moves } = planOf(
    world.settle(() => true),
    plan,
  );
  expect(moves.map(({ phase, note }) => [phase, note])).toEqual([
    ['aborted', `node ${other.nodeId} isn't responding`],
  ]);
  const risen = world.risenSince(before);
  expect(risen).toMatchObject({ migration_total: 1, 'migration_failures_total{target_lost}': 1 });
  expect(risen).not.toHaveProperty('migration_success_total');
});

test('a move reports the bytes that the new replica received and the write pause of the outgoing leader', () => {
  const world = new CountingWorld(1, 42, { nodes: 4 });
  world.settle(() => true);
  world.set('rebalance', 'manual');
  // After two checkpoints the log is truncated, so a new replica needs the whole state.
  const logBytes = (): number => world.gaugesOf(world.leaderOf(SHARD))[`log_bytes ${SHARD}`] ?? 0;
  const hasAllOf = (writes: number): boolean => logBytes() >= writes * 50_000;
  for (let i = 0; i < 100 || (i < 400 && hasAllOf(i)); i++) {
    world.call('SET', `k${i}`, 'x'.repeat(50_000));
    // By now, only time is needed for the checkpoints to finish.
    if (i >= 100) world.run(1_000);
  }
  world.run(2_000);
  const { leader, other } = partsOf(world);
  const before = world.figures();
  const pausedMs = watchPause(world, leader);
  const plan = begin(world, leader, other);
  expect(
    planOf(
      world.settle(() => true),
      plan,
    ).state,
  ).toBe('done');
  const risen = world.risenSince(before);
  expect(risen['snapshot_stream_bytes_total{in}']).toBeGreaterThan(50 * 50_000);
  expect(risen['migration_bytes_total']).toBe(risen['snapshot_stream_bytes_total{in}']);
  expect(risen).toMatchObject({
    write_blocked_during_migration_total: 1,
    write_blocked_during_migration_seconds: 1,
  });
  const late = world.sumOf('write_blocked_during_migration_seconds') * 1000 - pausedMs();
  expect(pausedMs()).toBeGreaterThan(0);
  expect(late).toBeGreaterThanOrEqual(0);
  expect(late).toBeLessThanOrEqual(CHECK_INTERVAL_MS);
});

test('rebalancing plans are counted by outcome, with their duration', () => {
  const world = new CountingWorld(4, 43);
  world.settle(() => true);
  world.cluster.add();
  const { plans } = world.settle(({ nodes }) => nodes.length === 4 && nodes.every((n) => n.replicas >= 3));
  const done = plans.filter(({ kind, state }) => kind === 'rebalance' && state === 'done');
  expect(done).toHaveLength(1);
  expect(world.figures()).toMatchObject({ rebalance_total: 1, rebalance_success_total: 1 });
  const ended = (plan: PlanInfo): number => (plan.endedMs - plan.begunMs) / 1000;
  expect(world.sumOf('rebalance_duration_seconds')).toBeCloseTo(ended(done[0] as PlanInfo), 1);

  world.cluster.add();
  const isOpen = ({ kind, state }: PlanInfo): boolean => kind === 'rebalance' && state === 'running';
  world.until('another plan', 30_000, () => (world.look()?.plans.some(isOpen) === true ? null : 'none'));
  world.set('rebalance', 'manual');
  const open = world.look()?.plans.find(isOpen);
  world.manage({ action: 'abort', plan: open?.id ?? 0 });
  const after = world.settle(() => true).plans.filter(({ kind }) => kind === 'rebalance');
  expect(after.map(({ state }) => state)).toEqual(['done', 'aborted']);
  expect(world.figures()).toMatchObject({
    rebalance_total: 2,
    rebalance_success_total: 1,
    rebalance_failures_total: 1,
    rebalance_duration_seconds: 2,
  });
  const took = after.reduce((sum, plan) => sum + ended(plan), 0);
  expect(world.sumOf('rebalance_duration_seconds')).toBeCloseTo(took, 1);
});
