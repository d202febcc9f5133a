/** A node zeroes freed memory even if none of its shards has requests or ticks. */
import { expect, test } from 'vitest';
import { freeBuffer } from '../../../src/store/table/freed-buffers.js';
import { PlainWorld } from '../worlds/plain-world.js';

test('a node whose shards are quiesced still zeroes freed memory', () => {
  const world = new PlainWorld(1, 1);
  world.run(20_000);
  const bytes = new Uint8Array(20 << 20).fill(1);
  freeBuffer(bytes);
  world.run(600);
  expect(bytes.at(-1)).toBe(0);
});
