/**
 * Specifies how every role handles every message, in a table that doesn't compile if a cell is missing. Each cell has
 * the role and term after the message (starting from term 2), and what the replica sends immediately or after
 * persisting.
 */
import { expect, test } from 'vitest';
import type { Message, MessageType, Raft, Role } from '../../src/replication/raft/index.js';
import {
  MESSAGE_TYPES,
  makeCandidate,
  makeEntries,
  makeFollower,
  makeLeader,
  makeMessage,
  sent,
  settle,
} from '../support/raft/builders.js';

const IDS = [1, 2, 3];

/** Each replica is in term 2, has one entry from term 1, and has no messages waiting to be sent. */
const MAKE: Readonly<Record<Role, () => Raft>> = {
  follower: () => {
    const raft = makeFollower(IDS, makeEntries([1]), {}, { hardState: { term: 2, vote: 3, commit: 0 } });
    return raft;
  },
  precandidate: () => {
    const raft = makeFollower(
      IDS,
      makeEntries([1]),
      { preVote: true },
      { hardState: { term: 2, vote: 3, commit: 0 } },
    );
    raft.campaign();
    settle(raft);
    return raft;
  },
  candidate: () => makeCandidate(IDS, makeEntries([1])),
  leader: () => makeLeader(IDS, makeEntries([1])),
};

const VOTE_NO = 'vote_response';
const FROM_LEADER = {
  append: 'follower: append_response',
  heartbeat: 'follower: heartbeat_response',
  read_round: 'follower: read_round_response',
  read_reply: 'follower:',
  commit: 'follower:',
  snapshot: 'follower: append_response',
};

/** A message of the replica's own term, from replica 2. */
const SAME_TERM: Readonly<Record<Role, Readonly<Record<MessageType, string>>>> = {
  follower: {
    ...FROM_LEADER,
    append_response: 'follower:',
    heartbeat_response: 'follower:',
    read_round_response: 'follower:',
    read_request: 'follower:',
    append_receipt: 'follower:',
    lease_request: 'follower:',
    lease_return: 'follower:',
    lease_grant: 'follower:',
    lease_revoke: 'follower: lease_return',
    vote: `follower: ${VOTE_NO}`,
    vote_response: 'follower:',
    timeout_now: 'candidate: vote vote',
    removed: 'follower:',
    suspect: 'follower:',
  },
  precandidate: {
    ...FROM_LEADER,
    append_response: 'precandidate:',
    heartbeat_response: 'precandidate:',
    read_round_response: 'precandidate:',
    read_request: 'precandidate:',
    append_receipt: 'precandidate:',
    lease_request: 'precandidate:',
    lease_return: 'precandidate:',
    lease_grant: 'precandidate:',
    lease_revoke: 'precandidate: lease_return',
    vote: `precandidate: ${VOTE_NO}`,
    vote_response: 'precandidate:',
    timeout_now: 'precandidate:',
    removed: 'precandidate:',
    suspect: 'precandidate:',
  },
  candidate: {
    ...FROM_LEADER,
    append_response: 'candidate:',
    heartbeat_response: 'candidate:',
    read_round_response: 'candidate:',
    read_request: 'candidate:',
    append_receipt: 'candidate:',
    lease_request: 'candidate:',
    lease_return: 'candidate:',
    lease_grant: 'candidate:',
    lease_revoke: 'candidate: lease_return',
    vote: `candidate: ${VOTE_NO}`,
    vote_response: 'leader: append append',
    timeout_now: 'candidate:',
    removed: 'candidate:',
    suspect: 'candidate:',
  },
  leader: {
    // A term can't have two leaders, so this has no effect.
    append: 'leader:',
    heartbeat: 'leader:',
    read_round: 'leader:',
    read_reply: 'leader:',
    commit: 'leader:',
    snapshot: 'leader:',
    // An empty append was accepted. The reply to the probe is still outstanding.
    append_response: 'leader:',
    heartbeat_response: 'leader: append',
    read_round_response: 'leader:',
    // It waits until an entry of the term is committed.
    read_request: 'leader:',
    append_receipt: 'leader:',
    lease_request: 'leader: lease_grant',
    lease_return: 'leader:',
    lease_grant: 'leader:',
    lease_revoke: 'leader:',
    vote: `leader: ${VOTE_NO}`,
    vote_response: 'leader:',
    timeout_now: 'leader:',
    removed: 'leader:',
    suspect: 'leader:',
  },
};

/**
 * Messages from an older term. In every role, stale leaders and candidates get the current term, and responses are
 * dropped.
 */
const OLD_TERM: Readonly<Record<MessageType, string>> = {
  append: 'append_response',
  heartbeat: 'append_response',
  read_round: 'append_response',
  snapshot: 'append_response',
  vote: VOTE_NO,
  append_response: '',
  heartbeat_response: '',
  read_round_response: '',
  read_request: '',
  read_reply: '',
  append_receipt: '',
  commit: '',
  lease_request: '',
  lease_grant: '',
  lease_revoke: '',
  lease_return: '',
  vote_response: '',
  timeout_now: '',
  removed: '',
  suspect: '',
};

function outcome(raft: Raft, message: Message): string {
  try {
    raft.step(message);
  } catch (error) {
    return (error as Error).name;
  }
  const { role } = raft;
  const types = [...new Set(sent(raft).map((one) => `${one.type}>${one.to}`))].map(
    (one) => one.split('>')[0],
  );
  return `${role}: ${types.join(' ')}`.trim();
}

for (const role of Object.keys(MAKE) as Role[]) {
  for (const type of MESSAGE_TYPES) {
    test(`${role} and a ${type} of its term`, () => {
      expect(outcome(MAKE[role](), makeMessage(type, { term: 2 }))).toBe(SAME_TERM[role][type]);
    });

    test(`${role} and a ${type} of an older term`, () => {
      const raft = MAKE[role]();
      const before = raft.status();
      expect(outcome(raft, makeMessage(type, { term: 1 }))).toBe(`${role}: ${OLD_TERM[type]}`.trim());
      expect(raft.status()).toEqual(before);
    });

    test(`${role} and a ${type} from an unknown replica or for another replica`, () => {
      const raft = MAKE[role]();
      const before = raft.status();
      expect(outcome(raft, makeMessage(type, { term: 9, from: 8 }))).toBe(`${role}:`);
      expect(outcome(raft, makeMessage(type, { term: 9, to: 3 }))).toBe(`${role}:`);
      expect(raft.status()).toEqual(before);
    });
  }
}
