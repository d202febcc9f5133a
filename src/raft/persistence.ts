/** Handles a Ready that became durable: the replica's own entries and its own vote now count. */
import { assert } from '../base/index.js';
import type { ReadyNumber } from '../base/index.js';
import { maybeCommit } from './replication/commit.js';
import { recordVote } from './election/election.js';
import type { RaftState } from './state.js';

export function handlePersisted(state: RaftState, number: ReadyNumber): void {
  if (number > state.readyNumber)
    assert(false, `Ready ${number} was never handed out (last ${state.readyNumber})`);
  const line = state.log.ledger.takeUpTo(number);
  if (line === null) return;
  state.tracing?.persisted(number);
  state.log.persistTo(line.lastIndex);
  // A vote of an older term, or for another candidate, doesn't count in this election.
  if (state.role === 'candidate' && line.term === state.term && line.vote === state.id) {
    recordVote(state, state.id, true);
  }
  if (state.role === 'leader') maybeCommit(state);
}
