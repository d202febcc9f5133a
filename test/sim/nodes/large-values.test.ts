/**
 * Large values on complete nodes are stored in pieces, sent to a replica that was down, and recovered after a power
 * loss.
 */
import { expect, test } from 'vitest';

import { LogDamage } from '../faults/log-damage.js';
import { CountingWorld } from '../worlds/counting-world.js';

const SHARD = 1;
const PIECE_KEY_BYTES = 18;
const VALUE = 'v'.repeat(3 * 1024 * 1024);

test('replicas agree on large values after one was down, and after all lost power', () => {
  const world = new CountingWorld(1, 28);
  const { cluster } = world;
  world.settle(() => true);
  const away = cluster.machines[2];
  if (away === undefined) throw new Error('no third machine');
  const agree = (): string | null => {
    const bytes = cluster.machines.map((machine) => world.gaugesOf(machine)[`cache_bytes ${SHARD}`]);
    const kvs = cluster.machines.flatMap(({ life }) => life?.kvs ?? []);
    if (bytes.some((each) => each !== 3 * (VALUE.length + 1) + 1))
      return `they have ${bytes.join(', ')} bytes`;
    return kvs.some((kv) => kv.isApplying) || new Set(kvs.map((kv) => kv.stateHash())).size > 1
      ? 'they differ'
      : null;
  };

  cluster.crash(away, 'kill');
  for (const key of ['a', 'b', 'c']) world.call('SET', key, VALUE);
  world.call('APPEND', 'c', '!');
  cluster.start(away);
  world.until('the third has caught up', 30_000, agree);
  const pieces = new LogDamage(away.disk).generations
    .flatMap((path) => away.disk.storeKeys(path))
    .filter((key) => key.length === PIECE_KEY_BYTES && key[7] === SHARD);
  expect(pieces).toHaveLength(3 * 13);

  for (const machine of cluster.machines) cluster.crash(machine, 'power');
  for (const machine of cluster.machines) cluster.start(machine);
  world.until('all have applied their logs again', 30_000, agree);
  expect(cluster.failure).toBeNull();
});
