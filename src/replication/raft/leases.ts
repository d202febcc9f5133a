/**
 * Read leases, which let a replica serve linearizable reads without any message (docs/design/reads.md#leases).
 *
 *   voter's promise   |------------------------------------|   it elects no other leader
 *   leader's lease   |--------------------------------|        a quorum has promised
 *   follower's lease      |-----------------------|            the leader commits nothing that the follower lacks
 *
 * Each period ends before the one above it, even if the clocks' rates differ by `LeaseOptions.driftRatio`.
 *
 * Invariant: while a follower holds a lease, its log has every entry that any replica knows to be committed.
 */
import type { LogIndex, ReplicaId } from '../../foundation/base/index.js';
import { isVoter, quorumNumber } from './configuration.js';
import type { PromiseRound } from './lease-state.js';
import { wake } from './quiescence.js';
import type { MessageOf, Progress, RaftState } from './state.js';

/** A response is late if it follows the quorum's by more than this, and by more than the quorum itself took. */
const LATE_MS_MIN = 3;
/** A follower becomes slow when its `lateness` reaches this value, and stays slow until it is back at 0. */
const SLOW_LATENESS = 5;
const LATENESS_MAX = 10;
/** The `lateness` of a holder that has delayed a commit for a whole tick. It takes as many rounds to get a lease again. */
const STALLED_LATENESS = 30;
/** A lease is renewed at most this often per promise duration, however many read rounds there are. */
const RENEWALS_PER_PROMISE_MAX = 8;

/** See `Raft.leaseIndex`. */
export function leaseIndex(state: RaftState): LogIndex {
  const { leases, log } = state;
  if (!leases.isAllowed) return 0;
  const hadReaders = leases.hasReaders;
  leases.lastReadMs = leases.nowMs;
  if (state.role === 'leader') return hasLeaderLease(state) ? log.commit : 0;
  if (leases.nowMs < leases.held.untilMs) return log.lastIndex;
  if (!hadReaders) requestLease(state);
  return 0;
}

/** See `Raft.allowLeases`. A replica without leases still makes promises, and honors its grants until they end. */
export function allowLeases(state: RaftState, isAllowed: boolean): void {
  const { leases } = state;
  if (isAllowed === leases.isAllowed || leases.promiseMs === 0) return;
  leases.isAllowed = isAllowed;
  if (isAllowed) return;
  revokeLeases(state);
  if (leases.nowMs < leases.held.untilMs) returnLease(state, state.leader, leases.held.grant);
}

// ---- promises ---------------------------------------------------------------------------------------------------

/** Promises not to elect another leader, for at most `wantedMs`. Returns the duration, which may be 0. */
export function makePromise({ leases }: RaftState, wantedMs: number): number {
  if (wantedMs === 0) return 0;
  const { promise } = leases;
  promise.raiseRecord(leases.promiseMs);
  const durationMs = Math.min(wantedMs, leases.promiseMs);
  promise.extendTo(leases.nowMs + durationMs);
  return Math.min(durationMs, promise.durableMs);
}

/** Keeps the promise record no longer than needed, because it delays elections after a restart. */
export function tickPromise({ leases }: RaftState): void {
  const neededMs = leases.isAllowed || leases.isPromised ? leases.promiseMs : 0;
  leases.promise.lowerRecord(neededMs, leases.nowMs);
}

// ---- the leader's lease -----------------------------------------------------------------------------------------

/** A lease takes a round, and a leader opens none before it has committed an entry of its term. */
function hasLeaderLease({ leases }: RaftState): boolean {
  return leases.nowMs < leases.leader.untilMs;
}

/** Called when the leader opens a read round. Returns the duration of the promise to ask for, or 0. */
export function askForPromises(state: RaftState, round: number): number {
  if (!state.wantsPromises) return 0;
  const { leases } = state;
  // The leader's grants are promises too.
  leases.promise.raiseRecord(leases.promiseMs);
  leases.leader.open(round, leases.nowMs);
  if (state.isSoleVoter) extendLeaderLease(state);
  return leases.promiseMs;
}

/** Handles the promise in a response to a read round, after the response has been counted toward the round. */
export function takePromise(
  state: RaftState,
  follower: Progress,
  message: MessageOf<'read_round_response'>,
): void {
  const { leases } = state;
  const round = leases.leader.round(message.round);
  if (round === null) return;
  noteResponseTime(state, follower, round);
  // The voter counts from when it handled the round, which was after the round was opened.
  const untilMs = round.openedAtMs + leases.lessDrift(Math.min(message.promiseMs, leases.promiseMs));
  if (untilMs <= follower.lease.promisedUntilMs) return;
  follower.lease.promisedUntilMs = untilMs;
  extendLeaderLease(state);
}

function extendLeaderLease({ leases, configuration, promisedMsOf }: RaftState): void {
  const untilMs = leases.nowMs + quorumNumber(configuration, promisedMsOf);
  if (untilMs > leases.leader.untilMs) leases.leader.untilMs = untilMs;
}

/** Call this before sending `timeout_now`. The resulting election ignores promises, and may start at any time. */
export function barLeaderLease({ leases: { leader }, term, ticks }: RaftState): void {
  leader.barredTerm = term;
  leader.barredAtTick = ticks;
  leader.void();
}

// ---- granting leases --------------------------------------------------------------------------------------------

/** Whether the follower may be serving reads alone. */
export function isHolder(state: RaftState, follower: Progress): boolean {
  return state.leases.nowMs < follower.lease.grantedUntilMs;
}

export function hasHolders(state: RaftState): boolean {
  for (const follower of state.followers) if (isHolder(state, follower)) return true;
  return false;
}

function receivedBy(follower: Progress): LogIndex {
  return Math.max(follower.lease.received, follower.match);
}

/** Lowers `index`, which a quorum has synced, to what the lease holders allow the leader to commit. */
export function limitToHolders(state: RaftState, index: LogIndex): LogIndex {
  for (const follower of state.followers) {
    if (!isHolder(state, follower)) continue;
    index = Math.min(index, receivedBy(follower));
    // The new configuration may lack the holder, or the voters whose promises protect its lease.
    if (state.changeIndex > state.log.commit) index = Math.min(index, state.changeIndex - 1);
  }
  return index;
}

/**
 * A learner or a slow follower gets no lease so that writes stay fast, and nobody gets one during a transfer so that
 * the transfer ends. Safety doesn't depend on these three conditions.
 */
function mayHold(state: RaftState, follower: Progress): boolean {
  return (
    state.leases.isAllowed &&
    state.transferTarget === 0 &&
    state.log.applied >= state.changeIndex &&
    isVoter(state.configuration, follower.id) &&
    !follower.lease.isSlow
  );
}

export function handleLeaseRequest(state: RaftState, message: MessageOf<'lease_request'>): void {
  const follower = state.follower(message.from);
  if (follower === null) return;
  state.noteReadsAt(follower);
  const { leases } = state;
  const { lease } = follower;
  let durationMs = 0;
  if (hasLeaderLease(state) && follower.state === 'replicate' && mayHold(state, follower))
    durationMs = Math.min(Math.floor(leases.leader.untilMs - leases.nowMs), leases.promise.durableMs);
  if (durationMs > 0) {
    lease.lastGrant++;
    lease.grantedUntilMs = Math.max(lease.grantedUntilMs, leases.nowMs + durationMs);
    // The leader is one of the quorum that has promised. Unlike its own lease, a grant outlasts a step-down or a crash.
    leases.promise.extendTo(lease.grantedUntilMs);
  }
  state.outbox.send({
    type: 'lease_grant',
    from: state.id,
    to: follower.id,
    term: state.term,
    configurationVersion: state.configuration.version,
    context: message.context,
    grant: lease.lastGrant,
    durationMs,
    // The follower may have lost entries in a restart. Their receipts count, even those that are still on their way.
    index: Math.max(state.log.commit, lease.sent),
  });
}

/** Asks for the leases that may no longer be held. Each one counts until it has been returned or has run out. */
export function revokeLeases(state: RaftState): void {
  for (const follower of state.followers) {
    if (!isHolder(state, follower) || mayHold(state, follower)) continue;
    state.outbox.send({
      type: 'lease_revoke',
      from: state.id,
      to: follower.id,
      term: state.term,
      configurationVersion: state.configuration.version,
      grant: follower.lease.lastGrant,
    });
  }
}

// ---- slow followers ---------------------------------------------------------------------------------------------
//
// Every heartbeat's round shows how far away each follower is, whether or not it holds a lease. So a distant follower
// never gets one. A holder that stops receiving entries is found at the next tick.

function noteResponseTime(state: RaftState, { lease }: Progress, round: PromiseRound): void {
  const { nowMs } = state.leases;
  if (round.confirmedAtMs === null && quorumNumber(state.configuration, state.roundOf) >= round.number)
    round.confirmedAtMs = nowMs;
  const confirmedAtMs = round.confirmedAtMs ?? nowMs;
  if (nowMs - confirmedAtMs > Math.max(LATE_MS_MIN, confirmedAtMs - round.openedAtMs)) {
    if (lease.lateness < LATENESS_MAX) lease.lateness++;
    if (lease.lateness >= SLOW_LATENESS) lease.isSlow = true;
  } else if (lease.lateness > 0 && --lease.lateness === 0) lease.isSlow = false;
}

/** Called on every tick of a leader. */
export function tickHolders(state: RaftState): void {
  const { leader, isAllowed } = state.leases;
  const quorumIndex = isAllowed ? quorumNumber(state.configuration, state.matchOf) : 0;
  for (const follower of state.followers) {
    // With a full window, the follower's disk decides when it gets the next entries.
    const dueIndex = follower.inflights.full ? quorumIndex : leader.quorumIndexAtTick;
    if (receivedBy(follower) >= dueIndex) continue;
    const { lease } = follower;
    lease.isSlow = true;
    lease.lateness = Math.max(lease.lateness, isHolder(state, follower) ? STALLED_LATENESS : 1);
  }
  leader.quorumIndexAtTick = quorumIndex;
  revokeLeases(state);
}

// ---- holding a lease --------------------------------------------------------------------------------------------

/** Called after a round with promises, because the leader's lease is then at its longest. */
export function renewLease(state: RaftState): void {
  const { held, nowMs, promiseMs, hasReaders } = state.leases;
  const isFresh = nowMs < held.untilMs && nowMs - held.requestedAtMs < promiseMs / RENEWALS_PER_PROMISE_MAX;
  if (hasReaders && !isFresh) requestLease(state);
}

function requestLease(state: RaftState): void {
  const { held, nowMs, promiseMs } = state.leases;
  if (state.leader === 0 || !state.isVoter || state.options.suspect) return;
  if (held.requestId !== 0 && nowMs - held.requestedAtMs < promiseMs) return;
  wake(state, false);
  held.requestId = state.requests.nextId();
  held.requestedAtMs = nowMs;
  state.outbox.send({
    type: 'lease_request',
    from: state.id,
    to: state.leader,
    term: state.term,
    configurationVersion: state.configuration.version,
    context: held.requestId,
  });
}

export function handleLeaseGrant(state: RaftState, message: MessageOf<'lease_grant'>): void {
  const { leases, log } = state;
  const { held } = leases;
  if (!leases.isAllowed && message.durationMs > 0) return returnLease(state, message.from, message.grant);
  if (held.requestId === 0 || message.context !== held.requestId) return;
  held.requestId = 0;
  state.requests.roundTripMs = leases.nowMs - held.requestedAtMs;
  if (message.durationMs === 0) return;
  // While a lease lasts, the leader commits nothing that its holder lacks. So a renewal doesn't depend on any append.
  const isRenewal = leases.nowMs < held.untilMs;
  const hasEntries = message.index <= log.commit || log.matches(message.index, message.term);
  if (!isRenewal && !hasEntries) return returnLease(state, message.from, message.grant);
  held.grant = message.grant;
  // The leader counts from when it handled the request, which was after the request was sent.
  held.untilMs = Math.max(held.untilMs, held.requestedAtMs + leases.lessDrift(message.durationMs));
}

export function handleLeaseRevoke(state: RaftState, message: MessageOf<'lease_revoke'>): void {
  returnLease(state, message.from, message.grant);
}

function returnLease(state: RaftState, to: ReplicaId, grant: number): void {
  state.leases.held.drop();
  const { id: from, term, configuration } = state;
  state.outbox.send({
    type: 'lease_return',
    from,
    to,
    term,
    configurationVersion: configuration.version,
    grant,
  });
}
