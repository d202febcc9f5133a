/** Leader election: role transitions, campaigns, voting and leadership transfer. */
import { assert, EMPTY_BYTES, type ReplicaId, type Term } from '../../foundation/base/index.js';
import { isVoter, quorumVote } from './configuration.js';
import { barLeaderLease, hasHolders, revokeLeases } from './leases.js';
import { wake } from './quiescence.js';
import { Progress, type MessageOf, type RaftState } from './state.js';
import { EntryKind, type FollowerStatus, type RaftStatus } from './types.js';

// Role transitions. Every change of role, term or leader goes through these functions.
//
//              timeout               majority of pre-votes            majority of votes
//   follower -----------> precandidate ----------------> candidate -----------------> leader
//       ^                      |                             |                           |
//       +----------------------+-----------------------------+---------------------------+
//           message from this term's leader, higher term, lost election, or CheckQuorum failure

/** Pass 0 as `leader` if the leader is unknown. */
export function becomeFollower(state: RaftState, term: Term, leader: ReplicaId): void {
  assert(term >= state.term, `term cannot decrease from ${state.term} to ${term}`);
  const wasFollower = state.role === 'follower';
  if (term > state.term || leader !== state.leader) state.forgetLeader(leader);
  const isTransition = term > state.term || (!wasFollower && state.role !== 'precandidate');
  if (term > state.term) {
    assert(Number.isSafeInteger(term), `invalid term ${term}`);
    endTerm(state);
    state.term = term;
    state.vote = 0;
    state.campaignOrdered = false;
  }
  const wasLeader = state.role === 'leader';
  state.role = 'follower';
  state.leader = leader;
  if (leader === 0) state.quiescence.quiesced = false; // without a leader, an idle replica must resume ticking
  if (wasLeader) leaveLeadership(state);
  state.votes.clear();
  // A higher term alone doesn't reset the election timer. As in the Raft paper, only a leader's message or a granted
  // vote does. This keeps a candidate that can't win from delaying one that can.
  if (!wasFollower || leader !== 0) state.restartElectionTimer();
  if (isTransition) state.tracing?.report({ name: 'BecomeFollower' });
}

/**
 * Handles a report that the leader's process has exited. A follower then stops waiting for that leader: it may grant
 * votes immediately, and campaigns after `timeoutTicks` unless another replica campaigns first. The election itself is
 * unchanged. In particular, a follower that has promised not to elect anyone else during the leader's read lease still
 * keeps that promise.
 */
export function loseLeader(state: RaftState, timeoutTicks: number): void {
  assert(timeoutTicks > 0, `timeoutTicks must be positive, got ${timeoutTicks}`);
  if (state.role !== 'follower' || state.leader === 0) return;
  becomeFollower(state, state.term, 0);
  state.electionElapsed = 0;
  state.electionTimeout = timeoutTicks;
}

function endTerm({ backoff, log, term }: RaftState): void {
  backoff.onTermEnded(log.termAt(log.commit) === term);
}

function becomePrecandidate(state: RaftState): void {
  assert(state.role !== 'leader', 'a leader cannot campaign');
  state.role = 'precandidate';
  state.forgetLeader(0);
  state.leader = 0;
  state.votes.clear();
  state.restartElectionTimer();
}

function becomeCandidate(state: RaftState): void {
  assert(state.role !== 'leader', 'a leader cannot campaign');
  assert(Number.isSafeInteger(state.term + 1), `term ${state.term} is the last one`);
  state.role = 'candidate';
  state.forgetLeader(0);
  state.leader = 0;
  endTerm(state);
  state.term++;
  state.campaignOrdered = false;
  // This vote counts only once it is durable (`handlePersisted`), so that a crash can't lead to two votes in one term.
  state.vote = state.id;
  state.votes.clear();
  state.restartElectionTimer();
  state.tracing?.report({ name: 'BecomeCandidate' });
}

function becomeLeader(state: RaftState): void {
  assert(state.role === 'candidate', `a ${state.role} cannot become leader`);
  assert(state.leader === 0, `replica ${state.leader} already leads term ${state.term}`);
  const { log } = state;
  state.role = 'leader';
  state.leader = state.id;
  state.votes.clear();
  state.restartElectionTimer();
  state.heartbeatElapsed = 0;
  const next = log.lastIndex + 1;
  state.followers = state.peers.map((id) => new Progress(id, next, state.options));
  state.tracing?.report({ name: 'BecomeLeader' });
  // Append an empty entry. Committing it also commits the entries from earlier terms (Raft paper, section 8).
  state.termStart = next;
  state.changeIndex = log.lastIndex;
  log.append({ index: next, term: state.term, kind: EntryKind.empty, data: EMPTY_BYTES });
  state.tracing?.report({ name: 'Replicate' });
  state.replicationDue = true;
}

/** Records that a message arrived from the current term's leader. */
export function noteLeaderMessage(state: RaftState, leader: ReplicaId): void {
  // These assertions can't fail, because validation has already dropped any message from a second leader in this term.
  if (state.role === 'leader')
    assert(false, `replicas ${state.id} and ${leader} both lead term ${state.term}`);
  if (state.role !== 'follower' || state.leader === 0) {
    becomeFollower(state, state.term, leader);
    return;
  }
  if (state.leader !== leader)
    assert(false, `replicas ${state.leader} and ${leader} both lead term ${state.term}`);
  state.electionElapsed = 0;
}

function leaveLeadership(state: RaftState): void {
  state.followers = [];
  state.replicationDue = false;
  state.heartbeatDue = false;
  state.endTransfer();
  state.reads.abort(state.leader, state.outbox);
  state.leases.leader.void();
}

// Campaigns and voting. See the Raft paper, sections 5.2 and 5.4.1, and the thesis, sections 4.2.3 (leader stickiness)
// and 9.6 (PreVote).

/**
 * Whether this replica may start an election. It must first apply every entry that it knows to be committed, because
 * one of those entries may change the set of voters.
 */
export function canCampaign(state: RaftState): boolean {
  if (!state.isVoter || state.options.suspect || state.pendingSnapshot !== null) return false;
  if (state.term === Number.MAX_SAFE_INTEGER) return false; // the term can't be incremented
  return state.log.applied >= state.log.commit;
}

/**
 * Starts an election if this replica is eligible. `transfer` means that the leader requested the election. In that case
 * there is no pre-vote, and the other replicas vote even though they have a live leader.
 */
export function startElection(state: RaftState, transfer: boolean): void {
  if (state.role === 'leader' || !canCampaign(state)) return;
  // A replica that has promised not to elect another leader must not campaign, because the leader's lease may depend on
  // that promise. A transfer is exempt, because the transferring leader has already ended all leases.
  if (!transfer && state.leases.isPromised) return;
  // A sole voter needs no other votes, so it skips the pre-vote.
  if (state.options.preVote && !transfer && !state.isSoleVoter) startPrevote(state);
  else startVote(state, transfer);
}

function startPrevote(state: RaftState): void {
  becomePrecandidate(state);
  requestVotes(state, true, false);
  // A pre-vote isn't binding, so it doesn't have to be persisted first.
  recordVote(state, state.id, true);
}

function startVote(state: RaftState, transfer: boolean): void {
  becomeCandidate(state);
  requestVotes(state, false, transfer);
}

/**
 * Vote requests are sent while the replica's own vote is still being persisted, so an election waits for one disk write
 * instead of two. However, the log entries that the requests refer to must already be durable. Otherwise this replica
 * could lose those entries in a crash, campaign in the same term with a shorter log, and count a delayed vote that was
 * granted to the longer log.
 */
function requestVotes(state: RaftState, pre: boolean, transfer: boolean): void {
  const { lastIndex, lastTerm, persisted } = state.log;
  const term = pre ? state.term + 1 : state.term;
  const send = pre || persisted === lastIndex ? 'send' : 'sendAfterPersist';
  for (const to of state.peers) {
    if (!isVoter(state.configuration, to)) continue;
    state.outbox[send]({
      type: 'vote',
      from: state.id,
      to,
      term,
      configurationVersion: state.configuration.version,
      lastIndex,
      lastTerm,
      pre,
      transfer,
    });
  }
}

/**
 * Records a vote, which may be the replica's own, and changes role once the election is decided. A candidate becomes
 * leader only after its own vote is durable, even if it already has enough other votes. Otherwise it could forget the
 * term in a crash, win the term again with the same votes, and write different entries with the same term.
 */
export function recordVote(state: RaftState, id: ReplicaId, granted: boolean): void {
  if (!state.votes.has(id)) state.votes.set(id, granted);
  const result = quorumVote(state.configuration, state.voteOf);
  if (result === 'pending' || (result === 'won' && !state.votes.has(state.id))) return;
  if (result === 'lost') becomeFollower(state, state.term, 0);
  else if (state.role === 'precandidate') startVote(state, false);
  else becomeLeader(state);
}

/**
 * Leader stickiness: whether to ignore vote and pre-vote requests for a higher term because the leader is alive. For a
 * voter with a promise, this only keeps the candidate from deposing the leader. `handleVote` enforces the promise.
 */
export function isSticky(state: RaftState): boolean {
  if (!state.options.checkQuorum) return false;
  if (state.role === 'leader' || state.leases.isPromised) return true;
  return state.leader !== 0 && state.electionElapsed < state.options.electionTicks;
}

export function handleVote(state: RaftState, message: MessageOf<'vote'>): void {
  if (state.options.suspect) return;
  const { from, pre } = message;
  const isFree =
    state.vote === from ||
    (state.vote === 0 && state.leader === 0) ||
    // A pre-vote is for a future term, in which this replica hasn't voted yet.
    (pre && message.term > state.term);
  // A lease promise applies to every term, not just the term of the leader that holds the lease.
  const isBound = !message.transfer && state.leases.isPromised;
  const granted = isFree && !isBound && state.log.isUpToDate(message.lastIndex, message.lastTerm);
  // A granted pre-vote echoes the request's term, so that the candidate can distinguish it from a stale response. Every
  // other response carries the voter's term, so that a candidate with an older term can catch up.
  const term = granted && pre ? message.term : state.term;
  const response = {
    type: 'vote_response',
    from: state.id,
    to: from,
    term,
    configurationVersion: state.configuration.version,
    pre,
    granted,
    commit: state.log.commit,
    commitTerm: state.log.termAt(state.log.commit),
  } as const;
  if (!granted || pre) {
    state.outbox.send(response);
    return;
  }
  state.vote = from;
  state.electionElapsed = 0;
  state.outbox.sendAfterPersist(response);
}

/** Adopts the commit index from a vote response. The index is valid whether or not the vote was granted. */
export function learnCommit(state: RaftState, message: MessageOf<'vote_response'>): void {
  if (state.options.suspect || !state.log.matches(message.commit, message.commitTerm)) return;
  state.log.commitTo(message.commit);
}

/** Counts a vote response if it belongs to this replica's current campaign. */
export function handleVoteResponse(state: RaftState, message: MessageOf<'vote_response'>): void {
  if (message.pre !== (state.role === 'precandidate')) return;
  const expectedTerm = message.pre && message.granted ? state.term + 1 : state.term;
  if (message.term !== expectedTerm) return;
  recordVote(state, message.from, message.granted);
}

/** Handles TimeoutNow, with which the leader transfers leadership to this replica. */
export function handleTimeoutNow(state: RaftState): void {
  state.campaignOrdered = true;
  maybeStartOrderedCampaign(state);
}

/**
 * Starts the campaign that TimeoutNow requested, if there is one. This is also called after entries are applied,
 * because TimeoutNow may arrive before the replica is eligible to campaign.
 */
export function maybeStartOrderedCampaign(state: RaftState): void {
  if (state.campaignOrdered) startElection(state, true);
}

// Leadership transfer (Raft thesis, section 3.10). The leader keeps accepting proposals until the transferee has nearly
// caught up. The leader then rejects proposals, so that the transferee can finish catching up and no entries are
// appended after TimeoutNow is sent. A transferee that stays far behind therefore doesn't block writes.

/** A transferee that is at most this many entries behind catches up in one or two messages. */
const NEAR_ENTRIES = 16;
/** How many election timeouts a transferee has to campaign, before `renewBarredTerm` competes with it. */
const BARRED_TIMEOUTS = 3;

/** Starts a transfer, replacing any transfer in progress. */
export function startTransfer(state: RaftState, to: ReplicaId): boolean {
  if (state.role !== 'leader' || to === state.id || !state.configuration.voters.includes(to)) return false;
  const target = state.follower(to);
  if (target === null) return false;
  if (state.transferTarget === to) return true;
  wake(state, false);
  state.transferTarget = to;
  state.transferElapsed = 0;
  state.isTransferring = false;
  state.replicationDue = true;
  revokeLeases(state);
  maybeOrderCampaign(state, target);
  return true;
}

/**
 * Sends TimeoutNow once the transferee has all entries, and no follower holds a lease. It is resent after every
 * response, in case it was lost.
 */
export function maybeOrderCampaign(state: RaftState, follower: Progress): void {
  if (follower.id !== state.transferTarget || hasHolders(state)) return;
  if (!state.isTransferring) state.isTransferring = isNear(state, follower);
  if (follower.match !== state.log.lastIndex) return;
  barLeaderLease(state);
  const { id: from, term, configuration } = state;
  const configurationVersion = configuration.version;
  state.outbox.send({ type: 'timeout_now', from, to: follower.id, term, configurationVersion });
}

function isNear(state: RaftState, follower: Progress): boolean {
  if (follower.match === state.log.lastIndex) return true;
  return follower.state === 'replicate' && state.log.lastIndex - follower.match <= NEAR_ENTRIES;
}

/**
 * After an abandoned transfer, only a new term makes leases possible again. So the leader runs the election that it
 * had asked the transferee for. Returns whether it has stepped down to do so.
 */
export function renewBarredTerm(state: RaftState): boolean {
  const { leader, isAllowed } = state.leases;
  if (!isAllowed || leader.barredTerm !== state.term || state.transferTarget !== 0) return false;
  if (state.ticks - leader.barredAtTick < BARRED_TIMEOUTS * state.options.electionTicks) return false;
  becomeFollower(state, state.term, 0);
  handleTimeoutNow(state);
  return true;
}

/** Aborts a transfer after one election timeout, not counting the wait for leases. */
export function tickTransfer(state: RaftState): void {
  if (state.transferTarget === 0 || hasHolders(state)) return;
  state.transferElapsed++;
  if (state.transferElapsed >= state.options.electionTicks) state.endTransfer();
}

/**
 * A lag of up to this many entries counts as zero, because sending so few entries takes less time than the leadership
 * transfer itself.
 */
const CLOSE_ENTRIES = 64;

/**
 * Returns the voters that can take over leadership: those that are replicating, were recently active and haven't
 * reported lost data (`suspect`). The list is empty on a non-leader. `startTransfer` accepts any voter, so it is up to
 * the caller to choose from this list, for example by how many shards each node leads.
 */
export function transferCandidates({ followers, configuration }: RaftStatus): FollowerStatus[] {
  return followers.filter(
    ({ id, state, recentlyActive, suspect }) =>
      configuration.voters.includes(id) && state === 'replicate' && recentlyActive && !suspect,
  );
}

/** Returns how many entries a follower is behind, not counting the first `CLOSE_ENTRIES`. */
export function transferLag({ match }: FollowerStatus, { lastIndex }: RaftStatus): number {
  return Math.max(0, lastIndex - match - CLOSE_ENTRIES);
}
