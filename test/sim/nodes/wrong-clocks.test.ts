/** A wrong clock on a minority of the machines never expires a key early (docs/decisions/0038-wrong-clocks.md). */
import { describe, expect, test } from 'vitest';
import { MACHINE_LABEL, must } from '../../../src/base/index.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const HOUR_MS = 3_600_000;
const TTL_MS = 1_800_000;
const EARLY_MS_MAX = 500;
const OUTAGE_MS = 60_000;
const SHARDS = 3;

class ClockWorld extends PlainWorld {
  private sets = 0;

  at(index: number): Machine {
    return must(this.cluster.machines[index], 'machine');
  }

  say(...words: string[]): string {
    return askRedis(this, this.at(0), words);
  }

  /** Restarts the machines together. The node at `down` stays down. */
  restart(indexes: readonly number[], outageMs: number, down = -1): void {
    for (const index of indexes) this.cluster.crash(this.at(index), 'power');
    this.run(outageMs);
    for (const index of indexes) if (index !== down) this.cluster.start(this.at(index));
    this.run(15_000);
  }

  /**
   * Gives every shard a string, and a small and a large hash, with expiries. Returns a check that none of them has lost
   * time, or has gained more than `lateMs`.
   */
  setKeys(shards = [1, 2, 3]): (lateMs?: number) => void {
    const queries: string[][] = [];
    const ttl = String(TTL_MS);
    const beganMs = this.loop.now();
    for (const shard of shards) {
      const [text, small, large] = ['s', 'h', 'l'].map(
        (kind) => `{${keysOf(shard, SHARDS, 1).join()}}${kind}${this.sets}`,
      ) as [string, string, string];
      const fields = Array.from({ length: 600 }, (_, i) => `f${i}`);
      const replies = sendRedis(this, this.at(0), [
        ['SET', text, 'v', 'PX', ttl],
        ['HSETEX', small, 'PX', ttl, 'FIELDS', '1', 'f1', 'v'],
        ['HSETEX', large, 'PX', ttl, 'FIELDS', '600', ...fields.flatMap((field) => [field, 'v'.repeat(300)])],
      ])();
      expect(replies).toEqual(['OK', '1', '1']);
      queries.push(['PTTL', text], ...[small, large].map((key) => ['HPTTL', key, 'FIELDS', '1', 'f1']));
    }
    this.sets++;
    const tookMs = this.loop.now() - beganMs;
    return (lateMs = 1000) => {
      for (const query of queries) {
        const leftMs = Number(/-?\d+/.exec(this.say(...query))?.[0]);
        const dueMs = beganMs + TTL_MS - this.loop.now();
        expect(leftMs, query.join(' ')).toBeGreaterThan(dueMs - EARLY_MS_MAX);
        expect(leftMs, query.join(' ')).toBeLessThan(dueMs + tookMs + lateMs);
      }
    };
  }

  /** Checks that an absolute expiry and a script's `TIME` refer to the true time. */
  checkWallClock(): void {
    for (const shard of [1, 2, 3]) {
      const key = keysOf(shard, SHARDS, 1).join();
      const nowMs = Math.floor(this.at(0).clock.wallMs());
      expect(this.say('SET', key, 'v', 'PXAT', String(nowMs + 20_000))).toBe('OK');
      expect(Math.abs(Number(this.say('PTTL', key)) - 20_000)).toBeLessThan(EARLY_MS_MAX);
      expect(Number(this.say('PEXPIRETIME', key))).toBe(nowMs + 20_000);
      expect(
        Math.abs(Number(this.say('EVAL', "return redis.call('TIME')[1]", '1', key)) - nowMs / 1000),
      ).toBeLessThan(2);
    }
  }

  /** Lets a majority agree again, after the clock of node 2 was wrong and node 3 was down. */
  repair(): void {
    this.at(1).clock.wallOffsetMs = 0;
    this.cluster.start(this.at(2));
    this.run(5000);
  }
}

function newWorld(nodes = 3): ClockWorld {
  const world = new ClockWorld(SHARDS, 4, { nodes });
  for (const { clock } of world.cluster.machines) clock.synchronize();
  return world;
}

describe.each([HOUR_MS, -HOUR_MS])('E106 with one clock off by %i ms and another node down', (offMs) => {
  test('keys keep their time when the node with that clock restarts, and when the clock is corrected', () => {
    const world = newWorld();
    const before = world.setKeys();
    world.cluster.crash(world.at(2), 'kill');
    world.run(OUTAGE_MS);
    world.at(1).clock.wallOffsetMs = offMs;
    world.restart([1], 1000);
    expect([1, 2, 3].map((shard) => world.leaderOf(shard))).toContain(world.at(1));
    before();
    const during = world.setKeys();
    world.checkWallClock();
    world.repair();
    for (const check of [before, during]) check();
  });

  test('keys that are written after all nodes restarted keep their time, through corrections and failovers', () => {
    const world = newWorld();
    const before = world.setKeys();
    world.at(1).clock.wallOffsetMs = offMs;
    world.restart([0, 1, 2], OUTAGE_MS, 2);
    const during = world.setKeys();
    world.repair();
    during();
    before(OUTAGE_MS + 5000);
    world.checkWallClock();
    // The shards are idle, so only their own entries can tell the next leaders that the lag is final.
    world.run(30_000);
    world.restart([0, 1, 2], OUTAGE_MS);
    during();
    world.checkWallClock();
  });

  test('a shard that took no write meanwhile counts the outage, and keys keep their time when they change shards', () => {
    const world = newWorld();
    const untouched = world.setKeys([1, 3]);
    world.at(1).clock.wallOffsetMs = offMs;
    world.restart([0, 1, 2], OUTAGE_MS, 2);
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

test('E106 a machine that runs most of the processes has one vote', () => {
  const world = new ClockWorld(SHARDS, 4, { nodes: 5, skipsBootstrap: true });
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

test('E106 in a cluster where most nodes share no shard, a restart of all nodes counts the outage', () => {
  const world = newWorld(9);
  const check = world.setKeys();
  for (const index of [1, 2, 3, 4]) world.at(index).clock.wallOffsetMs = HOUR_MS;
  world.restart([0, 1, 2, 3, 4, 5, 6, 7, 8], OUTAGE_MS);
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
    world.restart([0, 1, 2], 100);
    const check = world.setKeys([1, 2]);
    world.merge(target, source);
    check(5000);
  },
);
