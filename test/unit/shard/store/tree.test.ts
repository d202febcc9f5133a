/**
 * Compares the tree with plain arrays: its records, statistics and clones. Also checks that it frees what it allocates.
 */
import { expect, test } from 'vitest';

import { Prng } from '../../../../src/foundation/base/index.js';
import { blockCounts } from '../../../../src/shard/store/table/blocks.js';
import { Digest } from '../../../../src/shard/store/table/hashing.js';
import { emptyRecordView, PAGE_BYTES, reclaimPages } from '../../../../src/shard/store/table/pages.js';
import { chargeOfTrees, Summary, Tree, TreeReader } from '../../../../src/shard/store/table/tree.js';
import { liveBlocks } from '../kv/types/types-driver.js';

function check(tree: Tree, model: readonly Buffer[]): void {
  const reader = new TreeReader().reset(tree);
  const view = emptyRecordView();
  const digest = new Digest();
  const expected = new Summary(tree.isSorted);
  model.forEach((record, rank) => {
    reader.read(rank, view);
    if (!record.equals(view.bytes.subarray(view.start, view.end))) expect.fail(`record ${rank} differs`);
    digest.ofRecord(record, 0, record.length);
    expected.appendRecord(record.length, digest);
  });
  expect(tree).toMatchObject({ ...expected });
}

function lowerBound(model: readonly Buffer[], record: Buffer): number {
  let low = 0;
  for (let high = model.length; low < high;) {
    const middle = (low + high) >>> 1;
    if (Buffer.compare(model[middle] as Buffer, record) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * Many records have a common prefix longer than the 12 bytes that branches compare. A few are blobs, in either shared
 * or dedicated memory.
 */
function randomRecord(random: Prng): Buffer {
  const length = random.chance(0.002)
    ? 20_000
    : random.chance(0.05)
      ? random.between(250, 3000)
      : random.below(250);
  const record = Buffer.alloc(length);
  for (let i = random.chance(0.5) ? 0 : 14; i < Math.min(length, 24); i++)
    record[i] = random.chance(0.5) ? random.below(256) : 0;
  return record;
}

test.each([
  [false, 1],
  [false, 2],
  [true, 3],
  [true, 4],
])(
  'a tree (sorted: %s) and its clones follow their models through random edits, seed %i',
  (isSorted, seed) => {
    const before = liveBlocks();
    const random = new Prng(seed);
    const tree = new Tree(isSorted);
    const model: Buffer[] = [];
    const clones: [Tree, Buffer[]][] = [];
    const anywhere = (count: number): number =>
      [0, count, random.below(count + 1)][random.below(3)] as number;
    for (let step = 0; step < 24_000; step++) {
      if (random.chance(step % 8000 < 5000 ? 0.95 : 0.2)) {
        const record = randomRecord(random);
        const rank = isSorted ? lowerBound(model, record) : anywhere(model.length);
        if (isSorted) {
          const found = new TreeReader().reset(tree).rankOf(record, 0, record.length);
          if (found !== rank) expect.fail(`rank ${found} instead of ${rank}`);
        }
        tree.insert(rank, record, 0, record.length);
        model.splice(rank, 0, record);
        const changed = Buffer.from(random.chance(0.8) ? record : record.subarray(1)).fill(
          7,
          record.length >>> 1,
        );
        if (step % 8 === 0 && (!isSorted || [rank, rank + 1].includes(lowerBound(model, changed)))) {
          tree.replace(rank, changed, 0, changed.length);
          model[rank] = changed;
        }
      } else {
        const count = Math.min(
          model.length,
          random.chance(0.003) ? random.below(1500) : random.chance(0.8) ? 1 : random.below(12),
        );
        const from = anywhere(model.length - count);
        // The path of this search must serve only the next edit.
        const sought = model[from];
        if (isSorted && sought !== undefined && step % 2 === 0)
          new TreeReader().reset(tree).rankOf(sought, 0, sought.length);
        tree.remove(from, from + count);
        model.splice(from, count);
      }
      if (random.chance(0.5)) reclaimPages(2);
      if (step % 500 !== 0) continue;
      check(tree, model);
      clones.push([tree.clone(), [...model]]);
      for (const [clone, records] of clones.splice(0, clones.length - 2)) {
        check(clone, records);
        clone.release();
      }
    }
    for (const each of [tree, ...clones.map(([clone]) => clone)]) each.release();
    expect(liveBlocks()).toBe(before);
  },
);

test('a queue keeps its pages full, at whichever end it grows', () => {
  for (const isAtStart of [true, false]) {
    const before = liveBlocks();
    const tree = new Tree(false);
    const record = new Uint8Array(16);
    for (let i = 0; i < 50_000; i++) tree.insert(isAtStart ? 0 : i, record, 0, 16);
    expect((liveBlocks() - before) * PAGE_BYTES).toBeLessThan(1.06 * tree.cellBytes);
    tree.release();
  }
});

type History = (
  edit: { add(rank: number): void; remove(from: number, to?: number): void },
  tree: Tree,
  random: Prng,
) => void;

const HISTORIES: Record<string, History> = {
  'random insertions and removals'({ add, remove }, tree, random) {
    for (let left = tree.count; left > 0; left--) add(random.below(tree.count + 1));
    while (tree.count > 0) remove(random.below(tree.count));
  },
  'sweeps that thin it out evenly'({ remove }, tree) {
    while (tree.count > 8) for (let rank = 1; rank < tree.count; rank += 7) remove(rank);
  },
  'insertions that leave half-full pages behind'({ add }, tree) {
    for (let left = tree.count; left > 0; left--) add(tree.count - 1);
  },
  'holes between full pages and full branches'({ remove }, tree) {
    for (const pages of [56, 1, 3]) {
      const count = Math.floor((pages * PAGE_BYTES * tree.count) / tree.cellBytes);
      for (let rank = 1; rank + count < tree.count; rank += count) remove(rank, rank + count - 2);
    }
    remove(1, tree.count - 1);
  },
};

test.each(Object.keys(HISTORIES))('pages never take more than 9/8 of the charge, despite %s', (name) => {
  for (const isSorted of [false, true]) {
    for (const length of [20, 130, 254]) {
      const before = liveBlocks();
      const tree = new Tree(isSorted);
      // Equal records are in order at any rank.
      const record = new Uint8Array(length);
      let worst = 0;
      const measure = (): void => {
        worst = Math.max(worst, ((liveBlocks() - before) * PAGE_BYTES) / chargeOfTrees([tree]));
      };
      const add = (rank: number): void => (tree.insert(rank, record, 0, length), measure());
      const remove = (from: number, to = from + 1): void => (tree.remove(from, to), measure());
      while (tree.cellBytes < 150 * PAGE_BYTES) add(tree.count);
      HISTORIES[name]?.({ add, remove }, tree, new Prng(length));
      expect(worst, `sorted: ${isSorted}, ${length} bytes`).toBeLessThanOrEqual(9 / 8);
      tree.release();
    }
  }
});

test('the two ends of a deep tree share a page once everything between them is removed', () => {
  const before = liveBlocks();
  const tree = new Tree(false);
  for (let i = 0; i < 30_000; i++) tree.insert(i, new Uint8Array(250), 0, 250);
  tree.remove(1, tree.count - 1);
  expect(liveBlocks() - before).toBe(1);
  tree.release();
});

test('removing most of a shared tree copies only the pages at the edges of the range', () => {
  const tree = new Tree(false);
  const record = new Uint8Array(100);
  for (let i = 0; i < 100_000; i++) tree.insert(i, record, 0, 100);
  const clone = tree.clone();
  const { allocated } = blockCounts;
  tree.remove(5, 99_995);
  expect(blockCounts.allocated - allocated).toBeLessThanOrEqual(8);
  expect([tree.count, clone.count]).toEqual([10, 100_000]);
  tree.release();
  clone.release();
});
