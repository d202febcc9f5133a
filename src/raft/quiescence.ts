/**
 * Quiescence: an idle group stops its clock (docs/decisions/0006-quiescence.md).
 *
 *               idle for `quiesceTicks`            all agreed, or are gone
 *   awake ----------------------------> offering ------------------------> asleep     (leader)
 *     ^  anything happens                  |                                  |
 *     +------------------------------------+----------------------------------+
 *   awake -- offer that fits its log --> asleep -- a leader's message that is no offer --> awake     (follower)
 *
 * While a replica is asleep, ticks do nothing. Invariants: a sleeping replica leads, or follows a known leader. A
 * leader sleeps only while every member has either agreed in this idle time, or is gone according to the host. An
 * agreement binds nobody: waking up is always allowed, and costs a few heartbeats.
 */
import type { ReplicaId } from '../base/index.js';
import type { MessageOf, Progress, RaftState } from './state.js';
import { quorumVote } from './configuration.js';
import type { Message } from './types.js';

/** Whether the host knows that this follower can't answer; its return wakes the group. */
export type IsGone = (id: ReplicaId) => boolean;

/**
 * A follower that hasn't answered for this many checks of CheckQuorum doesn't keep the group awake. It calls when it
 * is back.
 */
const SILENT_ROUNDS_MAX = 20;

/** Called once a tick by a host that has no work for this group. A missing call restarts the idle time. */
export function tryQuiesce(state: RaftState, isGone: IsGone): void {
  const { quiescence, options, log } = state;
  if (options.quiesceTicks === 0 || quiescence.asleep || !isStill(state)) return;
  if (quiescence.lastTick !== state.ticks - 1 || quiescence.lastIndex !== log.lastIndex) {
    quiescence.stillTicks = 0;
    for (const follower of state.followers) follower.agreed = false;
  }
  quiescence.lastTick = state.ticks;
  quiescence.lastIndex = log.lastIndex;
  quiescence.stillTicks++;
  if (quiescence.stillTicks < options.quiesceTicks) return;
  // A read round that is due only for a lease would wake the followers that have just agreed.
  state.reads.cancelRetry();
  if (isAgreed(state, isGone)) fallAsleep(state);
  else quiescence.offering = true;
}

/** Whether nothing is in progress, here or on the way to any follower. */
function isStill(state: RaftState): boolean {
  const { log } = state;
  const { lastIndex } = log;
  return (
    state.leaderReady &&
    log.commit === lastIndex &&
    log.persisted === lastIndex &&
    log.applied === lastIndex &&
    state.applyFetch === null &&
    state.reads.waiting === 0 &&
    state.transferTarget === 0 &&
    state.configuration.outgoing.length === 0 &&
    state.isVoter
  );
}

function isAgreed(state: RaftState, isGone: IsGone): boolean {
  for (const follower of state.followers) {
    if (hasAgreed(state, follower)) continue;
    // A suspect follower waits for its successor, and repeats that whenever it is asked.
    if (follower.suspect && !isGone(follower.id)) return false;
    if (follower.silentRounds < SILENT_ROUNDS_MAX && !isGone(follower.id)) return false;
  }
  // A leader that can't reach a quorum must find that out, not sleep over it.
  const isHere = (id: ReplicaId): boolean => {
    if (id === state.id) return true;
    const follower = state.follower(id);
    return follower !== null && hasAgreed(state, follower) && !isGone(id);
  };
  return quorumVote(state.configuration, isHere) === 'won';
}

function hasAgreed(state: RaftState, follower: Progress): boolean {
  return follower.agreed && follower.state === 'replicate' && follower.match === state.log.lastIndex;
}

function fallAsleep(state: RaftState): void {
  state.quiescence.asleep = true;
  state.quiescence.offering = false;
  // The lease isn't renewed any more, and the clock by which it is checked stops.
  state.lease?.void();
  // What was to be sent with this tick would wake the followers that have just agreed.
  state.heartbeatDue = false;
  state.replicationDue = false;
  for (const follower of state.followers) if (follower.agreed) follower.recentlyActive = true;
}

/** Whether a heartbeat to this follower offers to quiesce. */
export function isOffer(state: RaftState, follower: Progress): boolean {
  return state.quiescence.offering && follower.match === state.log.lastIndex;
}

/**
 * Handles an offer on a follower; returns whether it sleeps from now on. Its log equals the leader's if it ends in
 * the leader's term.
 */
export function answerOffer(state: RaftState, message: MessageOf<'heartbeat'>): boolean {
  const { log, quiescence } = state;
  quiescence.asleep =
    message.quiesce &&
    state.options.quiesceTicks > 0 &&
    state.isMember &&
    state.pendingSnapshot === null &&
    log.lastIndex === message.commit &&
    log.applied === message.commit &&
    log.lastTerm === state.term;
  return quiescence.asleep;
}

/** `isLeaderLost`: the host knows that there is no leader any more, so there is no reason to wait for one. */
export function wake(state: RaftState, isLeaderLost: boolean): void {
  const { quiescence } = state;
  if (!quiescence.asleep) return;
  quiescence.asleep = false;
  quiescence.stillTicks = 0;
  state.restartElectionTimer();
  if (state.role === 'leader') {
    state.heartbeatElapsed = 0;
    state.heartbeatDue = true;
    state.replicationDue = true;
    for (const follower of state.followers) {
      follower.agreed = false;
      follower.recentlyActive = false;
    }
  } else if (isLeaderLost) {
    // The leader was silent for a whole election time-out, so votes are free again. The rest of the random time-out
    // keeps the campaigns apart.
    state.electionElapsed = state.options.electionTicks;
  }
}

/** Handles a message to a sleeping replica: most wake it. */
export function wakeOnMessage(state: RaftState, message: Message): void {
  if (state.role === 'leader' ? isLateAgreement(state, message) : !isWakingFollower(state, message)) return;
  wake(state, false);
}

/** Late answers of followers that are asleep by now. */
function isLateAgreement(state: RaftState, message: Message): boolean {
  if (message.term !== state.term) return false;
  return (
    message.type === 'read_round_response' || (message.type === 'heartbeat_response' && message.quiesced)
  );
}

/**
 * A sleeping follower ignores candidates, which its leader hears, too, and old leaders, which find out by themselves.
 * A message with a higher term that must be accepted wakes it in `becomeFollower`.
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
    case 'read_answer':
      return false;
  }
}
