/** Builds a Ready: everything that has come up since the last one, with the next number. */
import { assert } from '../base/index.js';
import { isApplyDue, takeCommitted } from './apply.js';
import { SPARE_TAIL_BYTES_MAX } from './log/log.js';
import { isRoundDue, startRound } from './reads/read-index.js';
import { broadcastHeartbeat, replicate } from './replication/replication.js';
import type { RaftState } from './state.js';
import type { HardState, Message, Ready, RoleChange } from './types.js';

/** Shared by all Readys that have nothing of a kind. Never written to, since Readys are read-only. */
const NOTHING: readonly never[] = [];

/** Cheap, because the host asks for each group and event. A changed commit index alone is not worth a Ready. */
export function hasReady(state: RaftState): boolean {
  return (
    state.replicationDue ||
    state.heartbeatDue ||
    state.log.handed < state.log.lastIndex ||
    !state.outbox.isEmpty ||
    isApplyDue(state) ||
    isVoteChanged(state) ||
    isRoleChanged(state) ||
    isRoundDue(state) ||
    state.pendingSnapshot !== null
  );
}

export function takeReady(state: RaftState): Ready {
  assert(hasReady(state), 'ready() without anything to do');
  // An offer to sleep must not be sent before a read round, which would wake the follower again.
  if (isRoundDue(state)) state.quiescence.offering = false;
  if (state.heartbeatDue) broadcastHeartbeat(state);
  if (isRoundDue(state)) startRound(state);
  if (state.replicationDue) replicate(state);
  const committed = takeCommitted(state);
  releaseEntries(state);
  const roleChange = takeRoleChange(state);

  const snapshot = state.pendingSnapshot;
  state.pendingSnapshot = null;
  const entries = state.log.takeUnhanded();
  const mustPersist = entries.length > 0 || snapshot !== null || isVoteChanged(state);
  const hardState = takeHardState(state);
  const number = ++state.readyNumber;
  if (mustPersist) state.log.ledger.add(number, state.log.handed, state.term, state.vote);

  const { outbox } = state;
  const messages = outbox.messages;
  const messagesAfterPersist = outbox.messagesAfterPersist;
  const { reads, fetches, snapshotsWanted } = outbox;
  if (messages.length > 0) outbox.messages = [];
  if (messagesAfterPersist.length > 0) outbox.messagesAfterPersist = [];
  if (reads.length > 0) outbox.reads = [];
  if (fetches.length > 0) outbox.fetches = [];
  if (snapshotsWanted.length > 0) outbox.snapshotsWanted = [];
  state.tracing?.ready(number, messages, messagesAfterPersist, entries.length > 0);
  const { removedFromVersion } = outbox;
  outbox.removedFromVersion = 0;
  return {
    number,
    mustPersist,
    hardState,
    entries,
    snapshot,
    messages: orNothing<Message>(messages),
    messagesAfterPersist: orNothing<Message>(messagesAfterPersist),
    committed,
    reads: orNothing(reads),
    fetches: orNothing(fetches),
    snapshotsWanted: orNothing(snapshotsWanted),
    removedFromVersion,
    roleChange,
  };
}

/** The tail is long only while a follower is behind. */
function releaseEntries({ log, followers }: RaftState): void {
  if (log.tail.bytes <= SPARE_TAIL_BYTES_MAX) return;
  let replicated = log.lastIndex;
  for (const follower of followers) replicated = Math.min(replicated, follower.match);
  log.release(replicated);
}

/** The outbox keeps an empty list, and fills it later, which the Ready must not see. */
function orNothing<T>(list: readonly T[]): readonly T[] {
  return list.length > 0 ? list : NOTHING;
}

/** Whether term or vote has changed: these must be durable. The commit index is written when something else is. */
function isVoteChanged(state: RaftState): boolean {
  return state.term !== state.handedHardState.term || state.vote !== state.handedHardState.vote;
}

function takeHardState(state: RaftState): HardState | null {
  if (!isVoteChanged(state) && state.log.commit === state.handedHardState.commit) return null;
  state.handedHardState = { term: state.term, vote: state.vote, commit: state.log.commit };
  return state.handedHardState;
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
