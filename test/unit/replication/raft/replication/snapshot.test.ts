import { expect, test } from 'vitest';
import { encodeUtf8 } from '../../../../../src/foundation/base/index.js';
import type { Raft, SnapshotMeta } from '../../../../../src/replication/raft/index.js';
import {
  acknowledge,
  makeConfiguration,
  makeEntries,
  makeFollower,
  makeLeader,
  makeMessage,
  sent,
  settle,
} from '../../../../support/raft/builders.js';
import { RaftCluster } from '../../../../support/raft/cluster.js';

const IDS = [1, 2, 3];

function makeSnapshot(index: number, term: number, voters = IDS): SnapshotMeta {
  return { index, term, configuration: makeConfiguration(voters, { version: 2 }) };
}

/** A leader whose log starts after index 5, with replica 2 waiting for a snapshot. */
function makeStreaming(): Raft {
  const raft = makeLeader(IDS, makeEntries([1, 1, 1, 1, 1]));
  acknowledge(raft, 3);
  const log = makeEntries([1, 1, 1, 1, 1]);
  for (const ready of settle(raft)) {
    for (const { id, lo, hi } of ready.fetches) raft.onFetched(id, log.slice(lo - 1, hi - 1));
  }
  settle(raft);
  raft.onCompacted(5);
  raft.step(makeMessage('append_response', { term: 2, index: 5, reject: true, hintIndex: 0, hintTerm: 0 }));
  expect(settle(raft).flatMap((ready) => ready.snapshotsWanted)).toEqual([2]);
  return raft;
}

function stateOf(raft: Raft): unknown {
  const { state, match, next } = raft.status().followers[0] ?? {};
  return [state, match, next];
}

test('log replication resumes once a complete snapshot is acknowledged', () => {
  const raft = makeStreaming();
  raft.onSnapshotSent(2, 6, true);
  expect(stateOf(raft)).toEqual(['probe', 0, 7]);
  raft.propose(encodeUtf8('x'));
  expect(sent(raft).filter((message) => message.to === 2)).toEqual([]);
  acknowledge(raft, 2, 6);
  expect(stateOf(raft)).toEqual(['replicate', 6, 7]);
  expect(sent(raft)).toMatchObject([{ to: 2, prevIndex: 6, entries: [{ index: 7 }] }]);
});

test('an acknowledgement may come before the stream’s end is known', () => {
  const raft = makeStreaming();
  acknowledge(raft, 2, 6);
  settle(raft);
  raft.onSnapshotSent(2, 6, true);
  expect(stateOf(raft)).toEqual(['replicate', 6, 7]);
});

test('while the receiver installs a snapshot, a rejected probe triggers another snapshot only after a timeout', () => {
  const raft = makeStreaming();
  raft.onSnapshotSent(2, 6, true);
  const reject = (): number[] => {
    raft.step(makeMessage('heartbeat_response', { term: 2 }));
    expect(sent(raft)).toMatchObject([{ type: 'append', to: 2, prevIndex: 6 }]);
    raft.step(makeMessage('append_response', { term: 2, index: 6, reject: true, hintIndex: 0, hintTerm: 0 }));
    return settle(raft).flatMap((ready) => ready.snapshotsWanted);
  };
  expect(reject()).toEqual([]);
  for (let i = 0; i < 10; i++) raft.tick(true);
  settle(raft);
  expect(reject()).toEqual([2]);
});

test('a failed snapshot stream is requested again after a heartbeat', () => {
  const raft = makeStreaming();
  raft.onSnapshotSent(2, 6, false);
  expect(raft.hasReady()).toBe(false);
  raft.step(makeMessage('heartbeat_response', { term: 2 }));
  expect(settle(raft).flatMap((ready) => ready.snapshotsWanted)).toEqual([2]);
});

test('an installed snapshot replaces log and applied state, and is acknowledged when it is durable', () => {
  const raft = makeFollower(IDS, makeEntries([1, 1]));
  raft.step(makeMessage('snapshot', { term: 3, snapshot: makeSnapshot(9, 2) }));
  const ready = raft.ready();
  expect(ready).toMatchObject({
    mustPersist: true,
    messages: [],
    snapshot: { index: 9 },
    hardState: { commit: 9 },
  });
  expect(ready.messagesAfterPersist).toMatchObject([{ type: 'append_response', index: 9, reject: false }]);
  const { firstIndex, lastIndex, commit, applied, configuration } = raft.status();
  expect([firstIndex, lastIndex, commit, applied, configuration.version]).toEqual([10, 9, 9, 9, 2]);
  // The entries after the snapshot are applied once both they and the snapshot are durable.
  raft.step(
    makeMessage('append', { term: 3, prevIndex: 9, prevTerm: 2, entries: makeEntries([3], 10), commit: 10 }),
  );
  const next = raft.ready();
  expect(next.committed).toEqual([]);
  raft.onPersisted(ready.number);
  expect(raft.hasReady()).toBe(false);
  raft.onPersisted(next.number);
  expect(raft.ready().committed).toMatchObject([{ index: 10 }]);
});

test('handles two snapshots in quick succession, one at the end of the log, and one behind the pending one', () => {
  const raft = makeFollower(IDS, makeEntries([1, 1]));
  raft.step(makeMessage('snapshot', { term: 3, snapshot: makeSnapshot(9, 2) }));
  raft.step(makeMessage('snapshot', { term: 3, snapshot: makeSnapshot(12, 3) }));
  raft.step(makeMessage('snapshot', { term: 3, snapshot: makeSnapshot(9, 2) }));
  const ready = raft.ready();
  expect(ready.snapshot?.index).toBe(12);
  expect(
    ready.messagesAfterPersist.map((message) => message.type === 'append_response' && message.index),
  ).toEqual([9, 12, 12]);
  const same = makeFollower(IDS, makeEntries([1, 1]));
  same.step(makeMessage('snapshot', { snapshot: makeSnapshot(2, 1) }));
  expect(same.ready().snapshot).toBe(null);
  expect(same.status()).toMatchObject({ lastIndex: 2, commit: 2, firstIndex: 1 });
});

test('a write that was in flight when a snapshot replaced the log confirms only the committed part', () => {
  const raft = makeFollower();
  raft.step(makeMessage('append', { entries: makeEntries([1, 1, 1, 1, 1, 1, 1, 1, 1]), commit: 1 }));
  const before = raft.ready();
  raft.step(makeMessage('snapshot', { term: 3, snapshot: makeSnapshot(5, 2) }));
  const install = raft.ready();
  raft.onPersisted(before.number);
  expect(raft.status()).toMatchObject({ lastIndex: 5, persisted: 1 });
  raft.onPersisted(install.number);
  expect(raft.status().persisted).toBe(5);
});

test('a snapshot from before its sender joined is accepted once the sender is known as the leader', () => {
  const raft = makeFollower(IDS, makeEntries([1, 1]));
  const { version: configurationVersion } = raft.status().configuration;
  const configuration = makeConfiguration(IDS, { version: configurationVersion });
  const snapshot = { index: 9, term: 1, configuration };
  const message = makeMessage('snapshot', { from: 7, term: 2, configurationVersion, snapshot });
  expect(raft.step(message)).toBe('unknown_sender');
  raft.step(makeMessage('heartbeat', { from: 7, term: 2, configurationVersion: configurationVersion + 3 }));
  expect(raft.leader).toBe(7);
  expect(raft.step({ ...message, term: 1 })).toBe('unknown_sender');
  expect(raft.step(message)).toBe('taken');
  expect(raft.lastIndex).toBe(9);
});

test('an older snapshot is ignored, and acknowledged entries after it are kept', () => {
  const raft = makeFollower(
    IDS,
    makeEntries([1, 1, 1, 1]),
    {},
    { hardState: { term: 1, vote: 0, commit: 1 } },
  );
  raft.step(makeMessage('snapshot', { snapshot: makeSnapshot(3, 1) }));
  expect(raft.status()).toMatchObject({ firstIndex: 1, lastIndex: 4, commit: 3 });
  const ready = raft.ready();
  expect(ready.snapshot).toBe(null);
  expect(ready.messagesAfterPersist).toMatchObject([{ index: 3 }]);
});

test('a snapshot that conflicts with what is committed stops the replica', () => {
  const raft = makeFollower(IDS, makeEntries([1, 1]), {}, { hardState: { term: 1, vote: 0, commit: 2 } });
  const message = makeMessage('snapshot', { term: 3, snapshot: makeSnapshot(2, 3) });
  expect(() => raft.step(message)).toThrow('conflicts');
});

test('it does no harm if entries are reported as applied after a later snapshot was installed', () => {
  const raft = makeFollower(IDS, [], {});
  raft.step(makeMessage('append', { entries: makeEntries([1, 1]), commit: 2 }));
  raft.onPersisted(raft.ready().number);
  expect(raft.ready().committed.length).toBe(2);
  raft.step(makeMessage('snapshot', { snapshot: makeSnapshot(9, 1) }));
  raft.onApplied(2);
  expect(raft.status().applied).toBe(9);
});

test('a follower that needs compacted entries catches up from a snapshot and the log while writes continue', () => {
  const cluster = new RaftCluster(makeConfiguration(IDS));
  cluster.raft(1).campaign();
  cluster.settle();
  cluster.isolate(3);
  for (let i = 0; i < 20; i++) {
    cluster.raft(1).propose(encodeUtf8(`v${i}`));
    cluster.settle();
  }
  cluster.compact(1, 15);
  cluster.heal();
  cluster.run(4);
  expect(cluster.at(1).snapshotsWanted).toEqual([3]);
  const message = cluster.snapshotMessage(1, 3);
  cluster.raft(1).propose(encodeUtf8('during'));
  cluster.settle();
  cluster.deliver(message);
  cluster.raft(1).onSnapshotSent(3, 21, true);
  cluster.settle();
  expect(cluster.at(3).applied.length).toBe(22);
});
