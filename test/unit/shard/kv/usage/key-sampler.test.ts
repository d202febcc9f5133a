/** The key sampler under heavy load: how few samples it takes, and how accurate its estimates are. */
import { expect, it, vi } from 'vitest';
import { decodeUtf8, encodeUtf8, NO_PLACEMENTS, Prng } from '../../../../../src/foundation/base/index.js';
import { Item } from '../../../../../src/shard/store/index.js';
import { KeySampler } from '../../../../../src/shard/kv/index.js';

const ROUND_MS = 250;
const found = new Item();

function read(sampler: KeySampler, key: Uint8Array): void {
  const state = { placements: NO_PLACEMENTS, database: 0, lookupHash: 1, found };
  sampler.onLookup(
    {
      command: { name: 'get', keyBytes: key, keyStart: 0, keyEnd: key.length },
      request: { nowMs: 0, isWrite: false, isUncounted: false },
      state,
    },
    true,
  );
}

it('finds a key with 2 % of the load among many, from a bounded number of samples', () => {
  const sampler = new KeySampler();
  const samples = vi.spyOn(sampler.slotLoad, 'add');
  const prng = new Prng(1);
  const keys = Array.from({ length: 20_000 }, (_, i) => encodeUtf8(`${i}:cold`));
  const hot = encodeUtf8('hot');
  const [rounds, perRound] = [120, 5000];
  for (let round = 0; round < rounds; round++) {
    sampler.advance(round * ROUND_MS, keys.length, 0);
    // The key appears in a fixed pattern, which sampling at fixed intervals would hit always or never.
    for (let i = 0; i < perRound; i++)
      read(sampler, i % 50 === 0 ? hot : (keys[prng.below(keys.length)] as Uint8Array));
  }
  const top = sampler.hotKeys.top(10);
  expect(samples.mock.calls.length).toBeLessThan(80 * rounds);
  expect(top.reads / (rounds * perRound)).toBeCloseTo(1, 1);
  expect(decodeUtf8(top.keys[0]?.key ?? new Uint8Array())).toBe('hot');
  expect((top.keys[0]?.reads ?? 0) / top.reads).toBeCloseTo(0.02, 2);
  expect(top.keys[1]?.reads ?? 0).toBeLessThan(top.reads / 1000);
  expect(sampler.prefixes.all().length).toBeLessThanOrEqual(257);
});

it('keeps only the start of a long key, and discards future data when the clock is set back', () => {
  const sampler = new KeySampler();
  sampler.advance(100_000, 0, 0);
  read(sampler, new Uint8Array(65_535));
  expect(sampler.hotKeys.top(1).keys).toMatchObject([
    { key: new Uint8Array(256), keyBytes: 65_535, reads: 1 },
  ]);
  sampler.advance(50_000, 0, 0);
  expect([sampler.hotKeys.top(1).keys, sampler.slotLoad.since(0)]).toEqual([[], []]);
});

it('reports a key with any bytes unchanged', () => {
  const sampler = new KeySampler();
  const key = Uint8Array.of(0, 32, 49, 32, 128, 255);
  read(sampler, key);
  expect(sampler.hotKeys.top(1).keys).toMatchObject([{ key, keyBytes: 6 }]);
});
