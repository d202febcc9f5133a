/**
 * Handles ticks of the logical clock. If `decide` is false, time advances, but the election timeout doesn't fire on
 * this tick. The host passes false when the replica must not campaign, for example while the disk is stalled.
 */
import { becomeFollower, canCampaign, renewBarredTerm, startElection, tickTransfer } from './election.js';
import { quorumVote } from './configuration.js';
import { isHolder, tickHolders, tickPromise } from './leases.js';
import { maybeLeaveJoint } from './reconfiguration.js';
import { endLease } from './replication.js';
import type { RaftState } from './state.js';

export function handleTick(state: RaftState, decide: boolean): void {
  if (state.quiescence.quiesced) return;
  state.quiescence.offering = false;
  state.ticks++;
  state.electionElapsed++;
  if (state.role === 'leader' || (state.leader !== 0 && state.electionElapsed < state.options.electionTicks))
    state.backoff.onTickWithLeader();
  if (state.role === 'leader') tickLeader(state, decide);
  else if (decide) tickOther(state);
  tickApplyFetch(state);
  tickPromise(state);
  state.requests.expire(state.ticks, state.outbox);
}

/**
 * Retries a timed-out fetch of committed entries that must be applied but are no longer in memory. The retry reuses the
 * id, so whichever result arrives first is used.
 */
function tickApplyFetch(state: RaftState): void {
  const fetch = state.applyFetch;
  if (fetch === null || fetch.entries !== null) return;
  if (state.ticks - fetch.atTick >= state.options.electionTicks) state.pushApplyFetch();
}

function tickOther(state: RaftState): void {
  if (state.options.suspect) {
    if (state.electionElapsed >= state.electionTimeout) requestReplacement(state);
    return;
  }
  if (state.isSoleVoter) {
    // No other replica can become leader, so campaign immediately. The campaign never needs a retry, because it waits
    // only for the local disk.
    if (state.role === 'follower') startElection(state, false);
    return;
  }
  // Don't start another campaign while the replica's vote for itself is still being persisted. The new vote would queue
  // behind that write, and would delay this replica's votes for other candidates. A new term would also discard the
  // votes that it has already received.
  if (state.role === 'candidate' && !state.votes.has(state.id)) return;
  const isDue = state.electionElapsed >= state.backoff.factor * state.electionTimeout;
  if (isDue && canCampaign(state)) startElection(state, false);
}

/**
 * Announces to all peers that this replica is suspect, which means that it may have lost data. The replica normally
 * reports that in response to a heartbeat, but a quiesced (idle) group sends no heartbeats. Nothing else would wake the
 * group, since a suspect replica never campaigns.
 */
function requestReplacement(state: RaftState): void {
  state.restartElectionTimer();
  const { id: from, configuration } = state;
  // Use term 0 so that the message can't depose the leader.
  for (const to of state.peers) {
    state.outbox.send({
      type: 'suspect',
      from,
      to,
      term: 0,
      configurationVersion: configuration.version,
    });
  }
}

function tickLeader(state: RaftState, decide: boolean): void {
  if (decide && state.electionElapsed >= state.backoff.factor * state.options.electionTicks) {
    state.electionElapsed = 0;
    if (state.options.checkQuorum && !isQuorumActive(state)) {
      becomeFollower(state, state.term, 0);
      return;
    }
  }
  if (decide && renewBarredTerm(state)) return;
  state.reads.nearestNode = 0;
  tickHolders(state);
  for (const follower of state.followers) {
    const { lease } = follower;
    if (lease.grantedUntilMs !== -Infinity && !isHolder(state, follower)) endLease(state, follower);
  }
  tickTransfer(state);
  maybeLeaveJoint(state);
  state.heartbeatElapsed++;
  if (state.heartbeatElapsed < state.options.heartbeatTicks) return;
  state.heartbeatElapsed = 0;
  state.heartbeatDue = true;
  // With leases, each heartbeat is accompanied by a read round that renews the lease. If the leader then offers to
  // quiesce the idle group, `tryQuiesce` cancels the round, which would wake the followers again.
  state.reads.requestRetry(state.wantsPromises && !state.quiescence.offering);
}

/** CheckQuorum (Raft thesis, section 6.2): whether a quorum has been active since the last check. */
function isQuorumActive(state: RaftState): boolean {
  const result = quorumVote(state.configuration, state.activeOf);
  for (const follower of state.followers) {
    follower.silentRounds = follower.recentlyActive ? 0 : follower.silentRounds + 1;
    follower.recentlyActive = false;
  }
  return result === 'won';
}
