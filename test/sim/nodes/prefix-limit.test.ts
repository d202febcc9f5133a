/** A prefix's limit holds through slot migrations (docs/design/memory.md#prefix-limits). */
import { expect, test } from 'vitest';
import { whatIsAwake } from '../checks/converge.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const KEYS_MAX = 200;
/** A key and its value take 1 KiB. */
const set = (key: string): string[] => ['SET', key, 'v'.repeat(1024 - 16 - key.length)];

test.each(['{a}', '{b}'])(
  'splits add no room for a prefix that is full of keys with the tag %s, and deletes free all of it',
  (tag) => {
    const world = new ReshardingWorld(1, 1);
    world.set('rule:t:*', `max-memory=${KEYS_MAX}kb`);
    world.run(2000);
    let next = 0;
    const fill = (prefix: string): string[] => {
      const keys = Array.from({ length: 2 * KEYS_MAX }, () => `${prefix}${next++}`);
      const replies = world.ask(...keys.map(set));
      return keys.filter((_, i) => replies[i]?.includes('OK'));
    };
    const tagged = fill(`t:${tag}`);
    expect(tagged).toHaveLength(KEYS_MAX);
    for (const shard of [1, 1, 2]) {
      world.split(shard);
      expect(fill('t:')).toEqual([]);
      world.run(5000);
      expect(fill('t:')).toEqual([]);
    }
    world.cluster.crash(world.leaderOf(0), 'kill');
    world.run(10_000);
    expect(fill('t:')).toEqual([]);
    expect(world.number('DEL', ...tagged)).toBe(KEYS_MAX);
    world.run(5000);
    expect(fill('t:')).toHaveLength(KEYS_MAX);
  },
);

test.each([
  ['quorum', 3],
  ['lease', 3],
  ['quorum', 7],
  ['lease', 7],
])('idle shards quiesce while one withholds bytes, with %s reads and %i nodes', (reads, nodes) => {
  const world = new ReshardingWorld(1, 1, undefined, { nodes });
  world.set('reads', reads);
  world.set('rebalance', 'manual');
  world.set('rule:t:*', `max-memory=${KEYS_MAX}kb`);
  world.run(2000);
  world.ask(...Array.from({ length: KEYS_MAX }, (_, i) => set(`t:{a}${i}`)));
  world.split(1);
  world.run(20_000);
  if (nodes > 3) {
    // The coordinator's reads have to be forwarded.
    const others = world.state.nodes.map(({ id }) => id).filter((id) => id !== world.leaderOf(0).nodeId);
    for (const shard of [1, 2]) world.moveShard(shard, others.slice(0, 3));
    world.run(30_000);
  }
  for (let i = 0; i < 20; i++) {
    expect(whatIsAwake(world.cluster)).toBe(null);
    world.run(250);
  }
});
