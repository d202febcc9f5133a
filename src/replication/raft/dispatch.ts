/**
 * Validates incoming messages and dispatches them, first by term and then through a table indexed by role and message
 * type. Adding a message type is a compile error until every role handles it.
 */
import { isImplausibleId, isImplausibleIndex, isImplausible } from '../../foundation/base/index.js';
import { isMember } from './configuration.js';
import {
  becomeFollower,
  handleTimeoutNow,
  handleVote,
  handleVoteResponse,
  isSticky,
  learnCommit,
} from './election.js';
import { handleLeaseGrant, handleLeaseRequest, handleLeaseRevoke } from './leases.js';
import { wakeOnMessage } from './quiescence.js';
import {
  handleReadReply,
  handleReadRequest,
  handleReadRound,
  handleReadRoundResponse,
} from './read-index.js';
import {
  handleAppend,
  handleAppendReceipt,
  handleAppendResponse,
  handleCommit,
  handleHeartbeat,
  handleHeartbeatResponse,
  handleLeaseReturn,
  handleSnapshot,
  handleSuspect,
} from './replication.js';
import type { MessageOf, RaftState } from './state.js';
import type { Entry, Message, MessageType, Role, StepVerdict } from './types.js';

type Handlers = { readonly [T in MessageType]: (state: RaftState, message: MessageOf<T>) => void };

function ignore(): void {
  // The message is stale or doesn't apply to this role.
}

/** Handlers for messages from a leader. A candidate becomes a follower before it takes anything from such a message. */
const FROM_LEADER = {
  append: handleAppend,
  commit: handleCommit,
  heartbeat: handleHeartbeat,
  read_round: handleReadRound,
  read_reply: handleReadReply,
  lease_grant: handleLeaseGrant,
  lease_revoke: handleLeaseRevoke,
  snapshot: handleSnapshot,
} satisfies Partial<Handlers>;

/** Only a leader handles these messages. */
const FOR_LEADER = {
  append_response: ignore,
  append_receipt: ignore,
  heartbeat_response: ignore,
  read_round_response: ignore,
  read_request: ignore,
  lease_request: ignore,
  lease_return: ignore,
  suspect: ignore,
} satisfies Partial<Handlers>;

const CAMPAIGNING: Handlers = {
  ...FROM_LEADER,
  ...FOR_LEADER,
  vote: handleVote,
  vote_response: handleVoteResponse,
  timeout_now: ignore,
  removed: handleRemoved,
};

const TABLE: Readonly<Record<Role, Handlers>> = {
  follower: {
    ...FROM_LEADER,
    ...FOR_LEADER,
    vote: handleVote,
    vote_response: ignore,
    timeout_now: handleTimeoutNow,
    removed: handleRemoved,
  },
  precandidate: CAMPAIGNING,
  candidate: CAMPAIGNING,
  leader: {
    // A leader never runs the `FROM_LEADER` handlers, because validation drops messages from a second leader in the
    // same term.
    ...FROM_LEADER,
    vote: handleVote,
    vote_response: ignore,
    append_response: handleAppendResponse,
    heartbeat_response: handleHeartbeatResponse,
    read_round_response: handleReadRoundResponse,
    read_request: handleReadRequest,
    append_receipt: handleAppendReceipt,
    lease_request: handleLeaseRequest,
    lease_return: handleLeaseReturn,
    timeout_now: ignore,
    removed: handleRemoved,
    suspect: handleSuspect,
  },
};

export function stepMessage(state: RaftState, message: Message): StepVerdict {
  const dropReason = senderProblem(state, message);
  if (dropReason !== null) return dropReason;
  if (findContradiction(state, message) !== null) return 'malformed';
  if (hasImplausibleNumber(state, message)) return 'leap';
  if (state.configuration.version === 0) state.versionAtJoin ||= message.configurationVersion;
  if (message.type === 'removed') {
    handleRemoved(state, message);
    return 'taken';
  }
  if (state.quiescence.quiesced) wakeOnMessage(state, message);
  if (message.term <= state.term) state.tracing?.received(message);
  if (message.type === 'vote_response') learnCommit(state, message);
  if (message.term > state.term) {
    if (!admitHigherTerm(state, message)) return 'taken';
  } else if (message.term < state.term) {
    rejectStaleTerm(state, message);
    return 'taken';
  }
  state.follower(message.from)?.noteConfigurationVersion(message.configurationVersion);
  // The cast is safe. The compiler can't tell that the handler matches the message's type.
  const handle = TABLE[state.role][message.type] as (state: RaftState, message: Message) => void;
  handle(state, message);
  return 'taken';
}

/**
 * A `removed` message says that this replica is no longer in the group. It is only a hint, so it is passed on to the
 * host (the code that runs this replica), which verifies it.
 */
function handleRemoved(state: RaftState, message: MessageOf<'removed'>): void {
  const { configurationVersion } = message;
  if (configurationVersion <= state.configuration.version) return;
  state.outbox.removedFromVersion = Math.max(state.outbox.removedFromVersion, configurationVersion);
}

/** Adopts a higher term (Raft paper, section 5.1). Returns whether the message should still be processed. */
function admitHigherTerm(state: RaftState, message: Message): boolean {
  if (message.type === 'vote') {
    // A candidate must not disrupt a group that has a live leader (Raft thesis, section 4.2.3).
    if (!message.transfer && isSticky(state)) return false;
    // Pre-vote requests and granted pre-vote responses carry a future term, which must not be adopted.
    if (message.pre) return true;
  } else if (message.type === 'vote_response' && message.pre && message.granted) {
    return true;
  }
  state.tracing?.received(message);
  becomeFollower(state, message.term, isFromLeader(message) ? message.from : 0);
  return true;
}

/**
 * Sends the current term to a stale leader or candidate. With PreVote, this is the only way for the stale replica to
 * learn the term. For example, a failed leadership transfer can leave this replica's term ahead of the leader's.
 * Without this response, the two would ignore each other forever.
 */
function rejectStaleTerm(state: RaftState, message: Message): void {
  if (state.options.suspect) return;
  const { id, term } = state;
  const configurationVersion = state.configuration.version;
  const to = message.from;
  switch (message.type) {
    case 'append':
    case 'heartbeat':
    case 'read_round':
    case 'snapshot':
      state.outbox.send({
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
      state.outbox.send({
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
    case 'read_reply':
    case 'append_receipt':
    case 'commit':
    case 'lease_request':
    case 'lease_grant':
    case 'lease_revoke':
    case 'lease_return':
    case 'timeout_now':
    case 'removed':
    case 'suspect':
      return;
  }
}

// Validation drops messages that a correct peer can't have sent, before they have any effect. The codec has already
// checked the encoding, so only the content is checked here.

function isFromLeader(message: Message): boolean {
  switch (message.type) {
    case 'append':
    case 'heartbeat':
    case 'read_round':
    case 'read_reply':
    case 'commit':
    case 'lease_grant':
    case 'lease_revoke':
    case 'snapshot':
    case 'timeout_now':
      return true;
    case 'append_response':
    case 'heartbeat_response':
    case 'vote':
    case 'vote_response':
    case 'read_round_response':
    case 'read_request':
    case 'append_receipt':
    case 'lease_request':
    case 'lease_return':
    case 'removed':
    case 'suspect':
      return false;
  }
}

/**
 * Returns the reason for dropping this sender's messages, or null to accept them. A sender that isn't in the active
 * configuration is accepted if its own configuration is newer.
 */
function senderProblem(state: RaftState, message: Message): 'unknown_sender' | 'removed_replica' | null {
  if (message.to !== state.id || message.from === state.id) return 'unknown_sender';
  const { configuration } = state;
  if (isMember(configuration, message.from)) return null;
  // A snapshot carries the configuration from when it was taken. The sender may have joined since then, so accept the
  // snapshot if the sender is the known leader.
  if (message.type === 'snapshot' && message.from === state.leader && message.term === state.term)
    return null;
  // The sender has a newer configuration. A new replica has no configuration yet, so it accepts every sender that has
  // one. That is necessary because the group may already have made the new replica a voter.
  if (message.configurationVersion > configuration.version) return null;
  // Only a former member can have been removed. An id above `highestId` may belong to a new member.
  const wasMember = message.from <= configuration.highestId;
  const isBehind = message.configurationVersion < configuration.version;
  if (!wasMember || !isBehind) return 'unknown_sender';
  if (message.type !== 'removed') notifyRemoved(state, message);
  return 'removed_replica';
}

function notifyRemoved(state: RaftState, message: Message): void {
  state.outbox.send({
    type: 'removed',
    from: state.id,
    to: message.from,
    term: 0,
    configurationVersion: state.configuration.version,
  });
}

/** Returns the reason why a correct peer can't have sent the message, or null if the message is valid. */
function findContradiction(state: RaftState, message: Message): string | null {
  const { term } = message;
  if (!isCount(term) || !isCount(message.configurationVersion)) return 'numbers out of range';
  if (isFromLeader(message) && term === state.term) {
    if (state.role === 'leader')
      return `replica ${message.from} claims to lead a term that this replica leads`;
    if (state.leader !== 0 && state.leader !== message.from)
      return `replica ${message.from} claims to lead a term that replica ${state.leader} leads`;
  }
  switch (message.type) {
    case 'append':
      return checkAppendEntries(message.prevIndex, message.prevTerm, term, message.entries, message.commit);
    case 'append_response':
      if (!isCount(message.index) || !isCount(message.hintIndex) || !isCount(message.hintTerm))
        return 'numbers out of range';
      if (message.reject)
        return message.hintIndex > message.index ? 'the hint is above the rejected index' : null;
      return checkAcknowledged(state, term, message.index);
    case 'append_receipt':
      return isCount(message.index) ? checkAcknowledged(state, term, message.index) : 'numbers out of range';
    case 'commit':
      return isCount(message.index) ? null : 'numbers out of range';
    case 'lease_grant':
      return [message.context, message.grant, message.durationMs, message.index].every(isCount)
        ? null
        : 'numbers out of range';
    case 'lease_revoke':
    case 'lease_return':
      return isCount(message.grant) ? null : 'numbers out of range';
    case 'heartbeat':
      if (!isCount(message.commit)) return 'numbers out of range';
      // The commit index in a heartbeat never exceeds what this replica has acknowledged. The check is skipped if this
      // replica is suspect, which means that it may have lost acknowledged entries.
      return term >= state.term && message.commit > state.log.lastIndex && !state.options.suspect
        ? `the commit index is ${message.commit}, but the log ends at ${state.log.lastIndex}`
        : null;
    case 'vote':
      return isCount(message.lastIndex) && isCount(message.lastTerm) && message.lastTerm <= term
        ? null
        : 'the candidate has log entries from a later term than its own';
    case 'read_round':
    case 'read_round_response':
      return isCount(message.round) && isCount(message.promiseMs) ? null : 'numbers out of range';
    case 'read_request':
    case 'lease_request':
      return isCount(message.context) ? null : 'numbers out of range';
    case 'read_reply':
      return isCount(message.context) && isCount(message.index) ? null : 'numbers out of range';
    case 'snapshot': {
      const { index, term: of, configuration } = message.snapshot;
      return isCount(index) && index > 0 && isCount(of) && of <= term && configuration.voters.length > 0
        ? null
        : 'invalid snapshot metadata';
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

function checkAcknowledged(
  { term, role, log }: RaftState,
  messageTerm: number,
  index: number,
): string | null {
  return messageTerm === term && role === 'leader' && index > log.lastIndex
    ? `index ${index} was acknowledged, but the log ends at ${log.lastIndex}`
    : null;
}

/**
 * Whether the message contains an implausibly high number (see foundation/base/ids.ts). Adopting such a number can't be
 * undone.
 */
function hasImplausibleNumber(state: RaftState, message: Message): boolean {
  const { term, configuration, log } = state;
  if (isImplausible(term, message.term)) return true;
  // A new replica replays old configurations, which may be many recoveries behind the one that added it.
  const isNew = configuration.version === 0;
  const version = isNew ? 0 : Math.max(configuration.version, state.versionAtJoin);
  if (isImplausible(version, message.configurationVersion)) return true;
  if (message.type !== 'snapshot') return false;
  const { snapshot } = message;
  return (
    isImplausibleIndex(log.lastIndex, snapshot.index) ||
    isImplausible(version, snapshot.configuration.version) ||
    isImplausibleId(isNew ? 0 : Math.max(configuration.highestId, state.id), snapshot.configuration.highestId)
  );
}

function checkAppendEntries(
  prevIndex: number,
  prevTerm: number,
  term: number,
  entries: readonly Entry[],
  commit: number,
): string | null {
  if (!isCount(prevIndex) || !isCount(prevTerm) || !isCount(commit)) return 'numbers out of range';
  if (prevTerm > term) return `previous term ${prevTerm} is above the current term`;
  let index = prevIndex;
  let last = prevTerm;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    index++;
    if (entry.index !== index) return `got entry ${entry.index}, expected ${index}`;
    if (!(entry.term >= last && entry.term <= term)) return `entry ${index} has invalid term ${entry.term}`;
    last = entry.term;
  }
  return Number.isSafeInteger(index) ? null : 'numbers out of range';
}

function isCount(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}
