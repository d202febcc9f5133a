/**
 * The seed for tests that don't choose their own. It is fixed, so that a run can be repeated and can't fail by chance.
 * `.ci/nightly` sets QUORATE_TEST_SEED to a new seed for each run.
 */
import { createHash } from 'node:crypto';

const text = process.env['QUORATE_TEST_SEED'] ?? '1';
if (!/^\d{1,9}$/.test(text)) throw new Error(`QUORATE_TEST_SEED must have 1 to 9 digits; got "${text}"`);

export const TEST_SEED = Number(text);

/** Returns incompressible bytes that depend only on the seed and the length. */
export function seededBytes(length: number): Buffer<ArrayBuffer> {
  return createHash('shake128', { outputLength: length }).update(`${TEST_SEED} ${length}`).digest();
}
