/** Memory budgets, rule limits and the cluster's settings while shards split and merge (docs/design/moving-keys.md#memory). */
import { expect, test } from 'vitest';

import type { Machine } from '../world/cluster.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';
import { merging, splitting } from './requests.js';

const MIB = 1024 * 1024;
const USABLE_BYTES = (4 * MIB * 7) / 8;

/** Creates a world that checks after every event that no node's budgets add up to more than its memory. */
function limitedWorld(seed: number, policy = 'none', nodes = 3): ReshardingWorld {
  const world = new ReshardingWorld(1, seed, undefined, { nodes });
  world.set('eviction.policy', policy);
  world.set('memory.max', '4mb');
  world.until('divided', 10_000, () =>
    world.metric('cache_budget_bytes').every((bytes) => bytes === USABLE_BYTES) ? null : 'no',
  );
  const { afterEvent } = world.loop;
  let events = 0;
  world.loop.afterEvent = () => {
    afterEvent?.();
    if (++events % 16 !== 0) return;
    const running = world.cluster.machines.filter(({ life }) => life !== null);
    for (const [i, budgetBytes] of world.metric('cache_budget_bytes').entries()) {
      if (budgetBytes <= USABLE_BYTES + 1) continue;
      // While a node replays its logs, its shards have budgets from different times. Its data must still fit.
      const isReplaying = world.cluster.status(running[i] as Machine)?.ready === false;
      const bytes = world.metric('cache_bytes')[i] as number;
      if (!isReplaying || bytes > USABLE_BYTES)
        expect.fail(`a node's budgets add up to ${budgetBytes} bytes, and it holds ${bytes}`);
    }
  };
  return world;
}

test('a split and a merge borrow memory and give it back, and no client notices', () => {
  const world = limitedWorld(1);
  world.set('internal.retireAfterMs', '5s');
  const keys = world.fillMany('key:', 1500, 1000);
  const before = world.ask(['MGET', ...keys]);
  world.writeTo(0, 'a', world.restBetweenPlans);
  world.writeTo(1, 'b', world.restBetweenPlans);
  world.split(1);
  expect(world.state.shares.map(({ bytesMax }) => bytesMax > MIB)).toEqual([true, true]);
  world.merge(1, 2);
  world.run(2000);
  expect(world.state.shares[1]?.bytesMax).toBe(1);
  expect(world.state.shares[0]?.bytesMax).toBeGreaterThan(0.9 * USABLE_BYTES);
  world.checkWriters();
  expect(world.ask(['MGET', ...keys])).toEqual(before);

  world.until('retired', 20_000, () => (world.state.shards.length === 1 ? null : 'no'));
  world.run(1000);
  for (const { settings } of world.three) expect(world.pageAt(settings.http)).not.toContain('shard="2"');
});

test.each(['none', 'lru'])(
  'with the eviction policy %s, a shard that uses 90 percent of the memory splits and merges with all of its keys',
  (policy) => {
    const world = limitedWorld(2, policy, 1);
    const keys = world.fillMany('key:', 3200, 1007);
    world.run(5000);
    const added = world.split(1);
    expect(world.number('DBSIZE')).toBe(keys.length);
    world.merge(1, added);
    world.run(5000);
    expect(world.number('DBSIZE')).toBe(keys.length);
  },
);

test('a copy that does not fit is rejected, and a copy whose memory is taken by client writes is aborted', async () => {
  const world = limitedWorld(2);
  world.fillMany('key:', 2000, 1000);
  world.run(5000);
  world.set('shards.copyBytesPerSecondMax', '32kb');
  const id = world.beginSlotMigration(splitting(1));
  world.stepUntil('copying', 20_000, () =>
    world.metric('slot_migration_copied_bytes_total').some((bytes) => bytes > 0.05 * MIB),
  );
  world.manage({ action: 'pause', plan: id });
  // The test fails if any of these commands is rejected.
  world.fillMany('more:', 1400, 1000);
  const plan = world.finish(id);
  expect([plan.state, plan.slotMigration?.note]).toEqual([
    'aborted',
    expect.stringMatching(/needs about .* for a second copy/),
  ]);
  expect(world.number('DBSIZE')).toBe(3400);

  // Wait for the next memory report.
  world.run(5000);
  const dry = await world.quorate('shard split 1 --dry-run');
  expect(dry.out + dry.err).toMatch(/node \d needs about 0.\d MiB for a second copy/);
  expect(world.manage(splitting(1))).toMatch(/REJECTED: .* raise memory.max, move fewer slots/);
});

test.each(['none', 'lru'])(
  "with the eviction policy %s, no split starts if one moving slot doesn't fit twice",
  (policy) => {
    const world = limitedWorld(1, policy, 1);
    for (const tag of ['{a}', '{b}']) world.fillMany(tag, 1500, 1000);
    world.run(5000);
    world.set('internal.loadWindowMs', '3000');
    world.set('shards.splitBytes', '2mb');
    world.set('shards.autoSplit', 'on');
    world.run(15_000);
    expect([world.state.plans, world.number('DBSIZE')]).toEqual([[], 3000]);
    if (policy === 'none') expect(world.manage(splitting(1))).toMatch(/REJECTED: .* second copy/);
  },
);

test('a write that exceeds a lowered budget waits for a larger one, however long ago that happened', () => {
  const world = limitedWorld(3, 'none', 1);
  world.split(1);
  world.fillMany('{a}:', 1000, 1000);
  world.run(40_000);
  for (const machine of world.cluster.machines) world.cluster.crash(machine, 'kill');
  for (const machine of world.cluster.machines) world.cluster.start(machine);
  world.run(10_000);
  const write = (mib: number): string => JSON.stringify(world.ask(['SET', '{b}', 'v'.repeat(mib * MIB)]));
  expect(write(3.5)).toContain('too large');
  expect(write(3)).toContain('OOM');
  expect(write(1.375)).toContain('OK');
});

test('a copy has to fit into memory.maxItems too', () => {
  const world = new ReshardingWorld(1, 6, undefined, { nodes: 1 });
  world.set('memory.maxItems', '1000');
  const keys = world.fillMany('key:', 500, 10);
  world.run(5000);
  const before = world.contents(keys);
  world.merge(1, world.split(1, 8192));
  expect(world.contents(keys)).toBe(before);
  world.run(2000);
  world.fill('more:', 450, 10);
  world.run(5000);
  expect(world.manage(splitting(1, 8192))).toMatch(/REJECTED: .* raise memory.maxItems/);
});

test('a cache that is always full evicts keys for the copy, and rejects no write', () => {
  const world = limitedWorld(3, 'lru');
  world.fillMany('key:', 4000, 1000);
  world.run(5000);
  for (const request of [splitting(1), merging(2, 1)]) {
    const id = world.beginSlotMigration(request);
    for (let round = 0; world.plan(id)?.state === 'running' && round < 200; round++) {
      world.fill(`new:${id}:${round}:`, 40, 1000);
      world.run(100);
    }
    expect(world.plan(id)?.state).toBe('done');
    expect(world.number('DBSIZE')).toBeGreaterThan(1400);
  }
});

test('a cache that has filled since its last report loses less than a tenth of its keys in a split', () => {
  const world = limitedWorld(3, 'lru');
  world.fillMany('key:', 3300, 1000);
  const before = world.number('DBSIZE');
  world.split(1);
  expect(world.number('DBSIZE')).toBeGreaterThan(0.9 * before);
});

test('a slot migration does not make rules evict keys or reject writes, and cold keys move too', async () => {
  const world = new ReshardingWorld(2, 4);
  await world.json("rules set 'evicting:*' --max-memory 400kb --evict lru --yes");
  await world.json("rules set 'rejecting:*' --max-memory 400kb --evict never --yes");
  await world.json("rules set 'cold:*' --max-memory 50kb --max-disk 2mb --yes");
  world.run(1000);
  const keys = ['evicting:', 'rejecting:', 'cold:'].flatMap((prefix) => world.fillMany(prefix, 1400, 200));
  const before = world.ask(['MGET', ...keys]);
  world.writeTo(0, 'rejecting:a', world.restBetweenPlans);
  world.writeTo(1, 'rejecting:b', world.restBetweenPlans);
  world.merge(1, 2);
  await world.json('place prefix rejecting:');
  world.split(1, 8192);
  await world.json('place prefix evicting: --shard 3');
  await world.json('place remove prefix rejecting: --yes');
  world.run(2000);
  world.checkWriters();
  expect(world.ask(['MGET', ...keys])).toEqual(before);
  const { rules } = await world.json<{ rules: { pattern: string; keys: number; coldKeys: number }[] }>(
    'rules list',
  );
  expect(rules.map(({ keys }) => keys)).toEqual([1400, 1400, 1402]);
  expect(rules[0]?.coldKeys).toBeGreaterThan(1000);
});

test('a new shard has the read-only setting and the rules from its first command on', async () => {
  const world = new ReshardingWorld(1, 5);
  await world.json("rules set 'f*' --ttl 1h --yes");
  world.run(500);
  // `foo` has slot 12182, and `a` has 15495.
  const first = world.beginSlotMigration(splitting(1, 8192));
  world.stepTo('committed');
  world.ask(['SET', 'foo', '1']);
  expect(world.number('TTL', 'foo')).toBeGreaterThan(0);
  world.finish(first);

  const id = world.beginSlotMigration(splitting(2, 14_000));
  world.set('readOnly', 'maintenance');
  world.stepUntil('committed', 10_000, () => world.plan(id)?.slotMigration?.isCommitted === true);
  expect(world.ask(['SET', 'a', '1'])[0]).toContain('READONLY');
});
