/**
 * The connection between two nodes is broken, and everybody else hears both: their clients reach every shard all the same, by
 * way of a third node (docs/decisions/0023-around-a-broken-connection.md).
 */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';
import { keysOf } from '../clients/shard-keys.js';

const SHARDS = 6;
/** Links lost with commands in flight, a second until they are gone around, and what nodes do at their own pace. */
const PAUSE_MS_MAX = 2_000;
/**
 * A connection that breaks without a word is given up after this long. Commands on it would else outlive their deadlines in the half
 * of all runs in which the break is silent, and their outcomes would rightly be unknown.
 */
const NOTICED_MS = 1_000;

test('clients of two nodes without a link write to each shard, in order, while it is broken and after it is back', () => {
  const world = new PlainWorld(SHARDS, 91, { nodes: 3, network: { idleMs: NOTICED_MS } });
  for (let shard = 1; shard <= SHARDS; shard++)
    for (const [place, key] of keysOf(shard, SHARDS, 3).entries()) world.writeTo(place, key);
  world.run(2_000);
  const answered = (): number[] => world.writers.map(({ answers }) => answers.length);

  for (const change of [() => world.network.cut(1, 2), () => world.network.heal()]) {
    change();
    world.run(PAUSE_MS_MAX);
    const before = answered();
    world.run(5_000);
    const made = answered().map((count, i) => count - (before[i] ?? 0));
    expect(Math.min(...made)).toBeGreaterThan(100);
  }
  world.checkWriters();
  expect(Math.max(...world.writers.map(({ worstMs }) => worstMs))).toBeLessThan(PAUSE_MS_MAX);
});
