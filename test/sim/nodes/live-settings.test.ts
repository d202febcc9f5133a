/** Limits and timeouts that change while the cluster runs. */
import { expect, test } from 'vitest';

import type { Machine } from '../world/cluster.js';
import { ScriptedClient } from '../worlds/proxy-world.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const VALUE = 'v'.repeat(2000);
const SCRIPT = "for i = 1, 1500000 do end redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";

function connect(world: ReshardingWorld, { settings }: Machine): ScriptedClient {
  return new ScriptedClient(world, settings.resp[0]?.address ?? '');
}

function set(world: ReshardingWorld, name: string, value: string): void {
  world.set(name, value);
  world.run(1500);
}

test('size and connection limits change for open connections, and outlast a restart', () => {
  const world = new ReshardingWorld(2, 1);
  const [, machine] = world.three;
  const client = connect(world, machine);
  expect(client.ask('SET a 1', 'MULTI', `SET b ${VALUE}`, 'DEL a').at(-1)).toBe('QUEUED');
  set(world, 'limits.valueBytesMax', '1kb');
  expect(client.ask('EXEC', 'MGET a b')).toEqual([expect.stringContaining('longer than 1024'), '[1 nil]']);
  expect(client.ask(`ECHO ${VALUE.repeat(40)}`)).toEqual(['ERR value is longer than 1024 bytes']);

  set(world, 'limits.connectionsMax', '1');
  expect(connect(world, machine).take(1)).toEqual(['ERR max number of clients reached']);
  expect(client.ask('PING')).toEqual(['PONG']);

  world.restart(machine);
  const later = connect(world, machine);
  expect(later.ask(`SET b ${VALUE}`).join()).toContain('longer than 1024');
  set(world, 'limits.valueBytesMax', 'node');
  expect(later.ask(`SET b ${VALUE.repeat(40)}`)).toEqual(['OK']);
});

test('replicas stay equal and keep their data while limits change, through a crash, a split and a restore', async () => {
  const world = new ReshardingWorld(2, 2);
  const keys = [...world.fill('key:', 20, VALUE.length), 'a', 'b', '{a}2'];
  const [first, , third] = world.three;
  const client = connect(world, first);
  const digest = /[0-9a-f]{40}/.exec(world.ask(['SCRIPT', 'LOAD', SCRIPT]).join())?.[0] ?? '';
  const replies: string[] = [];
  /** Runs scripts within one shard and across two while the change spreads. */
  const change = (stepsMax: string, valueBytesMax: string) => (): void => {
    for (const [name, value] of Object.entries({
      'work.stepsMax': stepsMax,
      'limits.valueBytesMax': valueBytesMax,
    }))
      world.cluster.call(first, 'config', { action: 'set', name, value }, () => undefined);
    for (let i = 0; i < 4; i++) {
      replies.push(...client.ask(`EVALSHA ${digest} 2 a b`, `EVALSHA ${digest} 2 a {a}2`));
      client.ask(`APPEND key:${i} ${VALUE}`);
      world.run(300);
    }
  };
  const [lower, raise] = [change('1000000', '1kb'), change('100000000', 'node')];
  world.cluster.crash(third, 'kill');
  world.run(3000);
  lower();
  await world.quorate('shard checkpoint all');
  raise();
  lower();
  await world.quorate('shard checkpoint all');
  world.cluster.start(third);
  world.run(3000);
  const before = world.contents(keys);
  world.split(1);
  expect(world.contents(keys)).toBe(before);
  const { cuts } = await world.archive('', [raise, lower, () => undefined]);
  expect(cuts).toHaveLength(4);
  world.restart(third);
  expect(await world.quorate('shard verify all')).toMatchObject({ code: 0 });

  const applied = replies.filter((reply) => /^\d+$/.test(reply)).length;
  const rejected = replies.filter((reply) => reply.includes('work.stepsMax')).length;
  expect([applied > 0, rejected > 0, applied + rejected]).toEqual([true, true, replies.length]);
  expect(client.ask('GET a')).toEqual([String(applied)]);

  const restored = new ReshardingWorld(1, 3, world.store, { nodes: 1 });
  set(restored, 'limits.valueBytesMax', '1kb');
  await restored.json('restore backups');
  expect(restored.contents(keys)).toBe(world.contents(keys));
});

test('the request timeout changes', () => {
  const world = new ReshardingWorld(1, 4);
  const [first, ...others] = world.three;
  const client = connect(world, first);
  set(world, 'limits.requestTimeoutMs', '20s');
  for (const machine of others) world.cluster.crash(machine, 'kill');
  client.send('GET a');
  world.run(12_000);
  expect(client.replies).toHaveLength(0);
  world.run(30_000);
  expect([client.replies.length, world.cluster.status(first)?.ready]).toEqual([1, false]);
});

test('a node is dead once a log write has been stuck for two minutes', () => {
  const world = new ReshardingWorld(1, 5);
  const stalled = world.three.findLast((machine) => machine !== world.leaderOf(0)) as Machine;
  stalled.disk.slowSyncFactor = 1e9;
  world.set('rebalance', 'manual');
  world.run(110_000);
  expect(world.cluster.status(stalled)?.whyDead).toBe('');
  world.run(15_000);
  expect(world.cluster.status(stalled)?.whyDead).not.toBe('');
});

test('a disk reserve that rejects all writes can be lowered again, even after a restart', () => {
  const world = new ReshardingWorld(1, 6);
  set(world, 'disk.reserveBytes', '1tb');
  expect(world.ask(['SET', 'a', '1']).join()).toMatch(/disk/i);
  for (const machine of world.three) world.cluster.crash(machine, 'kill');
  for (const machine of world.three) world.cluster.start(machine);
  world.run(5000);
  set(world, 'disk.reserveBytes', 'node');
  expect(world.ask(['SET', 'a', '1']).join()).toContain('OK');
  const [reserve = 0] = world.metric('disk_reserve_bytes');
  set(world, 'disk.reserveRatio', '0.5');
  expect(world.metric('disk_reserve_bytes')[0]).toBeGreaterThan(reserve);
});

test('the rate of a snapshot and the log that is kept for it change while it is sent', async () => {
  const world = new ReshardingWorld(1, 9);
  const behind = world.three[2];
  const total = (name: string): number => world.metric(name).reduce((sum, value) => sum + value);
  const write = async (prefix: string, valueBytes: number): Promise<void> => {
    for (let i = 0; i < 4; i++) {
      world.fill(prefix + i, 10, valueBytes);
      await world.quorate('shard checkpoint all');
    }
  };
  set(world, 'moves.bytesPerSecondMax', '64kb');
  set(world, 'log.bytesMax', '1gb');
  world.cluster.crash(behind, 'kill');
  world.run(6000);
  await write('a', 100_000);
  world.cluster.start(behind);
  world.run(3000);
  const failed = total('snapshots_failed_total');
  await write('b', 10_000);
  expect(total('snapshots_failed_total')).toBe(failed);
  set(world, 'log.bytesMax', '64kb');
  await write('c', 10);
  expect(total('snapshots_failed_total')).toBeGreaterThan(failed);
  expect(world.metric('snapshot_stream_bytes_total')[2]).toBeLessThan(4e6);
  set(world, 'moves.bytesPerSecondMax', '64mb');
  world.run(3000);
  expect(world.metric('snapshot_stream_bytes_total')[2]).toBeGreaterThan(4e6);
});
