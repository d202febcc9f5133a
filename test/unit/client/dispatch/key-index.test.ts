/** The index finds every superseded write on a key, and none on other keys. */
import { describe, expect, it } from 'vitest';
import { encodeUtf8, Prng } from '../../../../src/foundation/base/index.js';
import { KeyIndex } from '../../../../src/client/dispatch/key-index.js';

interface Operation {
  readonly key: string;
  readonly isWrite: boolean;
}

/** Adds the first `count` operations. */
function indexOf(operations: readonly Operation[], count = operations.length): KeyIndex {
  const index = new KeyIndex(
    {
      keysOf: (slot) => [encodeUtf8(operations[slot]?.key ?? '')],
      isWrite: (slot) => operations[slot]?.isWrite === true,
    },
    1,
  );
  index.grow(operations.length);
  for (let slot = 0; slot < count; slot++) index.add(slot);
  return index;
}

it('no key is read while operations are answered in order', () => {
  const index = new KeyIndex(
    {
      keysOf: () => expect.unreachable(),
      isWrite: () => true,
    },
    3,
  );
  for (const slot of [0, 1, 2]) index.add(slot);
  for (const slot of [0, 1, 2]) {
    expect(index.isSuperseded(slot)).toBe(false);
    index.remove(slot);
  }
});

it('finds the earlier writes of operations with several keys, while the index grows and empties', () => {
  const prng = new Prng(7);
  const keys = Array.from({ length: 6000 }, (_, i) => encodeUtf8(`k${i}`));
  const operations = Array.from({ length: 4000 }, () => ({
    keys: Array.from({ length: prng.below(4) }, () => prng.pick(keys)),
    isWrite: false,
  }));
  const at = (slot: number) => operations[slot] as (typeof operations)[number];
  const index = new KeyIndex({ keysOf: (slot) => at(slot).keys, isWrite: (slot) => at(slot).isWrite }, 4000);
  const writeCounts = new Map<Uint8Array, number>();
  const countWrite = (slot: number, change: number): void => {
    if (!at(slot).isWrite) return;
    for (const key of at(slot).keys) writeCounts.set(key, (writeCounts.get(key) ?? 0) + change);
  };
  for (let round = 0; round < 2; round++) {
    const pending: number[] = [];
    const removeOne = (): void => {
      const [slot = 0] = pending.splice(prng.below(pending.length), 1);
      countWrite(slot, -1);
      index.remove(slot);
    };
    for (const [slot, operation] of operations.entries()) {
      operation.isWrite = prng.chance(0.5);
      index.add(slot);
      if (!operation.isWrite)
        expect(index.followsWrite(slot)).toBe(operation.keys.some((key) => (writeCounts.get(key) ?? 0) > 0));
      countWrite(slot, 1);
      pending.push(slot);
      if (prng.chance(0.4)) removeOne();
    }
    while (pending.length > 0) removeOne();
  }
});

describe('an answered operation', () => {
  it('overtakes only the earlier writes on its key', () => {
    const index = indexOf([
      { key: 'a', isWrite: true },
      { key: 'b', isWrite: true },
      { key: 'a', isWrite: false },
      { key: 'a', isWrite: true },
      { key: 'a', isWrite: true },
    ]);
    index.markEarlier(3);
    expect([0, 1, 2, 3, 4].map((slot) => index.isSuperseded(slot))).toEqual([
      true,
      false,
      false,
      false,
      false,
    ]);
  });

  it('overtakes no write on another key, however many there are', () => {
    const operations = Array.from({ length: 100_000 }, (_, i) => ({ key: `counter:${i}`, isWrite: true }));
    const index = indexOf(operations);
    for (let slot = operations.length - 1; slot >= 1000; slot--) {
      index.markEarlier(slot);
      index.remove(slot);
    }
    for (let slot = 0; slot < 1000; slot++) if (index.isSuperseded(slot)) throw new Error(`${slot} is`);
  });

  it('gives the same result as a linear search', () => {
    const prng = new Prng(5);
    for (let round = 0; round < 200; round++) {
      const operations = Array.from({ length: 40 }, () => ({
        key: `k${prng.below(4)}`,
        isWrite: prng.chance(0.7),
      }));
      let added = round % 2 === 0 ? operations.length : 1;
      const index = indexOf(operations, added);
      const left = new Set([...operations.keys()].slice(0, added));
      const expected = new Set<number>();
      for (let step = 0; step < 30; step++) {
        for (let more = 1 + prng.below(3); more > 0 && added < operations.length; more--) {
          index.add(added);
          left.add(added++);
        }
        const slot = prng.pick([...left]);
        if (round % 2 === 1 && prng.chance(0.3)) {
          // The operation is removed without a lookup, so its key may never be hashed.
          index.remove(slot);
          left.delete(slot);
          continue;
        }
        index.markEarlier(slot);
        for (const other of left) {
          const { key, isWrite } = operations[other] as Operation;
          if (other < slot && isWrite && key === operations[slot]?.key) expected.add(other);
        }
        index.remove(slot);
        left.delete(slot);
        const found = [...left].filter((other) => index.isSuperseded(other));
        expect(found).toEqual([...left].filter((other) => expected.has(other)));
      }
    }
  });
});
