/** The progress of a load, and which shards wait for it (docs/design/storage.md#restarts). */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { LocalLoading } from '../../../../src/replication/host/local-loading.js';
import { LoadingNodes, type LoadingNodesDeps } from '../../../../src/server/node/loading-nodes.js';

function makeClock() {
  const clock = { nowMs: 0, monoMs: () => clock.nowMs };
  return clock;
}

function makeReplica(group: number, appliedIndex: number, commit: number) {
  return { group, appliedIndex, raft: { commit }, halt: null, suspect: null as string | null };
}

test('progress covers checkpoints and the log, and estimates the files that are not open yet', () => {
  const clock = makeClock();
  const loading = new LocalLoading(clock);
  loading.expect(1, true, 200);
  loading.expect(2, true, 0);
  expect(loading.progress()).toEqual({ loadedBytes: 0, totalBytes: 200, leftSeconds: 0 });
  clock.nowMs = 1000;
  loading.onRead(1, 100, 400);
  expect(loading.progress()).toEqual({ loadedBytes: 100, totalBytes: 1000, leftSeconds: 9 });
  const replica = makeReplica(1, 10, 20);
  loading.onStarted(replica);
  loading.onRead(2, 0, 600);
  loading.onStarted(makeReplica(2, 5, 5));
  replica.appliedIndex = 15;
  expect(loading.progress()).toEqual({ loadedBytes: 1100, totalBytes: 1200, leftSeconds: 1 });
  // Entries that are committed after the start are not part of the replay.
  replica.raft.commit = 99;
  replica.appliedIndex = 20;
  expect([loading.progress(), loading.postponesCheckpoints]).toEqual([null, false]);
});

test('a replay postpones checkpoints for at most a minute, and not at all once its replica has stopped', () => {
  const clock = makeClock();
  const loading = new LocalLoading(clock);
  const replica = makeReplica(1, 0, 20);
  loading.expect(1, false, 200);
  loading.onStarted(replica);
  clock.nowMs = 59_999;
  expect(loading.postponesCheckpoints).toBe(true);
  clock.nowMs = 60_000;
  expect(loading.postponesCheckpoints).toBe(false);
  clock.nowMs = 0;
  replica.suspect = 'a log record is corrupt';
  expect([loading.progress(), loading.postponesCheckpoints]).toEqual([null, false]);
});

test('a shard waits for a node only if the loading nodes are needed for a majority, and would make one', () => {
  const clock = makeClock();
  const sent: Uint8Array[] = [];
  let alive = [1, 2];
  const create = (nodeId: number, progress: object | null): LoadingNodes =>
    new LoadingNodes({
      nodeId,
      clock,
      host: { replica: () => null, loading: { progress: () => progress, sinceMs: 0 } },
      view: { state: { nodes: [] }, replicasOf: () => [1, 2, 3].map((node) => ({ node, isLearner: false })) },
      served: { leaderless: () => [] },
      liveness: { isAlive: (node: number) => alive.includes(node) },
      bus: {
        listen: () => undefined,
        linked: () => [4],
        send: (...call: Uint8Array[]) => sent.push(call[2] as Uint8Array),
      },
      isReading: () => false,
    } as unknown as LoadingNodesDeps);
  create(3, { loadedBytes: 500, totalBytes: 2000, leftSeconds: 3 }).poll(250);
  const message = sent[0] as Uint8Array;
  expect({ nodeLoading: message.toHex() }).toEqual(
    JSON.parse(readFileSync('test/golden/bus-loading-v1.json', 'utf8')),
  );
  const other = create(4, null);
  other.onMessage(3, 0, message, 0, message.length);
  expect(other.whyWaiting(1)).toBeNull();
  alive = [];
  expect(other.whyWaiting(1)).toBeNull();
  alive = [1];
  expect(other.whyWaiting(1)).toBe('node 3 is loading its data (25%, about 3 s left)');
  other.poll(2500);
  expect(other.whyWaiting(1)).toBeNull();
});
