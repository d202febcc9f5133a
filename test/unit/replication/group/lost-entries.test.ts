import { expect, test } from 'vitest';
import { LostCommitCheck, LostTailCheck } from '../../../../src/replication/group/lost-entries.js';
import type { Message } from '../../../../src/replication/raft/index.js';
import { makeEntry, makeMessage } from '../../../support/raft/builders.js';

const LAST = 5;

function heartbeat(commit: number, term = 1) {
  return { ...makeMessage('heartbeat', { term, commit }), type: 'heartbeat' } as Parameters<
    LostTailCheck['onHeartbeat']
  >[0];
}

test('entries count as lost if a leader keeps relying on them', () => {
  const check = new LostTailCheck();
  const told = Array.from({ length: 10 }, () => check.onHeartbeat(heartbeat(LAST + 1), 'malformed', LAST));
  expect(told).toEqual([...Array<boolean>(9).fill(false), true]);
});

test('invalid heartbeats between valid ones, and heartbeats from other terms, are not evidence of lost entries', () => {
  const check = new LostTailCheck();
  for (let i = 0; i < 100; i++) {
    expect(check.onHeartbeat(heartbeat(LAST + 1, i), 'malformed', LAST)).toBe(false);
    if (i % 8 === 0) expect(check.onHeartbeat(heartbeat(LAST), 'taken', LAST)).toBe(false);
  }
});

/** A log with five entries from term 1. The first three are known to be committed. */
const RAFT = {
  commit: 3,
  lastIndex: 5,
  term: 1,
  termAt: (index: number) => (index > 0 && index <= 5 ? 1 : 0),
};

function append(
  prevIndex: number,
  prevTerm: number,
  entries: readonly ReturnType<typeof makeEntry>[] = [],
): Message {
  return { ...makeMessage('append', { term: 2 }), prevIndex, prevTerm, entries } as Message;
}

test.each([
  ['starts after the committed entry, where the logs agree', append(4, 1), false],
  ['starts after the end of this log', append(9, 2), false],
  ['contains the committed entry', append(2, 1, [makeEntry(3, 1)]), false],
  ['has a different entry at the commit index', append(2, 1, [makeEntry(3, 2)]), true],
  ['ends before the committed entry', append(2, 1), true],
  ['follows a different entry at the commit index', append(3, 2), true],
])('an append that %s', (_what, message, contradicts) => {
  expect(new LostCommitCheck().contradicts(message, RAFT)).toBe(contradicts);
});

test('a leader that has confirmed the committed entry once is not checked again', () => {
  const check = new LostCommitCheck();
  expect(check.contradicts(append(4, 1), RAFT)).toBe(false);
  expect(check.contradicts(append(2, 1), RAFT)).toBe(false);
});
