/** Handles ticks. With `decide` false, time is only counted, and decisions wait for the next tick. */
import { becomeFollower, canCampaign, startElection, tickTransfer } from './election.js';
import { quorumVote } from './configuration.js';
import { maybeLeaveJoint } from './reconfiguration.js';
import type { RaftState } from './state.js';

export function handleTick(state: RaftState, decide: boolean): void {
  if (state.quiescence.asleep) return;
  state.quiescence.offering = false;
  state.ticks++;
  state.electionElapsed++;
  if (state.role === 'leader') tickLeader(state, decide);
  else if (decide) tickOther(state);
  tickApplyFetch(state);
  state.requests.expire(state.ticks, state.outbox.reads);
}

/** Repeats a fetch without an answer, with the same id, so that the first answer counts. */
function tickApplyFetch(state: RaftState): void {
  const fetch = state.applyFetch;
  if (fetch === null || fetch.entries !== null) return;
  if (state.ticks - fetch.atTick >= state.options.electionTicks) state.pushApplyFetch();
}

function tickOther(state: RaftState): void {
  if (state.options.suspect) {
    if (state.electionElapsed >= state.electionTimeout) callForSuccessor(state);
    return;
  }
  if (state.isSoleVoter) {
    // Campaigns at once, since no other replica could lead, and only once, since its vote waits for nothing but its
    // own disk.
    if (state.role === 'follower') startElection(state, false);
    return;
  }
  // The replica's own vote is still being written. A vote in another term would have to wait for it, and delay the
  // others' votes.
  if (state.role === 'candidate' && !state.votes.has(state.id)) return;
  if (state.electionElapsed >= state.electionTimeout && canCampaign(state)) startElection(state, false);
}

/**
 * Reports a suspect replica that gets no messages. The group may have quiesced, and would not wake for a replica that
 * never campaigns.
 */
function callForSuccessor(state: RaftState): void {
  state.restartElectionTimer();
  const { id: from, configuration } = state;
  // Without a term: the message must not depose a leader.
  for (const to of state.peers) {
    state.outbox.messages.push({
      type: 'suspect',
      from,
      to,
      term: 0,
      configurationVersion: configuration.version,
    });
  }
}

function tickLeader(state: RaftState, decide: boolean): void {
  if (decide && state.electionElapsed >= state.options.electionTicks) {
    state.electionElapsed = 0;
    if (state.options.checkQuorum && !hearsQuorum(state)) {
      becomeFollower(state, state.term, 0);
      return;
    }
  }
  tickTransfer(state);
  maybeLeaveJoint(state);
  state.heartbeatElapsed++;
  if (state.heartbeatElapsed < state.options.heartbeatTicks) return;
  state.heartbeatElapsed = 0;
  state.heartbeatDue = true;
  // Each heartbeat comes with a read round, which renews the lease. After an offer to quiesce a round would wake the
  // followers that have just agreed.
  state.reads.requestRetry(state.lease !== null && !state.quiescence.offering);
}

/** CheckQuorum (Raft thesis, section 6.2): whether a quorum has sent messages since the last check. */
function hearsQuorum(state: RaftState): boolean {
  const result = quorumVote(state.configuration, state.activeOf);
  for (const follower of state.followers) {
    follower.silentRounds = follower.recentlyActive ? 0 : follower.silentRounds + 1;
    follower.recentlyActive = false;
  }
  return result === 'won';
}
