/** What clients and operators are told while nodes load their data (docs/design/storage.md#restarts). */
import { describe, expect, test } from 'vitest';

import { must } from '../../../src/foundation/base/index.js';
import type { NodeStatus } from '../../../src/cluster/membership/node-status.js';
import { outageOf } from '../../../src/operations/health.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { LOAD_PHASES, restartSlowly } from '../faults/slow-restart.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { ProxyWorld, ScriptedClient } from '../worlds/proxy-world.js';

const LOADING = /^LOADING .*nothing was applied \(node \d is loading its data \(\d+%/;
/** With two shards, these keys are in different shards. */
const KEYS = ['b', 'a'] as const;

/** Gives every replica a checkpoint, and a log after it. */
function fill(world: PlainWorld): void {
  world.ask(['MSET', KEYS[0], '1', KEYS[1], '2'], ['RPUSH', 'other', 'x']);
  world.run(500);
  for (const machine of world.cluster.machines) askRedis(world, machine, ['SAVE']);
  for (let i = 0; i < 5; i++) world.ask(['INCR', `{a}n`], ['INCR', `{b}n`]);
  world.run(500);
}

function statusOf(world: PlainWorld, machine: Machine): NodeStatus {
  return must(world.cluster.status(machine), 'status');
}

function loadingFields(world: PlainWorld, machine: Machine): string {
  return (askRedis(world, machine, ['INFO', 'persistence']).match(/^\w*loading\w*:.*/gm) ?? []).join(' ');
}

describe.each(LOAD_PHASES)('while nodes are %s', (phase) => {
  test('a single node replies LOADING, reports its progress, and keeps blocked clients waiting', () => {
    const world = new CacheWorld({ shards: 2, nodes: 1 });
    const [machine] = world.cluster.machines as [Machine];
    fill(world);
    const finish = restartSlowly(world, [machine], phase);
    const blocked = new ScriptedClient(world, world.cluster.addresses[0] as string);
    blocked.send('BLPOP jobs 0');
    const commands = [
      ['GET', 'a'],
      ['INCR', 'a'],
      ['DBSIZE'],
      ['MSET', 'a', '7', 'b', '7'],
      ['MGET', ...KEYS],
    ];
    for (const command of commands) expect(askRedis(world, machine, command)).toMatch(LOADING);
    for (const reply of sendRedis(world, machine, [...commands].reverse())()) expect(reply).toMatch(LOADING);
    if (phase === 'reading') {
      for (const command of ['FCALL f 0', 'FUNCTION LIST', 'FUNCTION FLUSH'])
        expect(askRedis(world, machine, command.split(' '))).toMatch(LOADING);
    }
    expect(loadingFields(world, machine)).toMatch(/^loading:1 async_loading:0 .*loading_eta_seconds:[1-9]/);
    const status = statusOf(world, machine);
    expect(status.missing.join()).toMatch(/^this node is loading its data \(\d+%/);
    const shards = [1, 2].map((id) => ({ id, replicas: [{ node: 1, isLearner: false }] }));
    expect(outageOf({ ...status, shards }, [])?.headline).toMatch(/^Unavailable: node 1 is loading its data/);
    expect(machine.log.tail().join()).toContain('loading data');

    finish();
    expect(blocked.replies).toEqual([]);
    expect(askRedis(world, machine, ['MGET', ...KEYS, '{a}n'])).toBe('[1 2 5]');
    expect(loadingFields(world, machine)).toBe('loading:0 async_loading:0');
    world.ask(['RPUSH', 'jobs', 'first']);
    expect(blocked.take(1)).toEqual(['[jobs first]']);
  });

  test('a node without a replica replies LOADING for the shard of another node, and serves the others', () => {
    const world = new CacheWorld({ shards: 2, replicas: 1 });
    fill(world);
    const home = world.leaderOf(world.shardOfKey('a'));
    const via = world.leaderOf(world.shardOfKey('b'));
    expect(home).not.toBe(via);
    const finish = restartSlowly(world, [home], phase);
    for (const command of [
      ['GET', 'a'],
      ['INCR', 'a'],
      ['MSET', 'a', '7', 'b', '7'],
    ])
      expect(askRedis(world, via, command)).toMatch(LOADING);
    expect(askRedis(world, via, ['GET', 'b'])).toBe('1');
    finish();
    expect(askRedis(world, via, ['MGET', ...KEYS])).toBe('[1 2]');
  });

  test('the SDK retries, and reports LOADING as the reason of a write that did not run', () => {
    const world = new CacheWorld({ shards: 2, nodes: 1 });
    fill(world);
    const finish = restartSlowly(world, world.cluster.machines, phase);
    return world.play(async () => {
      const cache = await world.connect();
      await expect(cache.set('a', 7)).rejects.toMatchObject({
        retry: 'backoff',
        message: expect.stringMatching(/LOADING.*is loading its data/) as string,
      });
      // The first client's circuit breaker is open now.
      const retried = (await world.connect()).call('INCR', 'a');
      await world.sleep(100);
      finish();
      expect(await retried).toBe(3);
    });
  });

  test('a client of the proxy sees only a pause when all nodes restart', () => {
    const world = new ProxyWorld();
    const client = world.connect();
    fill(world);
    expect(client.ask('GET a')).toEqual(['2']);
    const finish = restartSlowly(world, world.cluster.machines, phase);
    client.send('INCR a', 'GET a');
    world.run(15_000);
    expect([client.replies, client.isClosed]).toEqual([[], false]);
    finish();
    expect(client.take(2)).toEqual(['3', '3']);
  });

  test('the other replicas serve, until a failure makes the shards wait for the load', () => {
    const world = new CacheWorld({ shards: 2 });
    const [slow, via, other] = world.cluster.machines as [Machine, Machine, Machine];
    fill(world);
    const finish = restartSlowly(world, [slow], phase);
    expect(askRedis(world, via, ['INCR', 'a'])).toBe('3');
    if (phase === 'reading') {
      // Clients that know other nodes should go there.
      new ScriptedClient(world, world.cluster.addresses[0] as string).untilClosed();
    } else {
      expect(askRedis(world, slow, ['GET', 'a'])).toBe('3');
      expect(loadingFields(world, slow)).toMatch(/^loading:0 async_loading:1 /);
    }
    expect(statusOf(world, slow).waitingShards).toBeUndefined();
    world.cluster.crash(other, 'kill');
    world.run(5000);
    // A replica that replays can vote, so the shards keep their quorum.
    expect(askRedis(world, via, ['GET', 'a'])).toMatch(phase === 'reading' ? LOADING : /^3$/);
    world.cluster.start(other);
    finish();
  });
});

test('a lost quorum is not blamed on a node that is loading', () => {
  const world = new CacheWorld({ shards: 2, nodes: 5, replicas: 5 });
  const [slow, via, ...others] = world.cluster.machines as [Machine, Machine, ...Machine[]];
  fill(world);
  for (const machine of others) world.cluster.crash(machine, 'kill');
  restartSlowly(world, [slow], 'reading');
  world.run(5000);
  expect(askRedis(world, via, ['GET', 'a'])).toMatch(/^CLUSTERDOWN/);
});

test('a node writes no checkpoint while any of its replicas replays, and one as soon as all have finished', () => {
  const world = new CacheWorld({ shards: 2, nodes: 1, checkpointEntries: 100_000 });
  const [machine] = world.cluster.machines as [Machine];
  fill(world);
  for (let i = 0; i < 20; i++) world.ask(['INCR', 'a'], ['INCR', 'b']);
  const { settings, disk } = machine;
  machine.settings = { ...settings, internal: { ...settings.internal, checkpointEntries: 10 } };
  world.cluster.crash(machine, 'kill');
  const held: (() => void)[] = [];
  // Only the first shard that reads its log is held.
  disk.hold = (what, resume) =>
    held.length === 0 &&
    /^scan .*entries/.test(what) &&
    statusOf(world, machine).replicas.some(({ group }) => group > 0) &&
    held.push(resume) > 0;
  world.cluster.start(machine);
  world.run(10_000);
  const replayed = (): number =>
    statusOf(world, machine).replicas.filter(({ group, role }) => group > 0 && role === 'leader').length;
  expect([replayed(), statusOf(world, machine).checkpointsWritten]).toEqual([1, 0]);
  held[0]?.();
  world.run(1000);
  expect(replayed()).toBe(2);
  expect(statusOf(world, machine).checkpointsWritten).toBeGreaterThanOrEqual(2);
});
