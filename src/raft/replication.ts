/**
 * Log replication (Raft paper, section 5.3), in the order of an entry's life: the leader appends and sends it,
 * followers append and acknowledge it, and the leader commits it. A follower that needs compacted entries gets a
 * snapshot.
 */
import { assert, type LogIndex, type ReplicaId } from '../base/index.js';
import { quorumNumber } from './configuration.js';
import { hearLeader, maybeOrderCampaign } from './election.js';
import { areLarge, ENTRY_OVERHEAD_BYTES, totalBytes } from './log.js';
import { answerOffer, isOffer, wake } from './quiescence.js';
import type { MessageOf, Progress, RaftState } from './state.js';
import { EntryKind, type Entry, type ProposeResult } from './types.js';

/** Appends a client's entry to the leader's log. A refused proposal changes nothing. */
export function proposeEntry(state: RaftState, data: Uint8Array): ProposeResult {
  if (state.role !== 'leader') return { kind: 'dropped', reason: 'not_leader', leader: state.leader };
  if (state.isTransferring) return { kind: 'dropped', reason: 'transferring', leader: state.leader };
  const { log } = state;
  const bytes = log.uncommittedBytes + data.length + ENTRY_OVERHEAD_BYTES;
  // A single entry larger than the limit is accepted when nothing else waits; otherwise it never would be.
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

// Sending. Entries come from the tail, or are fetched from the log store, and are sent within a window or as probes.
//
// Appends are built when a Ready is taken, not when something is proposed or acknowledged. So all proposals of a turn,
// and its new commit index, are sent in as few messages as possible.

const NO_ENTRIES: readonly Entry[] = [];
/** The window for fetched entries, in appends: while the follower writes one, the next is already in flight. */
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
      return isCommitNews(state, follower);
  }
}

/** Whether the next entries can be sent, or fetched. */
function isNextReady(state: RaftState, follower: Progress): boolean {
  if (follower.fetchId !== 0) return false;
  return state.log.tail.has(follower.next) || follower.inflights.bytes < state.options.catchUpBytesMax;
}

/** Heartbeats are built with the Ready, too, so it has at most one per follower, however many ticks have passed. */
export function broadcastHeartbeat(state: RaftState): void {
  state.heartbeatDue = false;
  for (const follower of state.followers) sendHeartbeat(state, follower, isOffer(state, follower));
}

export function sendHeartbeat(state: RaftState, follower: Progress, quiesce: boolean): void {
  state.outbox.messages.push({
    type: 'heartbeat',
    from: state.id,
    to: follower.id,
    term: state.term,
    configurationVersion: state.configuration.version,
    // Never beyond what is known to match: the rest of the follower's log may be another leader's.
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
  // A probe has entries only if they are in the tail. They are not worth a fetch, since it only has to find where the
  // logs agree. Nor does it have large ones: it is repeated with every heartbeat, long before they would have arrived.
  const entries = log.tail.has(follower.next) ? nextEntries(state, follower) : NO_ENTRIES;
  sendAppend(state, follower, areLarge(entries) ? NO_ENTRIES : entries);
  follower.paused = true;
}

function sendWindow(state: RaftState, follower: Progress): void {
  const { log } = state;
  // Also with a full window: the next entries are compacted anyway, and so is the place to probe.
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
  const isNews = isCommitNews(state, follower) && !follower.inflights.full;
  if (!sent && (follower.nudged || isNews)) sendAppend(state, follower, NO_ENTRIES);
  follower.nudged = false;
}

function nextEntries(state: RaftState, follower: Progress): readonly Entry[] {
  return state.log.tail.slice(follower.next, state.log.lastIndex, state.options.appendBytesMax);
}

/** In `replicate` only: sends the entries, and continues as if they had arrived. */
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
  if (prevIndex < log.truncatedIndex) assert(false, `term of truncated entry ${prevIndex} is unknown`);
  state.outbox.messages.push({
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
  follower.commitSent = Math.max(follower.commitSent, commitFor(state, prevIndex + entries.length));
}

/** The commit index that a follower adopts from an append that ends at `index`. */
function commitFor(state: RaftState, index: LogIndex): LogIndex {
  return Math.min(state.log.commit, index);
}

/** Whether the commit index is worth an append of its own. */
function isCommitNews(state: RaftState, follower: Progress): boolean {
  return state.options.eagerCommitNews && commitFor(state, follower.next - 1) > follower.commitSent;
}

function needsSnapshot(state: RaftState, follower: Progress): boolean {
  return follower.next - 1 < state.log.truncatedIndex;
}

function requestSnapshot(state: RaftState, follower: Progress): void {
  follower.becomeSnapshot();
  state.outbox.snapshotsWanted.push(follower.id);
}

function requestEntries(state: RaftState, follower: Progress): void {
  if (!isNextReady(state, follower)) return;
  follower.fetchId = ++state.lastFetchId;
  pushFetch(state, follower);
}

function pushFetch(state: RaftState, follower: Progress): void {
  follower.fetchAtTick = state.ticks;
  state.outbox.fetches.push({
    id: follower.fetchId,
    lo: follower.next,
    hi: state.log.tail.first,
    bytesMax: Math.min(state.options.appendBytesMax, state.options.catchUpBytesMax / FETCHES_IN_FLIGHT),
    purpose: follower.id,
  });
}

/** Repeats a fetch without an answer, with the same id, so that the first answer counts. */
function maybeRepeatFetch(state: RaftState, follower: Progress): void {
  if (follower.fetchId === 0) return;
  if (state.ticks - follower.fetchAtTick < state.options.electionTicks) return;
  pushFetch(state, follower);
}

/**
 * Handles the answer to the follower's open fetch. The follower's `next` can only have changed by going back to
 * probing.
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
  // An acknowledgement may have come first, of entries that were sent before probing restarted.
  if (first === undefined || first.index !== follower.next || follower.inflights.full) return;
  checkFetched(state, entries);
  sendEntries(state, follower, entries);
}

/** Asserts that the fetched entries have the terms that the core knows. */
export function checkFetched(state: RaftState, entries: readonly Entry[]): void {
  let index = entries[0]?.index ?? 0;
  for (const entry of entries) {
    if (entry.index !== index) assert(false, `fetched entry ${entry.index} where ${index} was expected`);
    const term = state.log.termAt(index);
    if (entry.term !== term)
      assert(false, `fetched entry ${index} of term ${entry.term}, the log has ${term}`);
    index++;
  }
}

// The follower's side of replication: Raft paper, figure 2, "AppendEntries RPC, receiver implementation".

export function handleAppend(state: RaftState, message: MessageOf<'append'>): void {
  hearLeader(state, message.from);
  if (state.options.suspect) return;
  const { log } = state;
  const { prevIndex, entries } = message;
  if (prevIndex >= log.commit && !log.matches(prevIndex, message.prevTerm)) {
    rejectAppend(state, message);
    return;
  }
  // Up to the commit index the logs agree by Raft's leader completeness. The entries in the message are checked all
  // the same.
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
  acknowledgeAppend(state, message.from, agreed);
}

/** Replaces the log from `entries[start]` on. */
function takeEntries(state: RaftState, entries: readonly Entry[], start: number): void {
  const { log } = state;
  for (let i = start; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    if (i === start && entry.index <= log.lastIndex) {
      const { commit } = log;
      assert(entry.index > commit, `append conflicts at ${entry.index} with commit ${commit}`);
      log.truncateFrom(entry.index);
    }
    log.append(entry);
  }
}

/** The message is sent after the Ready with the entries up to `index` is durable. */
function acknowledgeAppend(state: RaftState, to: ReplicaId, index: LogIndex): void {
  state.outbox.messagesAfterPersist.push({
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
  // The last index where the logs could agree: the term there is not above the leader's.
  const hintIndex = log.greatestUpTo(message.prevIndex, message.prevTerm);
  state.outbox.messages.push({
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
  hearLeader(state, message.from);
  const { id: from, term, configuration } = state;
  const to = message.from;
  const configurationVersion = configuration.version;
  if (state.options.suspect) {
    state.outbox.messages.push({ type: 'suspect', from, to, term, configurationVersion });
    return;
  }
  state.log.commitTo(message.commit);
  state.outbox.messages.push({
    type: 'heartbeat_response',
    from,
    to,
    term,
    configurationVersion,
    quiesced: answerOffer(state, message),
  });
}

// The leader's handling of responses, and the commit index (Raft paper, sections 5.3 and 5.4.2).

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
    // This answers the probe, or an earlier message, or a snapshot after which the log can continue.
    const isServed = moved && follower.match >= state.log.truncatedIndex;
    if (isProbed || isServed) follower.becomeReplicate();
  }
  if (moved) maybeCommit(state);
  if (isSendDue(state, follower)) state.replicationDue = true;
  maybeOrderCampaign(state, follower);
}

/** Raft paper, section 5.3 (end): the hint skips a whole term's conflict at a time. */
function handleReject(state: RaftState, follower: Progress, message: MessageOf<'append_response'>): void {
  switch (follower.state) {
    case 'snapshot':
      return;
    case 'replicate':
      // An old message, since entries up to `match` were accepted.
      if (message.index <= follower.match) return;
      follower.becomeProbe();
      break;
    case 'probe':
      // An old message, which doesn't answer the present probe.
      if (message.index !== follower.next - 1) return;
      if (state.ticks < follower.installUntilTick) return;
      backtrack(state, follower, message);
      break;
  }
  state.replicationDue = true;
}

function backtrack(state: RaftState, follower: Progress, message: MessageOf<'append_response'>): void {
  // The follower's log up to the hint has terms up to the hint's; so the logs can agree at most where this one has
  // such a term too.
  const agreed = state.log.greatestUpTo(message.hintIndex, message.hintTerm);
  // At least one step back, so that probing ends whatever the hint says.
  follower.becomeProbe(Math.min(message.index, agreed + 1));
}

/** The follower is alive. Sends again what it has not answered, since messages may have been lost. */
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

/** The follower's disk has lost data. It never acknowledges again, and waits for its replacement. */
export function handleSuspect(state: RaftState, message: MessageOf<'suspect'>): void {
  const follower = state.follower(message.from);
  if (follower !== null) follower.suspect = true;
}

/** A connection went down, so messages in flight are probably lost. */
export function handleUnreachable(follower: Progress): void {
  if (follower.state === 'replicate') follower.becomeProbe();
}

/**
 * Commits the entries that are durable on a quorum. The leader itself counts once its own write is done. Only entries
 * of the leader's own term are committed by counting, and earlier ones with them (the paper's figure 8 shows why).
 */
export function maybeCommit(state: RaftState): boolean {
  const { log } = state;
  const index = quorumNumber(state.configuration, state.matchOf);
  if (index <= log.commit || log.termAt(index) !== state.term) return false;
  log.commitTo(index);
  state.tracing?.report({ name: 'Commit' });
  if (state.options.eagerCommitNews) state.replicationDue = true;
  return true;
}

// Snapshots: the leader's side, for a follower that needs compacted entries, and the follower's installation.

/** The stream to `follower` ended. */
export function handleSnapshotSent(state: RaftState, follower: Progress, index: LogIndex, ok: boolean): void {
  if (follower.state !== 'snapshot') return;
  assert(index <= state.log.commit, `snapshot at ${index} beyond commit ${state.log.commit}`);
  follower.becomeProbe(ok ? index + 1 : follower.match + 1);
  // The leader waits for the acknowledgement of the installation, or for the answer to a heartbeat.
  follower.paused = true;
  // The installation may take longer than a heartbeat: a rejected probe before that would ask for another snapshot.
  follower.installUntilTick = ok ? state.ticks + state.options.electionTicks : 0;
}

/** The snapshot is on disk and verified. It replaces log and state, unless they contain it already. */
export function handleSnapshot(state: RaftState, message: MessageOf<'snapshot'>): void {
  hearLeader(state, message.from);
  if (state.options.suspect) return;
  const { log } = state;
  const { index, term, configuration } = message.snapshot;
  if (log.matches(index, term)) {
    // The log has all of the snapshot, and perhaps acknowledged entries after it, which must stay.
    log.commitTo(index);
  } else if (index > log.commit) {
    log.restore(index, term);
    state.applyFetch = null;
    state.pendingSnapshot = message.snapshot;
    // The sender may have taken it before configuration changes that this replica has applied already.
    if (configuration.version > state.configuration.version) {
      state.setConfiguration(configuration);
    }
  } else {
    assert(
      index < log.truncatedIndex,
      `snapshot at ${index} of term ${term} conflicts with what is committed`,
    );
  }
  acknowledgeAppend(state, message.from, log.commit);
}
