/**
 * Implements `Raft`. This file delegates each input to one of the files below, builds the output (a Ready), and handles
 * the host's reports that a Ready was persisted or applied.
 *
 *   types.ts, api.ts      data types and the interface
 *   state.ts, log.ts      a replica's state and log
 *   configuration.ts      members and quorums; reconfiguration.ts changes them
 *   dispatch.ts, tick.ts  handling of messages and ticks
 *   election.ts           roles, voting and leadership transfer
 *   replication.ts        appends, commits and snapshots
 *   read-index.ts         linearizable reads; their state is in read-state.ts
 *   leases.ts             reads without messages; their state is in lease-state.ts
 *   quiescence.ts         idle groups
 */
import {
  assert,
  NO_ITEMS,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type ReadyNumber,
  type ReplicaId,
  type Term,
} from '../../foundation/base/index.js';
import type { Raft } from './api.js';
import { stepMessage } from './dispatch.js';
import {
  becomeFollower,
  loseLeader,
  maybeStartOrderedCampaign,
  recordVote,
  startElection,
  startTransfer,
} from './election.js';
import { allowLeases, leaseIndex } from './leases.js';
import { SPARE_TAIL_BYTES_MAX } from './log.js';
import { applyConfiguration, maybeLeaveJoint, proposeChange, targetOf } from './reconfiguration.js';
import { tryQuiesce, wake, type IsGone } from './quiescence.js';
import { isRoundDue, requestRead, startRound } from './read-index.js';
import {
  broadcastHeartbeat,
  checkFetched,
  handleFollowerEntries,
  handleSnapshotSent,
  handleUnreachable,
  maybeCommit,
  proposeEntry,
  replicate,
} from './replication.js';
import { RaftState, statusOf } from './state.js';
import { handleTick } from './tick.js';
import type {
  ChangeResult,
  Configuration,
  Entry,
  HardState,
  MembershipChange,
  Message,
  ProposeResult,
  RaftInitial,
  RaftOptions,
  RaftStatus,
  ReadResult,
  Ready,
  Role,
  RoleChange,
  StepVerdict,
} from './types.js';

export function createRaft(options: RaftOptions, initial: RaftInitial): Raft {
  return new RaftReplica(options, initial);
}

class RaftReplica implements Raft {
  readonly id: ReplicaId;
  private readonly state: RaftState;

  constructor(options: RaftOptions, initial: RaftInitial) {
    this.id = options.id;
    this.state = new RaftState(options, initial);
  }

  get role(): Role {
    return this.state.role;
  }

  get term(): Term {
    return this.state.term;
  }

  get leader(): ReplicaId {
    return this.state.leader;
  }

  get commit(): LogIndex {
    return this.state.log.commit;
  }

  get lastIndex(): LogIndex {
    return this.state.log.lastIndex;
  }

  get leaderReady(): boolean {
    return this.state.leaderReady;
  }

  get isTransferring(): boolean {
    return this.state.isTransferring;
  }

  get hasReaders(): boolean {
    return this.state.leases.hasReaders;
  }

  get roundTripMs(): number {
    return this.state.requests.roundTripMs;
  }

  noteTime(nowMs: MonoMs): void {
    this.state.leases.noteTime(nowMs);
  }

  recentEntry(index: LogIndex): Entry | null {
    const { tail } = this.state.log;
    return tail.has(index) ? tail.get(index) : null;
  }

  get silentTicks(): number {
    return this.state.electionElapsed;
  }

  get quiesced(): boolean {
    return this.state.quiescence.quiesced;
  }

  tick(decide: boolean): void {
    handleTick(this.state, decide);
  }

  get configuration(): Configuration {
    return this.state.configuration;
  }

  step(message: Message): StepVerdict {
    return stepMessage(this.state, message);
  }

  propose(data: Uint8Array): ProposeResult {
    return proposeEntry(this.state, data);
  }

  proposeChange(change: MembershipChange): ChangeResult {
    return proposeChange(this.state, change);
  }

  targetOf(entry: Entry): Configuration | null {
    return targetOf(this.state, entry);
  }

  applyConfiguration(configuration: Configuration): void {
    applyConfiguration(this.state, configuration);
  }

  readIndex(context: number, viaLeader = false, mayWait = false): ReadResult {
    return requestRead(this.state, context, viaLeader, mayWait);
  }

  hurryReads(): void {
    this.state.reads.hurry();
  }

  setNearestNode(node: NodeId): void {
    this.state.reads.nearestNode = node;
  }

  leaseIndex(): LogIndex {
    return leaseIndex(this.state);
  }

  allowLeases(isAllowed: boolean): void {
    allowLeases(this.state, isAllowed);
  }

  limitTail(bytesMax: number): void {
    this.state.log.limitTail(bytesMax);
  }

  transferLeader(to: ReplicaId): boolean {
    return startTransfer(this.state, to);
  }

  cancelTransfer(): void {
    this.state.endTransfer();
  }

  stepDown(): void {
    if (this.state.role === 'leader') becomeFollower(this.state, this.state.term, 0);
  }

  campaign(): void {
    wake(this.state, false);
    startElection(this.state, false);
  }

  quiesce(isGone: IsGone): void {
    tryQuiesce(this.state, isGone);
  }

  wake(isLeaderLost: boolean): void {
    wake(this.state, isLeaderLost);
  }

  loseLeader(timeoutTicks: number): void {
    loseLeader(this.state, timeoutTicks);
  }

  hasReady(): boolean {
    return hasReady(this.state);
  }

  ready(): Ready {
    return takeReady(this.state);
  }

  onPersisted(number: ReadyNumber): void {
    handlePersisted(this.state, number);
  }

  onApplied(index: LogIndex): void {
    const { state } = this;
    state.log.applyTo(index);
    maybeStartOrderedCampaign(state);
    maybeLeaveJoint(state);
  }

  /**
   * Receives the entries that the core asked the host to fetch from the log store. They are dropped if the fetch is no
   * longer pending, which happens when the term, the follower's next index or the log has changed.
   */
  onFetched(fetchId: number, entries: readonly Entry[] | null): void {
    const { state } = this;
    if (state.applyFetch?.id === fetchId) {
      handleApplyEntries(state, entries);
      return;
    }
    for (const follower of state.followers) {
      if (follower.fetchId === fetchId) handleFollowerEntries(state, follower, entries);
    }
  }

  onCompacted(index: LogIndex): void {
    this.state.log.compactTo(index);
  }

  onSnapshotSent(to: ReplicaId, index: LogIndex, ok: boolean): void {
    const follower = this.state.follower(to);
    if (follower !== null) handleSnapshotSent(this.state, follower, index, ok);
  }

  onUnreachable(to: ReplicaId): void {
    const { state } = this;
    const follower = state.follower(to);
    if (follower !== null) handleUnreachable(follower);
    else if (to === state.leader) state.requests.abort(to, state.outbox);
  }

  termAt(index: LogIndex): Term {
    return this.state.log.termAt(index);
  }

  status(): RaftStatus {
    return statusOf(this.state);
  }
}

// Building a Ready. Each Ready has the next sequence number and all the work that accumulated since the previous one.

/**
 * Whether there is work for a Ready. This must be cheap, because the host calls it for every group and event. A new
 * commit index alone doesn't need a Ready.
 */
function hasReady(state: RaftState): boolean {
  return (
    state.replicationDue ||
    state.heartbeatDue ||
    state.log.handed < state.log.lastIndex ||
    !state.outbox.isEmpty ||
    isApplyDue(state) ||
    isVoteChanged(state) ||
    isRoleChanged(state) ||
    isRoundDue(state) ||
    state.leases.promise.isRecordDue ||
    state.pendingSnapshot !== null
  );
}

function takeReady(state: RaftState): Ready {
  assert(hasReady(state), 'ready() was called while hasReady() is false');
  // A round shares the frames of appends. It also keeps a read's index below that of a write that follows the read.
  if (state.replicationDue) state.reads.hurry();
  // Don't ask the followers to quiesce (go idle) just before a ReadIndex round, which would wake them again.
  if (isRoundDue(state)) state.quiescence.offering = false;
  if (state.heartbeatDue) broadcastHeartbeat(state);
  if (isRoundDue(state)) startRound(state);
  if (state.replicationDue) replicate(state);
  const committed = takeCommitted(state);
  releaseEntries(state);
  const roleChange = takeRoleChange(state);

  const snapshot = state.pendingSnapshot;
  state.pendingSnapshot = null;
  const entries = state.log.takeEntriesToPersist();
  const number = ++state.readyNumber;
  const promiseMs = state.leases.promise.takeRecord(number);
  const mustPersist = entries.length > 0 || snapshot !== null || promiseMs !== null || isVoteChanged(state);
  const hardState = takeHardState(state);
  if (mustPersist) state.log.ledger.add(number, state.log.handed, state.term, state.vote);

  const { outbox } = state;
  const { messages, messagesAfterPersist, reads, fetches, snapshotsWanted } = outbox;
  outbox.messages = outbox.messagesAfterPersist = NO_ITEMS;
  outbox.reads = outbox.fetches = outbox.snapshotsWanted = NO_ITEMS;
  state.tracing?.ready(number, messages, messagesAfterPersist, entries.length > 0);
  const { removedFromVersion } = outbox;
  outbox.removedFromVersion = 0;
  return {
    number,
    mustPersist,
    hardState,
    promiseMs,
    entries,
    snapshot,
    messages,
    messagesAfterPersist,
    committed,
    reads,
    fetches,
    snapshotsWanted,
    removedFromVersion,
    roleChange,
  };
}

/** Shrinks the tail (the recent log entries in memory), which needs to be long only while a follower is lagging. */
function releaseEntries({ log, followers }: RaftState): void {
  if (log.tail.bytes <= SPARE_TAIL_BYTES_MAX) return;
  let replicated = log.lastIndex;
  for (const follower of followers) replicated = Math.min(replicated, follower.match);
  log.release(replicated);
}

/**
 * Whether the term or vote has changed, which requires a disk write. A new commit index doesn't require one: it is
 * saved with the next write.
 */
function isVoteChanged(state: RaftState): boolean {
  return state.term !== state.handedHardState.term || state.vote !== state.handedHardState.vote;
}

function takeHardState(state: RaftState): HardState | null {
  if (!isVoteChanged(state) && state.log.commit === state.handedHardState.commit) return null;
  const { term, vote, log, handedHardState: handed } = state;
  handed.term = term;
  handed.vote = vote;
  handed.commit = log.commit;
  return { term, vote, commit: log.commit };
}

function isRoleChanged(state: RaftState): boolean {
  const { role, term, leader } = state.handedRole;
  return role !== state.role || term !== state.term || leader !== state.leader;
}

function takeRoleChange(state: RaftState): RoleChange | null {
  if (!isRoleChanged(state)) return null;
  state.handedRole = { role: state.role, term: state.term, leader: state.leader };
  return state.handedRole;
}

/** Handles a Ready that became durable. The replica's own entries and vote now count toward a quorum. */
function handlePersisted(state: RaftState, number: ReadyNumber): void {
  if (number > state.readyNumber)
    assert(false, `Ready ${number} was never handed out (last ${state.readyNumber})`);
  state.leases.promise.onPersisted(number);
  const record = state.log.ledger.takeUpTo(number);
  if (record === null) return;
  state.tracing?.persisted(number);
  state.log.persistTo(record.lastIndex);
  // The persisted vote counts only if it is this replica's vote for itself in the current term.
  if (state.role === 'candidate' && record.term === state.term && record.vote === state.id) {
    recordVote(state, state.id, true);
  }
  if (state.role === 'leader') maybeCommit(state);
}

// Committed entries are handed out one page at a time, and only after the previous page has been applied. A slow state
// machine therefore holds at most one page. Entries that are no longer in memory are first fetched from the log store.

/** Whether the next Ready would contain a page to apply, or a request to fetch one. */
function isApplyDue(state: RaftState): boolean {
  const { log, applyFetch } = state;
  if (log.applying !== log.applied || log.applying >= log.applicable) return false;
  return applyFetch === null || applyFetch.entries !== null;
}

/** Returns the next page of committed entries, or an empty list while the page is being fetched. */
function takeCommitted(state: RaftState): readonly Entry[] {
  if (!isApplyDue(state)) return NO_ITEMS;
  const { log } = state;
  const low = log.applying + 1;
  const page = takeFetched(state) ?? takeFromTail(state, low);
  if (page === null) {
    requestPage(state, low);
    return NO_ITEMS;
  }
  const last = page[page.length - 1];
  if (last === undefined || page[0]?.index !== low) assert(false, `committed page does not begin at ${low}`);
  if (last.index > log.applicable)
    assert(false, `entry ${last.index} is beyond the last applicable index ${log.applicable}`);
  log.applying = last.index;
  return page;
}

function takeFetched(state: RaftState): readonly Entry[] | null {
  const entries = state.applyFetch?.entries ?? null;
  state.applyFetch = null;
  return entries;
}

function takeFromTail(state: RaftState, low: LogIndex): readonly Entry[] | null {
  const { log } = state;
  if (!log.tail.has(low)) return null;
  return log.tail.slice(low, log.applicable, state.options.committedBytesMax);
}

function requestPage(state: RaftState, lo: LogIndex): void {
  const hi = Math.min(state.log.applicable + 1, state.log.tail.first);
  assert(lo > state.log.truncatedIndex, `entry ${lo} was compacted before it was applied`);
  state.applyFetch = { id: ++state.lastFetchId, lo, hi, atTick: state.ticks, entries: null };
  state.pushApplyFetch();
}

/** Handles the result of the pending fetch for committed entries. */
function handleApplyEntries(state: RaftState, entries: readonly Entry[] | null): void {
  const fetch = state.applyFetch;
  assert(fetch !== null, 'no fetch of committed entries is pending');
  if (fetch.entries !== null) return;
  assert(entries !== null, `committed entry ${fetch.lo} was compacted before it was applied`);
  const first = entries[0];
  const last = entries[entries.length - 1];
  assert(first?.index === fetch.lo, `fetch of [${fetch.lo}, ${fetch.hi}) started at ${first?.index ?? 0}`);
  assert(
    last !== undefined && last.index < fetch.hi,
    `fetch up to ${fetch.hi} returned entries up to ${last?.index ?? 0}`,
  );
  checkFetched(state, entries);
  fetch.entries = entries;
}
