/** Function libraries in a cluster and in its copies (docs/design/data.md#functions). */
import { Readable } from 'node:stream';
import { expect, test } from 'vitest';
import { META_GROUP } from '../../../src/foundation/base/index.js';
import { ExportWriter } from '../../../src/operations/copies/json-lines.js';
import { whatIsMissing } from '../checks/converge.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import { SessionClient } from '../resumable/resumable-world.js';
import type { Machine } from '../world/cluster.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { FollowingWorld } from '../worlds/following-world.js';
import { HttpWorld } from '../worlds/http-world.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { ProxyWorld } from '../worlds/proxy-world.js';
import { NEXT_VERSION, Upgrade } from '../worlds/upgrade-cluster.js';

const library = (name: string, body: string): string =>
  `#!lua name=${name}\nlocal calls = 0\nredis.register_function('${name}', function(keys) ${body} end)`;
const load = (name: string, body: string): string[] => ['FUNCTION', 'LOAD', 'REPLACE', library(name, body)];
const CALL = ['FCALL', 'f', '0'];

test('concurrent changes are all kept, are seen at once through every node, and survive a power loss', () => {
  const world = new PlainWorld(2, 1);
  const { cluster } = world;
  const { machines } = cluster;
  const loads = machines.map((via, i) => sendRedis(world, via, [load(`l${i}`, `return ${i}`)]));
  expect(loads.flatMap((replies) => replies())).toEqual(['l0', 'l1', 'l2']);
  const keys = [...keysOf(1, 2, 1), ...keysOf(2, 2, 1)];
  for (const [i, via] of machines.entries()) {
    askRedis(
      world,
      via,
      load('f', `calls = calls + 1 redis.call('SET', keys[#keys], math.random()) return {${i}, calls}`),
    );
    const calls = [['FCALL', 'f', '2', ...keys], ['MULTI'], ['FCALL', 'f', '1', 'k'], ['EXEC']];
    for (const other of machines)
      expect(sendRedis(world, other, calls)()).toEqual([`[${i} 1]`, 'OK', 'QUEUED', `[[${i} 1]]`]);
  }
  world.ask(['FUNCTION', 'DELETE', 'f']);
  for (const machine of machines) cluster.crash(machine, 'power');
  for (const machine of machines) cluster.start(machine);
  world.until('converged', 30_000, () => whatIsMissing(cluster));
  for (const [i, via] of machines.entries())
    expect(sendRedis(world, via, [['FCALL', `l${i}`, '0'], CALL])()).toEqual([
      String(i),
      'ERR Function not found',
    ]);
  expect(cluster.failure).toBeNull();
});

test('a node that is cut off never uses a library that has been replaced', () => {
  const world = new PlainWorld(1, 2);
  const leader = world.leaderOf(META_GROUP);
  const id = world.machineOf(1) === leader ? 2 : 1;
  const cutOff: Machine = world.machineOf(id);
  expect(sendRedis(world, cutOff, [load('f', 'return 1'), CALL])()).toEqual(['f', '1']);
  world.network.isolate(id);
  expect(askRedis(world, leader, load('f', 'return 2'))).toBe('f');
  expect(askRedis(world, cutOff, ['FUNCTION', 'LIST'])).toContain('may be outdated');
  expect(sendRedis(world, cutOff, [['MULTI'], ['SET', 'k', 'v'], CALL, ['EXEC']])()[3]).toMatch(
    /^\w+ .*may be outdated/,
  );
  world.network.heal();
  world.run(10_000);
  expect(sendRedis(world, cutOff, [CALL, ['GET', 'k']])()).toEqual(['2', '(nil)']);
});

test('a call that waits for facts needs a lease too', () => {
  const world = new PlainWorld(1, 2);
  const leader = world.leaderOf(META_GROUP);
  const id = world.machineOf(1) === leader ? 2 : 1;
  const idleTime = "redis.call('OBJECT', 'IDLETIME', keys[1])";
  const call = ['FCALL', 'f', '1', 'k'];
  world.ask(['SET', 'k', 'v'], load('f', `return ${idleTime}`));
  world.run(3000);
  expect(askRedis(world, leader, call)).toMatch(/^\d+$/);
  world.network.isolate(id);
  expect(askRedis(world, world.machineOf(id), call)).toContain('may be outdated');
});

test('a resumable connection leaves a node without a lease, and its calls run once', () => {
  const world = new PlainWorld(1, 2);
  const leader = world.leaderOf(META_GROUP);
  const id = world.machineOf(1) === leader ? 2 : 1;
  world.ask(load('f', "return redis.call('INCR', keys[1])"));
  const connect = () => new SessionClient(world, world.machineOf(id)).begin();
  const [client, loader] = [connect(), connect()];
  const call = 'FCALL f 1 n';
  const calls = [call, 'MULTI', call, 'EXEC'];
  const replies = ['1', 'OK', 'QUEUED', '[2]'];
  expect(client.exchange(...calls)).toEqual(replies);
  world.network.isolate(id);
  world.run(3000);
  expect(client.exchange(call, 'PING')).toEqual([]);
  expect(client.isClosed).toBe(true);
  expect(loader.run('FUNCTION FLUSH').join()).toContain('may be outdated');
  const resumed = new SessionClient(world, leader).resume(client.token, 2, 'SENT 6');
  expect(resumed.run(...calls, call, 'FUNCTION FLUSH', call)).toEqual([
    ...replies,
    '3',
    expect.stringMatching(/^OUTCOMEUNKNOWN/),
    '4',
  ]);
});

test('calls through the proxy run once when their node dies or is cut off', () => {
  const world = new ProxyWorld();
  world.ask(load('f', "return redis.call('INCR', keys[1])"));
  const [client, call] = [world.connect(), 'FCALL f 1 n'];
  expect(client.ask(call)).toEqual(['1']);
  world.loseReplies(client, [call, 'MULTI', call, 'EXEC']);
  world.failOver();
  expect(client.take(4)).toEqual(['2', 'OK', 'QUEUED', '[3]']);
  for (const id of [1, 2, 3]) if (world.machineOf(id) === world.usedMachine) world.network.isolate(id);
  expect(client.ask(call)).toEqual(['4']);
  expect(client.ask('FUNCTION FLUSH', call)).toEqual(['OK', 'ERR Function not found']);
});

test('libraries survive a rolling upgrade', () => {
  const upgrade = new Upgrade();
  const world = new CacheWorld({ shards: 1, createNode: upgrade.createNode });
  const { cluster } = world;
  askRedis(world, world.leaderOf(1), load('f', "return redis.call('INCR', 'n')"));
  for (const [i, machine] of [...cluster.machines, ...cluster.machines].entries()) {
    cluster.crash(machine, 'power');
    cluster.start(machine);
    world.until('ready', 30_000, () => (cluster.ready ? null : 'not ready'));
    expect(askRedis(world, machine, CALL)).toBe(String(i + 1));
  }
  world.stepUntil('upgraded', 30_000, () => upgrade.kvs.at(-1)?.kv.clusterVersion === NEXT_VERSION);
  expect(cluster.machines.map((via) => askRedis(world, via, CALL))).toEqual(['7', '8', '9']);
});

test('an HTTP call waits for a lease', async () => {
  const world = new HttpWorld(1, 3);
  world.ask(load('f', 'return 4711'));
  world.run(3000);
  expect((await world.request('POST /v1/call', { command: 'FCALL', args: ['f', '0'] })).text).toContain(
    '4711',
  );
});

test('a restore has the libraries of its backup', async () => {
  const world = new BackupWorld(1, 1);
  world.ask(load('f', "return redis.call('INCR', 'n')"), CALL);
  await world.json('backup create backups');
  const copy = new BackupWorld(1, 2, world.store, { nodes: 1 });
  await copy.json('restore backups');
  expect(copy.number(...CALL)).toBe(2);
});

test('imports and a standby copy libraries, and a standby accepts no others', () => {
  const world = new FollowingWorld(1);
  const importCode = (code: string, flags: string) => {
    const writer = new ExportWriter();
    const chunks = [writer.head('source', 0), writer.library(Buffer.from(code)), writer.end()];
    return world.start(`import - ${flags}`, { input: () => Readable.from(chunks) }).ended;
  };
  world.source.ask(load('f', 'return 1'));
  return world.play(async (_source, target) => {
    expect((await importCode(library('own', 'return 7'), '--merge')).code).toBe(0);
    expect((await importCode('return 1', '--replace --yes')).err).toContain('a function library is invalid');
    expect(await target.call('FCALL', 'own', 0)).toBe(7);
    const follower = world.start('follow source:1');
    await world.until(() => follower.notes.some((note) => note.startsWith('the copy is complete')));
    expect(askRedis(world.target, world.target.machineOf(1), load('g', ''))).toMatch(/^READONLY/);
    world.source.ask(load('f', 'return 2'));
    expect((await world.run('promote')).code).toBe(0);
    await follower.ended;
    expect(await target.call('FCALL', 'f', 0)).toBe(2);
    await expect(target.call('FCALL', 'own', 0)).rejects.toThrow('Function not found');
  });
});
