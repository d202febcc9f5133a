/**
 * Dispatches a message: first by its term, then by a table of role and message type. A new message type doesn't
 * compile until every role handles it.
 */
import { handleAppendResponse, handleHeartbeatResponse, handleSuspect } from './replication/acks.js';
import { contradictionIn, isFromLeader, hasImplausibleNumber, senderProblem } from './message-validation.js';
import { handleAppend, handleHeartbeat } from './replication/append.js';
import {
  handleTimeoutNow,
  handleVote,
  handleVoteResponse,
  isSticky,
  learnCommit,
} from './election/election.js';
import {
  handleReadAnswer,
  handleReadRequest,
  handleReadRound,
  handleReadRoundResponse,
} from './reads/read-index.js';
import { wakeOnMessage } from './quiescence.js';
import { becomeFollower } from './election/roles.js';
import { handleSnapshot } from './replication/snapshot.js';
import type { MessageOf, RaftState } from './state.js';
import type { Message, MessageType, Role, StepVerdict } from './types.js';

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
