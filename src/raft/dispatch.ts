/**
 * Validates a message, and dispatches it: first by its term, then by a table of role and message type. A new message
 * type doesn't compile until every role handles it.
 */
import { isImplausibleId, isImplausibleIndex, isImplausible } from '../base/index.js';
import { isMember } from './configuration.js';
import {
  becomeFollower,
  handleTimeoutNow,
  handleVote,
  handleVoteResponse,
  isSticky,
  learnCommit,
} from './election.js';
import { wakeOnMessage } from './quiescence.js';
import {
  handleReadAnswer,
  handleReadRequest,
  handleReadRound,
  handleReadRoundResponse,
} from './read-index.js';
import {
  handleAppend,
  handleAppendResponse,
  handleHeartbeat,
  handleHeartbeatResponse,
  handleSnapshot,
  handleSuspect,
} from './replication.js';
import type { MessageOf, RaftState } from './state.js';
import type { Entry, Message, MessageType, Role, StepVerdict } from './types.js';

type Handlers = { readonly [T in MessageType]: (state: RaftState, message: MessageOf<T>) => void };

function ignore(): void {
  // Late or not meant for this role.
}

/** Handlers of followers and candidates for messages of a leader. A candidate becomes a follower first. */
const LED: Pick<Handlers, 'append' | 'heartbeat' | 'read_round' | 'read_answer' | 'snapshot'> = {
  append: handleAppend,
  heartbeat: handleHeartbeat,
  read_round: handleReadRound,
  read_answer: handleReadAnswer,
  snapshot: handleSnapshot,
};

const CAMPAIGNING: Handlers = {
  ...LED,
  vote: handleVote,
  vote_response: handleVoteResponse,
  append_response: ignore,
  heartbeat_response: ignore,
  read_round_response: ignore,
  read_request: ignore,
  timeout_now: ignore,
  removed: handleRemoved,
  suspect: ignore,
};

const TABLE: Readonly<Record<Role, Handlers>> = {
  follower: {
    ...LED,
    vote: handleVote,
    vote_response: ignore,
    append_response: ignore,
    heartbeat_response: ignore,
    read_round_response: ignore,
    read_request: ignore,
    timeout_now: handleTimeoutNow,
    removed: handleRemoved,
    suspect: ignore,
  },
  precandidate: CAMPAIGNING,
  candidate: CAMPAIGNING,
  leader: {
    // A message of another leader in this leader's own term was refused before, as impossible.
    ...LED,
    vote: handleVote,
    vote_response: ignore,
    append_response: handleAppendResponse,
    heartbeat_response: handleHeartbeatResponse,
    read_round_response: handleReadRoundResponse,
    read_request: handleReadRequest,
    timeout_now: ignore,
    removed: handleRemoved,
    suspect: handleSuspect,
  },
};

export function stepMessage(state: RaftState, message: Message): StepVerdict {
  const unheard = senderProblem(state, message);
  if (unheard !== null) return unheard;
  if (contradictionIn(state, message) !== null) return 'malformed';
  if (hasImplausibleNumber(state, message)) return 'leap';
  if (message.type === 'removed') {
    handleRemoved(state, message);
    return 'taken';
  }
  if (state.quiescence.asleep) wakeOnMessage(state, message);
  if (message.term <= state.term) state.tracing?.received(message);
  if (message.type === 'vote_response') learnCommit(state, message);
  if (message.term > state.term) {
    if (!admitHigherTerm(state, message)) return 'taken';
  } else if (message.term < state.term) {
    answerStale(state, message);
    return 'taken';
  }
  state.follower(message.from)?.hear(message.configurationVersion);
  // The table's row and the message's type agree; the compiler can't follow a lookup by a union.
  const handle = TABLE[state.role][message.type] as (state: RaftState, message: Message) => void;
  handle(state, message);
  return 'taken';
}

/** This is only a hint. The host finds out whether it is true. */
function handleRemoved(state: RaftState, message: MessageOf<'removed'>): void {
  const { configurationVersion } = message;
  if (configurationVersion <= state.configuration.version) return;
  state.outbox.removedFromVersion = Math.max(state.outbox.removedFromVersion, configurationVersion);
}

/** Raft paper, section 5.1: adopts a higher term. Returns whether the message is to be processed then. */
function admitHigherTerm(state: RaftState, message: Message): boolean {
  if (message.type === 'vote') {
    // The thesis, section 4.2.3: a candidate must not disturb a group that hears its leader.
    if (!message.transfer && isSticky(state)) return false;
    // The term of a prevote request, and of a granted response, is one that no replica has yet.
    if (message.pre) return true;
  } else if (message.type === 'vote_response' && message.pre && message.granted) {
    return true;
  }
  state.tracing?.received(message);
  becomeFollower(state, message.term, isFromLeader(message) ? message.from : 0);
  return true;
}

/**
 * Tells an old leader, or a candidate that is behind, the present term. With PreVote nothing else would. A replica
 * whose term is ahead of its group's (because it was once ordered to campaign, for example) would ignore the leader
 * for ever, and the leader would ignore it.
 */
function answerStale(state: RaftState, message: Message): void {
  if (state.options.suspect) return;
  const { id, term } = state;
  const configurationVersion = state.configuration.version;
  const to = message.from;
  switch (message.type) {
    case 'append':
    case 'heartbeat':
    case 'read_round':
    case 'snapshot':
      state.outbox.messages.push({
        type: 'append_response',
        from: id,
        to,
        term,
        configurationVersion,
        index: 0,
        reject: true,
        hintIndex: 0,
        hintTerm: 0,
      });
      return;
    case 'vote':
      state.outbox.messages.push({
        type: 'vote_response',
        from: id,
        to,
        term,
        configurationVersion,
        pre: message.pre,
        granted: false,
        commit: state.log.commit,
        commitTerm: state.log.termAt(state.log.commit),
      });
      return;
    case 'append_response':
    case 'heartbeat_response':
    case 'vote_response':
    case 'read_round_response':
    case 'read_request':
    case 'read_answer':
    case 'timeout_now':
    case 'removed':
    case 'suspect':
      return;
  }
}

// Validation drops messages that no correct peer can have sent, before they have any effect. The codec has checked
// their encoding; this checks their content.

function isFromLeader(message: Message): boolean {
  switch (message.type) {
    case 'append':
    case 'heartbeat':
    case 'read_round':
    case 'read_answer':
    case 'snapshot':
    case 'timeout_now':
      return true;
    case 'append_response':
    case 'heartbeat_response':
    case 'vote':
    case 'vote_response':
    case 'read_round_response':
    case 'read_request':
    case 'removed':
    case 'suspect':
      return false;
  }
}

/**
 * Why the sender's messages are dropped; null when they are accepted. If the sender isn't in the configuration in
 * force, its own configuration may be newer, and then its messages are accepted.
 */
function senderProblem(state: RaftState, message: Message): 'stranger' | 'removed_replica' | null {
  if (message.to !== state.id || message.from === state.id) return 'stranger';
  const { configuration } = state;
  if (isMember(configuration, message.from)) return null;
  // The snapshot has the configuration of when it was taken. Its sender may have joined later, and is accepted as the
  // leader.
  if (message.type === 'snapshot' && message.from === state.leader && message.term === state.term)
    return null;
  // The sender has a newer configuration. So a new replica, which has none, accepts all replicas that have one: it
  // may be a voter by now.
  if (message.configurationVersion > configuration.version) return null;
  // Only former members were removed. An id above all ids known here may belong to a new member.
  const wasMember = message.from <= configuration.highestId;
  const isBehind = message.configurationVersion < configuration.version;
  if (!wasMember || !isBehind) return 'stranger';
  if (message.type !== 'removed') tellRemoved(state, message);
  return 'removed_replica';
}

function tellRemoved(state: RaftState, message: Message): void {
  state.outbox.messages.push({
    type: 'removed',
    from: state.id,
    to: message.from,
    term: 0,
    configurationVersion: state.configuration.version,
  });
}

/** Why no correct peer can have sent the message; null when it can. */
function contradictionIn(state: RaftState, message: Message): string | null {
  const { term } = message;
  if (!isCount(term) || !isCount(message.configurationVersion)) return 'numbers out of range';
  if (isFromLeader(message) && term === state.term) {
    if (state.role === 'leader') return `replica ${message.from} claims the term that this one leads`;
    if (state.leader !== 0 && state.leader !== message.from)
      return `replica ${message.from} claims the term that replica ${state.leader} leads`;
  }
  switch (message.type) {
    case 'append':
      return impossibleEntries(message.prevIndex, message.prevTerm, term, message.entries, message.commit);
    case 'append_response':
      if (!isCount(message.index) || !isCount(message.hintIndex) || !isCount(message.hintTerm))
        return 'numbers out of range';
      if (message.reject) return message.hintIndex > message.index ? 'a hint behind what it is about' : null;
      return term === state.term && state.role === 'leader' && message.index > state.log.lastIndex
        ? `an acknowledgement of ${message.index}, the log ends at ${state.log.lastIndex}`
        : null;
    case 'heartbeat':
      if (!isCount(message.commit)) return 'numbers out of range';
      // A leader's commit index is at most what this replica has acknowledged. A suspect replica has forgotten some
      // of that.
      return term >= state.term && message.commit > state.log.lastIndex && !state.options.suspect
        ? `a commit of ${message.commit} that was acknowledged, the log ends at ${state.log.lastIndex}`
        : null;
    case 'vote':
      return isCount(message.lastIndex) && isCount(message.lastTerm) && message.lastTerm <= term
        ? null
        : 'a candidate whose log is of a later term';
    case 'read_round':
    case 'read_round_response':
      return isCount(message.round) ? null : 'numbers out of range';
    case 'read_request':
      return isCount(message.context) ? null : 'numbers out of range';
    case 'read_answer':
      return isCount(message.context) && isCount(message.index) ? null : 'numbers out of range';
    case 'snapshot': {
      const { index, term: of, configuration } = message.snapshot;
      return isCount(index) && index > 0 && isCount(of) && of <= term && configuration.voters.length > 0
        ? null
        : 'a snapshot of nothing';
    }
    case 'vote_response':
      return isCount(message.commit) && isCount(message.commitTerm) ? null : 'numbers out of range';
    case 'heartbeat_response':
    case 'timeout_now':
    case 'removed':
    case 'suspect':
      return null;
  }
}

/** Whether the message has an implausible number (base/ids.ts), which would be believed for ever. */
function hasImplausibleNumber(state: RaftState, message: Message): boolean {
  const { term, configuration, log } = state;
  if (isImplausible(term, message.term)) return true;
  if (isImplausible(configuration.version, message.configurationVersion)) return true;
  if (message.type !== 'snapshot') return false;
  const { snapshot } = message;
  return (
    isImplausibleIndex(log.lastIndex, snapshot.index) ||
    isImplausible(configuration.version, snapshot.configuration.version) ||
    isImplausibleId(configuration.highestId, snapshot.configuration.highestId)
  );
}

function impossibleEntries(
  prevIndex: number,
  prevTerm: number,
  term: number,
  entries: readonly Entry[],
  commit: number,
): string | null {
  if (!isCount(prevIndex) || !isCount(prevTerm) || !isCount(commit)) return 'numbers out of range';
  if (prevTerm > term) return `an append behind term ${prevTerm}`;
  let index = prevIndex;
  let last = prevTerm;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    index++;
    if (entry.index !== index) return `entry ${entry.index} where ${index} was due`;
    if (!(entry.term >= last && entry.term <= term)) return `entry ${index} of term ${entry.term}`;
    last = entry.term;
  }
  return Number.isSafeInteger(index) ? null : 'numbers out of range';
}

function isCount(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}
