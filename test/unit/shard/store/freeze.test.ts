/** Frozen views, which show a table as it was at one moment while it changes. Checkpoints and re-hashing read them. */
import { expect, test } from 'vitest';
import { encodeUtf8, Prng } from '../../../../src/foundation/base/index.js';
import { EventKind } from '../../../../src/shard/kv/feed/feed-events.js';
import { Item } from '../../../../src/shard/store/table/item.js';
import { SHARED_ARENAS } from '../../../../src/shard/store/table/arenas.js';
import { ShardState } from '../../../../src/shard/kv/state/shard-state.js';
import type { FrozenItems } from '../../../../src/shard/store/table/table.js';
import { latin1 } from '../kv/kv-driver.js';

function put(state: ShardState, key: string, value: string, expiryMs = 0): void {
  const [k, v] = [encodeUtf8(key), encodeUtf8(value)];
  state.find(k, 0, k.length, 0);
  state.draft.setKey(k, 0, k.length);
  state.draft.setValue(v, 0, v.length);
  state.draft.expiryMs = expiryMs;
  state.putDraft();
}

function remove(state: ShardState, key: string): void {
  const bytes = encodeUtf8(key);
  if (state.find(bytes, 0, bytes.length, 0)) state.removeFound(EventKind.deleted);
}

/** Appends up to `count` more items to `into`, each as text with its key, value, version and expiry. */
function take(frozen: FrozenItems, count: number, into: string[]): boolean {
  const item = new Item();
  for (let left = count; left > 0; left--) {
    if (!frozen.next(item)) return false;
    const key = latin1(item.keyBytes.subarray(item.keyStart, item.keyEnd));
    const value = latin1(item.valueBytes.subarray(item.valueStart, item.valueEnd));
    into.push(`${key}=${value} ${item.version} ${item.expiryMs}`);
  }
  return true;
}

test('a frozen view shows the items as they were, through overwrites, removals, growth and a flush', () => {
  const prng = new Prng(116);
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const views: { readonly frozen: FrozenItems; readonly expected: string[]; readonly seen: string[] }[] = [];
  const items = new Map<string, string>();
  for (let step = 0; step < 6000; step++) {
    const key = `key-${prng.below(900)}`;
    if (prng.chance(0.3)) {
      remove(state, key);
      items.delete(key);
    } else {
      // Some values have the same length as those that they replace.
      const value = 'v'.repeat(prng.chance(0.5) ? 100 : prng.below(300)) + String(step).padStart(5);
      const expiryMs = prng.chance(0.3) ? 1000 + step : 0;
      put(state, key, value, expiryMs);
      items.set(key, `${key}=${value} ${state.lastVersion} ${expiryMs}`);
    }
    if (step === 4000) {
      state.clear();
      items.clear();
    }
    if (step % 700 === 699) {
      views.push({ frozen: state.table.freeze(), expected: [...items.values()].sort(), seen: [] });
    }
    // Each view is read a little at a time while the table keeps changing.
    for (const { frozen, seen } of views) take(frozen, prng.below(2), seen);
  }
  expect(views.length).toBeGreaterThan(6);
  for (const { frozen, expected, seen } of views) {
    while (take(frozen, 100, seen));
    expect(seen.sort()).toEqual(expected);
  }
});

test.each([100, 20_000])(
  'a view reports how much of its content has since been overwritten (values of %i bytes)',
  (bytes) => {
    const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
    const count = 2_000_000 / bytes;
    const write = (from: number, to: number): void => {
      for (let i = from; i < to; i++) put(state, `key-${i}`, 'v'.repeat(bytes), 0);
    };
    write(0, count);
    const frozen = state.table.freeze();
    expect(frozen.garbageShare).toBe(0);
    write(0, count * 0.05);
    expect(frozen.garbageShare).toBeCloseTo(0.05, 2);
    write(count * 0.05, count * 0.2);
    expect(frozen.garbageShare).toBeCloseTo(0.2, 2);
    frozen.release();
    const next = state.table.freeze();
    expect(next.garbageShare).toBe(0);
    next.release();
  },
);

test('items that are kept for a view, small and large, count as pinned until the view has read them', () => {
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const { table } = state;
  for (let i = 0; i < 2000; i++) put(state, `key-${i}`, 'v'.repeat(100));
  for (let i = 0; i < 300; i++) put(state, `large-${i}`, 'v'.repeat(10_000));
  expect(table.pinnedBytes).toBe(0);
  const frozen = table.freeze();
  const before = table.memoryBytes;
  expect(table.pinnedBytes).toBe(0);
  for (let i = 0; i < 2000; i++) put(state, `key-${i}`, 'w'.repeat(100));
  const small = table.pinnedBytes;
  expect(small).toBeGreaterThan(2000 * 100);
  for (let i = 0; i < 300; i++) remove(state, `large-${i}`);
  expect(table.pinnedBytes - small).toBeGreaterThan(300 * 10_000);
  expect(table.memoryBytes).toBeGreaterThan(before + 200_000);

  let last = table.pinnedBytes;
  const seen: string[] = [];
  while (take(frozen, 50, seen)) {
    expect(table.pinnedBytes).toBeLessThanOrEqual(last);
    last = table.pinnedBytes;
  }
  expect(seen).toHaveLength(2300);
  expect(table.pinnedBytes).toBe(0);
  expect(table.memoryBytes).toBeLessThan(1_000_000);
});

test('a view that is released early pins nothing any more, and another view is not affected', () => {
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const { table } = state;
  for (let i = 0; i < 3000; i++) put(state, `key-${i}`, 'v'.repeat(100));
  const first = table.freeze();
  const second = table.freeze();
  for (let i = 0; i < 3000; i++) put(state, `key-${i}`, 'w'.repeat(100));
  take(first, 1000, []);
  first.release();
  expect(table.pinnedBytes).toBeGreaterThan(200_000);
  const seen: string[] = [];
  take(second, 4000, seen);
  expect(seen).toHaveLength(3000);
  expect(table.pinnedBytes).toBe(0);
});

test('a flush keeps the items that a view has not read yet, and frees them as they are read', () => {
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const { table } = state;
  for (let i = 0; i < 5000; i++) put(state, `key-${i}`, 'v'.repeat(100));
  const full = table.memoryBytes;
  const frozen = table.freeze();
  state.clear();
  expect(table.pinnedBytes).toBeGreaterThan(5000 * 100);
  expect(table.memoryBytes).toBeGreaterThanOrEqual(table.pinnedBytes);
  const seen: string[] = [];
  take(frozen, 4000, seen);
  expect(table.pinnedBytes).toBeLessThan(full / 2);
  take(frozen, 2000, seen);
  expect(seen).toHaveLength(5000);
  expect(table.pinnedBytes).toBe(0);
});

test("a second flush frees its items although a view of the first one's is still open", () => {
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const { table } = state;
  put(state, 'first', 'v');
  const frozen = table.freeze();
  state.clear();
  const { pinnedBytes } = table;
  put(state, 'second', 'v');
  state.clear();
  while (SHARED_ARENAS.reclaimFreed());
  expect(table.pinnedBytes).toBe(pinnedBytes);
  take(frozen, 2, []);
});

test('a view of a closed table ends early, and reports that', () => {
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const { table } = state;
  for (let i = 0; i < 1000; i++) put(state, `key-${i}`, 'v'.repeat(100));
  const frozen = table.freeze();
  const seen: string[] = [];
  take(frozen, 10, seen);
  expect(frozen.isCutOff).toBe(false);
  table.close();
  expect([frozen.isCutOff, take(frozen, 10, seen), seen.length]).toEqual([true, false, 10]);
  expect([table.itemCount, table.pinnedBytes]).toEqual([0, 0]);
});

test('a view keeps an overwritten large value only until it has read it', () => {
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const write = (key: number, letter: string): void => put(state, `${key}`, letter.repeat(19_999));
  for (let key = 0; key < 4; key++) write(key, 'a');
  const frozen = state.table.freeze();
  const seen: string[] = [];
  take(frozen, 2, seen);
  for (let key = 0; key < 4; key++) write(key, 'b');
  for (const keptCount of [3, 2, 1, 0]) {
    expect(state.table.pinnedBytes).toBe(keptCount * 20_000);
    take(frozen, 1, seen);
  }
  expect(seen.map((item) => item.slice(0, 3))).toEqual(['0=a', '1=a', '2=a', '3=a']);
});
