/** Goal: a term has one leader with one log, even if a candidate loses power before any of its writes are durable. */
import { expect, test } from 'vitest';
import { encodeUtf8 } from '../../../../../src/foundation/base/index.js';
import type { Message } from '../../../../../src/replication/raft/index.js';
import {
  makeConfiguration,
  makeEntries,
  makeFollower,
  makeMessage,
  settle,
} from '../../../../support/raft/builders.js';
import { RaftCluster } from '../../../../support/raft/cluster.js';

const GUARDED = { preVote: true, checkQuorum: true };

/** Processes all Readys and delivers the messages that `passes` accepts until the cluster is idle. Drops the rest. */
function play(cluster: RaftCluster, passes: (message: Message) => boolean = () => true): void {
  for (let moved = true; moved;) {
    moved = false;
    for (const [id, replica] of cluster.replicas) {
      for (; replica.raft?.hasReady(); moved = true) cluster.take(id);
    }
    for (const message of cluster.network.splice(0)) {
      if (passes(message) && cluster.deliver(message)) moved = true;
    }
  }
}

test('a candidate with the votes of all others leads only once its own vote is durable', () => {
  const cluster = new RaftCluster(makeConfiguration([1, 2, 3]), () => GUARDED);
  cluster.at(1).slow = true;
  cluster.raft(1).campaign();
  play(cluster);
  expect([cluster.raft(1).role, cluster.raft(1).term]).toEqual(['candidate', 1]);
  cluster.persist(1);
  expect([cluster.raft(1).role, cluster.raft(1).term]).toEqual(['leader', 1]);
});

test('a candidate that loses power before its vote is durable does not lead the same term with two logs', () => {
  const cluster = new RaftCluster(makeConfiguration([1, 2, 3]), () => GUARDED);
  const isVote = ({ type }: Message): boolean => type === 'vote' || type === 'vote_response';
  cluster.at(1).slow = true;
  cluster.raft(1).campaign();
  play(cluster, isVote);
  cluster.cut(1, 3);
  cluster.raft(1).propose(encodeUtf8('X'));
  cluster.tick(1, 3);
  play(cluster);
  cluster.crash(1);
  cluster.heal();
  cluster.cut(1, 2);
  cluster.cut(2, 3);
  cluster.at(1).slow = false;
  cluster.at(1).start();
  cluster.raft(1).campaign();
  play(cluster);
  expect([cluster.raft(1).role, cluster.raft(1).term]).toEqual(['leader', 1]);
  cluster.raft(1).propose(encodeUtf8('Y'));
  play(cluster);
  expect(cluster.raft(1).commit).toBe(2);
  cluster.heal();
  cluster.run(10);
  for (const id of [2, 3]) expect(cluster.at(id).applied).toEqual(cluster.at(1).applied);
});

test('a vote granted for a longer log does not elect a candidate whose log was shortened by a power loss', () => {
  const cluster = new RaftCluster(makeConfiguration([1, 2, 3]));
  cluster.raft(3).campaign();
  cluster.settle();
  // Replicas 3 and 2 commit an entry. Replica 1 has it in memory, but not on disk.
  cluster.at(1).slow = true;
  cluster.raft(3).propose(encodeUtf8('X'));
  play(cluster);
  expect(cluster.raft(3).commit).toBe(2);
  cluster.isolate(3);
  cluster.raft(1).campaign();
  const late: Message[] = [];
  play(cluster, (message) => message.type === 'vote' || late.push(message) === 0);
  cluster.crash(1);
  cluster.at(1).slow = false;
  cluster.at(1).start();
  cluster.raft(1).campaign();
  // The responses to its first requests arrive now.
  for (const message of late) cluster.deliver(message);
  play(cluster, (message) => message.type !== 'vote');
  expect([cluster.raft(1).role, cluster.raft(1).lastIndex]).toEqual(['candidate', 1]);
});

test('vote requests are sent before the candidate’s own vote is durable, but not before the log that they describe', () => {
  const raft = makeFollower();
  raft.step(makeMessage('append', { entries: makeEntries([1]) }));
  settle(raft);
  raft.campaign();
  expect(raft.ready().messages.map(({ type }) => type)).toEqual(['vote', 'vote']);

  const behind = makeFollower();
  behind.step(makeMessage('append', { entries: makeEntries([1]) }));
  behind.campaign();
  const ready = behind.ready();
  expect(ready.messages).toEqual([]);
  expect(ready.messagesAfterPersist.map(({ type }) => type)).toEqual(['append_response', 'vote', 'vote']);
});

test('a candidate whose disk hangs does not raise the term again and again, and campaigns once the disk works', () => {
  const raft = makeFollower();
  raft.campaign();
  const first = raft.ready();
  for (let i = 0; i < 100; i++) raft.tick(true);
  expect([raft.role, raft.term]).toEqual(['candidate', 1]);
  raft.onPersisted(first.number);
  raft.tick(true);
  expect([raft.role, raft.term]).toEqual(['candidate', 2]);
});
