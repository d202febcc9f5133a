/**
 * ReadIndex (Raft thesis, section 6.4). A read waits until a quorum confirms that the leader was still the leader when
 * the read arrived. One such exchange is called a read round. A follower requests a read index from its leader. If the two
 * form a quorum, the request itself confirms the leader, and no round is needed (docs/design/reads.md#linearizable-reads).
 * Forwarded reads have no such shortcut, because a node whose follower could confirm the leader rarely forwards reads.
 */
import type { LogIndex, ReplicaId } from '../../foundation/base/index.js';
import { homeOf, isQuorumOfTwo, isVoter, quorumNumber } from './configuration.js';
import { askForPromises, makePromise, renewLease, takePromise } from './leases.js';
import { wake } from './quiescence.js';
import type { RemoteRead } from './read-state.js';
import { noteLeaderMessage } from './election.js';
import type { MessageOf, RaftState } from './state.js';
import type { ReadResult } from './types.js';

const ACCEPTED: ReadResult = { kind: 'accepted' };
/**
 * A round may be sent to just one voter, if that voter and the leader form a quorum. A voter that has missed more than
 * this many rounds isn't chosen for that.
 */
const PENDING_ROUNDS_MAX = 3;

export function requestRead(
  state: RaftState,
  context: number,
  viaLeader: boolean,
  mayWait: boolean,
): ReadResult {
  if (state.role !== 'leader') return viaLeader ? askLeader(state, context) : notLeader(state);
  if (state.reads.waiting >= state.options.pendingReadsMax) {
    return { kind: 'dropped', reason: 'overloaded', leader: state.leader };
  }
  wake(state, false);
  state.reads.add(context, mayWait);
  return ACCEPTED;
}

function notLeader(state: RaftState): ReadResult {
  return { kind: 'dropped', reason: 'not_leader', leader: state.leader };
}

function askLeader(state: RaftState, context: number): ReadResult {
  const { leader, requests } = state;
  if (leader === 0 || !state.isMember || state.options.suspect) return notLeader(state);
  if (requests.count >= state.options.pendingReadsMax)
    return { kind: 'dropped', reason: 'overloaded', leader };
  // Ticks drive the request's timeout, and a quiesced replica doesn't tick.
  wake(state, false);
  const { id: from, term, configuration } = state;
  state.outbox.send({
    type: 'read_request',
    from,
    to: leader,
    term,
    configurationVersion: configuration.version,
    context: requests.add(context, state.ticks, state.leases.nowMs),
  });
  return ACCEPTED;
}

export function handleReadRequest(state: RaftState, message: MessageOf<'read_request'>): void {
  const { from, context } = message;
  const follower = state.follower(from);
  if (follower === null) return;
  state.noteReadsAt(follower);
  // The follower is its reads' *witness*: it was in this term after they had arrived. A later leader needs a vote from
  // one of these two replicas, so there was none at that time.
  const isWitnessed = state.leaderReady && isQuorumOfTwo(state.configuration, state.id, from);
  if (isWitnessed) replyToRemote(state, { from, context }, state.log.commit, true);
  else if (state.reads.waiting < state.options.pendingReadsMax) state.reads.addRemote({ from, context });
  else replyToRemote(state, { from, context }, 0, false);
}

function replyToRemote(state: RaftState, read: RemoteRead, index: LogIndex, ok: boolean): void {
  const { from: to, context } = read;
  state.outbox.send({
    type: 'read_reply',
    from: state.id,
    to,
    term: state.term,
    configurationVersion: state.configuration.version,
    context,
    index,
    ok,
  });
}

export function handleReadReply(state: RaftState, message: MessageOf<'read_reply'>): void {
  noteLeaderMessage(state, message.from);
  const { requests, outbox } = state;
  if (!requests.has(message.context)) return;
  if (!message.ok) return requests.abort(state.leader, outbox);
  // Otherwise the reads would wait for the next append or heartbeat to bring the commit index.
  if (state.log.matches(message.index, message.term)) state.log.commitTo(message.index);
  requests.confirmUpTo(message.context, message.index, state.leases.nowMs, outbox);
}

/**
 * Whether to start a read round now. A new leader has all committed entries, but doesn't know the commit index until it
 * commits an entry from its own term. Reads wait until then.
 */
export function isRoundDue(state: RaftState): boolean {
  return state.reads.wantsRound && state.leaderReady;
}

export function startRound(state: RaftState): void {
  // The round wakes any follower that had agreed to quiesce.
  for (const follower of state.followers) follower.agreed = false;
  const only = soleRecipient(state);
  const round = state.reads.open(state.log.commit);
  const promiseMs = askForPromises(state, round);
  for (const follower of state.followers) {
    if (only === 0 ? !isVoter(state.configuration, follower.id) : follower.id !== only) continue;
    state.outbox.send({
      type: 'read_round',
      from: state.id,
      to: follower.id,
      term: state.term,
      configurationVersion: state.configuration.version,
      round,
      promiseMs,
    });
  }
  // A sole voter is a quorum by itself, so its round is confirmed immediately.
  confirmRounds(state);
}

/** Returns the only voter that the next round is sent to, or 0 to send it to all voters. */
function soleRecipient({ id, configuration, followers, reads }: RaftState): ReplicaId {
  if (reads.nearestNode === 0 || reads.isRetryDue) return 0;
  for (const follower of followers) {
    if (homeOf(configuration, follower.id) !== reads.nearestNode) continue;
    const isResponsive = reads.lastRound - follower.roundConfirmed <= PENDING_ROUNDS_MAX;
    if (isResponsive && isQuorumOfTwo(configuration, id, follower.id)) return follower.id;
  }
  return 0;
}

function confirmRounds(state: RaftState): void {
  const { configuration, reads } = state;
  reads.confirmUpTo(quorumNumber(configuration, state.roundOf), state.outbox);
  for (const { read, index } of reads.replies) replyToRemote(state, read, index, true);
  if (reads.replies.length > 0) reads.replies.length = 0;
}

/**
 * No term check is needed, because the caller has already rejected a lower term or adopted a higher one.
 */
export function handleReadRound(state: RaftState, message: MessageOf<'read_round'>): void {
  noteLeaderMessage(state, message.from);
  if (state.options.suspect || !state.isMember) return;
  state.outbox.send({
    type: 'read_round_response',
    from: state.id,
    to: message.from,
    term: state.term,
    configurationVersion: state.configuration.version,
    round: message.round,
    promiseMs: makePromise(state, message.promiseMs),
  });
  if (message.promiseMs > 0) renewLease(state);
}

export function handleReadRoundResponse(state: RaftState, message: MessageOf<'read_round_response'>): void {
  const follower = state.follower(message.from);
  if (follower === null || message.round > state.reads.lastRound) return;
  follower.recentlyActive = true;
  if (message.round <= follower.roundConfirmed) return;
  follower.roundConfirmed = message.round;
  takePromise(state, follower, message);
  confirmRounds(state);
}
