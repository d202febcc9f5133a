/**
 * Goal: majorities are computed correctly for single and joint configurations. Method: many random cases are compared
 * with slow, obviously correct models.
 */
import { test } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { quorumNumber, quorumVote } from '../../../../src/replication/raft/configuration.js';
import { expectEqual } from '../../../support/expect-equal.js';
import { makeConfiguration } from '../../../support/raft/builders.js';

const CASES = 20_000;

function isMajority(count: number, of: number): boolean {
  return count * 2 > of;
}

/** The highest number that a majority of each half of the configuration has reached. */
function dumbNumber(voters: number[], outgoing: number[], numbers: ReadonlyMap<number, number>): number {
  let best = 0;
  for (const candidate of numbers.values()) {
    const reached = (ids: number[]): boolean =>
      isMajority(ids.filter((id) => (numbers.get(id) ?? 0) >= candidate).length, ids.length);
    if (reached(voters) && (outgoing.length === 0 || reached(outgoing))) best = Math.max(best, candidate);
  }
  return best;
}

/**
 * A vote is won if it would be won even if all remaining voters rejected it. It is lost if it wouldn't be won even if
 * they all granted it.
 */
function dumbVote(voters: number[], outgoing: number[], votes: ReadonlyMap<number, boolean>): string {
  const wins = (others: boolean): boolean => {
    const half = (ids: number[]): boolean =>
      isMajority(ids.filter((id) => votes.get(id) ?? others).length, ids.length);
    return half(voters) && (outgoing.length === 0 || half(outgoing));
  };
  if (wins(false)) return 'won';
  return wins(true) ? 'pending' : 'lost';
}

test('the quorum decides as a simple model does', () => {
  const prng = new Prng(20);
  for (let i = 0; i < CASES; i++) {
    const ids = prng.shuffle([1, 2, 3, 4, 5, 6, 7, 8, 9]);
    const voters = ids.slice(0, prng.between(1, 7));
    const outgoing = prng.chance(0.5) ? [] : prng.shuffle([...ids]).slice(0, prng.between(1, 7));
    const configuration = makeConfiguration(voters, { outgoing });
    const numbers = new Map<number, number>();
    const votes = new Map<number, boolean>();
    for (const id of ids) {
      if (prng.chance(0.8)) numbers.set(id, prng.below(6));
      if (prng.chance(0.7)) votes.set(id, prng.chance(0.6));
    }
    expectEqual(
      quorumNumber(configuration, (id) => numbers.get(id) ?? 0),
      dumbNumber(voters, outgoing, numbers),
    );
    expectEqual(
      quorumVote(configuration, (id) => votes.get(id)),
      dumbVote(voters, outgoing, votes),
    );
  }
});
