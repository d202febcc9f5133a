/** Who leads: changes of role, campaigns and votes, and leader transfers. */
import { assert, EMPTY_BYTES, type ReplicaId, type Term } from '../base/index.js';
import { isVoter, quorumVote } from './configuration.js';
import { wake } from './quiescence.js';
import { Progress, type MessageOf, type RaftState } from './state.js';
import { EntryKind, type FollowerStatus, type RaftStatus } from './types.js';

// Changes of role. Every change of role, term or leader goes through here.
//
//              time-out              majority of prevotes             majority of votes
//   follower -----------> precandidate ----------------> candidate -----------------> leader
//       ^                      |                             |                           |
//       +----------------------+-----------------------------+---------------------------+
//           a leader of this term, a higher term, a lost election; a leader that hears no quorum

/** `leader` 0: unknown. */
export function becomeFollower(state: RaftState, term: Term, leader: ReplicaId): void {
  assert(term >= state.term, `term ${state.term} cannot fall to ${term}`);
  const wasFollower = state.role === 'follower';
  if (term > state.term || leader !== state.leader) state.requests.abort(leader, state.outbox.reads);
  const isNews = term > state.term || (!wasFollower && state.role !== 'precandidate');
  if (term > state.term) {
    assert(Number.isSafeInteger(term), `term ${term}`);
    state.term = term;
    state.vote = 0;
    state.campaignOrdered = false;
  }
  const wasLeader = state.role === 'leader';
  state.role = 'follower';
  state.leader = leader;
  if (leader === 0) state.quiescence.asleep = false; // there is no leader any more
  if (wasLeader) leaveLeadership(state);
  state.votes.clear();
  // A higher term alone doesn't reset the timer. The paper resets it only for a leader or a vote, and a candidate
  // that can't win must not delay another candidate that can.
  if (!wasFollower || leader !== 0) state.restartElectionTimer();
  if (isNews) state.tracing?.report({ name: 'BecomeFollower' });
}

/**
 * The leader's process is known to have ended: a follower campaigns after `patienceTicks`, unless another one is
 * faster, and votes for others at once. It only stops waiting for the leader, and keeps the promises that leases
 * depend on. Elections work as always.
 */
export function loseLeader(state: RaftState, patienceTicks: number): void {
  assert(patienceTicks > 0, `patience of ${patienceTicks} ticks`);
  if (state.role !== 'follower' || state.leader === 0) return;
  becomeFollower(state, state.term, 0);
  state.electionElapsed = 0;
  state.electionTimeout = patienceTicks;
}

function becomePrecandidate(state: RaftState): void {
  assert(state.role !== 'leader', 'a leader does not campaign');
  state.role = 'precandidate';
  state.requests.abort(0, state.outbox.reads);
  state.leader = 0;
  state.votes.clear();
  state.restartElectionTimer();
}

function becomeCandidate(state: RaftState): void {
  assert(state.role !== 'leader', 'a leader does not campaign');
  assert(Number.isSafeInteger(state.term + 1), `term ${state.term} is the last one`);
  state.role = 'candidate';
  state.requests.abort(0, state.outbox.reads);
  state.leader = 0;
  state.term++;
  state.campaignOrdered = false;
  // Counted only once it is durable (`handlePersisted`): a crash must not let this replica vote twice in the term.
  state.vote = state.id;
  state.votes.clear();
  state.restartElectionTimer();
  state.tracing?.report({ name: 'BecomeCandidate' });
}

function becomeLeader(state: RaftState): void {
  assert(state.role === 'candidate', `a ${state.role} cannot become leader`);
  assert(state.leader === 0, `replica ${state.leader} leads term ${state.term} already`);
  const { log } = state;
  state.role = 'leader';
  state.leader = state.id;
  state.votes.clear();
  state.restartElectionTimer();
  state.heartbeatElapsed = 0;
  const next = log.lastIndex + 1;
  state.followers = state.peers.map((id) => new Progress(id, next, state.options));
  state.tracing?.report({ name: 'BecomeLeader' });
  // Raft paper, section 8: earlier terms' entries commit with the first entry of this one.
  state.termStart = next;
  state.changeIndex = log.lastIndex;
  log.append({ index: next, term: state.term, kind: EntryKind.empty, data: EMPTY_BYTES });
  state.tracing?.report({ name: 'Replicate' });
  state.replicationDue = true;
}

/** A message of this term's leader arrived. */
export function hearLeader(state: RaftState, leader: ReplicaId): void {
  // There can't be two leaders in a term: such a message was dropped as impossible.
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
  state.reads.abort(state.leader, state.outbox.reads);
  state.lease?.void();
}

// Campaigns and votes: Raft paper, section 5.2 and 5.4.1; thesis, sections 4.2.3 (stickiness) and 9.6 (PreVote).

/**
 * Whether this replica may start an election. It must have applied all entries that it knows to be committed, since one
 * of them may change the configuration, and so the voters whose votes count.
 */
export function canCampaign(state: RaftState): boolean {
  if (!state.isVoter || state.options.suspect || state.pendingSnapshot !== null) return false;
  if (state.term === Number.MAX_SAFE_INTEGER) return false; // no term comes after it
  return state.log.applied >= state.log.commit;
}

/**
 * Starts an election if this replica may. `transfer`: the leader has ordered the election, so there is no prevote, and
 * the other replicas vote although they have a live leader.
 */
export function startElection(state: RaftState, transfer: boolean): void {
  if (state.role === 'leader' || !canCampaign(state)) return;
  // A leader may have a lease that depends on this replica's promise. A leader that orders the campaign has given it
  // up.
  if (!transfer && state.lease?.isPromised === true) return;
  // A sole voter asks no other replica, so it needs no prevote.
  if (state.options.preVote && !transfer && !state.isSoleVoter) startPrevote(state);
  else startVote(state, transfer);
}

function startPrevote(state: RaftState): void {
  becomePrecandidate(state);
  requestVotes(state, true, false);
  // A prevote promises nothing, so there is nothing to make durable first.
  recordVote(state, state.id, true);
}

function startVote(state: RaftState, transfer: boolean): void {
  becomeCandidate(state);
  requestVotes(state, false, transfer);
}

/**
 * Vote requests are sent while the replica's own vote is still being written, so that an election takes one write
 * instead of two. But they are sent only after the log entries that they mention are on disk. Otherwise a crash could
 * destroy these entries, this replica could campaign in the same term with a shorter log, and a late vote for the longer
 * log would be counted for the shorter one.
 */
function requestVotes(state: RaftState, pre: boolean, transfer: boolean): void {
  const { lastIndex, lastTerm, persisted } = state.log;
  const term = pre ? state.term + 1 : state.term;
  const { messages, messagesAfterPersist } = state.outbox;
  const requests = pre || persisted === lastIndex ? messages : messagesAfterPersist;
  for (const to of state.peers) {
    if (!isVoter(state.configuration, to)) continue;
    requests.push({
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
 * Counts a vote, including the replica's own, and acts when the election is decided. A candidate leads only once its
 * own vote is durable, even if the others' votes suffice. Otherwise it could forget this term in a crash, win it
 * again with the same votes, and fill a second log with other entries of the same term.
 */
export function recordVote(state: RaftState, id: ReplicaId, granted: boolean): void {
  if (!state.votes.has(id)) state.votes.set(id, granted);
  const result = quorumVote(state.configuration, state.voteOf);
  if (result === 'pending' || (result === 'won' && !state.votes.has(state.id))) return;
  if (result === 'lost') becomeFollower(state, state.term, 0);
  else if (state.role === 'precandidate') startVote(state, false);
  else becomeLeader(state);
}

/** Whether a (pre)vote request of a higher term is not even looked at, because the group has a live leader. */
export function isSticky(state: RaftState): boolean {
  if (!state.options.checkQuorum) return false;
  if (state.role === 'leader' || state.lease?.isPromised === true) return true;
  return state.leader !== 0 && state.electionElapsed < state.options.electionTicks;
}

export function handleVote(state: RaftState, message: MessageOf<'vote'>): void {
  if (state.options.suspect) return;
  const { from, pre } = message;
  const isFree =
    state.vote === from ||
    (state.vote === 0 && state.leader === 0) ||
    // A prevote asks about a later term, in which this replica has not voted.
    (pre && message.term > state.term);
  // The promise to a leader with a lease binds this replica in every term, not only in that leader's.
  const isBound = !message.transfer && state.lease?.isPromised === true;
  const granted = isFree && !isBound && state.log.isUpToDate(message.lastIndex, message.lastTerm);
  // A granted prevote has the term of the request, so that the candidate can tell it from an old one. All others have
  // the voter's own term, so that a candidate that is behind learns of it.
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
    state.outbox.messages.push(response);
    return;
  }
  state.vote = from;
  state.electionElapsed = 0;
  state.outbox.messagesAfterPersist.push(response);
}

/** A vote response has the voter's commit index, which is true whether or not the vote is granted. */
export function learnCommit(state: RaftState, message: MessageOf<'vote_response'>): void {
  if (state.options.suspect || !state.log.matches(message.commit, message.commitTerm)) return;
  state.log.commitTo(message.commit);
}

/** Counts the answer to a vote request, if it belongs to the present campaign of this replica. */
export function handleVoteResponse(state: RaftState, message: MessageOf<'vote_response'>): void {
  if (message.pre !== (state.role === 'precandidate')) return;
  const expectedTerm = message.pre && message.granted ? state.term + 1 : state.term;
  if (message.term !== expectedTerm) return;
  recordVote(state, message.from, message.granted);
}

/** The leader transfers its leadership to this replica. */
export function handleTimeoutNow(state: RaftState): void {
  state.campaignOrdered = true;
  maybeStartOrderedCampaign(state);
}

/** Called when something was applied: the order to campaign may have come before that. */
export function maybeStartOrderedCampaign(state: RaftState): void {
  if (state.campaignOrdered) startElection(state, true);
}

// Leader transfer (Raft thesis, section 3.10). The leader accepts proposals until the transferee's log is nearly up
// to date. From then on it refuses them, so that the transferee catches up, is told to campaign, and no entries are
// appended after that. A transferee that never catches up causes no pause.

/** A transferee that lacks at most this many entries gets them in one message or two. */
const NEAR_ENTRIES = 16;

/** Starts a transfer, or replaces the present one. */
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
  maybeOrderCampaign(state, target);
  return true;
}

/**
 * Orders the transferee to campaign once it has all entries. Repeated with each answer, since the message may get
 * lost.
 */
export function maybeOrderCampaign(state: RaftState, follower: Progress): void {
  if (follower.id !== state.transferTarget) return;
  if (!state.isTransferring) state.isTransferring = isNear(state, follower);
  if (follower.match !== state.log.lastIndex) return;
  state.lease?.bar(state.term);
  const { id: from, term, configuration } = state;
  const configurationVersion = configuration.version;
  state.outbox.messages.push({ type: 'timeout_now', from, to: follower.id, term, configurationVersion });
}

function isNear(state: RaftState, follower: Progress): boolean {
  if (follower.match === state.log.lastIndex) return true;
  return follower.state === 'replicate' && state.log.lastIndex - follower.match <= NEAR_ENTRIES;
}

/** Ends a transfer that has taken too long. */
export function tickTransfer(state: RaftState): void {
  if (state.transferTarget === 0) return;
  state.transferElapsed++;
  if (state.transferElapsed >= state.options.electionTicks) state.endTransfer();
}

/** This many missing entries are replicated in less time than a transfer takes anyway, and count as none. */
const CLOSE_ENTRIES = 64;

/**
 * The replicas that can take over: voters that follow, have answered recently and are not suspect. Empty on a replica
 * that doesn't lead. `startTransfer` accepts any voter; the caller chooses among these, for example by the number of
 * shards that their nodes lead.
 */
export function transferCandidates({ followers, configuration }: RaftStatus): FollowerStatus[] {
  return followers.filter(
    ({ id, state, recentlyActive, suspect }) =>
      configuration.voters.includes(id) && state === 'replicate' && recentlyActive && !suspect,
  );
}

/**
 * Number of entries that the transferee lacks, during whose replication writes would have to wait; 0 if there are
 * only a few.
 */
export function transferLag({ match }: FollowerStatus, { lastIndex }: RaftStatus): number {
  return Math.max(0, lastIndex - match - CLOSE_ENTRIES);
}
