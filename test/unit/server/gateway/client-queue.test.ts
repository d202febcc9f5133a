import { expect, test } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { ClientQueue } from '../../../../src/server/gateway/index.js';

// Otherwise a local read would wait for its connection's commands on another shard.
test('a queue counts each shard’s requests exactly, even if shards map to the same counters', () => {
  const prng = new Prng(1);
  const shards = [-1, 0, 1, 31, 32, 33, 65, 1025];
  const queue = new ClientQueue();
  const pending: { shard: number; kind: string }[] = [];
  for (let step = 0; step < 2000; step++) {
    if (pending.length < prng.below(12)) {
      const [shard, kind] = [prng.pick(shards), prng.pick(['read', 'ordered', 'local'])];
      pending.push({ shard, kind });
      queue.add(shard, kind === 'ordered');
      if (kind === 'local') queue.countLocal(shard, 1);
    } else {
      for (const { shard, kind } of prng.shuffle(pending).splice(0, 1)) {
        queue.remove(shard, kind === 'ordered');
        if (kind === 'local') queue.countLocal(shard, -1);
      }
    }
    const countOf = (shard: number, ...kinds: string[]): number =>
      pending.filter((each) => each.shard === shard && kinds.includes(each.kind)).length;
    expect(
      shards.map((shard) => [queue.readsOf(shard), queue.orderedOf(shard), queue.localOf(shard)]),
    ).toEqual(
      shards.map((shard) => [
        countOf(shard, 'read', 'local'),
        countOf(shard, 'ordered'),
        countOf(shard, 'local'),
      ]),
    );
  }
});
