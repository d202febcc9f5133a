/**
 * Drops messages that no correct peer can have sent, before they have any effect. Their encoding was checked before;
 * this is about their content.
 */
import { isImplausibleId, isImplausibleIndex, isImplausible } from '../base/index.js';
import { isMember } from './membership/membership.js';
import type { RaftState } from './state.js';
import type { Entry, Message } from './types.js';

export function isFromLeader(message: Message): boolean {
  switch (message.type) {
    case 'append':
    case 'heartbeat':
    case 'read_round':
    case 'read_answer':
    case 'snapshot':
    case 'timeout_now':
      return true;
    case 'append_response':
    case 'heartbeat_response':
    case 'vote':
    case 'vote_response':
    case 'read_round_response':
    case 'read_request':
    case 'removed':
    case 'suspect':
      return false;
  }
}

/**
 * Why the sender's messages are dropped; null when they are accepted. If the sender isn't in the configuration in
 * force, its own configuration may be newer, and then its messages are accepted.
 */
export function senderProblem(state: RaftState, message: Message): 'stranger' | 'removed_replica' | null {
  if (message.to !== state.id || message.from === state.id) return 'stranger';
  const { configuration } = state;
  if (isMember(configuration, message.from)) return null;
  // The snapshot has the configuration of when it was taken. Its sender may have joined later, and is accepted as the
  // leader.
  if (message.type === 'snapshot' && message.from === state.leader && message.term === state.term)
    return null;
  // The sender has a newer configuration. So a new replica, which has none, accepts all replicas that have one: it
  // may be a voter by now.
  if (message.configurationVersion > configuration.version) return null;
  // Only former members were removed. An id above all ids known here may belong to a new member.
  const wasMember = message.from <= configuration.highestId;
  const isBehind = message.configurationVersion < configuration.version;
  if (!wasMember || !isBehind) return 'stranger';
  if (message.type !== 'removed') tellRemoved(state, message);
  return 'removed_replica';
}

function tellRemoved(state: RaftState, message: Message): void {
  state.outbox.messages.push({
    type: 'removed',
    from: state.id,
    to: message.from,
    term: 0,
    configurationVersion: state.configuration.version,
  });
}

/** Why no correct peer can have sent the message; null when it can. */
export function contradictionIn(state: RaftState, message: Message): string | null {
  const { term } = message;
  if (!isCount(term) || !isCount(message.configurationVersion)) return 'numbers out of range';
  if (isFromLeader(message) && term === state.term) {
    if (state.role === 'leader') return `replica ${message.from} claims the term that this one leads`;
    if (state.leader !== 0 && state.leader !== message.from)
      return `replica ${message.from} claims the term that replica ${state.leader} leads`;
  }
  switch (message.type) {
    case 'append':
      return impossibleEntries(message.prevIndex, message.prevTerm, term, message.entries, message.commit);
    case 'append_response':
      if (!isCount(message.index) || !isCount(message.hintIndex) || !isCount(message.hintTerm))
        return 'numbers out of range';
      if (message.reject) return message.hintIndex > message.index ? 'a hint behind what it is about' : null;
      return term === state.term && state.role === 'leader' && message.index > state.log.lastIndex
        ? `an acknowledgement of ${message.index}, the log ends at ${state.log.lastIndex}`
        : null;
    case 'heartbeat':
      if (!isCount(message.commit)) return 'numbers out of range';
      // A leader's commit index is at most what this replica has acknowledged. A suspect replica has forgotten some
      // of that.
      return term >= state.term && message.commit > state.log.lastIndex && !state.options.suspect
        ? `a commit of ${message.commit} that was acknowledged, the log ends at ${state.log.lastIndex}`
        : null;
    case 'vote':
      return isCount(message.lastIndex) && isCount(message.lastTerm) && message.lastTerm <= term
        ? null
        : 'a candidate whose log is of a later term';
    case 'read_round':
    case 'read_round_response':
      return isCount(message.round) ? null : 'numbers out of range';
    case 'read_request':
      return isCount(message.context) ? null : 'numbers out of range';
    case 'read_answer':
      return isCount(message.context) && isCount(message.index) ? null : 'numbers out of range';
    case 'snapshot': {
      const { index, term: of, configuration } = message.snapshot;
      return isCount(index) && index > 0 && isCount(of) && of <= term && configuration.voters.length > 0
        ? null
        : 'a snapshot of nothing';
    }
    case 'vote_response':
      return isCount(message.commit) && isCount(message.commitTerm) ? null : 'numbers out of range';
    case 'heartbeat_response':
    case 'timeout_now':
    case 'removed':
    case 'suspect':
      return null;
  }
}

/** Whether the message has an implausible number (base/plausible-numbers.ts), which would be believed for ever. */
export function hasImplausibleNumber(state: RaftState, message: Message): boolean {
  const { term, configuration, log } = state;
  if (isImplausible(term, message.term)) return true;
  if (isImplausible(configuration.version, message.configurationVersion)) return true;
  if (message.type !== 'snapshot') return false;
  const { snapshot } = message;
  return (
    isImplausibleIndex(log.lastIndex, snapshot.index) ||
    isImplausible(configuration.version, snapshot.configuration.version) ||
    isImplausibleId(configuration.highestId, snapshot.configuration.highestId)
  );
}

function impossibleEntries(
  prevIndex: number,
  prevTerm: number,
  term: number,
  entries: readonly Entry[],
  commit: number,
): string | null {
  if (!isCount(prevIndex) || !isCount(prevTerm) || !isCount(commit)) return 'numbers out of range';
  if (prevTerm > term) return `an append behind term ${prevTerm}`;
  let index = prevIndex;
  let last = prevTerm;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    index++;
    if (entry.index !== index) return `entry ${entry.index} where ${index} was due`;
    if (!(entry.term >= last && entry.term <= term)) return `entry ${index} of term ${entry.term}`;
    last = entry.term;
  }
  return Number.isSafeInteger(index) ? null : 'numbers out of range';
}

function isCount(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}
