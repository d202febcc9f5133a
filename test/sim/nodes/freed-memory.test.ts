/** A node zeroes freed memory even if none of its shards has requests or ticks. */
import { expect, test } from 'vitest';
import { SHARED_ARENAS } from '../../../src/shard/store/table/arenas.js';
import { LargeBuffer } from '../../../src/shard/store/table/large-buffers.js';
import { moveAllTables } from '../../support/table-memory.js';
import { PlainWorld } from '../worlds/plain-world.js';

test('a node whose shards are quiesced still zeroes freed memory, and gives it back', () => {
  // The worker's earlier files leave gaps, and arenas that wait for a pin which will never be released.
  moveAllTables();
  const world = new PlainWorld(1, 1);
  world.run(20_000);
  const length = 20 << 20;
  const buffer = new LargeBuffer(length);
  buffer.write(0, new Uint8Array(length).fill(1), 0, length);
  const { bytes, start } = buffer;
  buffer.free();
  world.run(600);
  expect([bytes[start], bytes[start + length - 1]]).toEqual([0, 0]);
  world.run(10_000);
  const { activeBytes, allocatedBytes } = SHARED_ARENAS.figures;
  expect(activeBytes - allocatedBytes).toBeLessThan(length / 4);
});
