/**
 * What writers observe during a leadership transfer, on whichever node they are connected to. Uses complete nodes in
 * simulated time.
 */
import { expect, test } from 'vitest';
import { slotOfKey } from '../../../src/foundation/base/index.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { PlainWorld } from '../worlds/plain-world.js';

const SHARDS = 4;
const GROUP = 1;
const TRANSFERS = 8;
const BETWEEN_MS = 100;
/** Time for leaders to reach their preferred nodes. */
const BALANCED_MS = 1_500;

/** Returns keys in the group whose leadership is transferred. */
function keysOf(count: number): string[] {
  const last = Math.floor(16384 / SHARDS);
  const keys: string[] = [];
  for (let i = 0; keys.length < count; i++) {
    const key = `k${i}`;
    if (slotOfKey(Buffer.from(key)) < last) keys.push(key);
  }
  return keys;
}

test('as leadership rotates through the nodes, no write is rejected, applied twice or delayed for long', () => {
  const world = new PlainWorld(SHARDS, 20, { network: { delayMs: [0.1, 0.3] } });
  const { cluster } = world;
  world.run(BALANCED_MS);
  const keys = keysOf(6);
  const counters = keys.map(
    (key, i) => new IncrementingWriter(world, cluster.addresses[i % cluster.addresses.length] ?? '', key),
  );
  world.run(BETWEEN_MS);
  const pauses: number[] = [];
  const worst = (): number => Math.max(...counters.map((counter) => counter.worstMs));
  for (let i = 0; i < TRANSFERS; i++) {
    const from = world.leaderOf(GROUP);
    const to = cluster.machines[(from.index + 1 + (i % 2)) % cluster.machines.length];
    if (to === undefined) throw new Error('no machine');
    for (const counter of counters) counter.worstMs = 0;
    cluster.transfer(from, GROUP, to.nodeId);
    world.run(BETWEEN_MS);
    expect(cluster.leaders(GROUP)).toEqual([to]);
    pauses.push(worst());
  }
  // Catch-up, the transfer order, the votes and the first entry take six messages and three fsyncs in sequence (at most
  // 1.8 and 3.3 ms here), followed by the command itself. If commands weren't held back and routing waited for a timer,
  // the pause would be 30 ms.
  expect(Math.max(...pauses)).toBeLessThan(10);
  for (const { replies, errors } of counters) {
    expect(errors).toEqual([]);
    expect(replies).toEqual(replies.map((_, i) => i + 1));
  }
  expect(counters.reduce((sum, counter) => sum + counter.replies.length, 0)).toBeGreaterThan(500);
});
