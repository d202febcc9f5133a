import { expect, test } from 'vitest';

import type { Kv } from '../../../../src/shard/kv/index.js';
import { sampleKeySizes, spreadOverSample } from '../../../../src/server/monitor/key-sizes.js';
import { chargeOf, type Item } from '../../../../src/shard/store/index.js';

const KEYS = 1_000_000;
const PAGE_KEYS = 50;
const SMALL_BYTES = KEYS * chargeOf(10, 100);

/** A shard whose scan finds only small keys, however much `otherBytes` it holds. */
function sampleBeside(otherBytes: number) {
  let visited = 0;
  const sweep = (cursor: number, into: Item, visit: () => void): number => {
    into.setKey(new Uint8Array(10), 0, 10);
    into.setValue(new Uint8Array(100), 0, 100);
    for (let i = 0; i < PAGE_KEYS; i++, visited++) visit();
    return cursor + 1;
  };
  const machine = {
    databaseStats: () => [{ database: 0, items: KEYS }],
    charge: SMALL_BYTES + otherBytes,
    visitHuge: () => undefined,
    sweep,
  } as unknown as Kv;
  return { sizes: sampleKeySizes(machine, 100, () => 'small', 1000), visited };
}

const memoryOf = (keys: { memoryBytes: number }[]): number =>
  keys.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);

test('the search for large keys is bounded, and what it misses is given to no key', () => {
  const { sizes, visited } = sampleBeside(500e6);
  expect(visited).toBe(1000);
  expect(memoryOf(sizes.sampled)).toBeCloseTo(SMALL_BYTES);
  expect(sizes.unexplainedBytes).toBeCloseTo(500e6);
  expect(memoryOf(spreadOverSample(sizes))).toBeCloseTo(SMALL_BYTES + 500e6);
});

test('there is no search if the sample explains the memory', () => {
  expect(sampleBeside(0)).toMatchObject({ sizes: { unexplainedBytes: 0 }, visited: 100 });
});
