import { expect, test } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { BLOCK_BYTES, blockAt } from '../../../../src/foundation/base/compression/index.js';
import { PlainBlocks } from '../../../../src/shard/store/table/plain-blocks.js';
import { compressedOf, pageOf } from '../../../support/compressed-strings.js';

function blockOf(prng: Prng, length: number) {
  const plain = pageOf(prng, length);
  return { plain, stored: blockAt(compressedOf(plain)!, 0, 0) };
}

test('every read gives its own block, while the ring wraps and ids repeat', () => {
  const prng = new Prng(3);
  const cache = Object.assign(new PlainBlocks(), { bytesMax: 300_000 });
  const blocks = Array.from({ length: 40 }, () =>
    blockOf(prng, 300 + prng.below(prng.pick([900, BLOCK_BYTES - 300]))),
  );
  for (let round = 0; round < 5000; round++) {
    const index = prng.below(prng.pick([4, blocks.length]));
    const { plain, stored } = blocks[index]!;
    expect(cache.plainOf(index % 30, stored, plain.length)).toEqual(plain);
    if (prng.chance(0.3)) cache.onPoll();
  }
  expect(cache.missCount).toBeGreaterThan(500);
  expect(cache.missCount).toBeLessThan(4000);
});

test('a block is decompressed once, and zeroed after ten seconds', () => {
  const cache = new PlainBlocks();
  const { plain, stored } = blockOf(new Prng(4), 5000);
  const { buffer } = cache.plainOf(1, stored, plain.length);
  for (let poll = 0; poll < 40; poll++) {
    expect(cache.plainOf(1, stored, plain.length)).toEqual(plain);
    cache.onPoll();
  }
  expect(cache.missCount).toBe(1);
  expect(new Uint8Array(buffer).every((byte) => byte === 0)).toBe(true);
});
