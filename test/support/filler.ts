import { Prng } from '../../src/foundation/base/index.js';

const LETTERS = 'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ';
/** An LZ4 match reaches less far. */
const PERIOD = 70_000;
let period = '';

/** Letters that a node stores at their full size. A repeated letter would be compressed to almost nothing. */
export function fillerOf(length: number): string {
  const prng = new Prng(1);
  period ||= Array.from({ length: PERIOD }, () => LETTERS[prng.below(LETTERS.length)]).join('');
  return ''.padEnd(length, period);
}
