/** The paused requests of all shards together stay near a node's room for one (docs/design/data.md#the-work-budget). */
import { expect, test } from 'vitest';
import { LargeRequestSlot, type Machine } from '../../../../src/replication/group/index.js';

const MIB = 1024 * 1024;

/** Runs one request on each shard, until it has `MIB` less than the room. Returns the most memory that they held together. */
function peakBytes(roomBytes: number, shardCount: number, sliceBytes: number): number {
  const slot = new LargeRequestSlot();
  const shards = Array.from({ length: shardCount }, () => ({ requestMemoryBytes: 0 }));
  slot.roomBytes = roomBytes;
  slot.machines = () => shards as Machine[];
  const running = new Set(shards);
  let peak = 0;
  for (let turn = 0; running.size > 0; turn++) {
    expect(turn).toBeLessThan((shardCount * roomBytes) / sliceBytes);
    for (const shard of running) {
      if (!slot.mayContinue(shard as Machine)) continue;
      shard.requestMemoryBytes += sliceBytes;
      slot.onPause();
      peak = Math.max(
        peak,
        shards.reduce((sum, one) => sum + one.requestMemoryBytes, 0),
      );
      if (shard.requestMemoryBytes < roomBytes - MIB) continue;
      shard.requestMemoryBytes = 0;
      running.delete(shard);
    }
  }
  return peak;
}

test.each([
  [32, 4],
  [32, 64],
  [256, 64],
])('with %i MiB of room, large requests on %i shards all finish, and share that room', (mib, shardCount) => {
  expect(peakBytes(mib * MIB, shardCount, MIB)).toBeLessThanOrEqual((1.25 * mib + 1) * MIB);
});
