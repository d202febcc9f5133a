/** The division of memory by value, in single steps and in a closed loop with modeled LRU shards. */
import { describe, expect, it } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { divideByValue, type Demand } from '../../../../src/cluster/coordinator/memory-division.js';

const FLOOR = 10;

/** A full, idle cache on node 1. */
function cache(used: number, value: number, more: Partial<Demand> = {}): Demand {
  const idle = { nodes: [1], shareMax: Infinity, kept: 0, intake: 0, evicted: 0, needed: 0 };
  return { ...idle, share: used, used, evictionValue: value, offerValue: value, ...more };
}

function evicting(used: number, value: number, more: Partial<Demand> = {}): Demand {
  return cache(used, value, { intake: used, evicted: used, ...more });
}

function divide(limits: readonly number[], ...demands: Demand[]): number[] {
  return divideByValue(new Map(limits.map((limit, i) => [i + 1, limit])), demands, FLOOR).map(Math.round);
}

describe('a shard that evicts', () => {
  it('takes one step from each shard whose keys are worth much less, the cheapest first', () => {
    const others = [cache(1600, 9), cache(1600, 2), cache(1600, 0.1)];
    expect(divide([6400], evicting(1600, 10), ...others)).toEqual([1800, 1600, 1500, 1500]);
    expect(divide([6400], evicting(1600, 10, { evicted: 1 }), ...others)).toEqual([1700, 1600, 1600, 1500]);
  });

  it('takes free memory before any keys', () => {
    const roomy = cache(800, 0.1, { share: 1600, intake: 800 });
    expect(divide([4800], evicting(1600, 10), roomy, cache(1600, 0.1))).toEqual([2400, 800, 1600]);
  });

  it('makes no shard evict for memory that another of its nodes can’t give', () => {
    const wide = evicting(1600, 10, { nodes: [1, 2] });
    const withNeighbor = (value: number): number[] =>
      divide([3200, 3200], wide, cache(1600, 1), cache(1600, value, { nodes: [2] }));
    expect(withNeighbor(10)).toEqual([1600, 1600, 1600]);
    expect(withNeighbor(1)).toEqual([1700, 1500, 1500]);
  });
});

it('a shard that is only filling up makes no other shard evict', () => {
  const filling = cache(1500, 10, { share: 1600, intake: 1500 });
  expect(divide([3200], filling, cache(1600, 0.1))).toEqual([1600, 1600]);
});

it('waiting writes take any evictable memory above the minimum, and no other', () => {
  const queue = cache(1000, Infinity, { kept: 1000, needed: 1001 });
  expect(divide([2000], queue, evicting(1000, 1e6))).toEqual([1250, 750]);
  expect(divide([1100], queue, evicting(100, 1e6))).toEqual([1090, FLOOR]);
  expect(divide([2000], queue, cache(1000, 0, { kept: 900 }))).toEqual([1100, 900]);
});

it('a shard gets a little more than its large write lacks', () => {
  expect(divide([2000], cache(100, 0, { needed: 900 }), cache(1900, 1e6))[0]).toBeGreaterThan(900);
});

it('stays within every limit, keeps what can’t be evicted, and wastes nothing', () => {
  for (let seed = 1; seed <= 300; seed++) {
    const prng = new Prng(seed);
    const nodeCount = prng.between(1, 6);
    const some = (max: number): number => (prng.chance(0.4) ? 0 : prng.between(0, max));
    const value = (): number => (prng.chance(0.2) ? Infinity : some(100));
    const demands = Array.from({ length: prng.between(1, 20) }, (): Demand => {
      const used = some(2 ** 31);
      return {
        nodes: [...new Set([0, 1, 2].map(() => prng.between(1, nodeCount)))],
        share: some(2 ** 31),
        shareMax: Infinity,
        used,
        kept: some(used),
        intake: some(2 ** 31),
        evicted: some(2 ** 31),
        needed: some(2 ** 31),
        evictionValue: value(),
        offerValue: value(),
      };
    });
    const sumOn = (node: number, amounts: readonly number[]): number =>
      amounts.reduce((sum, amount, i) => sum + (demands[i]?.nodes.includes(node) === true ? amount : 0), 0);
    const kept = demands.map((demand) => demand.kept);
    const limits = new Map<number, number>();
    for (let node = 1; node <= nodeCount; node++) limits.set(node, sumOn(node, kept) + 1000 + some(2 ** 31));
    const amounts = divideByValue(limits, demands, FLOOR);
    const freeOn = (node: number): number => (limits.get(node) ?? 0) - sumOn(node, amounts);
    expect(Math.min(...[...limits.keys()].map(freeOn))).toBeGreaterThan(-0.01);
    for (const [i, demand] of demands.entries()) {
      expect(amounts[i]).toBeGreaterThan(demand.kept - 0.01);
      expect(Math.min(...demand.nodes.map(freeOn))).toBeLessThan(0.01);
    }
  }
});

describe('in a closed loop', () => {
  /**
   * Runs 60 steps of full LRU shards, and returns the shares and how much memory moved in the last 30. The oldest key's
   * age is the shard's size divided by its rate, and the estimates are off by up to a fifth.
   */
  function run(prng: Prng, first: readonly number[], rates: readonly number[]): [number[], number] {
    let [shares, moved] = [[...first], 0];
    const noise = (): number => prng.between(83, 120) / 100;
    for (let step = 0; step < 60; step++) {
      const demands = shares.map((share, i) => {
        const value = (rates[i] as number) / share;
        return evicting(share, 0, {
          evictionValue: (value / (15 / 16)) * noise(),
          offerValue: (value / (7 / 8)) * noise(),
        });
      });
      const next = divideByValue(new Map([[1, 16_000]]), demands, FLOOR);
      for (const [i, share] of shares.entries())
        if (step >= 30) moved += Math.max(0, share - (next[i] as number));
      shares = next;
    }
    return [shares, moved];
  }

  it('noisy values move nothing between equally busy shards', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const [shares] = run(new Prng(seed), [4000, 4000, 4000, 4000], [1, 1, 1, 1]);
      expect(shares.map(Math.round)).toEqual([4000, 4000, 4000, 4000]);
    }
  });

  it('the division follows each shift, and then settles', () => {
    const prng = new Prng(1);
    let shares = [4000, 4000, 4000, 4000];
    for (let shift = 0; shift < 20; shift++) {
      const rates = shares.map(() => prng.between(1, 10));
      let moved: number;
      [shares, moved] = run(prng, shares, rates);
      const ages = shares.map((share, i) => share / (rates[i] as number));
      expect(Math.max(...ages) / Math.min(...ages)).toBeLessThan(2);
      expect(moved).toBeLessThan(16_000 / 8);
    }
  });
});
