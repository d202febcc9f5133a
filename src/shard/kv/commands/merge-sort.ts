/** A stable sort that can pause. Unlike with the built-in sort, its comparisons and so its cost are the same everywhere. */
import type { Pausable } from '../../compute/index.js';
import type { CommandContext } from './command-context.js';

const MOVE_STEPS = 3;

/**
 * Returns the numbers below `count` in the order of `compare`.
 * @throws BudgetExceededError
 */
export function* sortedIndexes(
  c: CommandContext,
  count: number,
  compare: (a: number, b: number) => number,
): Pausable<Int32Array> {
  const { work } = c;
  work.spendHeap(2 * Int32Array.BYTES_PER_ELEMENT * count);
  work.check();
  let [from, to] = [new Int32Array(count), new Int32Array(count)];
  for (let i = 0; i < count; i++) {
    from[i] = i;
    work.spend(1);
    if (c.shouldPause()) yield;
  }
  for (let width = 1; width < count; width *= 2, [from, to] = [to, from]) {
    for (let at = 0; at < count;) {
      const middle = Math.min(count, at + width);
      const end = Math.min(count, middle + width);
      for (let left = at, right = middle; at < end; at++) {
        const takesLeft =
          right === end || (left < middle && compare(from[left] as number, from[right] as number) <= 0);
        to[at] = from[takesLeft ? left++ : right++] as number;
        work.spend(MOVE_STEPS);
        if (c.shouldPause()) yield;
      }
    }
  }
  return from;
}
