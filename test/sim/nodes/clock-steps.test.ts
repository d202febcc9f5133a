/** All clocks in a cluster jump ahead by a day and then back, as if the time service had been wrong for a while. */
import { expect, test } from 'vitest';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { askRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';

const DAY_MS = 86_400_000;
const KEY = 'k';

test.each([DAY_MS, -DAY_MS])(
  'E127 absolute times refer to the wall clock, even after all clocks were off by %d ms',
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

test('E127 a leader that reaches only one other node does not assume that the clocks of silent nodes are correct', () => {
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

test('E127 a leader uses slow clocks that were corrected once it has heard a majority, and until then expires no key early', () => {
  const world = new PlainWorld(2, 9, { nodes: 5 });
  const { machines } = world.cluster;
  const via = machines[0]!;
  const ask = (...words: string[]): string => askRedis(world, via, words);
  expect(ask('SET', KEY, 'a')).toBe('OK');
  for (const { clock } of machines) clock.wallOffsetMs -= DAY_MS;
  world.run(3000);
  for (const { clock } of machines) clock.wallOffsetMs += DAY_MS;

  // So far, the leader can't tell this from a jump of its own clock.
  expect(ask('SET', KEY, 'b', 'PXAT', String(via.clock.wallMs() + 20_000))).toBe('OK');
  world.run(500);
  expect(Number(ask('PTTL', KEY))).toBeGreaterThan(19_000);

  const endMs = via.clock.wallMs() + 20_000;
  expect(ask('SET', KEY, 'c', 'PXAT', String(endMs))).toBe('OK');
  expect(Math.abs(Number(ask('PEXPIRETIME', KEY)) - endMs)).toBeLessThan(20);
});
