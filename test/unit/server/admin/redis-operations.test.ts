/** What LASTSAVE and INFO say about a BGSAVE. */
import { expect, it } from 'vitest';
import { RedisOperations, type RedisOperationsDeps } from '../../../../src/server/admin/redis-operations.js';
import { EMPTY_SHARD_MAP } from '../../../../src/foundation/topology/index.js';
import { FakeBuses } from '../api/resp/fake-bus.js';
import { ManualTime } from '../api/resp/resp-harness.js';

it.each([
  ['done', 2000, false],
  ['rejected', 0, true],
])(
  'the time of the last save waits for the last shard, whose checkpoint is %s',
  (kind, laterMs, hasFailed) => {
    const time = new ManualTime();
    const replies: ((outcome: { kind: string }) => void)[] = [];
    const replicas = [1, 2].map((group) => ({
      group,
      kv: { bytes: 0, memoryBytes: 0, databaseStats: () => [], figures: () => ({ savedBytes: 0 }) },
      raft: {},
      checkpoints: { written: 0, pointers: [], request: (reply: (typeof replies)[0]) => replies.push(reply) },
    }));
    const operations = new RedisOperations({
      host: { all: () => replicas, shards: () => replicas, loading: { progress: () => null } },
      view: { state: {}, map: EMPTY_SHARD_MAP },
      memory: { ownLimits: {}, clusterSettings: {} },
      metrics: { sum: () => 0 },
      settings: {},
      bus: new FakeBuses().bus(1).withTimers(time),
      clock: time,
      readProcess: () => ({}),
      isLoading: () => false,
    } as unknown as RedisOperationsDeps);
    const startMs = time.wallMs();
    operations.writeCheckpoints(() => undefined);
    const seen = replicas.map(({ checkpoints }, i) => {
      time.advance(1000);
      checkpoints.written++;
      replies[i]?.({ kind: i === 0 ? 'done' : kind });
      operations.poll(time.monoMs());
      const facts = operations.facts().checkpoints;
      return [facts.lastAtMs - startMs, facts.hasFailed];
    });
    expect(seen).toEqual([
      [0, false],
      [laterMs, hasFailed],
    ]);
  },
);
