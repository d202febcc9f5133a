/** Hot keys, big keys, slot load, slow commands and clients in a simulated cluster, and who may see key names. */
import { afterEach, expect, test, vi } from 'vitest';
import { decodeUtf8, encodeUtf8, slotOfKey, type Counter } from '../../../src/foundation/base/index.js';
import type { ControlMethod, ControlMethods } from '../../../src/foundation/ports/index.js';
import { readClusterSetting } from '../../../src/foundation/settings/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

afterEach(() => void vi.unstubAllEnvs());

interface TopKeys {
  readonly sampling: boolean;
  readonly hot: readonly { readonly key: string; readonly hidden: boolean }[];
  readonly big: readonly { readonly key: string; readonly valueBytes: number }[];
  readonly silentNodes: readonly number[];
}

const type = (world: DoctorWorld, words: string): ReturnType<DoctorWorld['type']> =>
  world.type(`quorate ${words} --endpoint ${world.three[1].settings.grpc}`);
const topKeys = async (world: DoctorWorld): Promise<TopKeys> =>
  JSON.parse((await type(world, 'top --keys --once --json')).out) as TopKeys;
const times = (count: number, ...command: string[]): string[][] =>
  Array.from({ length: count }, () => command);

function call<M extends ControlMethod>(
  world: DoctorWorld,
  method: M,
  request: ControlMethods[M]['request'],
): ControlMethods[M]['response'] {
  const replies: ControlMethods[M]['response'][] = [];
  const { client } = world.network.control(world.loop.owner());
  client.call(world.three[1].settings.grpc, method, request, 5_000, (_, reply) => {
    if (reply !== null) replies.push(reply);
  });
  world.until(method, 5_000, () => (replies.length > 0 ? null : 'no answer'));
  return replies[0] as ControlMethods[M]['response'];
}

test('each use of a key counts once, regardless of the node and the command', async () => {
  const world = await DoctorWorld.settled(6, 1);
  world.ask(...times(9, 'INCR', 'counter'), ...times(7, 'GET', 'counter'), ...times(5, 'GET', 'absent'));
  world.ask(
    ['MULTI'],
    ['GET', 'counter'],
    ['INCR', 'counter'],
    ['EXEC'],
    ['SELECT', '2'],
    ['GET', 'counter'],
  );
  expect((await topKeys(world)).hot).toMatchObject([
    { key: 'counter', database: 0, reads: 8, writes: 10, misses: 0 },
    { key: 'absent', reads: 5, misses: 5 },
    { key: 'counter', database: 2, reads: 1, misses: 1 },
  ]);
  const { steps, slotsPerRange } = call(world, 'slotLoad', { sinceMs: 0, forwarded: false });
  const range = Math.floor(slotOfKey(encodeUtf8('counter')) / slotsPerRange);
  expect(steps.reduce((sum, { writes }) => sum + (writes[range] ?? 0), 0)).toBe(10);

  world.run(75_000);
  expect((await topKeys(world)).hot).toEqual([]);
  world.set('keys.sampling', 'off');
  world.run(2_000);
  world.ask(['GET', 'counter']);
  expect(await topKeys(world)).toMatchObject({ sampling: false, hot: [] });
});

test('a hot key that is stored compressed is shown with its length', async () => {
  const world = await DoctorWorld.settled(2, 2, { compressedBytesMin: 1024 });
  world.ask(['SET', 'page', 'x'.repeat(4000)], ...times(200, 'GET', 'page'));
  expect(world.number('MEMORY', 'USAGE', 'page')).toBeLessThan(4000);
  expect((await topKeys(world)).hot[0]).toMatchObject({ key: 'page', valueBytes: 4000 });
});

test('big keys are found after a restart, and with a node that is down', async () => {
  const world = await DoctorWorld.settled(4, 2);
  const small = Array.from({ length: 30_000 }, (_, i) => [`small:${i}`, 'x']);
  world.ask(['MSET', ...small.flat()], ...[1, 2, 3, 4].map((n) => ['SET', `big:${n}`, 'x'.repeat(1000 * n)]));
  for (const machine of world.three) world.restart(machine);
  world.cluster.crash(world.three[2], 'kill');
  world.run(10_000);
  const { big, silentNodes } = await topKeys(world);
  expect(big.slice(0, 5).map(({ valueBytes }) => valueBytes)).toEqual([4000, 3000, 2000, 1000, 1]);
  expect(silentNodes).toEqual([3]);
  world.ask(['DEL', 'big:4']);
  expect((await topKeys(world)).big[0]?.key).toBe('big:3');
  world.ask(['RPUSH', 'large', ...small.slice(0, 1000).flat()], ['HSET', 'packed', 'f', 'x'.repeat(3500)]);
  world.run(2000);
  expect((await topKeys(world)).big.slice(0, 3)).toMatchObject([
    { key: 'large', type: 'list' },
    { key: 'packed', type: 'hash' },
    { key: 'big:3', type: 'string' },
  ]);
});

test('slow commands and clients are listed for all nodes, and key names are shown only to users who may read them', async () => {
  const world = await DoctorWorld.settled(2, 3);
  world.ask(['CONFIG', 'SET', 'slowlog-log-slower-than', '0'], ['CLIENT', 'SETNAME', 'shop']);
  world.ask(['SET', 'open:1', 'a']);
  world.ask(['SET', 'secret:\x1b[2J', 'bb']);
  world.ask(['ACL', 'SETUSER', 'eve', 'on', '>pw', '+get', '%R~open:*', '+quorate|metrics', '+client|list']);
  world.run(1_000);
  expect((await type(world, 'slowlog')).out).toMatch(/ 1 +resp +default +\S+ +set "secret:\\x1b\[2J" bb/);
  expect(world.ask(['SLOWLOG', 'GET', '-1', 'CLUSTER']).join()).toMatch(/open:1.*shop@node1/);
  expect((await type(world, 'clients')).out).toMatch(/^1 +resp +\S+ +default .* shop/m);
  expect((await type(world, 'clients')).out).toMatch(/^2 +grpc +\S+ +default/m);
  expect((await type(world, 'top --keys --once')).out).toContain('"secret:\\x1b[2J"');

  vi.stubEnv('QUORATE_USER', 'eve');
  vi.stubEnv('QUORATE_PASSWORD', 'pw');
  const seen = await topKeys(world);
  expect(seen.big).toMatchObject([{ key: '', hidden: true, valueBytes: 2 }, { key: 'open:1' }]);
  const slow = (await type(world, 'slowlog --json')).out;
  expect(slow).toContain('"set"');
  expect(JSON.stringify(seen) + slow).not.toContain('secret');
  expect((await type(world, 'events')).err).toContain("doesn't have the +quorate|events permission");
});

const prefixesOf = (world: DoctorWorld) =>
  call(world, 'prefixes', { forwarded: false, assignedShards: [] }).prefixes.map((row) => ({
    ...row,
    prefix: decodeUtf8(row.prefix),
  }));

test('hit rate and memory are reported by prefix, and hidden from users who may not read the prefix', async () => {
  const world = await DoctorWorld.settled(4, 4);
  world.ask(['SET', 'open:1', 'x'.repeat(100)], ['SET', 'secret:1', 'x'.repeat(1000)], ['SET', 'plain', '']);
  world.ask(...times(3, 'GET', 'open:1'), ['GET', 'open:2'], ['MEMORY', 'USAGE', 'open:1']);
  expect(prefixesOf(world)).toMatchObject([
    { prefix: 'secret:', keys: 1, memoryBytes: 1024, reads: 0 },
    { prefix: 'open:', keys: 1, memoryBytes: 122, reads: 4, misses: 1 },
    { prefix: '', keys: 1, isHidden: false },
  ]);
  world.ask(['ACL', 'SETUSER', 'root', 'on', '>pw', 'role=admin']);
  world.ask(['ACL', 'SETUSER', 'default', 'resetroles', 'resetkeys', '%R~open:*']);
  world.run(1_000);
  expect(prefixesOf(world)).toMatchObject([
    { prefix: '', isHidden: true, memoryBytes: 1024 },
    { prefix: 'open:', isHidden: false },
    { prefix: '', isHidden: false },
  ]);
});

test('keys by prefix count each shard once while leadership moves, or say that a shard is missing', async () => {
  const world = await DoctorWorld.settled(1, 4);
  world.ask(['SET', 'a:1', 'x'], ['SET', 'a:2', 'x']);
  world.run(1_000);
  const count = (): number[] => {
    const { prefixes, missingShards } = call(world, 'prefixes', { forwarded: false, assignedShards: [] });
    return [prefixes.reduce((sum, { keys }) => sum + keys, 0), missingShards];
  };
  for (const heir of world.three) {
    expect(count()).toEqual([2, 0]);
    world.cluster.transfer(world.leaderOf(1), 1, heir.nodeId);
    world.until('handed over', 5_000, () => {
      expect(count()).toEqual([2, 0]);
      return world.cluster.leaders(1)[0] === heir ? null : 'not yet';
    });
  }
  expect(count()).toEqual([2, 0]);
  expect(call(world, 'prefixes', { forwarded: true, assignedShards: [1, 9] }).missingShards).toBe(1);
});

test('with many keys and prefixes, the estimate is close and the list is bounded', async () => {
  const world = await DoctorWorld.settled(4, 5);
  const pairs = Array.from({ length: 30_000 }, (_, i) => [i % 3 === 0 ? `page:${i}` : `user${i}:name`, 'x']);
  world.ask(['MSET', ...pairs.flat()]);
  // MSET is acknowledged once it is committed. A read waits until every shard has applied it, but a sample doesn't.
  expect(world.number('DBSIZE')).toBe(30_000);
  const rows = prefixesOf(world);
  expect(rows.length).toBeLessThanOrEqual(257);
  expect((rows.find(({ prefix }) => prefix === 'page:')?.keys ?? 0) / 10_000).toBeCloseTo(1, 0.7);
  expect(rows.reduce((sum, { keys }) => sum + keys, 0) / 30_000).toBeCloseTo(1, 1);
});

test('metrics report only the prefixes in metrics.prefixes and the prefixes that have rules', async () => {
  const world = await DoctorWorld.settled(4, 6);
  const totals = (name: string): Record<string, number> => {
    const sums: Record<string, number> = {};
    for (const { life } of world.three) {
      const family = life?.metrics.list().find((other) => other.name === name);
      const counters = family?.cells.map(({ labels, cell }) => ({ labels, value: (cell as Counter).value }));
      for (const {
        labels: { prefix = '' },
        value,
      } of family?.read?.() ?? counters ?? [])
        sums[prefix] = (sums[prefix] ?? 0) + value;
    }
    return sums;
  };
  for (const value of ['cart', 'a:b:', 'cart:,', Array<string>(65).fill('a:').join()])
    expect(readClusterSetting('metrics.prefixes', value).ok, value).toBe(false);
  world.set('metrics.prefixes', 'cart:');
  world.set('rule:session:*', 'ttl=30m');
  world.run(2_000);
  world.ask(['SET', 'cart:1', 'abc'], ['SET', 'secret:1', 'a'], ['GET', 'secret:1'], ['GET', 'session:1']);
  world.ask(...times(3, 'GET', 'cart:1'), ['GET', 'cart:2']);
  world.run(6_000);
  expect(totals('prefix_reads_total')).toEqual({ 'cart:': 4, 'session:': 1 });
  expect(totals('prefix_hits_total')).toEqual({ 'cart:': 3, 'session:': 0 });
  expect(totals('prefix_memory_bytes')).toEqual({ 'cart:': 25, 'session:': 0 });
  world.set('metrics.prefixes', 'off');
  world.run(2_000);
  expect([totals('prefix_reads_total'), totals('prefix_keys')]).toEqual([
    { 'session:': 1 },
    { 'session:': 0 },
  ]);
});
