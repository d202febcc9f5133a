/** A wrong clock on a minority of the machines never expires a key early (docs/design/time.md). */
import { describe, expect, test } from 'vitest';
import { MACHINE_LABEL } from '../../../src/foundation/base/index.js';
import { askRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import { ClockWorld, EARLY_MS_MAX, HOUR_MS, newWorld, OUTAGE_MS, SHARDS } from '../worlds/clock-world.js';

describe.each([HOUR_MS, -HOUR_MS])('with one clock off by %i ms and another node down', (offMs) => {
  test('keys keep their time when the node with that clock restarts, and when the clock is corrected', () => {
    const world = newWorld();
    const before = world.setKeys();
    world.cluster.crash(world.at(2), 'kill');
    world.run(OUTAGE_MS);
    world.at(1).clock.wallOffsetMs = offMs;
    world.restartTogether([1], 1000);
    expect([1, 2, 3].map((shard) => world.leaderOf(shard))).toContain(world.at(1));
    before();
    const during = world.setKeys();
    world.checkWallClock();
    const seconds = Number(/\d+/.exec(askRedis(world, world.at(1), ['TIME']))?.[0]);
    expect(Math.abs(seconds - world.at(0).clock.wallMs() / 1000)).toBeLessThan(2);
    world.repair();
    for (const check of [before, during]) check();
  });

  test('keys that are written after all nodes restarted keep their time, through corrections and failovers', () => {
    const world = newWorld();
    const before = world.setKeys();
    world.at(1).clock.wallOffsetMs = offMs;
    world.restartTogether([0, 1, 2], OUTAGE_MS, 2);
    const during = world.setKeys();
    world.repair();
    during();
    before(OUTAGE_MS + 5000);
    world.checkWallClock();
    // The shards are idle, so only their own entries can tell the next leaders that the lag is final.
    world.run(30_000);
    world.restartTogether([0, 1, 2], OUTAGE_MS);
    during();
    world.checkWallClock();
  });

  test('a shard that took no write meanwhile counts the outage, and keys keep their time when they change shards', () => {
    const world = newWorld();
    const untouched = world.setKeys([1, 3]);
    world.at(1).clock.wallOffsetMs = offMs;
    world.restartTogether([0, 1, 2], OUTAGE_MS, 2);
    const lagging = world.setKeys([2]);
    world.repair();
    const checkAll = (): void => [untouched, lagging].forEach((check) => check());
    checkAll();
    const [from, to] = [1, 2].map((shard) => keysOf(shard, SHARDS, 1).join()) as [string, string];
    world.say('SET', from, 'v', 'PX', '20000');
    for (const pair of [
      [from, to],
      [to, from],
    ] as const) {
      expect(world.say('RENAME', ...pair)).toBe('OK');
      expect(Math.abs(Number(world.say('PTTL', pair[1])) - 20_000)).toBeLessThan(EARLY_MS_MAX);
    }
    world.merge(2, 3);
    checkAll();
    world.merge(1, 2);
    checkAll();
  });
});

test('a machine that runs most of the processes has one vote', () => {
  const world = new ClockWorld(SHARDS, 4, undefined, { nodes: 5, skipsBootstrap: true });
  const shared = world.cluster.machines.slice(2);
  for (const machine of shared) {
    world.cluster.crash(machine, 'kill');
    machine.settings = { ...machine.settings, label: [`${MACHINE_LABEL}large`] };
    world.cluster.start(machine);
  }
  world.cluster.init(() => undefined);
  world.until('ready', 60_000, () => (world.cluster.ready ? null : 'not ready'));
  const check = world.setKeys();
  for (const { clock } of shared) clock.wallOffsetMs = HOUR_MS;
  world.run(15_000);
  check();
});

test('a machine whose node was replaced has one vote', () => {
  const world = newWorld();
  world.set('repair.afterMs', 'off');
  const check = world.setKeys();
  world.cluster.crash(world.at(2), 'kill');
  world.at(2).disk.removeAll();
  world.cluster.start(world.at(2));
  world.settle(({ nodes }) => nodes.length === 4);
  world.run(2000);
  world.restartTogether([0, 1, 2], OUTAGE_MS, 2);
  check();
});

test('in a cluster where most nodes share no shard, a restart of all nodes counts the outage', () => {
  const world = newWorld(9);
  const check = world.setKeys();
  for (const index of [1, 2, 3, 4]) world.at(index).clock.wallOffsetMs = HOUR_MS;
  world.restartTogether([0, 1, 2, 3, 4, 5, 6, 7, 8], OUTAGE_MS);
  check();
  world.checkWallClock();
});

test.each([
  [1, 2],
  [2, 1],
])(
  'after all clocks were ahead, keys keep their time when shard %i takes over shard %i',
  (target, source) => {
    const world = newWorld();
    const stepClocks = (stepMs: number): void => {
      for (const { clock } of world.cluster.machines) clock.wallOffsetMs += stepMs;
    };
    // After the restart, only the shard that has logged the step is ahead.
    stepClocks(HOUR_MS);
    world.run(1000);
    world.say('SET', keysOf(1, SHARDS, 1).join(), 'v');
    stepClocks(-HOUR_MS);
    world.restartTogether([0, 1, 2], 100);
    const check = world.setKeys([1, 2]);
    world.merge(target, source);
    check(5000);
  },
);
