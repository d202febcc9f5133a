/**
 * Each kind of automatic change, with complete nodes and real commands in simulated time. Windows are short and limits
 * are low.
 */
import { expect, test } from 'vitest';
import { hasSlot, hasSlots, must, slotOfKey } from '../../../src/foundation/base/index.js';
import type { MetaShard } from '../../../src/cluster/meta/index.js';
import { PlainWorld } from '../worlds/plain-world.js';

const WINDOW_MS = 3000;

class BalancedWorld extends PlainWorld {
  constructor(shards: number, seed: number, options: ConstructorParameters<typeof PlainWorld>[2] = {}) {
    super(shards, seed, options);
    this.until('coordinated', 10_000, () => (this.look() === null ? 'no coordinator' : null));
    this.set('internal.loadWindowMs', String(WINDOW_MS));
    this.set('internal.loadMin', '100');
  }

  get shards(): MetaShard[] {
    return (this.checkers.truth.state?.shards ?? []).filter(hasSlots);
  }

  get plans(): string[] {
    return (this.checkers.truth.state?.plans ?? []).map(({ kind, state }) => `${kind} ${state}`);
  }

  decisions(): string[] {
    let texts: string[] = [];
    const request = { afterId: 0, sinceMs: 0, limit: 0, kinds: ['balance'], forwarded: false };
    this.run(1500);
    this.cluster.call(this.leaderOf(0), 'events', request, (_, response) => {
      texts = response?.events.map(({ text }) => text) ?? [];
    });
    this.run(100);
    return texts;
  }

  /** Reads the keys four times a second, until `isDone` or for `ms`. */
  read(keys: readonly string[], ms: number, isDone?: () => boolean): void {
    for (const endMs = this.loop.now() + ms; this.loop.now() < endMs && isDone?.() !== true; this.run(230))
      expect(this.ask(['EXISTS', ...keys]).join()).not.toContain('error');
    if (isDone !== undefined) expect(isDone()).toBe(true);
  }

  /**
   * Returns forty keys in each shard that node 1 leads, and a function that checks whether those shards now all have
   * different leaders.
   */
  keysOfNodeOne(): [keys: string[], isSpread: () => boolean] {
    const hot = this.shards.filter(({ replicas }) => replicas[0]?.node === 1);
    const all = Array.from({ length: 1000 }, (_, i) => `k${i}`);
    const keysIn = (shard: MetaShard): string[] =>
      all.filter((key) => hasSlot(shard, slotOfKey(Buffer.from(key)))).slice(0, 40);
    const leaders = () => hot.flatMap(({ id }) => this.cluster.leaders(id));
    expect(hot.length).toBeGreaterThan(1);
    return [hot.flatMap(keysIn), () => new Set(leaders()).size === hot.length];
  }
}

test('the leaderships of hot shards move apart, and stay there under a new coordinator', () => {
  const world = new BalancedWorld(9, 1);
  const [keys, isSpread] = world.keysOfNodeOne();
  world.read(keys, 90_000, isSpread);
  const coordinator = world.leaderOf(0);
  world.cluster.transfer(coordinator, 0, (coordinator.nodeId % 3) + 1);
  world.read(keys, 30_000);
  expect(isSpread()).toBe(true);
  const move = /^moving the leader of shard \d \(\d+ ops\/s\) from node 1 to node \d: node 1 serves \d+/;
  expect(world.decisions()).toEqual([expect.stringMatching(move), expect.stringMatching(move)]);
  expect(world.plans).toEqual([]);
});

test('balancing resumes and comes to rest, although nodes fail right after its first move', () => {
  const world = new BalancedWorld(9, 4);
  const { cluster, network } = world;
  const [keys, isSpread] = world.keysOfNodeOne();
  const preferred = (): string => world.shards.map(({ replicas }) => replicas[0]?.node).join();
  const before = preferred();
  // Reads at followers aren't load, so this writes, with one command for each hot shard.
  const commands = [0, 40, 80].map((at) => ['DEL', ...keys.slice(at, at + 40)]);
  const write = (ms: number, isDone = (): boolean => false): void => {
    for (const endMs = world.loop.now() + ms; world.loop.now() < endMs && !isDone(); world.run(230))
      expect(world.ask(...commands).join()).not.toContain('error');
  };
  write(90_000, () => preferred() !== before);
  expect([preferred() === before, isSpread()]).toEqual([false, false]);
  for (const kind of ['kill', 'power'] as const) {
    const coordinator = world.leaderOf(0);
    cluster.crash(coordinator, kind);
    world.run(3000);
    write(2 * WINDOW_MS);
    cluster.start(coordinator);
    world.until('restarted', 30_000, () => (cluster.ready ? null : 'not ready'));
  }
  network.isolate(2);
  world.run(3000);
  write(2 * WINDOW_MS);
  network.heal();
  world.run(3000);
  write(12 * WINDOW_MS);
  const settled = preferred();
  expect(isSpread()).toBe(true);
  write(12 * WINDOW_MS);
  expect([isSpread(), preferred()]).toEqual([true, settled]);
});

test('a hot replica is exchanged for an idle replica, and the planner does not undo that', () => {
  const world = new BalancedWorld(6, 2, { replicas: 1 });
  const [keys, isSpread] = world.keysOfNodeOne();
  world.read(keys, 90_000, isSpread);
  world.read(keys, 20_000);
  expect(world.decisions()).toEqual([expect.stringMatching(/^moving a replica of shard \d .* in exchange/)]);
  expect(world.plans).toEqual(['rebalance done']);
});

test('one shard spreads to added nodes because of its size, and merges back once the data is gone', () => {
  const world = new BalancedWorld(1, 3);
  world.set('shards.splitBytes', '4mb');
  const keys = world.fill('k', 400, 1000);
  const contents = world.contents(keys);
  world.run(15_000);
  expect(world.plans).toEqual([]);
  world.cluster.add();
  world.until('split', 60_000, () => (world.plans.includes('split done') ? null : world.plans.join()));
  expect(world.shards.flatMap(({ replicas }) => replicas.map(({ node }) => node))).toContain(4);
  expect(world.contents(keys)).toBe(contents);

  world.ask(['DEL', ...keys.slice(10)]);
  const rest = world.contents(keys);
  world.until('merged', 80 * WINDOW_MS, () =>
    world.plans.includes('merge done') ? null : world.plans.join(),
  );
  expect(world.shards).toHaveLength(1);
  expect(world.contents(keys)).toBe(rest);
  expect(world.decisions()).toEqual([
    expect.stringMatching(/^splitting shard 1 at slot \d+: it holds 39\d KiB, and node 4 holds no shards$/),
    expect.stringMatching(/^merging shard \d into shard \d: together they hold 10 KiB and serve 0 ops\/s$/),
  ]);
});

test.each(['the coordinator is down', 'a follower is down', 'a replica is moving'])(
  'a shard is split while %s, but only if it is too large',
  (trouble) => {
    const world = new BalancedWorld(1, 7, { nodes: 4 });
    const keys = world.fill('a', 100, 12_000);
    const holders = world.shard(1).replicas.map(({ node }) => node);
    const coordinator = world.leaderOf(0).nodeId;
    const from = must(
      holders.findLast((node) => node !== coordinator),
      'a follower',
    );
    expect(holders).toContain(coordinator);
    if (trouble === 'a replica is moving') {
      const to = must(
        [1, 2, 3, 4].find((node) => !holders.includes(node)),
        'an empty node',
      );
      world.cluster.call(
        world.leaderOf(0),
        'manage',
        { action: 'migrate', group: 1, from, to, dryRun: false, forwarded: false },
        () => undefined,
      );
      world.stepUntil('moving', 5000, () => world.plan(1) !== null);
      world.manage({ action: 'pause', plan: 1 });
    } else world.cluster.crash(world.machineOf(trouble.includes('follower') ? from : coordinator), 'kill');
    world.run(3000);
    world.set('shards.splitBytes', '1mb');
    world.run(15_000);
    const plans = world.plans;
    expect(plans).toEqual(trouble === 'a replica is moving' ? ['migrate paused'] : []);
    keys.push(...world.fill('b', 100, 12_000));
    world.until('split', 15_000, () => (world.plans.includes('split done') ? null : world.plans.join()));
    expect(world.plans).toEqual([...plans, 'split done']);
    expect(world.number('EXISTS', ...keys)).toBe(200);
  },
);

test('three nodes split a shard while one is down, which gets its replica when it returns', () => {
  const world = new BalancedWorld(1, 7);
  world.set('memory.max', '16mb');
  world.run(7000);
  const victim = world.leaderOf(0);
  world.cluster.crash(victim, 'kill');
  world.run(3000);
  world.set('shards.splitBytes', '1mb');
  const keys = [...world.fill('a', 100, 12_000), ...world.fill('b', 100, 12_000)];
  world.until('split', 15_000, () => (world.plans.includes('split done') ? null : world.plans.join()));
  expect(world.shards.map(({ replicas }) => replicas.length)).toEqual([3, 2]);
  world.cluster.start(victim);
  world.settle(() => true);
  expect(world.number('EXISTS', ...keys)).toBe(200);
});

test('a hot shard splits at the median of its load, and its halves get different leaders', () => {
  const world = new BalancedWorld(1, 4);
  world.set('shards.splitLoad', '300');
  const slotOf = (key: string): number => slotOfKey(Buffer.from(key));
  const keys = Array.from({ length: 400 }, (_, i) => `k${i}`).filter((key) => slotOf(key) < 4000);
  const leaders = () => world.shards.flatMap(({ id }) => world.cluster.leaders(id));
  world.read(keys, 90_000, () => new Set(leaders()).size === 2);
  const kept = keys.filter((key) => hasSlot(must(world.shards[0], 'a shard'), slotOf(key)));
  expect(Math.abs(kept.length / keys.length - 0.5)).toBeLessThan(0.1);
  expect(world.decisions()[0]).toMatch(/^splitting shard 1 at slot \d+: it serves \d+ ops\/s, and node \d/);
});

const SPLIT = { action: 'split', group: 1, at: 0, parts: 0, nodes: [], force: false } as const;

test('without automatic placement, a new link aborts the split at the seal, and lasts until a forced split', () => {
  const world = new BalancedWorld(1, 5);
  world.set('shards.autoPlace', 'off');
  world.set('shards.copyBytesPerSecondMax', '64kb');
  world.fill('k', 400, 1000);
  expect(world.manage(SPLIT)).toMatchObject({ plan: { id: 1 } });
  world.until('copying', 10_000, () =>
    world.plan(1)?.slotMigration?.phase === 'copying' ? null : 'not yet',
  );
  world.ask(['EVAL', "return redis.call('RPUSH', 'jobs:b', 'x')", '1', 'jobs:a']);
  world.until('aborted', 30_000, () => (world.plan(1)?.state === 'aborted' ? null : world.plans.join()));
  expect(world.plan(1)?.slotMigration?.note).toMatch(/undeclared.*--force/);

  for (const machine of world.cluster.machines) world.cluster.crash(machine, 'kill');
  for (const machine of world.cluster.machines) world.cluster.start(machine);
  world.until('ready', 30_000, () => (world.cluster.ready && world.look() !== null ? null : 'not ready'));
  const rejection = /^REJECTED: .*keys with the prefix jobs:.*quorate place prefix jobs:.*--force/;
  expect(world.manage(SPLIT)).toMatch(rejection);

  expect(world.manage({ ...SPLIT, force: true })).toMatchObject({ plan: { id: 2 } });
  world.until('split', 30_000, () => (world.plan(2)?.state === 'done' ? null : world.plans.join()));
  expect(world.manage({ ...SPLIT, group: must(world.shards[1], 'the new shard').id })).toMatchObject({
    plan: { id: 3 },
  });
});

test('a read-only script links its keys too', () => {
  const world = new BalancedWorld(1, 6);
  world.set('shards.autoPlace', 'off');
  world.ask(['EVAL_RO', "return redis.call('GET', 'tags:b')", '1', 'tags:a']);
  world.run(500);
  expect(world.manage(SPLIT)).toMatch(/^REJECTED: .*keys with the prefix tags:/);
});
