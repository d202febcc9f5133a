/**
 * Quiescence: an idle group stops ticking and sending heartbeats (docs/design/raft.md#idle-groups).
 *
 *               idle for `quiesceTicks`        all followers agreed or are down
 *   awake ----------------------------> offering ------------------------> quiesced   (leader)
 *     ^  any activity                      |                                  |
 *     +------------------------------------+----------------------------------+
 *   awake -- offer matches its log --> quiesced -- any other message from the leader --> awake   (follower)
 *
 * A quiesced replica ignores ticks. Invariants: a quiesced replica is either the leader or follows a known leader. A
 * leader is quiesced only while every member has agreed during the current idle period or is reported down by the host.
 * A follower that has agreed may still wake up at any time. Waking up is always safe and only costs a few heartbeats.
 */
import type { ReplicaId } from '../../foundation/base/index.js';
import type { MessageOf, Progress, RaftState } from './state.js';
import { quorumVote } from './configuration.js';
import type { Message } from './types.js';

/**
 * Whether the host (the code that drives this Raft core) knows that this follower is down. The host wakes the group
 * when the follower returns.
 */
export type IsGone = (id: ReplicaId) => boolean;

/**
 * A follower that has been inactive for this many CheckQuorum intervals no longer keeps the group awake. It contacts
 * the group when it comes back.
 */
const SILENT_ROUNDS_MAX = 20;

/**
 * The host calls this on every tick in which it has no work for the group. Skipping a tick restarts the idle period.
 */
export function tryQuiesce(state: RaftState, isGone: IsGone): void {
  const { quiescence, options, log } = state;
  if (options.quiesceTicks === 0 || quiescence.quiesced || !isIdle(state)) return;
  if (quiescence.lastTick !== state.ticks - 1 || quiescence.lastIndex !== log.lastIndex) {
    quiescence.idleTicks = 0;
    for (const follower of state.followers) follower.agreed = false;
  }
  quiescence.lastTick = state.ticks;
  quiescence.lastIndex = log.lastIndex;
  quiescence.idleTicks++;
  if (quiescence.idleTicks < options.quiesceTicks) return;
  // A read round (messages that confirm leadership) may be scheduled just to renew the lease. Cancel it, because it
  // would wake the followers that just agreed.
  state.reads.cancelRetry();
  if (isAgreed(state, isGone)) becomeQuiesced(state);
  else quiescence.offering = true;
}

/** Whether the leader has no work in progress. */
function isIdle(state: RaftState): boolean {
  const { log } = state;
  const { lastIndex } = log;
  return (
    state.leaderReady &&
    log.commit === lastIndex &&
    log.persisted === lastIndex &&
    log.applied === lastIndex &&
    state.applyFetch === null &&
    state.reads.waiting === 0 &&
    !state.leases.hasReaders &&
    state.transferTarget === 0 &&
    state.configuration.outgoing.length === 0 &&
    state.isVoter
  );
}

function isAgreed(state: RaftState, isGone: IsGone): boolean {
  for (const follower of state.followers) {
    if (hasAgreed(state, follower)) continue;
    // A suspect follower may have lost data and must be replaced. It reports its condition in response to heartbeats,
    // so the leader stays awake unless that follower is down.
    if (follower.suspect && !isGone(follower.id)) return false;
    if (follower.silentRounds < SILENT_ROUNDS_MAX && !isGone(follower.id)) return false;
  }
  // A leader that can't reach a quorum must stay awake so that CheckQuorum detects it.
  const isAvailable = (id: ReplicaId): boolean => {
    if (id === state.id) return true;
    const follower = state.follower(id);
    return follower !== null && hasAgreed(state, follower) && !isGone(id);
  };
  return quorumVote(state.configuration, isAvailable) === 'won';
}

function hasAgreed(state: RaftState, follower: Progress): boolean {
  return follower.agreed && follower.state === 'replicate' && follower.match === state.log.lastIndex;
}

function becomeQuiesced(state: RaftState): void {
  state.quiescence.quiesced = true;
  state.backoff.settle();
  state.quiescence.offering = false;
  // Without a lease, the next read wakes the group, so that renewals resume.
  state.leases.leader.void();
  // Cancel this tick's messages, because they would wake the followers that just agreed.
  state.heartbeatDue = false;
  state.replicationDue = false;
  for (const follower of state.followers) if (follower.agreed) follower.recentlyActive = true;
}

/** Whether the next heartbeat to this follower should offer to quiesce. */
export function isOffer(state: RaftState, follower: Progress): boolean {
  return state.quiescence.offering && follower.match === state.log.lastIndex;
}

/**
 * Handles an offer to quiesce, and returns whether this follower is now quiesced. Checking the last index and term is
 * enough to know that its log equals the leader's.
 */
export function replyToOffer(state: RaftState, message: MessageOf<'heartbeat'>): boolean {
  const { log, quiescence } = state;
  quiescence.quiesced =
    message.quiesce &&
    state.options.quiesceTicks > 0 &&
    state.isMember &&
    state.pendingSnapshot === null &&
    log.lastIndex === message.commit &&
    log.applied === message.commit &&
    log.lastTerm === state.term;
  if (quiescence.quiesced) state.backoff.settle();
  return quiescence.quiesced;
}

/**
 * Wakes a quiesced replica. `isLeaderLost` means that the host knows the leader is gone, which shortens the wait for an
 * election.
 */
export function wake(state: RaftState, isLeaderLost: boolean): void {
  const { quiescence } = state;
  if (!quiescence.quiesced) return;
  quiescence.quiesced = false;
  quiescence.idleTicks = 0;
  state.restartElectionTimer();
  if (state.role === 'leader') {
    state.heartbeatElapsed = 0;
    state.heartbeatDue = true;
    state.replicationDue = true;
    if (state.wantsPromises) state.reads.requestRetry(true);
    for (const follower of state.followers) {
      follower.agreed = false;
      follower.recentlyActive = false;
    }
  } else if (isLeaderLost) {
    // Act as if a full election timeout has passed, so that this replica grants votes again. The remaining random part
    // of the timeout staggers the campaigns.
    state.electionElapsed = state.options.electionTicks;
  }
}

/** Wakes a quiesced replica if the message requires it. Most messages do. */
export function wakeOnMessage(state: RaftState, message: Message): void {
  if (state.role === 'leader' ? isLateAgreement(state, message) : !isWakingFollower(state, message)) return;
  wake(state, false);
}

/** Whether this is a delayed response from a follower that has since quiesced. */
function isLateAgreement(state: RaftState, message: Message): boolean {
  if (message.term !== state.term) return false;
  return (
    message.type === 'read_round_response' || (message.type === 'heartbeat_response' && message.quiesced)
  );
}

/**
 * Whether the message wakes a quiesced follower. A stale leader's message doesn't, because that leader steps down on
 * its own. A candidate's message does only during a leadership transfer. In other elections, the candidate also
 * contacts the leader, which then wakes the group. If the follower has to adopt a higher term, `becomeFollower` wakes
 * it.
 */
function isWakingFollower(state: RaftState, message: Message): boolean {
  if (message.term < state.term) return false;
  switch (message.type) {
    case 'append':
    case 'read_round':
    case 'snapshot':
    case 'timeout_now':
      return true;
    case 'heartbeat':
      return !message.quiesce;
    case 'vote':
      return message.transfer;
    case 'append_response':
    case 'heartbeat_response':
    case 'read_round_response':
    case 'vote_response':
    case 'removed':
    case 'suspect':
    case 'read_request':
    case 'read_reply':
    case 'append_receipt':
    case 'commit':
    case 'lease_request':
    case 'lease_grant':
    case 'lease_revoke':
    case 'lease_return':
      return false;
  }
}
