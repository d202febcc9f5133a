/**
 * Metrics are exact. A simulated cluster runs a known workload one command at a time. Every counter and histogram must
 * reflect exactly that work, and no other metric may change.
 */
import { expect, test } from 'vitest';

import { metricsCatalog } from '../../../scripts/docs/metrics-catalog.js';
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
  const forwardedReads = world.forwarded - forwardedWrites;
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
    raft_witnessed_reads_total: forwardedReads,
    raft_read_index_total: reads - forwardedReads,
    raft_read_index_latency_seconds: reads - forwardedReads,
    'raft_reads_total{quorum}': reads,
    log_fsync_seconds: writes * REPLICAS,
    log_batch_entries: writes * REPLICAS,
    log_batch_bytes: writes * REPLICAS,
    forward_total: world.forwarded,
    forward_success_total: world.forwarded,
    forward_latency_seconds: world.forwarded,
  });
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
