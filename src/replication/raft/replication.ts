/**
 * Log replication (Raft paper, section 5.3). The file follows an entry's life cycle: the leader appends and sends it,
 * the followers append and acknowledge it, and the leader commits it. A follower that needs compacted entries is sent a
 * snapshot instead.
 */
import { assert, NO_ITEMS, type LogIndex, type ReplicaId } from '../../foundation/base/index.js';
import { quorumNumber } from './configuration.js';
import { noteLeaderMessage, maybeOrderCampaign } from './election.js';
import { hasHolders, isHolder, limitToHolders } from './leases.js';
import { areLarge, ENTRY_OVERHEAD_BYTES, totalBytes } from './log.js';
import { replyToOffer, isOffer, wake } from './quiescence.js';
import type { MessageOf, Progress, RaftState } from './state.js';
import { EntryKind, type Entry, type ProposeResult } from './types.js';

/** Appends a client's entry to the leader's log. A rejected proposal has no effect. */
export function proposeEntry(state: RaftState, data: Uint8Array): ProposeResult {
  if (state.role !== 'leader') return { kind: 'dropped', reason: 'not_leader', leader: state.leader };
  if (state.isTransferring) return { kind: 'dropped', reason: 'transferring', leader: state.leader };
  const { log } = state;
  const bytes = log.uncommittedBytes + data.length + ENTRY_OVERHEAD_BYTES;
  // Accept an entry above the limit if nothing else is uncommitted. Otherwise it could never be proposed.
  if (bytes > state.options.uncommittedBytesMax && log.uncommittedBytes > 0) {
    return { kind: 'dropped', reason: 'overloaded', leader: state.leader };
  }
  wake(state, false);
  const index = log.lastIndex + 1;
  log.append({ index, term: state.term, kind: EntryKind.normal, data });
  state.tracing?.report({ name: 'Replicate' });
  state.replicationDue = true;
  return { kind: 'appended', index, term: state.term };
}

// Sending entries. They come from the tail (the recent entries in memory) or are fetched from the log store. Until the
// leader knows where a follower's log matches its own, it sends one append at a time, called a probe. After that, it
// sends as many appends as the follower's flow control window allows.
//
// The host (the code that drives Raft) collects Raft's pending output in a batch called a Ready. Append messages are
// built once per Ready, not on each proposal or acknowledgment. This packs the proposals and the new commit index of
// one event loop turn into as few messages as possible.

/**
 * The catch-up window (`catchUpBytesMax`) is split into this many appends, so that the next append is in flight while
 * the follower writes the previous one.
 */
const FETCHES_IN_FLIGHT = 4;

/** Sends every follower the appends that are due. */
export function replicate(state: RaftState): void {
  state.replicationDue = false;
  for (const follower of state.followers) {
    if (follower.state === 'probe') sendProbe(state, follower);
    else if (follower.state === 'replicate') sendWindow(state, follower);
  }
}

/** Whether `replicate` would send this follower anything. */
function isSendDue(state: RaftState, follower: Progress): boolean {
  switch (follower.state) {
    case 'snapshot':
      return false;
    case 'probe':
      return !follower.paused;
    case 'replicate':
      if (follower.nudged || needsSnapshot(state, follower)) return true;
      if (follower.inflights.full) return false;
      if (follower.next <= state.log.lastIndex && isNextReady(state, follower)) return true;
      return isCommitUpdateDue(state, follower);
  }
}

/** Whether the follower's next entries can be sent or fetched now. */
function isNextReady(state: RaftState, follower: Progress): boolean {
  if (follower.fetchId !== 0) return false;
  return state.log.tail.has(follower.next) || follower.inflights.bytes < state.options.catchUpBytesMax;
}

/**
 * Like appends, heartbeats are built when the host takes a Ready. A Ready therefore has at most one per follower, even
 * if several ticks have passed.
 */
export function broadcastHeartbeat(state: RaftState): void {
  state.heartbeatDue = false;
  for (const follower of state.followers) sendHeartbeat(state, follower, isOffer(state, follower));
}

export function sendHeartbeat(state: RaftState, follower: Progress, quiesce: boolean): void {
  state.outbox.send({
    type: 'heartbeat',
    from: state.id,
    to: follower.id,
    term: state.term,
    configurationVersion: state.configuration.version,
    // Cap the commit index at the match index, because the follower's later entries may come from another leader.
    commit: Math.min(follower.match, state.log.commit),
    quiesce,
  });
}

function sendProbe(state: RaftState, follower: Progress): void {
  if (follower.paused) return;
  const { log } = state;
  if (needsSnapshot(state, follower)) {
    requestSnapshot(state, follower);
    return;
  }
  // A probe only has to find where the logs match, so it carries entries only if they are already in the tail. It never
  // carries large entries, because a probe is resent after every heartbeat, long before large entries could arrive.
  const entries = log.tail.has(follower.next) ? nextEntries(state, follower) : NO_ITEMS;
  sendAppend(state, follower, areLarge(entries) ? NO_ITEMS : entries);
  follower.paused = true;
}

function sendWindow(state: RaftState, follower: Progress): void {
  const { log } = state;
  // Check this even if the window is full. Once the follower's next entries are compacted, the leader can't send it
  // entries or probes, so waiting for the window to open wouldn't help.
  if (needsSnapshot(state, follower)) {
    requestSnapshot(state, follower);
    return;
  }
  let sent = false;
  while (follower.next <= log.lastIndex && !follower.inflights.full) {
    if (!log.tail.has(follower.next)) {
      requestEntries(state, follower);
      break;
    }
    sendEntries(state, follower, nextEntries(state, follower));
    sent = true;
  }
  const hasNewCommit = isCommitUpdateDue(state, follower) && !follower.inflights.full;
  if (!sent && (follower.nudged || hasNewCommit)) sendAppend(state, follower, NO_ITEMS);
  else if (!sent && isHolder(state, follower)) sendCommit(state, follower);
  follower.nudged = false;
}

/** A lease holder's reads wait for the entries that may change their keys, so it learns of each commit immediately. */
function sendCommit(state: RaftState, follower: Progress): void {
  const index = commitFor(state, follower.next - 1);
  if (index <= follower.commitSent) return;
  follower.commitSent = index;
  const { id: from, term, configuration } = state;
  const configurationVersion = configuration.version;
  state.outbox.send({ type: 'commit', from, to: follower.id, term, configurationVersion, index });
}

function nextEntries(state: RaftState, follower: Progress): readonly Entry[] {
  return state.log.tail.slice(follower.next, state.log.lastIndex, state.options.appendBytesMax);
}

/** Sends entries and optimistically advances `next`. Used only in the `replicate` state. */
function sendEntries(state: RaftState, follower: Progress, entries: readonly Entry[]): void {
  const last = entries[entries.length - 1];
  if (last === undefined) assert(false, `no entries to send to replica ${follower.id}`);
  sendAppend(state, follower, entries);
  follower.next = last.index + 1;
  follower.inflights.add(last.index, totalBytes(entries));
}

function sendAppend(state: RaftState, follower: Progress, entries: readonly Entry[]): void {
  const { log } = state;
  const prevIndex = follower.next - 1;
  if (prevIndex < log.truncatedIndex) assert(false, `the term of compacted entry ${prevIndex} is unknown`);
  state.outbox.send({
    type: 'append',
    from: state.id,
    to: follower.id,
    term: state.term,
    configurationVersion: state.configuration.version,
    prevIndex,
    prevTerm: log.termAt(prevIndex),
    commit: log.commit,
    entries,
  });
  const lastIndex = prevIndex + entries.length;
  follower.commitSent = Math.max(follower.commitSent, commitFor(state, lastIndex));
  if (lastIndex > follower.lease.sent) follower.lease.sent = lastIndex;
}

/** The commit index that a follower adopts from an append that ends at `index`. */
function commitFor(state: RaftState, index: LogIndex): LogIndex {
  return Math.min(state.log.commit, index);
}

/** Whether to send an empty append just to deliver a new commit index. */
function isCommitUpdateDue(state: RaftState, follower: Progress): boolean {
  return state.options.sendCommitEagerly && commitFor(state, follower.next - 1) > follower.commitSent;
}

function needsSnapshot(state: RaftState, follower: Progress): boolean {
  return follower.next - 1 < state.log.truncatedIndex;
}

function requestSnapshot(state: RaftState, follower: Progress): void {
  follower.becomeSnapshot();
  state.outbox.wantSnapshot(follower.id);
}

function requestEntries(state: RaftState, follower: Progress): void {
  if (!isNextReady(state, follower)) return;
  follower.fetchId = ++state.lastFetchId;
  pushFetch(state, follower);
}

function pushFetch(state: RaftState, follower: Progress): void {
  follower.fetchAtTick = state.ticks;
  state.outbox.addFetch({
    id: follower.fetchId,
    lo: follower.next,
    hi: state.log.tail.first,
    bytesMax: Math.min(state.options.appendBytesMax, state.options.catchUpBytesMax / FETCHES_IN_FLIGHT),
    purpose: follower.id,
  });
}

/** Retries a fetch that has timed out. The retry reuses the id, so whichever result arrives first is used. */
function maybeRepeatFetch(state: RaftState, follower: Progress): void {
  if (follower.fetchId === 0) return;
  if (state.ticks - follower.fetchAtTick < state.options.electionTicks) return;
  pushFetch(state, follower);
}

/**
 * Handles the result of a pending fetch for a follower. The follower must still be in the `replicate` state, because a
 * return to probing would have canceled the fetch.
 */
export function handleFollowerEntries(
  state: RaftState,
  follower: Progress,
  entries: readonly Entry[] | null,
): void {
  assert(follower.state === 'replicate', `fetch for replica ${follower.id} in state ${follower.state}`);
  follower.fetchId = 0;
  state.replicationDue = true;
  if (entries === null) {
    requestSnapshot(state, follower);
    return;
  }
  const first = entries[0];
  // `next` may have advanced because the follower acknowledged entries that were sent before probing restarted.
  if (first === undefined || first.index !== follower.next || follower.inflights.full) return;
  checkFetched(state, entries);
  sendEntries(state, follower, entries);
}

/** Asserts that the fetched entries are consecutive and have the expected terms. */
export function checkFetched(state: RaftState, entries: readonly Entry[]): void {
  let index = entries[0]?.index ?? 0;
  for (const entry of entries) {
    if (entry.index !== index) assert(false, `fetched entry ${entry.index}, expected ${index}`);
    const term = state.log.termAt(index);
    if (entry.term !== term) assert(false, `fetched entry ${index} has term ${entry.term}, expected ${term}`);
    index++;
  }
}

// The follower's side of replication: Raft paper, figure 2, "AppendEntries RPC, receiver implementation".

export function handleAppend(state: RaftState, message: MessageOf<'append'>): void {
  noteLeaderMessage(state, message.from);
  if (state.options.suspect) return;
  const { log } = state;
  const { prevIndex, entries } = message;
  if (prevIndex >= log.commit && !log.matches(prevIndex, message.prevTerm)) {
    rejectAppend(state, message);
    return;
  }
  // The Leader Completeness property guarantees that the logs match up to the commit index. The message's entries are
  // checked anyway.
  const lastIndex = prevIndex + entries.length;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    if (entry.index <= log.truncatedIndex) continue;
    if (entry.index > log.lastIndex || log.termAt(entry.index) !== entry.term) {
      takeEntries(state, entries, i);
      break;
    }
  }
  const agreed = Math.max(lastIndex, log.commit);
  log.commitTo(Math.min(message.commit, agreed));
  if (entries.length > 0 && state.leases.hasReaders) sendReceipt(state, message.from, agreed);
  acknowledgeAppend(state, message.from, agreed);
}

/** Lets the leader commit without waiting for this lease holder's disk. A receipt never counts toward a quorum. */
function sendReceipt(state: RaftState, to: ReplicaId, index: LogIndex): void {
  const { id: from, term, configuration } = state;
  const configurationVersion = configuration.version;
  state.outbox.send({ type: 'append_receipt', from, to, term, configurationVersion, index });
}

export function handleCommit(state: RaftState, message: MessageOf<'commit'>): void {
  noteLeaderMessage(state, message.from);
  const { log } = state;
  if (!state.options.suspect && log.matches(message.index, message.term)) log.commitTo(message.index);
}

/** Appends the entries from `entries[start]` onward, first truncating any conflicting suffix. */
function takeEntries(state: RaftState, entries: readonly Entry[], start: number): void {
  const { log } = state;
  for (let i = start; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    if (i === start && entry.index <= log.lastIndex) {
      const { commit } = log;
      assert(
        entry.index > commit,
        `append conflicts with committed entry ${entry.index} (commit index ${commit})`,
      );
      log.truncateFrom(entry.index);
    }
    log.append(entry);
  }
}

/** Queues an acknowledgment, which is sent only after the entries up to `index` are durable. */
function acknowledgeAppend(state: RaftState, to: ReplicaId, index: LogIndex): void {
  state.outbox.sendAfterPersist({
    type: 'append_response',
    from: state.id,
    to,
    term: state.term,
    configurationVersion: state.configuration.version,
    index,
    reject: false,
    hintIndex: 0,
    hintTerm: 0,
  });
}

function rejectAppend(state: RaftState, message: MessageOf<'append'>): void {
  const { log } = state;
  // The hint is the last index at which the logs could match: the last entry up to `prevIndex` whose term is at most
  // `prevTerm`.
  const hintIndex = log.greatestUpTo(message.prevIndex, message.prevTerm);
  state.outbox.send({
    type: 'append_response',
    from: state.id,
    to: message.from,
    term: state.term,
    configurationVersion: state.configuration.version,
    index: message.prevIndex,
    reject: true,
    hintIndex,
    hintTerm: log.termAt(hintIndex),
  });
}

export function handleHeartbeat(state: RaftState, message: MessageOf<'heartbeat'>): void {
  noteLeaderMessage(state, message.from);
  const { id: from, term, configuration } = state;
  const to = message.from;
  const configurationVersion = configuration.version;
  if (state.options.suspect) {
    state.outbox.send({ type: 'suspect', from, to, term, configurationVersion });
    return;
  }
  state.log.commitTo(message.commit);
  state.outbox.send({
    type: 'heartbeat_response',
    from,
    to,
    term,
    configurationVersion,
    quiesced: replyToOffer(state, message),
  });
}

// How the leader handles responses and advances the commit index (Raft paper, sections 5.3 and 5.4.2).

export function handleAppendResponse(state: RaftState, message: MessageOf<'append_response'>): void {
  const follower = state.follower(message.from);
  if (follower === null) return;
  follower.recentlyActive = true;
  if (message.reject) {
    handleReject(state, follower, message);
    return;
  }
  const { index } = message;
  const isProbed = follower.state === 'probe' && index >= follower.next - 1;
  const moved = follower.acknowledge(index);
  if (follower.state !== 'replicate') {
    // Switch to `replicate` if the response acknowledges the probe. An acknowledgment of an earlier append or snapshot
    // is enough too, as long as the leader's log still has the entries that follow.
    const isServed = moved && follower.match >= state.log.truncatedIndex;
    if (isProbed || isServed) follower.becomeReplicate();
  }
  if (moved) maybeCommit(state);
  if (isSendDue(state, follower)) state.replicationDue = true;
  maybeOrderCampaign(state, follower);
}

export function handleAppendReceipt(state: RaftState, message: MessageOf<'append_receipt'>): void {
  const follower = state.follower(message.from);
  if (follower === null || message.index <= follower.lease.received) return;
  follower.lease.received = message.index;
  maybeCommit(state);
}

export function handleLeaseReturn(state: RaftState, message: MessageOf<'lease_return'>): void {
  const follower = state.follower(message.from);
  if (follower !== null && message.grant === follower.lease.lastGrant) endLease(state, follower);
}

/** Continues with what was waiting for a lease that has been returned or has run out. */
export function endLease(state: RaftState, follower: Progress): void {
  follower.lease.grantedUntilMs = -Infinity;
  maybeCommit(state);
  const target = state.follower(state.transferTarget);
  if (target !== null) maybeOrderCampaign(state, target);
}

/** Handles a rejected append. The hint skips a whole conflicting term at a time (Raft paper, end of section 5.3). */
function handleReject(state: RaftState, follower: Progress, message: MessageOf<'append_response'>): void {
  switch (follower.state) {
    case 'snapshot':
      return;
    case 'replicate':
      // The rejection is stale, because the follower has since accepted the entries up to `match`.
      if (message.index <= follower.match) return;
      follower.becomeProbe();
      break;
    case 'probe':
      // The rejection is stale, because it isn't for the current probe.
      if (message.index !== follower.next - 1) return;
      if (state.ticks < follower.installUntilTick) return;
      backtrack(state, follower, message);
      break;
  }
  state.replicationDue = true;
}

function backtrack(state: RaftState, follower: Progress, message: MessageOf<'append_response'>): void {
  // Up to the hint, the follower's terms are at most `hintTerm`. The logs can therefore match only where the leader's
  // term is also at most `hintTerm`.
  const agreed = state.log.greatestUpTo(message.hintIndex, message.hintTerm);
  // Go back at least one entry, so that probing terminates regardless of the hint.
  follower.becomeProbe(Math.min(message.index, agreed + 1));
}

/** The follower is alive. Resumes sending if it has unacknowledged entries, since appends may have been lost. */
export function handleHeartbeatResponse(state: RaftState, message: MessageOf<'heartbeat_response'>): void {
  const follower = state.follower(message.from);
  if (follower === null) return;
  follower.recentlyActive = true;
  follower.agreed = message.quiesced;
  if (follower.state === 'probe') {
    follower.paused = false;
    state.replicationDue = true;
  } else if (follower.state === 'replicate' && follower.match < state.log.lastIndex) {
    maybeRepeatFetch(state, follower);
    follower.nudged = true;
    state.replicationDue = true;
  }
  maybeOrderCampaign(state, follower);
}

/** The follower has lost data on disk. It will never acknowledge entries again and is waiting to be replaced. */
export function handleSuspect(state: RaftState, message: MessageOf<'suspect'>): void {
  const follower = state.follower(message.from);
  if (follower !== null) follower.suspect = true;
}

/** The connection was lost, so the messages in flight were probably lost too. */
export function handleUnreachable(follower: Progress): void {
  if (follower.state === 'replicate') follower.becomeProbe();
}

/**
 * Commits the entries that are durable on a quorum, and that all lease holders have. The leader counts itself only after
 * its own write completes. Only entries from the current term are committed by counting replicas; earlier entries are
 * committed indirectly (Raft paper, figure 8).
 */
export function maybeCommit(state: RaftState): boolean {
  const { log } = state;
  const index = limitToHolders(state, quorumNumber(state.configuration, state.matchOf));
  if (index <= log.commit || log.termAt(index) !== state.term) return false;
  log.commitTo(index);
  state.tracing?.report({ name: 'Commit' });
  if (state.options.sendCommitEagerly || hasHolders(state)) state.replicationDue = true;
  return true;
}

// Snapshots: sending one to a follower that needs compacted entries, and installing it on the follower.

/** Handles the end of a snapshot stream to `follower`. */
export function handleSnapshotSent(state: RaftState, follower: Progress, index: LogIndex, ok: boolean): void {
  if (follower.state !== 'snapshot') return;
  assert(index <= state.log.commit, `snapshot at ${index} is beyond commit index ${state.log.commit}`);
  follower.becomeProbe(ok ? index + 1 : follower.match + 1);
  // Wait until the follower acknowledges the snapshot or responds to a heartbeat.
  follower.paused = true;
  // Installing may take longer than a heartbeat interval, and the follower rejects probes until it is done. Ignore
  // those rejections for one election timeout, so that they don't trigger another snapshot.
  follower.installUntilTick = ok ? state.ticks + state.options.electionTicks : 0;
}

/**
 * Installs a snapshot that is on disk and verified. The snapshot replaces the log and the state, unless the replica
 * already has the snapshot's last entry.
 */
export function handleSnapshot(state: RaftState, message: MessageOf<'snapshot'>): void {
  noteLeaderMessage(state, message.from);
  if (state.options.suspect) return;
  const { log } = state;
  const { index, term, configuration } = message.snapshot;
  if (log.matches(index, term)) {
    // The log already covers the snapshot. Keep the log, because this replica may have acknowledged entries after
    // `index`.
    log.commitTo(index);
  } else if (index > log.commit) {
    log.restore(index, term);
    state.applyFetch = null;
    state.pendingSnapshot = message.snapshot;
    // The snapshot may predate configuration changes that this replica has already applied.
    if (configuration.version > state.configuration.version) {
      state.setConfiguration(configuration);
    }
  } else {
    assert(
      index < log.truncatedIndex,
      `snapshot at ${index} with term ${term} conflicts with committed entries`,
    );
  }
  acknowledgeAppend(state, message.from, log.commit);
}
