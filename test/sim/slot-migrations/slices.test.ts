/** A slot migration commits in slices, and keeps them (docs/design/moving-keys.md#slices). */
import { expect, test } from 'vitest';

import { must, slotCountOf } from '../../../src/foundation/base/index.js';
import { openSlotMigration, type SlotMigration } from '../../../src/cluster/meta/index.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';
import { merging, movingSlots, splitting } from './requests.js';
import { machinesOf, whatIsLeftOver } from './steps.js';

/** Half of the keys take about eight seconds to copy. */
class World extends ReshardingWorld {
  private readonly filled = this.fillMany('key:', 800, 300);
  private readonly before = this.contents(this.filled);

  constructor(shards: number, nodes = 3) {
    super(shards, 1, undefined, { nodes });
    this.set('shards.copyBytesPerSecondMax', '16kb');
    this.set('internal.retireAfterMs', '300');
  }

  get migration(): SlotMigration {
    return must(this.state.plans.findLast((plan) => plan.slotMigration)?.slotMigration, 'a slot migration');
  }

  untilMoved(slotCount: number, phase: SlotMigration['phase']): void {
    this.stepUntil(
      phase,
      60_000,
      () => this.migration.movedSlotCount >= slotCount && this.migration.phase === phase,
    );
  }

  checkKeys(): void {
    this.until('cleaned up', 60_000, () => whatIsLeftOver(this.checkers));
    expect(this.contents(this.filled)).toBe(this.before);
    expect(this.number('DBSIZE')).toBe(this.filled.length);
  }
}

test.each([
  ['a split', splitting(2, 10_000), [8192, 1808, 6384]],
  ['a merge into the lower shard', merging(1, 2), [16_384]],
  ['a merge into the upper shard', merging(2, 1), [16_384]],
  ['a move into the lower shard', movingSlots(8192, 15_999, 1), [16_000, 384]],
  ['a move into the upper shard', movingSlots(100, 8191, 2), [100, 16_284]],
])('%s takes several slices', (_, request, slotCounts) => {
  const world = new World(2, 1);
  expect(world.finish(world.beginSlotMigration(request)).state).toBe('done');
  world.checkKeys();
  expect(world.state.shards.map(slotCountOf)).toEqual(slotCounts);
  expect(world.state.routingChanges).toBeGreaterThan(4);
  expect(world.state.routingChanges).toBeLessThan(10);
});

test.each(['coordinator', 'source', 'everyone'] as const)(
  'a split keeps its finished slices if it loses: %s',
  (participant) => {
    const world = new World(1);
    const id = world.beginSlotMigration(splitting(1, 8192));
    for (const [slotCount, phase] of [
      [2000, 'cleaning'],
      [4000, 'copying'],
    ] as const) {
      world.untilMoved(slotCount, phase);
      if (phase === 'copying') world.stepTo('copying');
      const victims = machinesOf(participant, world.cluster, world.state);
      for (const machine of victims) world.cluster.crash(machine, 'power');
      world.run(900);
      for (const machine of victims) world.cluster.start(machine);
    }
    world.stepUntil('another attempt', 30_000, () => world.migration.attempts > 1);
    expect(world.migration.movedSlotCount).toBeGreaterThanOrEqual(4000);
    expect(slotCountOf(world.migration.slice)).toBeLessThan(8192 / 4);
    expect(world.finish(id).state).toBe('done');
    world.checkKeys();
  },
);

test.each(['copying', 'cleaning'] as const)(
  'an abort while %s leaves the finished slices in the new shard',
  async (phase) => {
    const world = new World(1, 1);
    const id = world.beginSlotMigration(splitting(1, 8192));
    world.untilMoved(2000, phase);
    const { movedSlotCount } = world.migration;
    world.manage({ action: 'abort', plan: id });
    expect(world.finish(id).state).toBe('aborted');
    world.checkKeys();
    expect(world.state.shards.map(slotCountOf)).toEqual([16_384 - movedSlotCount, movedSlotCount]);
    expect((await world.quorate(`plan show ${id}`)).out).toContain(`${movedSlotCount} of 8192 slots`);
  },
);

test('a split finishes although databases are swapped every two seconds', () => {
  const world = new World(1, 1);
  world.beginSlotMigration(splitting(1, 8192));
  for (let swaps = 0; swaps % 2 === 1 || openSlotMigration(world.state) !== undefined; swaps++) {
    expect(swaps).toBeLessThan(40);
    world.run(2000);
    expect(world.ask(['SWAPDB', '0', '1']).join()).toContain('OK');
  }
  expect(world.migration.isCommitted).toBe(true);
  world.checkKeys();
});

test('if constant swaps let no slice finish, the doctor says so', async () => {
  const world = new World(1, 1);
  world.beginSlotMigration(splitting(1, 8192));
  for (let swaps = 0; swaps < 1000 && world.migration.attempts < 6; swaps++) {
    world.run(50);
    world.ask(['SWAPDB', '14', '15']);
  }
  expect((await world.quorate('doctor')).out).toMatch(/the same keys 6 times: .*swapped/s);
});

test('keys that are used together move in one slice, however often the copy is interrupted', () => {
  const world = new World(2, 1);
  // `foo` has slot 12182, and `a` has 15495.
  world.ask(['EVAL', "redis.call('INCR', KEYS[1]) redis.call('INCR', 'a')", '1', 'foo']);
  const id = world.beginSlotMigration({ action: 'merge', group: 1, source: 2, force: false });
  for (let swaps = 0; swaps < 4; swaps++) {
    world.run(1500);
    world.ask(['SWAPDB', '14', '15']);
  }
  expect(world.finish(id).slotMigration?.attempts).toBeGreaterThan(3);
  expect([world.migration.isCommitted, world.state.routingChanges]).toEqual([true, 1]);
});
