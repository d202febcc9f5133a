/** An interrupted placement change keeps its copy (docs/design/moving-keys.md#kept-copies). */
import { expect, test } from 'vitest';

import { META_GROUP, must } from '../../../src/foundation/base/index.js';
import { Op } from '../../../src/shard/protocol/index.js';
import { openSlotMigration } from '../../../src/cluster/meta/index.js';
import type { PlaceRequest } from '../../../src/foundation/ports/index.js';
import { commandsOf } from '../faults/late-commands.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';
import { runPlacement } from './placement-run.js';
import { whatIsLeftOver } from './steps.js';

const PREFIX = { prefix: 'key:' };
const DATABASE = { database: 0, prefix: '' };
/** Two thirds of the keys move. */
const MOVING_BYTES = 400 * 1035;

class World extends ReshardingWorld {
  /** The size of the batches in the targets' logs. */
  copiedBytes = 0;
  private id = 0;

  constructor(nodes: number) {
    super(3, 1, undefined, { nodes });
    this.set('shards.copyBytesPerSecondMax', '64kb');
    this.checkers.onEntry = (group, data) => {
      if (group === META_GROUP) return;
      for (const command of commandsOf(data))
        if (command[0] === Op.receive) this.copiedBytes += command.length;
    };
  }

  beginPlacing(request: PlaceRequest): number {
    this.copiedBytes = 0;
    this.cluster.call(this.leaderOf(META_GROUP), 'place', { ...request, noWait: true }, () => undefined);
    this.stepUntil('a plan', 10_000, () => openSlotMigration(this.state) !== undefined);
    return (this.id = must(openSlotMigration(this.state), 'a plan').id);
  }

  untilCopied(bytes: number): void {
    this.stepUntil('copied', 60_000, () => this.copiedBytes >= bytes);
  }

  untilAttempt(attempts: number): void {
    this.stepUntil('an attempt', 30_000, () => this.plan(this.id)?.slotMigration?.attempts === attempts);
  }

  /** Returns the number of attempts. */
  finishPlacing(state = 'done'): number | undefined {
    const plan = this.finish(this.id);
    expect(plan.state).toBe(state);
    this.until('cleaned up', 60_000, () => whatIsLeftOver(this.checkers));
    return plan.slotMigration?.attempts;
  }
}

test.each([
  ['add', PREFIX, 'coordinator'],
  ['add', DATABASE, 'source'],
  ['add', PREFIX, 'everyone'],
  ['remove', PREFIX, 'source'],
  ['remove', DATABASE, 'coordinator'],
] as const)('a plan to %s %j copies little twice if it loses: %s', (action, placed, victim) => {
  const world = new World(3);
  if (action === 'remove') {
    world.beginPlacing({ action: 'add', ...placed, shard: 2 });
    world.finishPlacing();
  }
  const keys = world.fillMany('key:', 600, 1000);
  const before = world.contents(keys);
  world.beginPlacing({ action, ...placed, shard: 1 });
  for (const ratio of [0.4, 0.8]) {
    world.untilCopied(ratio * MOVING_BYTES);
    const machines =
      victim === 'everyone' ? world.cluster.machines : [world.leaderOf(victim === 'source' ? 2 : META_GROUP)];
    for (const machine of machines) world.cluster.crash(machine, 'power');
    world.run(900);
    for (const machine of machines) world.cluster.start(machine);
  }
  expect(world.finishPlacing()).toBeGreaterThanOrEqual(3);
  expect(world.contents(keys)).toBe(before);
  expect(world.copiedBytes / MOVING_BYTES).toBeLessThan(1.1);
});

test('a kept copy follows a swap, and the changes that no source has tracked', () => {
  const world = new World(1);
  const keys = world.fillMany('key:', 600, 1000);
  world.beginPlacing({ action: 'add', ...PREFIX, shard: 1 });
  world.untilCopied(0.8 * MOVING_BYTES);
  const read = (): string[] =>
    world.ask(
      ['SELECT', '1'],
      ['DBSIZE'],
      ['MGET', ...keys],
      ...keys.slice(40, 50).map((key) => ['PEXPIRETIME', key]),
    );
  world.ask(
    ['SWAPDB', '0', '1'],
    ['SELECT', '1'],
    ['DEL', ...keys.slice(0, 20)],
    ...keys.slice(15, 40).map((key) => ['SET', key, 'new']),
    ...keys.slice(40, 50).map((key) => ['EXPIRE', key, '9999']),
  );
  const before = read();
  expect(world.finishPlacing()).toBe(2);
  expect(read()).toEqual(before);
  expect(world.copiedBytes / MOVING_BYTES).toBeLessThan(1.1);
});

test('only an unfinished collection is copied again', () => {
  const world = new World(1);
  world.beginPlacing({ action: 'add', ...PREFIX, shard: 2 });
  world.finishPlacing();
  const keys = ['key:a', 'key:b', 'key:c', 'key:d'];
  const elements = Array.from({ length: 1000 }, (_, i) => `${i}`.padEnd(99, '.'));
  for (const key of keys) world.ask(['RPUSH', key, ...elements]);
  world.beginPlacing({ action: 'add', ...PREFIX, shard: 1 });
  world.untilCopied(330_000);
  world.ask(['SWAPDB', '14', '15']);
  world.untilAttempt(2);
  world.untilCopied(world.copiedBytes + 20_000);
  world.ask(...keys.map((key) => ['LPOP', key]));
  const read = (): string[] => world.ask(...keys.map((key) => ['LRANGE', key, '0', '-1']));
  const before = read();
  expect(world.finishPlacing()).toBe(2);
  expect(read()).toEqual(before);
  expect(world.copiedBytes).toBeLessThan(500_000);
});

test.each(['abort', 'FLUSHDB', 'SWAPDB 0 1'])('a kept copy is dropped after: %s', (event) => {
  const world = new World(1);
  const keys = world.fillMany('key:', 600, 1000);
  const plan = world.beginPlacing({ action: 'add', ...DATABASE, shard: 1 });
  world.untilCopied(0.3 * MOVING_BYTES);
  world.ask(['SWAPDB', '14', '15']);
  world.stepUntil('kept', 10_000, () => world.checkers.owners.of(1)?.hasKeptCopy === true);
  expect(world.number('DBSIZE')).toBe(keys.length);
  if (event === 'abort') world.manage({ action: 'abort', plan });
  else expect(world.ask(event.split(' ')).join()).toContain('OK');
  const read = (): string[] => [
    world.contents(keys),
    ...world.ask(['SELECT', '1'], ['DBSIZE'], ['MGET', ...keys]),
  ];
  const before = read();
  world.finishPlacing(event === 'abort' ? 'aborted' : 'done');
  expect(read()).toEqual(before);
});

test('a move that fits still fits after all of its kept keys were replaced by others', () => {
  const world = new World(1);
  world.set('eviction.policy', 'none');
  world.set('memory.max', '4mb');
  world.set('shards.copyBytesPerSecondMax', '256kb');
  world.beginPlacing({ action: 'add', ...PREFIX, shard: 2 });
  world.finishPlacing();
  // Long names make the listing take several steps.
  const old = world.fillMany('key:old:'.padEnd(300, '.'), 1400, 700);
  world.run(5000);
  const plan = world.beginPlacing({ action: 'add', ...PREFIX, shard: 1 });
  world.untilCopied(1_200_000);
  world.ask(['SWAPDB', '0', '1'], ['SWAPDB', '0', '1'], ['DEL', ...old]);
  const keys = world.fillMany('key:new:', 1400, 1000);
  expect(world.plan(plan)?.state).toBe('running');
  world.finishPlacing();
  expect(world.number('DBSIZE')).toBe(keys.length);
});

test.each([1, 2, 3])('random interruptions and writes leave the right data, seed %i', (seed) => {
  expect(runPlacement(seed)).toBeGreaterThan(2);
});
