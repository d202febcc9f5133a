/**
 * Sends entries to followers, within a window or as probes. Entries come from the tail, or are fetched from the log
 * store.
 *
 * Appends are built when a Ready is taken, not when something is proposed or acknowledged. So all proposals of a
 * turn, and its new commit index, are sent in as few messages as possible.
 */
import { assert } from '../../base/index.js';
import type { LogIndex } from '../../base/index.js';
import { areLarge, totalBytes } from '../log/entry-size.js';
import type { Progress } from './progress.js';
import { isOffer } from '../quiescence.js';
import type { RaftState } from '../state.js';
import type { Entry } from '../types.js';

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
export function isSendDue(state: RaftState, follower: Progress): boolean {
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
  for (const follower of state.followers) {
    state.outbox.messages.push({
      type: 'heartbeat',
      from: state.id,
      to: follower.id,
      term: state.term,
      configurationVersion: state.configuration.version,
      // Never beyond what is known to match: the rest of the follower's log may be another leader's.
      commit: Math.min(follower.match, state.log.commit),
      quiesce: isOffer(state, follower),
    });
  }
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
export function maybeRepeatFetch(state: RaftState, follower: Progress): void {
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
