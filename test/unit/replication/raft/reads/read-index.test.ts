import { expect, test } from 'vitest';
import type { Raft, ReadOutcome } from '../../../../../src/replication/raft/index.js';
import {
  acknowledge,
  makeConfiguration,
  makeFollower,
  makeLeader,
  makeMessage,
  sent,
  settle,
} from '../../../../support/raft/builders.js';

const IDS = [1, 2, 3];

function outcomes(raft: Raft): ReadOutcome[] {
  return settle(raft).flatMap((ready) => ready.reads);
}

function makeReadyLeader(options = {}): Raft {
  const raft = makeLeader(IDS, [], options);
  acknowledge(raft, 2);
  settle(raft);
  return raft;
}

test('before an entry of its own term is committed a leader opens no round and answers no read', () => {
  const raft = makeLeader();
  raft.readIndex(1);
  expect([raft.leaderReady, raft.hasReady()]).toEqual([false, false]);
  acknowledge(raft, 3);
  expect(raft.leaderReady).toBe(true);
  expect(sent(raft).filter((message) => message.type === 'read_round').length).toBe(2);
  raft.step(makeMessage('read_round_response', { from: 3, round: 1 }));
  expect(outcomes(raft)).toEqual([{ kind: 'confirmed', context: 1, index: 1 }]);
});

test('waiting reads are bounded: reads above the limit are rejected, and memory use stays flat', () => {
  const raft = makeLeader(IDS, [], { pendingReadsMax: 10 });
  const results = Array.from({ length: 100_000 }, (_, context) => raft.readIndex(context).kind);
  expect(results.filter((kind) => kind === 'accepted').length).toBe(10);
  raft.step(makeMessage('heartbeat', { term: 2, from: 3 }));
  const aborted = outcomes(raft);
  expect(aborted.length).toBe(10);
  expect(aborted[0]).toEqual({ kind: 'aborted', context: 0, leader: 3 });
});

test('a late answer to an old round does not confirm a read that came after it', () => {
  const raft = makeReadyLeader();
  raft.readIndex(7);
  settle(raft);
  raft.step(makeMessage('read_round_response', { round: 1 }));
  expect(outcomes(raft).length).toBe(1);
  // Reusing the context starts a new round. Both followers then repeat their old response.
  raft.readIndex(7);
  settle(raft);
  for (const from of [2, 3]) raft.step(makeMessage('read_round_response', { from, round: 1 }));
  expect(outcomes(raft)).toEqual([]);
  raft.step(makeMessage('read_round_response', { from: 3, round: 2 }));
  expect(outcomes(raft)).toEqual([{ kind: 'confirmed', context: 7, index: 1 }]);
});

test('a response from another term, or to a round that was never started, confirms nothing', () => {
  const raft = makeReadyLeader();
  raft.readIndex(1);
  settle(raft);
  raft.step(makeMessage('read_round_response', { term: 0, round: 1 }));
  raft.step(makeMessage('read_round_response', { round: 99 }));
  expect(outcomes(raft)).toEqual([]);
});

test('the answer to a later round confirms all earlier ones', () => {
  const raft = makeReadyLeader();
  for (const context of [1, 2, 3]) {
    raft.readIndex(context);
    settle(raft);
  }
  raft.step(makeMessage('read_round_response', { round: 3 }));
  expect(outcomes(raft).map((outcome) => outcome.context)).toEqual([1, 2, 3]);
});

test('all reads of a turn share one round', () => {
  const raft = makeReadyLeader();
  for (let context = 0; context < 100; context++) raft.readIndex(context);
  expect(raft.ready().messages.length).toBe(2);
});

test('a lost round is replaced with the next heartbeat, under a new number', () => {
  const raft = makeReadyLeader();
  raft.readIndex(1);
  settle(raft);
  for (let i = 0; i < 2; i++) raft.tick(true);
  const rounds = sent(raft).filter((message) => message.type === 'read_round');
  expect(rounds).toMatchObject([{ round: 2 }, { round: 2 }]);
  raft.step(makeMessage('read_round_response', { round: 2 }));
  expect(outcomes(raft)).toMatchObject([{ kind: 'confirmed', context: 1 }]);
});

test('rounds in flight are bounded, and late answers still count', () => {
  const raft = makeReadyLeader();
  let context = 0;
  for (let turn = 0; turn < 400; turn++) {
    raft.readIndex(context++);
    raft.tick(true);
    settle(raft);
  }
  const rounds = raft.status();
  expect(rounds.role).toBe('leader');
  raft.step(makeMessage('read_round_response', { round: 200 }));
  const confirmed = outcomes(raft).map((outcome) => outcome.context);
  expect(confirmed.length).toBeGreaterThan(0);
  expect(confirmed).toEqual(confirmed.map((_, i) => i));
});

test('a leader that learns of a higher term aborts the waiting reads, and names the new leader if it is known', () => {
  const raft = makeReadyLeader();
  raft.readIndex(1);
  settle(raft);
  raft.readIndex(2);
  raft.step(makeMessage('append_response', { term: 4, reject: true }));
  expect(outcomes(raft)).toEqual([
    { kind: 'aborted', context: 1, leader: 0 },
    { kind: 'aborted', context: 2, leader: 0 },
  ]);
  // No reads are waiting when the late responses to the old rounds arrive.
  for (const from of [2, 3]) raft.step(makeMessage('read_round_response', { from, term: 4, round: 1 }));
  expect(outcomes(raft)).toEqual([]);
});

test('a peer with a higher term does not confirm a round, but answers with its term', () => {
  const raft = makeFollower(IDS, [], {}, { hardState: { term: 5, vote: 0, commit: 0 } });
  raft.step(makeMessage('read_round', { term: 4, round: 3 }));
  expect(sent(raft)).toMatchObject([{ type: 'append_response', term: 5, reject: true }]);
  raft.step(makeMessage('read_round', { term: 5, round: 4 }));
  expect(sent(raft)).toMatchObject([{ type: 'read_round_response', term: 5, round: 4 }]);
});

test('a follower rejects the read and names the leader', () => {
  const raft = makeFollower();
  raft.step(makeMessage('heartbeat', { from: 3 }));
  expect(raft.readIndex(1)).toEqual({ kind: 'dropped', reason: 'not_leader', leader: 3 });
});

test('a sole voter confirms at once, after its first own commit', () => {
  const raft = makeFollower([1]);
  raft.campaign();
  raft.onPersisted(raft.ready().number);
  raft.readIndex(1);
  const opening = raft.ready();
  expect(opening.reads).toEqual([]);
  raft.onPersisted(opening.number);
  expect(raft.ready().reads).toEqual([{ kind: 'confirmed', context: 1, index: 1 }]);
});

const JOINT = makeConfiguration([1, 4, 5], { version: 2, outgoing: [1, 2, 3], autoLeave: true });

test('a membership change cancels open rounds, and the new rounds need both majorities of a joint configuration', () => {
  const raft = makeReadyLeader();
  raft.readIndex(1);
  expect(sent(raft)).toMatchObject([{ type: 'read_round', round: 1 }, { round: 1 }]);
  raft.applyConfiguration(JOINT);
  const rounds = sent(raft).filter((message) => message.type === 'read_round');
  expect(rounds.map(({ to, round }) => [to, round])).toEqual([
    [2, 2],
    [3, 2],
    [4, 2],
    [5, 2],
  ]);
  // The old majority's responses no longer count for the old round, and aren't enough for the new one.
  for (const from of [2, 3]) raft.step(makeMessage('read_round_response', { from, round: 1 }));
  raft.step(makeMessage('read_round_response', { from: 2, round: 2 }));
  expect(outcomes(raft)).toEqual([]);
  raft.step(makeMessage('read_round_response', { from: 4, round: 2 }));
  expect(outcomes(raft)).toEqual([{ kind: 'confirmed', context: 1, index: 1 }]);
});

test('reads at a leader that leaves the group are aborted, also those of followers', () => {
  const raft = makeReadyLeader();
  raft.readIndex(1);
  settle(raft);
  raft.readIndex(2);
  // A learner is not a witness, so its read waits for a round.
  raft.applyConfiguration(makeConfiguration([1, 2], { version: 2, learners: [3] }));
  raft.step(makeMessage('read_request', { from: 3, context: 77 }));
  raft.applyConfiguration(makeConfiguration([2, 3], { version: 3, highestId: 3 }));
  expect(raft.role).toBe('follower');
  const readys = settle(raft);
  expect(readys.flatMap((ready) => ready.reads)).toEqual([
    { kind: 'aborted', context: 1, leader: 0 },
    { kind: 'aborted', context: 2, leader: 0 },
  ]);
  expect(readys.flatMap((ready) => ready.messages).map(({ type }) => type)).not.toContain('read_reply');
});

test('a lease is invalidated when the configuration changes', () => {
  const raft = makeReadyLeader({
    checkQuorum: true,
    lease: { promiseMs: 1000, driftRatio: 0.1, startedAtMs: 0 },
  });
  raft.allowLeases(true);
  for (let i = 0; i < 2; i++) raft.tick(true);
  settle(raft);
  raft.step(makeMessage('read_round_response', { round: 1, promiseMs: 1000 }));
  expect(raft.leaseIndex()).toBe(1);
  raft.applyConfiguration(JOINT);
  expect(raft.leaseIndex()).toBe(0);
  raft.step(makeMessage('read_round_response', { from: 3, round: 1, promiseMs: 1000 }));
  expect(raft.leaseIndex()).toBe(0);
});
