/** Reads that need no round or share one, and rounds that go to one follower (docs/design/requests.md#short-paths). */
import { expect, test } from 'vitest';
import type { Raft, ReadOutcome } from '../../../../../src/replication/raft/index.js';
import {
  acknowledge,
  makeConfiguration,
  makeLeader,
  makeMessage,
  sent,
  settle,
} from '../../../../support/raft/builders.js';

function makeReadyLeader(voters = [1, 2, 3]): Raft {
  const raft = makeLeader(voters);
  for (const id of voters.slice(1)) acknowledge(raft, id);
  settle(raft);
  return raft;
}

function recipients(raft: Raft): number[] {
  return sent(raft).flatMap((message) => (message.type === 'read_round' ? [message.to] : []));
}

let lastContext = 0;

function recipientsOfRead(raft: Raft): number[] {
  raft.readIndex(++lastContext);
  return recipients(raft);
}

/** Whether the leader answers this replica's request without a round. */
function isWitnessed(raft: Raft, from: number, term = 1): boolean {
  raft.step(makeMessage('read_request', { from, term, context: ++lastContext }));
  return sent(raft).some(({ type }) => type === 'read_reply');
}

test('a witness confirms a read only if it is another voter in the term of the leader', () => {
  expect([0, 1, 2].map((term) => isWitnessed(makeReadyLeader(), 2, term))).toEqual([false, true, false]);
  const raft = makeReadyLeader();
  raft.applyConfiguration(makeConfiguration([1, 2, 3], { version: 2, learners: [4] }));
  expect([1, 2, 3, 4, 5].map((id) => isWitnessed(raft, id))).toEqual([false, true, true, false, false]);
});

test('a witness confirms nothing at a new leader, or at a former one', () => {
  expect(isWitnessed(makeLeader(), 2)).toBe(false);
  const raft = makeReadyLeader();
  raft.stepDown();
  expect(isWitnessed(raft, 2)).toBe(false);
});

test('two replicas are not a quorum of four voters, or of a joint configuration', () => {
  const joint = makeReadyLeader();
  joint.applyConfiguration(makeConfiguration([1, 2, 3], { version: 2, outgoing: [1, 4, 5] }));
  for (const raft of [makeReadyLeader([1, 2, 3, 4]), joint]) {
    expect(isWitnessed(raft, 2)).toBe(false);
    raft.setNearestNode(2);
    expect(recipientsOfRead(raft).length).toBeGreaterThan(2);
  }
});

test('a round goes to the nearest node alone, if that has a voter', () => {
  const raft = makeReadyLeader();
  raft.setNearestNode(3);
  expect(recipientsOfRead(raft)).toEqual([3]);
  raft.setNearestNode(9);
  expect(recipientsOfRead(raft)).toEqual([2, 3]);
});

test('all voters are asked while the nearest one leaves rounds unanswered', () => {
  const raft = makeReadyLeader();
  raft.setNearestNode(3);
  expect(Array.from({ length: 5 }, () => recipientsOfRead(raft))).toEqual([[3], [3], [3], [3], [2, 3]]);
  raft.step(makeMessage('read_round_response', { from: 3, round: 5 }));
  expect(recipientsOfRead(raft)).toEqual([3]);
});

test('the next heartbeat repeats an unanswered round to all voters', () => {
  const raft = makeReadyLeader();
  raft.setNearestNode(3);
  expect(recipientsOfRead(raft)).toEqual([3]);
  raft.tick(true);
  raft.tick(true);
  expect(recipients(raft)).toEqual([2, 3]);
});

test('a tick ends the choice of the nearest node', () => {
  const raft = makeReadyLeader();
  raft.setNearestNode(3);
  raft.tick(true);
  expect(recipientsOfRead(raft)).toEqual([2, 3]);
});

/** Round 1 is in flight for read 1, and reads 2 and 3 wait for it. */
function makeLeaderWithWaitingReads(): Raft {
  const raft = makeReadyLeader();
  const rounds = [1, 2, 3].map((context) => {
    raft.readIndex(context, false, true);
    return recipients(raft);
  });
  expect(rounds).toEqual([[2, 3], [], []]);
  return raft;
}

function confirmedBy(raft: Raft, round: number): ReadOutcome[] {
  raft.step(makeMessage('read_round_response', { round }));
  return settle(raft).flatMap((ready) => ready.reads);
}

test('reads that wait for a round in flight are not confirmed by it, but share the next one', () => {
  const raft = makeLeaderWithWaitingReads();
  expect(confirmedBy(raft, 1)).toMatchObject([{ context: 1 }]);
  expect(confirmedBy(raft, 2)).toMatchObject([{ context: 2 }, { context: 3 }]);
});

test('hurrying starts a round for the reads that are waiting, and not for later ones', () => {
  const raft = makeLeaderWithWaitingReads();
  raft.hurryReads();
  expect(recipients(raft)).toEqual([2, 3]);
  raft.hurryReads();
  raft.readIndex(4, false, true);
  expect(recipients(raft)).toEqual([]);
});

test('waiting reads leave with an append, so their index is below that of the write', () => {
  const raft = makeLeaderWithWaitingReads();
  raft.propose(new Uint8Array(1));
  expect(recipients(raft)).toEqual([2, 3]);
  for (const id of [2, 3]) acknowledge(raft, id);
  expect(raft.commit).toBe(2);
  expect(confirmedBy(raft, 2)).toMatchObject([{ index: 1 }, { index: 1 }, { index: 1 }]);
});
