/**
 * Metrics are exact. A simulated cluster runs a known workload one command at a time. Every counter and histogram must
 * reflect exactly that work, and no other metric may change.
 */
import { expect, test } from 'vitest';

import { metricsCatalog } from '../../../scripts/docs/metrics-catalog.js';
import { slotOfKey } from '../../../src/foundation/base/index.js';
import { CountingWorld, type Figures } from '../worlds/counting-world.js';

/** The number of replicas per shard. Each writes an entry once. */
const REPLICAS = 3;

test('a known workload is counted exactly, and nothing else is', () => {
  const world = new CountingWorld(4, 11);
  world.settle(() => true);
  world.run(5000);
  // Gets one-time work, such as opening sessions, out of the way.
  for (let i = 0; i < 50; i++) world.call('SET', `first${i}`, 'x');
  const before = world.figures();
  world.bytesIn = world.bytesOut = world.forwarded = 0;

  for (let i = 0; i < 30; i++) world.call('SET', `k${i}`, 'four');
  const forwardedWrites = world.forwarded;
  for (let i = 0; i < 20; i++) world.call('GET', `k${i}`);
  for (let i = 0; i < 7; i++) world.call('GET', `absent${i}`);
  world.call('MGET', 'k1', '{k1}a', '{k1}b');
  const followerReads = world.forwarded - forwardedWrites;
  world.call('DEL', 'k0');
  world.call('DEL', 'k0');
  world.call('INCR', 'k1'); // isn't a number

  const writes = 30 + 2 + 1;
  const reads = 20 + 7 + 1;
  expect(world.forwarded).toBeGreaterThan(10);
  expect(world.forwarded).toBeLessThan(writes + reads);
  expect(world.risenSince(before)).toEqual({
    'requests_total{set,resp,ok}': 30,
    'requests_total{get,resp,ok}': 27,
    'requests_total{mget,resp,ok}': 1,
    'requests_total{del,resp,ok}': 2,
    'requests_total{incr,resp,error}': 1,
    'request_duration_seconds{set,resp}': 30,
    'request_duration_seconds{get,resp}': 27,
    'request_duration_seconds{mget,resp}': 1,
    'request_duration_seconds{del,resp}': 2,
    'request_duration_seconds{incr,resp}': 1,
    bytes_in_total: world.bytesIn,
    bytes_out_total: world.bytesOut,
    cache_get_total: 20 + 7 + 3,
    cache_get_hits_total: 20 + 1,
    cache_get_misses_total: 7 + 2,
    cache_get_latency_seconds: reads,
    cache_put_total: 30,
    cache_put_success_total: 30,
    cache_put_latency_seconds: 30,
    cache_delete_total: 2,
    raft_proposals_total: writes,
    raft_propose_latency_seconds: writes,
    'client_reads_total{local}': reads,
    'follower_reads_total{read_index}': followerReads,
    raft_read_index_total: reads - followerReads,
    raft_read_index_latency_seconds: reads,
    'raft_reads_total{quorum}': reads - followerReads,
    'raft_reads_total{follower}': followerReads,
    log_fsync_seconds: writes * REPLICAS,
    log_batch_entries: writes * REPLICAS,
    log_batch_bytes: writes * REPLICAS,
    forward_total: world.forwarded - followerReads,
    forward_success_total: world.forwarded - followerReads,
    forward_latency_seconds: world.forwarded - followerReads,
  });
});

test('each read is counted once, by what answered it', () => {
  const world = new CountingWorld(8, 12, { nodes: 5 });
  const { shards } = world.settle(() => true);
  const pathOf = (key: string): string => {
    const slot = slotOfKey(Buffer.from(key));
    const shard = shards.find(
      ({ id, firstSlot, lastSlot }) => id > 0 && firstSlot <= slot && slot <= lastSlot,
    );
    const isHere = shard?.replicas.some(({ node }) => world.machineOf(node) === world.cluster.machines[0]);
    return isHere === true ? 'client_reads_total{local}' : 'client_reads_total{forwarded}';
  };
  const readsOf = (work: () => void): Figures => {
    const before = world.figures();
    work();
    const risen = Object.entries(world.risenSince(before));
    return Object.fromEntries(risen.filter(([name]) => name.startsWith('client_reads')));
  };
  const keys = Array.from({ length: 30 }, (_, i) => `k${i}`);
  expect(new Set(keys.map(pathOf)).size).toBe(2);
  for (const key of keys) {
    expect(readsOf(() => world.call('SET', key, 'x'))).toEqual({});
    expect(readsOf(() => world.call('GET', key))).toEqual({ [pathOf(key)]: 1 });
  }
  expect(readsOf(() => world.call('MGET', ...keys))).toEqual({ 'client_reads_total{cross_shard}': 1 });
});

test('a read through the log counts as forwarded, and leases are reported by the leader', () => {
  const world = new CountingWorld(1, 13);
  world.settle(() => true);
  world.set('balance.load', 'off');
  world.set('reads', 'lease');
  const [first, second] = world.cluster.machines;
  if (first === undefined || second === undefined) throw new Error('too few machines');
  world.cluster.transfer(first, 1, second.nodeId);
  world.until('handed over', 5000, () => (world.leaderOf(1) === second ? null : 'not yet'));
  const sumOf = (gauge: string): number =>
    Object.entries(world.gaugesOf(world.leaderOf(1)))
      .filter(([name]) => name.startsWith(`${gauge} 1 `))
      .reduce((sum, [, value]) => sum + value, 0);
  for (let i = 0; i < 10; i++) {
    world.call('GET', 'k');
    world.run(100);
  }
  expect([sumOf('follower_holds_lease'), sumOf('follower_too_slow_for_lease')]).toEqual([1, 0]);
  const before = world.figures();
  world.call('GET', 'k');
  world.callAll(['SET', 'k', 'x'], ['GET', 'k']);
  expect(world.risenSince(before)).toMatchObject({
    'follower_reads_total{lease}': 1,
    'client_reads_total{local}': 1,
    'client_reads_total{forwarded}': 1,
    raft_reads_in_log_total: 1,
  });

  for (const machine of world.cluster.machines.slice(2)) world.cluster.crash(machine, 'kill');
  world.call('SET', 'k', 'y');
  world.run(200);
  expect([sumOf('follower_holds_lease'), sumOf('follower_too_slow_for_lease')]).toEqual([1, 1]);
});

test('expired items, checkpoints and a leadership transfer are counted exactly', () => {
  const world = new CountingWorld(1, 14);
  world.settle(() => true);
  const [first] = world.cluster.machines;
  const heir = world.cluster.machines.find((machine) => machine !== world.leaderOf(1));
  if (first === undefined || heir === undefined) throw new Error('too few machines');
  const risenBy = (work: () => void): Figures => {
    const before = world.figures();
    work();
    return world.risenSince(before);
  };
  world.call('SET', 'stays', 'x');
  for (let i = 0; i < 6; i++) world.call('SET', `goes${i}`, 'x', 'PX', '1000');
  expect(risenBy(() => world.run(20_000))).toMatchObject({ cache_expired_total: 6 });
  const checkpoint = (): void => {
    world.cluster.call(first, 'checkpoint', { group: 1, timeoutMs: 4000 }, () => undefined);
    world.run(5000);
  };
  expect(risenBy(checkpoint)).toMatchObject({
    snapshots_created_total: REPLICAS,
    snapshot_duration_seconds: REPLICAS,
    snapshot_bytes: REPLICAS,
  });
  const slotMigration = (): void => {
    world.cluster.transfer(first, 1, heir.nodeId);
    world.until('handed over', 5000, () => (world.leaderOf(1) === heir ? null : 'not yet'));
    world.run(100);
  };
  expect(risenBy(slotMigration)).toMatchObject({
    'raft_elections_total{won}': 1,
    shard_leader_tenure_seconds: 1,
    shard_leader_changes_total: REPLICAS, // each replica sees the change
  });
});

test('one replica move is counted once, and the source and target report the same byte count', () => {
  const world = new CountingWorld(2, 12, { nodes: 4 });
  const [shard] = world.settle(() => true).shards.filter(({ id }) => id > 0);
  const from = shard?.replicas.find(({ node }) => node !== shard.leader)?.node ?? 0;
  const to = [1, 2, 3, 4].find((node) => shard?.replicas.every((replica) => replica.node !== node)) ?? 0;
  world.set('rebalance', 'manual');
  const before = world.figures();
  expect(world.manage({ action: 'migrate', group: shard?.id ?? 0, from, to })).toMatchObject({
    problems: [],
  });
  world.settle(() => true);
  const risen = world.risenSince(before);
  expect(risen).toMatchObject({
    migration_total: 1,
    migration_success_total: 1,
    migration_duration_seconds: 1,
  });
  expect(risen['snapshot_stream_bytes_total{in}']).toBe(risen['snapshot_stream_bytes_total{out}']);
});

test('every node metric is in the catalog with the correct type', () => {
  const catalogue = new Map(metricsCatalog(process.cwd()).map((metric) => [metric.name, metric]));
  const families = new CountingWorld(1, 13).families();
  expect(families.length).toBeGreaterThan(50);
  for (const { name, kind, help, cells, read } of families) {
    const labels = [...cells, ...(read?.() ?? [])].map((row) => Object.keys(row.labels));
    const metric = catalogue.get(`quorate_${name}`);
    expect(metric, name).toMatchObject({ kind, help: help.replace(/\.$/, '') });
    for (const names of labels) expect(metric?.labels, name).toEqual(names);
  }
});
