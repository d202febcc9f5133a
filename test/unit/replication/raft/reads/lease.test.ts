/**
 * No replica is elected while a leader may rely on its lease, and a lease is invalidated
 * immediately when necessary.
 */
import { expect, test } from 'vitest';
import type { LeaseOptions, Raft, RaftOptions } from '../../../../../src/replication/raft/index.js';
import {
  acknowledge,
  makeConfiguration,
  makeFollower,
  makeLeader,
  makeMessage,
  sent,
  settle,
} from '../../../../support/raft/builders.js';
import { RaftCluster } from '../../../../support/raft/cluster.js';

const IDS = [1, 2, 3];
const LEASE: LeaseOptions = { promiseMs: 1000, driftRatio: 0.1, startedAtMs: 0 };
const OPTIONS: Partial<RaftOptions> = { checkQuorum: true, lease: LEASE };

function makeLessor(options: Partial<RaftOptions> = OPTIONS, ids = IDS): Raft {
  const raft = makeLeader(ids, [], options);
  raft.allowLeases(true);
  acknowledge(raft, 2);
  settle(raft);
  return raft;
}

/** Lets time pass until the lease is over. */
function expectLeaseUntil(raft: Raft, untilMs: number): void {
  raft.noteTime(untilMs - 1);
  expect(raft.leaseIndex()).toBeGreaterThan(0);
  raft.noteTime(untilMs);
  expect(raft.leaseIndex()).toBe(0);
}

/** Triggers the next heartbeat round and returns its number. */
function beat(raft: Raft): number {
  for (let i = 0; i < 2; i++) raft.tick(true);
  const round = sent(raft).find((message) => message.type === 'read_round');
  if (round?.type !== 'read_round') throw new Error('a heartbeat without a round');
  return round.round;
}

function promiseFrom(raft: Raft, from: number, round: number): void {
  raft.step(makeMessage('read_round_response', { from, round, promiseMs: 1000 }));
}

test('a lease is measured from the start of the round that a quorum acknowledged, not from the response', () => {
  const raft = makeLessor();
  raft.noteTime(100);
  const round = beat(raft);
  expect(raft.leaseIndex()).toBe(0);
  raft.noteTime(700);
  promiseFrom(raft, 3, round);
  expectLeaseUntil(raft, 998);
});

test('with leases disabled, every read needs a quorum', () => {
  const raft = makeLessor({ checkQuorum: true });
  raft.readIndex(1);
  settle(raft);
  promiseFrom(raft, 2, 1);
  expect(raft.leaseIndex()).toBe(0);
});

test('a response without a promise (the voter’s record is not durable yet) confirms reads but grants no lease', () => {
  const raft = makeLessor();
  raft.readIndex(5);
  settle(raft);
  raft.step(makeMessage('read_round_response', { round: 1 }));
  expect(settle(raft).flatMap((ready) => ready.reads)).toMatchObject([{ kind: 'confirmed', context: 5 }]);
  expect(raft.leaseIndex()).toBe(0);
});

test('a group of five voters needs two promises', () => {
  const raft = makeLeader([1, 2, 3, 4, 5], [], OPTIONS);
  raft.allowLeases(true);
  for (const id of [2, 3]) acknowledge(raft, id);
  settle(raft);
  const round = beat(raft);
  promiseFrom(raft, 4, round);
  expect(raft.leaseIndex()).toBe(0);
  promiseFrom(raft, 5, round);
  expectLeaseUntil(raft, 898);
});

test('a late response to an older round does not shorten the lease from a newer round', () => {
  const raft = makeLessor();
  const first = beat(raft);
  raft.noteTime(200);
  const second = beat(raft);
  promiseFrom(raft, 2, second);
  promiseFrom(raft, 3, first);
  expectLeaseUntil(raft, 1098);
});

test('losing the leadership ends the lease, even for the replica’s next leadership', () => {
  const raft = makeLessor();
  promiseFrom(raft, 2, beat(raft));
  raft.step(makeMessage('append_response', { term: 4, reject: true }));
  expect(raft.leaseIndex()).toBe(0);
});

test('once the transferee was told to campaign there is no lease in this term, whatever answers arrive later', () => {
  const raft = makeLessor();
  acknowledge(raft, 3);
  const before = beat(raft);
  promiseFrom(raft, 2, before);
  expect(raft.leaseIndex()).toBe(1);
  expect(raft.transferLeader(3)).toBe(true);
  expect(raft.leaseIndex()).toBe(0);
  // The transfer is aborted, but its timeout_now message may still arrive.
  for (let i = 0; i < 12; i++) {
    raft.step(makeMessage('heartbeat_response', { from: 2 }));
    raft.tick(true);
  }
  expect(raft.status().transferTarget).toBe(0);
  settle(raft);
  raft.readIndex(1);
  expect(sent(raft)).toMatchObject([{ promiseMs: 0 }, { promiseMs: 0 }]);
  promiseFrom(raft, 2, before + 1);
  expect([raft.role, raft.leaseIndex()]).toEqual(['leader', 0]);
});

test('a voter neither votes nor campaigns while its promise lasts', () => {
  const raft = makeFollower(IDS, [], OPTIONS, { promiseMs: 1000 });
  raft.noteTime(50);
  raft.step(makeMessage('read_round', { promiseMs: 1000, from: 2 }));
  expect(sent(raft)).toMatchObject([{ type: 'read_round_response', promiseMs: 1000 }]);
  // Its ticks run fast, but they don't affect the promise.
  for (let i = 0; i < 100; i++) raft.tick(true);
  expect([raft.role, raft.term]).toEqual(['follower', 1]);
  raft.noteTime(1049);
  raft.step(makeMessage('vote', { from: 3, term: 2, lastIndex: 9, lastTerm: 1 }));
  raft.campaign();
  expect([raft.term, sent(raft)]).toEqual([1, []]);
  raft.noteTime(1050);
  raft.step(makeMessage('vote', { from: 3, term: 2, lastIndex: 9, lastTerm: 1 }));
  expect(sent(raft)).toMatchObject([{ type: 'vote_response', term: 2, granted: true }]);
});

test('after a restart a replica keeps the promise that it may have given before', () => {
  const started = { ...OPTIONS, lease: { ...LEASE, startedAtMs: 5000 } };
  const raft = makeFollower(IDS, [], started, {
    promiseMs: 1000,
    hardState: { term: 3, vote: 2, commit: 0 },
  });
  raft.noteTime(5999);
  raft.step(makeMessage('vote', { from: 3, term: 4, lastIndex: 9, lastTerm: 1 }));
  expect([raft.term, sent(raft)]).toEqual([3, []]);
  raft.noteTime(6000);
  raft.step(makeMessage('vote', { from: 3, term: 4, lastIndex: 9, lastTerm: 1 }));
  expect(sent(raft)).toMatchObject([{ type: 'vote_response', granted: true }]);
  // A replica that has no promise record has made no promise.
  const newborn = makeFollower(IDS, [], started);
  newborn.step(makeMessage('vote', { from: 3, term: 1 }));
  expect(sent(newborn)).toMatchObject([{ type: 'vote_response', granted: true }]);
});

test('promises do not block a campaign that the leader requested', () => {
  const raft = makeFollower(IDS, [], OPTIONS);
  raft.step(makeMessage('read_round', { promiseMs: 1000, from: 2 }));
  settle(raft);
  raft.step(makeMessage('timeout_now', { from: 2 }));
  expect([raft.role, raft.term]).toEqual(['candidate', 2]);
  const voter = makeFollower(IDS, [], OPTIONS);
  voter.step(makeMessage('read_round', { promiseMs: 1000, from: 2 }));
  settle(voter);
  voter.step(makeMessage('vote', { from: 3, term: 2, transfer: true }));
  expect(sent(voter)).toMatchObject([{ type: 'vote_response', granted: true }]);
});

test('a sole voter grants itself a lease, and after a restart waits until any earlier promise has expired', () => {
  const raft = makeFollower([1], [], OPTIONS, {
    promiseMs: 1000,
    hardState: { term: 3, vote: 1, commit: 0 },
  });
  raft.allowLeases(true);
  raft.tick(true);
  expect(raft.role).toBe('follower');
  raft.noteTime(1000);
  raft.tick(true);
  settle(raft);
  expect(raft.leaderReady).toBe(true);
  for (let i = 0; i < 2; i++) raft.tick(true);
  settle(raft);
  expectLeaseUntil(raft, 2000);
});

test('a promise still applies after the voter learns of a higher term from another message', () => {
  const voter = makeFollower([1, 2, 3, 4, 5], [], OPTIONS);
  voter.noteTime(5000);
  voter.step(makeMessage('read_round', { promiseMs: 1000, from: 2, term: 1 }));
  settle(voter);
  // A late response to the voter's earlier prevote raises the term. That term's vote request arrives next.
  voter.step(makeMessage('vote_response', { from: 4, term: 2, pre: true, granted: false }));
  voter.step(makeMessage('vote', { from: 3, term: 2, lastIndex: 10, lastTerm: 1 }));
  expect(sent(voter)).toMatchObject([{ type: 'vote_response', to: 3, granted: false }]);
  voter.noteTime(7000);
  voter.step(makeMessage('vote', { from: 3, term: 2, lastIndex: 10, lastTerm: 1 }));
  expect(sent(voter)).toMatchObject([{ type: 'vote_response', to: 3, granted: true }]);
});

test('a voter that becomes the only one keeps its promise to the leader, which may not know of the change yet', () => {
  const cluster = new RaftCluster(makeConfiguration([1, 2]), () => OPTIONS);
  const leader = cluster.raft(2);
  leader.allowLeases(true);
  leader.campaign();
  cluster.settle();
  for (const id of [1, 2]) cluster.raft(id).noteTime(5000);
  cluster.run(2);
  cluster.run(2);
  const untilMs = 5898;
  expectLeaseUntil(leader, untilMs);
  // Its last message to replica 1 reports that the change is committed. It applies the change much later.
  const change = makeConfiguration([1], { version: 2, highestId: 2 });
  const alone = cluster.raft(1);
  alone.applyConfiguration(change);
  alone.noteTime(untilMs - 1);
  for (let i = 0; i < 30; i++) alone.tick(true);
  expect(alone.role).toBe('follower');
});
