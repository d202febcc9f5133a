/**
 * Which items the evictor chooses: the limits per call, which items survive each workload, and what other replicas
 * learn.
 */
import { describe, expect, it } from 'vitest';
import { must, Prng } from '../../../../src/foundation/base/index.js';
import { chargeOf } from '../../../../src/shard/store/eviction/budget.js';
import { createEvictor, type Evictor } from '../../../../src/shard/store/eviction/evictor.js';
import { UNSENT_READS_MAX, type UseTable } from '../../../../src/shard/store/eviction/use-table.js';
import type { Item } from '../../../../src/shard/store/table/item.js';
import type { ItemRef } from '../../../../src/shard/store/table/table.js';

type Policy = 'lru' | 'lfu';

const POLICIES: readonly Policy[] = ['lru', 'lfu'];
const PAGE_BITS = 5;
const VALUE_BYTES = 20;
const CHARGE = chargeOf(0, VALUE_BYTES);

interface Held {
  readonly hash: number;
  readonly key: number;
  version: number;
}

function mix(key: number): number {
  let x = Math.imul(key ^ (key >>> 16), 0x21f0aaad);
  x = Math.imul(x ^ (x >>> 15), 0x735a2d97);
  return (x ^ (x >>> 15)) >>> 0;
}

/** A 32-page table with a cache-aside client, which reads keys and sets the missing ones. */
class Shard {
  readonly held = new Map<number, Held>();
  readonly evictor: Evictor;
  readonly uses: UseTable;
  /** Work counters: pages swept, and items visited on those pages. */
  sweeps = 0;
  looks = 0;
  private readonly pages: Map<number, Held>[] = [];
  private version = 0;

  constructor(
    policy: Policy,
    readonly room: number,
  ) {
    for (let i = 0; i < 1 << PAGE_BITS; i++) this.pages.push(new Map());
    this.evictor = createEvictor(policy, this, 1);
    this.uses = must(this.evictor.uses, 'uses');
  }

  get itemCount(): number {
    return this.held.size;
  }

  sweep(cursor: number, into: Item, visit: () => void): number {
    const page = cursor >>> (32 - PAGE_BITS);
    this.sweeps++;
    for (const held of (this.pages[page] as Map<number, Held>).values()) {
      into.hash = held.hash;
      into.version = held.version;
      into.valueEnd = VALUE_BYTES;
      visit();
      this.looks++;
    }
    return page + 1 === 1 << PAGE_BITS ? 0 : ((page + 1) << (32 - PAGE_BITS)) >>> 0;
  }

  ask(key: number): boolean {
    const hash = mix(key);
    const held = this.held.get(key);
    if (held !== undefined) this.uses.onRead(hash);
    else this.set(key);
    return held !== undefined;
  }

  set(key: number): void {
    if (!this.held.has(key) && this.held.size >= this.room) {
      const names: ItemRef[] = [];
      this.evictor.choose(CHARGE, 10, names);
      this.evict(names);
    }
    const hash = mix(key);
    const held = { hash, key, version: ++this.version };
    this.held.set(key, held);
    this.pageOf(hash).set(key, held);
    this.uses.onWrite(hash);
    this.uses.fit();
  }

  /** Takes the items of another shard without counting uses, as from a checkpoint. */
  load(other: Shard): void {
    for (const held of other.held.values()) {
      this.held.set(held.key, held);
      this.pageOf(held.hash).set(held.key, held);
    }
    this.version = other.version;
    this.uses.onTime(0);
  }

  countHeld(keyCount: number): number {
    return [...this.held.keys()].filter((key) => key < keyCount).length;
  }

  evict(names: readonly ItemRef[]): void {
    for (const { hash, version } of names) {
      const held = [...this.pageOf(hash).values()].find((one) => one.version === version);
      if (held === undefined) continue;
      this.held.delete(held.key);
      this.pageOf(hash).delete(held.key);
    }
  }

  private pageOf(hash: number): Map<number, Held> {
    return this.pages[hash >>> (32 - PAGE_BITS)] as Map<number, Held>;
  }
}

function filled(policy: Policy, room: number): Shard {
  const shard = new Shard(policy, room);
  for (let key = 0; key < room; key++) shard.set(key);
  return shard;
}

describe.each(POLICIES)('policy %s', (policy) => {
  it('chooses existing items, none twice, whose sizes add up to the requested bytes', () => {
    const shard = filled(policy, 1000);
    const names: ItemRef[] = [];
    const charge = shard.evictor.choose(CHARGE * 7, 100, names);
    expect(charge).toBe(CHARGE * 7);
    expect(names).toHaveLength(7);
    const more: ItemRef[] = [];
    shard.evictor.choose(CHARGE * 50, 100, more);
    const versions = [...names, ...more].map(({ version }) => version);
    expect(new Set(versions).size).toBe(57);
    const living = new Set([...shard.held.values()].map(({ version }) => version));
    expect(versions.every((version) => living.has(version))).toBe(true);
  });

  it('chooses at most the allowed number of items, and none of an empty shard', () => {
    const names: ItemRef[] = [];
    expect(filled(policy, 500).evictor.choose(Number.MAX_SAFE_INTEGER, 12, names)).toBe(12 * CHARGE);
    expect(names).toHaveLength(12);
    expect(new Shard(policy, 10).evictor.choose(1, 10, names)).toBe(0);
  });

  it('can empty a shard of few items, and chooses items again that were not removed', () => {
    const shard = filled(policy, 3);
    const first: ItemRef[] = [];
    for (let i = 0; i < 3; i++) shard.evictor.choose(CHARGE, 1, first);
    expect(new Set(first.map(({ version }) => version)).size).toBe(3);
    const again: ItemRef[] = [];
    expect(shard.evictor.choose(CHARGE, 1, again)).toBe(0);
    expect(shard.evictor.choose(CHARGE, 1, again)).toBe(CHARGE);
  });

  it('visits a bounded number of pages in a call, and about 20 items for each that it chooses', () => {
    const shard = filled(policy, 1000);
    for (let round = 0; round < 20; round++) shard.evictor.choose(Number.MAX_SAFE_INTEGER, 1000, []);
    // At most 128 pages, plus as many for each of the 64 items that are chosen when too few rank low.
    const before = shard.sweeps;
    shard.evictor.choose(Number.MAX_SAFE_INTEGER, 1000, []);
    expect(shard.sweeps - before).toBeLessThanOrEqual(128 + 64 * 128);

    const busy = filled(policy, 1000);
    for (let key = 0; key < 2000; key++) busy.ask(100_000 + key);
    busy.looks = 0;
    for (let key = 0; key < 1000; key++) busy.ask(200_000 + key);
    expect(busy.looks / 1000).toBeLessThan(40);
  });

  it('takes at most five bytes per item, while it grows and after it shrinks', () => {
    const shard = filled(policy, 5000);
    shard.uses.onTime(0);
    expect(shard.uses.memoryBytes).toBeLessThanOrEqual(5000 * 5);
    while (shard.itemCount > 2000) {
      const victims: ItemRef[] = [];
      shard.evictor.choose(100 * CHARGE, 100, victims);
      shard.evict(victims);
      shard.uses.onTime(0);
    }
    expect(shard.uses.memoryBytes).toBeLessThanOrEqual(shard.itemCount * 5);
  });

  it('keeps the keys that were read while the shard first filled up', () => {
    const shard = new Shard(policy, 5000);
    for (let key = 0; key < 6000; key++) {
      shard.set(key);
      if (key >= 200 && key < 4500 && key % 500 === 0) for (let hot = 0; hot < 200; hot++) shard.ask(hot);
    }
    expect(shard.countHeld(200)).toBeGreaterThanOrEqual(196);
  });

  it('values the items of a busy shard above those of an idle one, although neither evicts', () => {
    const [busy, idle] = [filled(policy, 1000), filled(policy, 1000)];
    let [busyValue, idleValue] = [0, 0];
    for (let second = 0; second < 30; second++) {
      for (let key = 0; key < 1000; key++) busy.ask(key);
      busyValue = busy.evictor.marginalValue(1000 * second, 0, 50);
      idleValue = idle.evictor.marginalValue(1000 * second, 0, 50);
    }
    expect(busyValue).toBeGreaterThan(0.25);
    expect(busyValue).toBeLessThan(4);
    expect(idleValue).toBeLessThan(busyValue / 10);
    expect(new Shard(policy, 10).evictor.marginalValue(0, 0, 1)).toBe(Infinity);
    expect(idle.evictor.marginalValue(30_000, 2 ** 30, 0)).toBe(Infinity);
  });

  it('a replica that is told of the reads of another keeps their keys', () => {
    const [reader, leader] = [filled(policy, 1000), filled(policy, 1000)];
    for (let round = 0; round < 30; round++) {
      for (let key = 0; key < 300; key++) reader.ask(key);
      leader.uses.onRemoteReads(reader.uses.takeReads());
      for (let key = 0; key < 100; key++)
        for (const shard of [reader, leader]) shard.set(10_000 + 100 * round + key);
    }
    expect(leader.countHeld(300)).toBeGreaterThan(280);
  });

  it('has few reads to send for hot keys, and a bounded sample for many keys', () => {
    const shard = filled(policy, 1000);
    for (let i = 0; i < 10_000; i++) shard.ask(i % 5);
    expect(shard.uses.takeReads().length).toBeLessThan(100);
    for (let i = 0; i < 10_000; i++) shard.ask(i % 1000);
    expect(shard.uses.takeReads()).toHaveLength(UNSENT_READS_MAX);
    expect(shard.uses.takeReads()).toEqual([]);
  });

  it('a replica that copied the usages of another keeps the hot keys', () => {
    const [leader, restarted] = [filled(policy, 1000), new Shard(policy, 1000)];
    restarted.load(leader);
    for (let i = 0; i < 3000; i++) leader.ask(i % 300);
    const { hashes, usages, next } = leader.uses.list(0);
    expect(next).toBe(0);
    hashes.forEach((hash, i) => restarted.uses.merge(hash, usages[i] as number));
    for (let key = 0; key < 400; key++) restarted.set(1_000_000 + key);
    expect(restarted.countHeld(300)).toBeGreaterThan(285);
  });
});

describe('policy lfu', () => {
  it('hot items survive a scan of ten times the limit', () => {
    const shard = new Shard('lfu', 1000);
    const prng = new Prng(5);
    for (let i = 0; i < 20_000; i++) shard.ask(prng.below(800));
    for (let key = 0; key < 10_000; key++) shard.ask(1_000_000 + key);
    let left = 0;
    for (let key = 0; key < 800; key++) if (shard.held.has(key)) left++;
    expect(left).toBeGreaterThan(760);
  });

  it('adapts to a hot set that changes', () => {
    const shard = new Shard('lfu', 1000);
    const prng = new Prng(6);
    for (let i = 0; i < 60_000; i++) shard.ask(prng.below(900));
    for (let i = 0; i < 10_000; i++) shard.ask(5000 + prng.below(900));
    let hits = 0;
    for (let i = 0; i < 2000; i++) if (shard.ask(5000 + prng.below(900))) hits++;
    expect(hits).toBeGreaterThan(1900);
  });

  it('keeps a part of a loop over twice as many keys as fit', () => {
    const shard = new Shard('lfu', 1000);
    for (let i = 0; i < 20_000; i++) shard.ask(i % 2000);
    let hits = 0;
    for (let i = 0; i < 20_000; i++) if (shard.ask(i % 2000)) hits++;
    expect(hits / 20_000).toBeGreaterThan(0.4);
  });
});

describe('policy lru', () => {
  it('evicts the items that were not used lately', () => {
    const shard = filled('lru', 1000);
    for (let round = 0; round < 10; round++) {
      for (let key = 0; key < 400; key++) shard.ask(key);
      for (let key = 0; key < 100; key++) shard.ask(10_000 + 100 * round + key);
    }
    let kept = 0;
    for (let key = 0; key < 400; key++) if (shard.held.has(key)) kept++;
    expect(kept).toBeGreaterThan(390);
    let old = 0;
    for (let key = 400; key < 1000; key++) if (shard.held.has(key)) old++;
    expect(old).toBeLessThan(150);
  });
});
