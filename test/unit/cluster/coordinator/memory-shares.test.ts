import { describe, expect, it } from 'vitest';
import { Prng, NO_SLOTS } from '../../../../src/foundation/base/index.js';
import {
  nextShares,
  isCopyGranted,
  whyCopyDoesNotFit,
  type NodeLimits,
  type ShardUse,
  type ShareInputs,
  type Copy,
} from '../../../../src/cluster/coordinator/memory-shares.js';
import type { MemoryShare, MetaShard } from '../../../../src/cluster/meta/index.js';

const MIB = 1024 * 1024;
const USABLE = 7 / 8;

/** A cluster in which the test controls when leaders apply their shares. */
class Cluster {
  shards: MetaShard[];
  shares: MemoryShare[] = [];
  limits = new Map<number, NodeLimits>();
  uses = new Map<number, ShardUse>();
  copy: Copy | null = null;
  version = 1;

  constructor(nodes: number, shards: number, replicas: number, bytesMax: number, itemsMax = 0) {
    for (let node = 1; node <= nodes; node++) this.limits.set(node, { bytesMax, itemsMax });
    this.shards = Array.from({ length: shards }, (_, i) => ({
      id: i + 1,
      firstSlot: i,
      lastSlot: i,
      initialClusterVersion: 1,
      configurationVersion: 1,
      highestId: replicas,
      replicas: Array.from({ length: replicas }, (__, r) => ({
        replica: r + 1,
        node: 1 + ((i + r) % nodes),
        isLearner: false,
      })),
    }));
    for (const { id } of this.shards) this.use(id, 0);
  }

  use(group: number, charge: number, items = 0): void {
    const share = this.shares.find((s) => s.group === group);
    const [budgetBytes, budgetItems] = [share?.bytesMax ?? 0, share?.itemsMax ?? 0];
    this.uses.set(group, {
      charge: budgetBytes === 0 ? charge : Math.min(charge, budgetBytes),
      items: budgetItems === 0 ? items : Math.min(items, budgetItems),
      budgetVersion: share?.version ?? 0,
      budgetBytes,
      budgetItems,
      intakeBytes: budgetBytes === 0 ? 0 : Math.max(0, charge - budgetBytes),
    });
  }

  /** Divides once, and returns the number of shares that changed. */
  divide(): number {
    const changed = nextShares(this as ShareInputs);
    this.version++;
    const others = this.shares.filter(({ group }) => !changed.some((c) => c.group === group));
    this.shares = [...others, ...changed.map((c) => ({ ...c, version: this.version }))];
    return changed.length;
  }

  share(group: number): number {
    return this.shares.find((s) => s.group === group)?.bytesMax ?? 0;
  }

  /** The most memory that a node may use. Each replica counts with the largest of its share, budget and usage. */
  committed(node: number): number {
    let sum = 0;
    for (const shard of this.shards) {
      if (!shard.replicas.some((r) => r.node === node)) continue;
      const use = this.uses.get(shard.id);
      sum += Math.max(this.share(shard.id), use?.budgetBytes ?? 0, use?.charge ?? 0);
    }
    return sum;
  }
}

describe('memory shares', () => {
  it('a share grows to the data that its shard already holds, even if no memory is free', () => {
    const cluster = new Cluster(1, 2, 1, 0, 1000);
    cluster.shares = [600, 100].map((itemsMax, i) => ({ group: i + 1, version: 1, bytesMax: 0, itemsMax }));
    for (const { group, itemsMax } of cluster.shares) {
      const items = group === 1 ? 600 : 400;
      cluster.uses.set(group, {
        charge: items,
        items,
        budgetVersion: 1,
        budgetBytes: 0,
        budgetItems: itemsMax,
      });
    }
    expect(nextShares(cluster)).toEqual([{ group: 2, bytesMax: 0, itemsMax: 400 }]);
  });

  it('don’t shrink again before the last step is confirmed, so that a waiting write gets its memory', () => {
    const cluster = new Cluster(1, 3, 1, (90 * MIB) / USABLE);
    cluster.divide();
    for (const group of [1, 2, 3]) cluster.use(group, 30 * MIB);
    const wait = (): unknown => Object.assign(cluster.uses.get(1) as ShardUse, { neededBytes: 38 * MIB });
    wait();
    cluster.use(2, 10 * MIB);
    cluster.divide();
    expect(cluster.share(2)).toBeLessThan(25 * MIB);
    cluster.use(3, MIB);
    expect(cluster.divide()).toBe(0);
    cluster.use(2, 10 * MIB);
    cluster.divide();
    expect(cluster.share(1)).toBeGreaterThanOrEqual(38 * MIB);
  });

  it('grow for a write that still waits before they grow for one that has got its memory', () => {
    const cluster = new Cluster(1, 3, 1, (90 * MIB) / USABLE);
    cluster.shares = [40, 1, 47].map((share, i) => ({
      group: i + 1,
      version: 1,
      bytesMax: share * MIB,
      itemsMax: 0,
    }));
    for (const [i, needed] of [39, 2, 0].entries()) {
      cluster.use(i + 1, cluster.share(i + 1));
      const use = cluster.uses.get(i + 1) as ShardUse;
      Object.assign(use, { neededBytes: needed * MIB, evictableBytes: use.charge });
    }
    cluster.divide();
    expect(cluster.share(2)).toBeGreaterThan(1.5 * MIB);
  });

  it('are even at first, and leave an eighth for garbage and index', () => {
    const cluster = new Cluster(3, 16, 3, 160 * MIB);
    expect(cluster.divide()).toBe(16);
    for (const { id } of cluster.shards) expect(cluster.share(id)).toBe(10 * MIB * USABLE);
    expect(cluster.divide()).toBe(0);
  });

  it('are not taken from keys that can’t be evicted while another shard has memory to spare', () => {
    const cluster = new Cluster(1, 2, 1, (100 * MIB) / USABLE);
    cluster.shares = [94, 6].map((share, i) => ({
      group: i + 1,
      version: 1,
      bytesMax: share * MIB,
      itemsMax: 0,
    }));
    cluster.use(1, 88 * MIB);
    cluster.use(2, 2 * MIB);
    cluster.limits.set(1, { bytesMax: (99 * MIB) / USABLE, itemsMax: 0 });
    cluster.divide();
    expect(cluster.share(1)).toBeGreaterThan(90 * MIB);
    expect(cluster.share(1) + cluster.share(2)).toBeLessThanOrEqual(99 * MIB);
  });

  it('are limited by the shard’s node with the least memory to give', () => {
    const cluster = new Cluster(4, 4, 2, 64 * MIB);
    cluster.limits.set(1, { bytesMax: 16 * MIB, itemsMax: 0 });
    cluster.divide();
    expect([1, 2, 3, 4].map((g) => cluster.share(g) / USABLE / MIB)).toEqual([8, 32, 32, 8]);
  });

  it('are unlimited when no node has a limit, and follow limits that are set and removed', () => {
    const cluster = new Cluster(3, 2, 3, 0);
    expect(cluster.divide()).toBe(0);
    cluster.limits.set(2, { bytesMax: 32 * MIB, itemsMax: 10 });
    cluster.divide();
    expect(cluster.shares.map(({ bytesMax, itemsMax }) => [bytesMax, itemsMax])).toEqual([
      [16 * MIB * USABLE, 5],
      [16 * MIB * USABLE, 5],
    ]);
    cluster.limits.set(2, { bytesMax: 0, itemsMax: 0 });
    cluster.divide();
    expect(cluster.shares.map(({ bytesMax, itemsMax }) => [bytesMax, itemsMax])).toEqual([
      [0, 0],
      [0, 0],
    ]);
  });

  it('follow a limit that is lowered a little, and a new shard', () => {
    const cluster = new Cluster(3, 16, 3, 160 * MIB);
    cluster.divide();
    for (const bytesMax of [159 * MIB, 150 * MIB]) {
      cluster.limits.set(2, { bytesMax, itemsMax: 0 });
      expect(cluster.divide()).toBe(16);
      for (const { id } of cluster.shards) cluster.use(id, 0);
      expect(cluster.committed(2)).toBeLessThanOrEqual(bytesMax * USABLE);
      expect(cluster.divide()).toBe(0);
    }
    cluster.shards.push({ ...(cluster.shards[0] as MetaShard), id: 17 });
    cluster.use(17, 0);
    expect(cluster.divide()).toBe(17);
    for (const { id } of cluster.shards) cluster.use(id, 0);
    expect(cluster.committed(2)).toBeLessThanOrEqual(150 * MIB * USABLE);
  });

  it('stay limited while a node that may have a limit has not reported', () => {
    const cluster = new Cluster(3, 2, 3, 0);
    const limited = { bytesMax: 32 * MIB, itemsMax: 10 };
    cluster.limits.set(1, limited);
    cluster.divide();
    const before = cluster.shares;
    // The meta group's new leader only has reports from the other nodes.
    cluster.limits.delete(1);
    expect(cluster.divide()).toBe(0);
    cluster.limits.set(1, limited);
    expect(cluster.divide()).toBe(0);
    expect(cluster.shares).toEqual(before);
    cluster.limits.set(1, { bytesMax: 0, itemsMax: 0 });
    expect(cluster.divide()).toBe(2);
    expect(cluster.share(1)).toBe(0);
  });

  it('follow use, and shrink before others grow, so that the sum never exceeds the limit', () => {
    const cluster = new Cluster(3, 8, 3, 256 * MIB);
    const limit = 256 * MIB * USABLE;
    cluster.divide();
    // Shard 1 is hot and full, the others nearly empty.
    const report = (): void => {
      for (const { id } of cluster.shards) cluster.use(id, id === 1 ? 10_000 * MIB : MIB);
    };
    report();
    const first = cluster.share(1);
    for (let round = 0; round < 40; round++) {
      cluster.divide();
      // Shares that shrank are confirmed only every third round.
      expect(cluster.committed(1)).toBeLessThanOrEqual(limit);
      if (round % 3 === 2) report();
      expect(cluster.committed(1)).toBeLessThanOrEqual(limit);
    }
    expect(cluster.share(1)).toBeGreaterThan(3 * first);
    for (let id = 2; id <= 8; id++) expect(cluster.share(id)).toBeGreaterThanOrEqual(MIB);
    // Then another shard becomes hot, and the first one gives up what it no longer uses.
    for (let round = 0; round < 60; round++) {
      for (const { id } of cluster.shards) cluster.use(id, id === 2 ? 10_000 * MIB : MIB);
      cluster.divide();
    }
    expect(cluster.share(2)).toBeGreaterThan(3 * first);
  });

  it('don’t grow on a node while a leader has not confirmed its share', () => {
    const cluster = new Cluster(1, 2, 1, 64 * MIB);
    cluster.divide();
    cluster.use(1, 1000 * MIB);
    cluster.use(2, 0);
    cluster.divide();
    const before = cluster.share(1);
    const shrunk = cluster.share(2);
    expect(shrunk).toBeLessThan(before);
    cluster.divide();
    expect(cluster.share(1)).toBe(before);
    cluster.use(2, 0);
    cluster.divide();
    expect(cluster.share(1)).toBeGreaterThan(before);
  });

  it('stay within the limits for random limits, uses and reports', () => {
    for (let seed = 1; seed <= 60; seed++) {
      const prng = new Prng(seed);
      const cluster = new Cluster(prng.between(1, 6), prng.between(1, 20), 1, 0, 0);
      cluster.limits = new Map(
        [...cluster.limits.keys()].map((node) => [
          node,
          { bytesMax: prng.between(2, 500) * MIB, itemsMax: 0 },
        ]),
      );
      cluster.divide();
      for (let round = 0; round < 50; round++) {
        for (const { id } of cluster.shards) {
          if (prng.chance(0.5)) cluster.use(id, prng.chance(0.3) ? prng.between(0, 900) * MIB : 0);
        }
        if (prng.chance(0.8)) cluster.divide();
        for (const [node, { bytesMax }] of cluster.limits) {
          expect(cluster.committed(node)).toBeLessThanOrEqual(bytesMax);
        }
      }
    }
  });
});

describe('shares during a slot migration', () => {
  const LIMIT = 64 * MIB * USABLE;

  /** Shard 1 hands keys to shard 2 on the same three nodes. A cache fills whatever budget it has. */
  class SlotMigration extends Cluster {
    orphans = 0;
    declare copy: Copy;

    constructor(
      kind: 'split' | 'merge',
      readonly own: number[] | 'cache',
      bytesMax = 64 * MIB,
    ) {
      super(3, kind === 'split' ? 1 : 2, 3, bytesMax);
      this.settle();
      const firstUses = new Map(this.uses);
      if (kind === 'split') this.shards.push({ ...(this.shards[0] as MetaShard), id: 2, ...NO_SLOTS });
      this.copy = { sources: [1], targets: [2], ratio: kind === 'split' ? 0.5 : 1, firstUses };
    }

    /** Divides and applies shares a few times, and checks that no node is ever promised more than it has. */
    settle(): void {
      for (let round = 0; round < 20; round++) {
        this.divide();
        for (const { id, firstSlot, lastSlot } of this.shards) {
          const orphanedBytes = id === 2 ? this.orphans : 0;
          const isCache = this.own === 'cache' && firstSlot <= lastSlot;
          const own = isCache ? this.share(id) - orphanedBytes : Number(this.own[id - 1]) || 0;
          this.use(id, own + orphanedBytes);
          const use = this.uses.get(id) as ShardUse;
          expect(use.charge).toBe(own + orphanedBytes);
          this.uses.set(id, { ...use, orphanedBytes, evictableBytes: isCache ? own : 0 });
        }
        const { bytesMax = 0 } = this.limits.get(1) ?? {};
        if (bytesMax > 0) expect(this.committed(1)).toBeLessThanOrEqual(bytesMax * USABLE + 1);
      }
    }
  }

  it('give a single shard all memory, and a new one only what the old one has given up', () => {
    const cluster = new SlotMigration('split', [34 * MIB]);
    expect(cluster.share(1)).toBe(LIMIT);
    expect(whyCopyDoesNotFit(cluster)).toBeNull();
    cluster.divide();
    expect(cluster.share(2)).toBe(1);
    expect(isCopyGranted(cluster)).toBe(false);
    cluster.settle();
    expect(isCopyGranted(cluster)).toBe(true);
    expect(cluster.share(1)).toBeGreaterThan(35 * MIB);
    expect(cluster.share(2)).toBeGreaterThan(17.5 * MIB);
  });

  it('make a full cache evict for the copy, and no more than that', () => {
    const split = new SlotMigration('split', 'cache');
    expect(whyCopyDoesNotFit(split)).toBeNull();
    split.settle();
    expect(isCopyGranted(split)).toBe(true);
    expect(split.share(1) / LIMIT).toBeCloseTo(2 / 3, 1);

    const merge = new SlotMigration('merge', 'cache');
    merge.settle();
    expect(isCopyGranted(merge)).toBe(true);
    expect(merge.share(1) / LIMIT).toBeGreaterThan(0.2);
    expect(merge.share(2)).toBeGreaterThan(2 * merge.share(1) * 0.95);
  });

  it('reject a copy that would make a cache evict more than allowed', () => {
    const split = new SlotMigration('split', 'cache');
    const withRatio = (ratio: number): string | null =>
      whyCopyDoesNotFit(Object.assign(split, { copy: { ...split.copy, ratio, evictedRatioMax: 0.1 } }));
    expect(withRatio(0.5)).toMatch(
      /^node 1 would have to evict about 2\d\.\d MiB for the copy; raise memory.max/,
    );
    expect(withRatio(0.09)).toBeNull();
  });

  it('let a cache grow during the copy, as long as both fit', () => {
    const cluster = new SlotMigration('split', 'cache');
    const first = { ...(cluster.uses.get(1) as ShardUse), charge: MIB, evictableBytes: MIB };
    cluster.copy = { ...cluster.copy, firstUses: new Map([[1, first]]) };
    cluster.settle();
    expect(cluster.share(1) / LIMIT).toBeCloseTo(2 / 3, 1);
  });

  it('reach the target while clients keep adding keys, and reports lag', () => {
    const cluster = new Cluster(3, 2, 3, 64 * MIB);
    cluster.divide();
    cluster.shards.push({ ...(cluster.shards[0] as MetaShard), id: 3, ...NO_SLOTS });
    cluster.copy = { sources: [1], targets: [3], ratio: 0.5 };
    const report = (round: number): void =>
      [20 * MIB + round * 10_000, 4 * MIB, 0].forEach((charge, i) => cluster.use(i + 1, charge));
    report(0);
    for (let round = 1; round <= 6; round++) {
      const { uses } = cluster;
      cluster.uses = new Map();
      report(round);
      const next = cluster.uses;
      cluster.uses = uses;
      cluster.divide();
      cluster.uses = next;
      expect(cluster.committed(1)).toBeLessThanOrEqual(LIMIT + 1);
    }
    expect(isCopyGranted({ ...cluster, copy: cluster.copy })).toBe(true);
  });

  it('follow a copy that is larger than expected', () => {
    const cluster = new SlotMigration('split', [24 * MIB]);
    cluster.copy = { ...cluster.copy, ratio: 0.01 };
    for (cluster.settle(); cluster.orphans < 24 * MIB; cluster.settle())
      cluster.orphans = Math.min(24 * MIB, Math.floor(cluster.share(2) * (31 / 32)));
    expect(whyCopyDoesNotFit(cluster)).toBeNull();
  });

  it('reject a copy that would take memory from keys that cannot be evicted', () => {
    expect(whyCopyDoesNotFit(new SlotMigration('split', [40 * MIB]))).toBe(
      'node 1 needs about 20.0 MiB for a second copy of the moving keys, but has capacity for only 12.7 MiB; ' +
        'raise memory.max, move fewer slots, or put the target on other nodes',
    );
  });

  it('reject a merge that exceeds the shard size limit, even without memory.max', () => {
    expect(whyCopyDoesNotFit(new SlotMigration('merge', [2048 * MIB, 1600 * MIB], 0))).toMatch(
      /at most 3.5 GiB/,
    );
    const fitting = new SlotMigration('merge', [2048 * MIB, 1024 * MIB], 0);
    expect([whyCopyDoesNotFit(fitting), isCopyGranted(fitting)]).toEqual([null, true]);
  });

  it('leave next to nothing to a shard without slots', () => {
    const cluster = new Cluster(3, 2, 3, 64 * MIB);
    cluster.divide();
    cluster.shards[0] = { ...(cluster.shards[0] as MetaShard), ...NO_SLOTS };
    for (let round = 0; round < 3; round++) {
      for (const id of [1, 2]) cluster.use(id, 0);
      cluster.divide();
    }
    expect([cluster.share(1), cluster.share(2)]).toEqual([1, LIMIT - 1]);
  });
});
