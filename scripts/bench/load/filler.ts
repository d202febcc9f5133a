import { COMPRESSED_BYTES_MIN } from '../../../src/foundation/base/compression/index.js';
import { Random } from './random.js';

const LETTERS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz';

/** A value that a node stores at its full size. A long run of one letter would shrink to almost nothing. */
export function fillerOf(bytes: number): string {
  if (bytes < COMPRESSED_BYTES_MIN) return 'x'.repeat(bytes);
  const random = new Random(bytes);
  return Array.from({ length: bytes }, () => LETTERS[random.below(LETTERS.length)]).join('');
}
