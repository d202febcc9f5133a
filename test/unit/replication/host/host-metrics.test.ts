/** The metrics of sessions, which are read from the shards at scrape time. */
import { expect, test } from 'vitest';
import { ByteWriter, type Counter, MetricsRegistry } from '../../../../src/foundation/base/index.js';
import type { ShardReplica } from '../../../../src/replication/shard-replica/index.js';
import { createHostMetrics } from '../../../../src/replication/host/host-metrics.js';
import { ConnectionTag } from '../../../../src/shard/protocol/index.js';
import { incrCommand, RecordingSink } from '../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';
import { chunksOf, cmd, KvDriver } from '../../shard/kv/kv-driver.js';

/** Collects the metrics one family at a time, as a scrape does. */
function scraped(registry: MetricsRegistry, wanted: string): number {
  let value = NaN;
  for (const { name, cells, read } of registry.list()) {
    const rows = read?.();
    if (name === wanted) value = rows?.[0]?.value ?? (cells[0]?.cell as Counter).value;
  }
  return value;
}

function leaderWithMetrics(): { t: ReplicaUnderTest; registry: MetricsRegistry } {
  const t = new ReplicaUnderTest().lead();
  const registry = new MetricsRegistry();
  const replicas = new Map<number, ShardReplica>([[1, t.replica]]);
  const { clock, store } = t.host;
  createHostMetrics({
    metrics: registry,
    replicas,
    shards: replicas,
    clock,
    store,
    clusterClock: { rows: () => [], isAgreed: true, aheadOfOwnMs: 0 },
    clockWatch: { lacksAgreement: false },
  });
  return { t, registry };
}

test('session duplicates are counted once, even after a checkpoint replaced the state', () => {
  const { t, registry } = leaderWithMetrics();
  const sink = new RecordingSink();
  const session = { grantedMs: t.host.clock.wallMs(), owner: 5 };
  const increment = (sequence: number): void => {
    const command = cmd.inSession(incrCommand('n'), { ...session, sequence });
    t.replica.submitWrite(command, 0, command.length, sink, sequence);
    t.settle();
  };
  for (const sequence of [1, 2, 1, 1, 3, 2]) increment(sequence);
  expect(sink.take()).toEqual(['1: 1', '2: 2', '1: 1', '1: 1', '3: 3', '2: 2']);
  expect(scraped(registry, 'session_duplicates_total')).toBe(3);
  expect(scraped(registry, 'session_duplicates_total')).toBe(3);

  const loader = t.kv.loader();
  for (const chunk of chunksOf(new KvDriver().kv)) loader.push(chunk);
  loader.finish();
  expect(scraped(registry, 'session_duplicates_total')).toBe(3);
  for (const sequence of [4, 4, 4]) increment(sequence);
  expect(sink.take()).toEqual(['4: 1', '4: 1', '4: 1']);
  expect(scraped(registry, 'session_duplicates_total')).toBe(5);
});

test('stored replies are counted until their connection acknowledges them', () => {
  const { t, registry } = leaderWithMetrics();
  const session = { session: 1, grantedMs: t.host.clock.wallMs(), attempt: 1 };
  const increment = (sequence: number, lowestPending: number): void => {
    const [w, command] = [new ByteWriter(), incrCommand('n')];
    const tag = Object.assign(new ConnectionTag(), session, { sequence, lowestPending });
    tag.appendRequest(w, command, 0, command.length);
    t.replica.submitWrite(w.buffer, 0, w.length, new RecordingSink(), sequence);
    t.settle();
  };
  expect(scraped(registry, 'session_resumable_replies')).toBe(0);
  for (const sequence of [1, 2, 3]) increment(sequence, 1);
  expect(scraped(registry, 'session_resumable_replies')).toBe(3);
  increment(4, 4);
  expect(scraped(registry, 'session_resumable_replies')).toBe(1);
});
