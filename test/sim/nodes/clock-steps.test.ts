/** All clocks in a cluster jump ahead by a day and then back, as if the time service had been wrong for a while. */
import { expect, test } from 'vitest';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';

const DAY_MS = 86_400_000;
const KEY = 'k';

test.each([DAY_MS, -DAY_MS])(
  'absolute times refer to the wall clock, even after all clocks were off by %d ms',
  (offMs) => {
    const world = new PlainWorld(2, 9);
    const { cluster } = world;
    const via = cluster.machines[0]!;
    const ask = (...words: string[]): string => askRedis(world, via, words);
    const wallMs = (): number => via.clock.wallMs();
    expect(ask('SET', KEY, 'a')).toBe('OK');
    for (const { clock } of cluster.machines) clock.wallOffsetMs += offMs;
    world.run(3000);
    expect(ask('SET', KEY, 'b')).toBe('OK'); // the shard's time follows
    for (const { clock } of cluster.machines) clock.wallOffsetMs -= offMs;
    world.run(3000);

    const endMs = wallMs() + 20_000;
    expect(ask('SET', KEY, 'c', 'PXAT', String(endMs))).toBe('OK');
    expect(Math.abs(Number(ask('PEXPIRETIME', KEY)) - endMs)).toBeLessThan(20);
    world.run(15_000);
    expect(ask('GET', KEY)).toBe('c');
    expect(Number(ask('PTTL', KEY))).toBeLessThan(7000);
    world.run(8_000);
    expect(ask('GET', KEY)).toBe('(nil)');

    expect(ask('SET', KEY, 'd')).toBe('OK');
    expect(ask('PEXPIREAT', KEY, String(wallMs() + 20_000))).toBe('1');
    world.run(10_000);
    expect(ask('GET', KEY)).toBe('d');
    expect(ask('PEXPIREAT', KEY, String(wallMs() - 1))).toBe('1');
    expect(ask('GET', KEY)).toBe('(nil)');
  },
);

test('a leader that reaches only one other node does not assume that the clocks of silent nodes are correct', () => {
  const HOUR_MS = 3_600_000;
  const world = new PlainWorld(5, 9, { nodes: 5 });
  const { cluster, network } = world;
  const stepClocks = (stepMs: number): void => {
    for (const { clock } of cluster.machines) clock.wallOffsetMs += stepMs;
  };
  const [via, other, ...silent] = cluster.machines;
  if (via === undefined || other === undefined) throw new Error('five nodes');
  const groupsOf = (machine: Machine): number[] =>
    cluster.status(machine)?.replicas.map((replica) => replica.group) ?? [];
  const group = groupsOf(via).find((shared) => shared > 0 && groupsOf(other).includes(shared)) ?? 0;
  const [key] = keysOf(group, 5, 1) as [string];

  stepClocks(HOUR_MS);
  world.run(3000);
  expect(askRedis(world, via, ['SET', key, 'a'])).toBe('OK'); // the shard's time follows
  for (const { nodeId } of silent) network.isolate(nodeId);
  stepClocks(-HOUR_MS);
  world.run(3000); // the two replicas elect a leader if it was on another node
  expect(askRedis(world, via, ['SET', key, 'b', 'PXAT', String(via.clock.wallMs() + 20_000)])).toBe('OK');
  world.run(1000);
  expect(askRedis(world, via, ['GET', key])).toBe('b');
});

const TTL_MS = 600_000;

/** Each way to set an expiry on `key`, and the query for its remaining time. `endMs` is a whole second. */
function expiringCommands(key: string, endMs: number): [commands: string[], query: string][] {
  const [ms, seconds] = [endMs, endMs / 1000];
  const forKey = [
    [`SET # v NX PXAT ${ms}`],
    [`SET # v EXAT ${seconds}`],
    [`SET # v PX ${TTL_MS}`],
    [`MSETEX 1 # v PXAT ${ms}`],
    ['SET # v', `PEXPIREAT # ${ms}`],
    ['SET # v', `EXPIREAT # ${seconds}`],
    ['SET # v', `GETEX # PXAT ${ms}`],
    ['MULTI', `SET # v PXAT ${ms}`, 'EXEC'],
    [`EVAL redis.call('SET',KEYS[1],'v','PXAT',ARGV[1]) 1 # ${ms}`],
    [`EVAL redis.call('SET',KEYS[1],'v','EXAT',redis.call('TIME')[1]+${TTL_MS / 1000}) 1 #`],
  ];
  const forField = [
    [`HSETEX # PXAT ${ms} FIELDS 1 f v`],
    ['HSET # f v', `HPEXPIREAT # ${ms} FIELDS 1 f`],
    ['HSET # f v', `HEXPIREAT # ${seconds} FIELDS 1 f`],
    ['HSET # f v', `HGETEX # EXAT ${seconds} FIELDS 1 f`],
  ];
  return [...forKey, ...forField].map((commands, i) => [
    commands.map((command) => command.replace('#', `{${key}}${i}`)),
    i < forKey.length ? `PTTL {${key}}${i}` : `HPTTL {${key}}${i} FIELDS 1 f`,
  ]);
}

const STEPS = [1, 3, 5, 9].flatMap((nodes) => [DAY_MS, -DAY_MS].map((offMs) => ({ nodes, offMs })));

test.each(STEPS)(
  'keys keep their TTL from the moment at which $nodes clocks that were off by $offMs ms are corrected',
  ({ nodes, offMs }) => {
    const world = new PlainWorld(3, 9, { nodes });
    const { machines } = world.cluster;
    const via = machines[0]!;
    for (const { clock } of machines) clock.wallOffsetMs += offMs;
    world.run(5000);
    const keys = [1, 2, 3].flatMap((shard) => keysOf(shard, 3, 1));
    // One shard is busy, and the others are quiesced.
    expect(askRedis(world, via, ['SET', keys[0]!, 'a'])).toBe('OK');
    for (const { clock } of machines) clock.wallOffsetMs -= offMs;

    const endMs = Math.round((via.clock.wallMs() + TTL_MS) / 1000) * 1000;
    const byShard = keys.map((key) => expiringCommands(key, endMs));
    const sent = byShard.map((cases) =>
      sendRedis(
        world,
        via,
        cases.flatMap(([commands]) => commands.map((command) => command.split(' '))),
      ),
    );
    for (const replies of sent) replies();
    world.run(1000);
    for (const [, query] of byShard.flat()) {
      const leftMs = Number(/-?\d+/.exec(askRedis(world, via, query.split(' ')))?.[0]);
      expect(Math.abs(leftMs - (endMs - via.clock.wallMs())), query).toBeLessThan(2000);
    }
  },
);

test.each([DAY_MS, -DAY_MS])('a leader whose clock alone jumps by %d ms keeps the true time', (offMs) => {
  const world = new PlainWorld(1, 9);
  const { machines } = world.cluster;
  for (const machine of machines) {
    world.run(5000);
    const endMs = Math.round(machine.clock.wallMs()) + TTL_MS;
    machine.clock.wallOffsetMs += offMs;
    expect(askRedis(world, machine, ['SET', KEY, 'v', 'PXAT', String(endMs)])).toBe('OK');
    expect(Math.abs(Number(askRedis(world, machine, ['PTTL', KEY])) - TTL_MS)).toBeLessThan(1000);
    machine.clock.wallOffsetMs -= offMs;
  }
});
