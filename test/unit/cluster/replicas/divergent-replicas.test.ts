/** Which replica counts as divergent, and when it may be fenced. */
import { expect, it } from 'vitest';
import { compareReplicas } from '../../../../src/cluster/replicas/replica-checks.js';

/**
 * One word per voter, starting with the leader, replica 1: its hash, with `!` if its memory is corrupt, or `-` for no
 * reply.
 */
function compare(replies: string, outgoing: number[] = []): [divergent: number[], toFence: number | null] {
  const words = replies.split(' ');
  const states = words.flatMap((word, i) =>
    word === '-'
      ? []
      : [{ replica: i + 1, node: i + 1, hash: word.charAt(0), isCorrupt: word.endsWith('!') }],
  );
  const { divergent, toFence } = compareReplicas(states, { voters: words.map((_, i) => i + 1), outgoing }, 1);
  return [divergent.map(({ replica }) => replica), toFence?.replica ?? null];
}

it.each([
  ['a a a', [], null],
  ['a a -', [], null],
  ['a a b', [3], 3],
  ['b a a', [1], 1],
  ['a a! a', [2], 2],
  ['a a! a!', [2, 3], 2],
  ['b! c! a', [1, 2], 1],
  ['a a b b a', [3, 4], 3],
  ['a a! - a a', [2], 2],
  // The other replicas wouldn't form a majority.
  ['a a! -', [2], null],
  ['a! a', [1], null],
  // No replica is known to be healthy.
  ['a!', [1], null],
  ['a b c', [1, 2, 3], null],
  ['a b -', [1, 2], null],
  ['a! a! a!', [1, 2, 3], null],
  ['a! a! b', [1, 2, 3], null],
])('with the replies %s, the divergent replicas are %j, and %j is fenced', (replies, divergent, toFence) => {
  expect(compare(replies)).toEqual([divergent, toFence]);
});

it('no replica is fenced during a membership change', () => {
  expect(compare('a a a!', [1, 2, 4])).toEqual([[3], null]);
});

it('a learner’s hash does not count, but the learner can be fenced', () => {
  const states = ['a', 'b', 'b'].map((hash, i) => ({ replica: i + 1, node: i + 1, hash, isCorrupt: false }));
  expect(compareReplicas(states, { voters: [1], outgoing: [] }, 1).toFence?.replica).toBe(2);
});
