/**
 * Speeds up `toEqual` for equal byte arrays, which Vitest compares one property at a time. Arrays that differ are left
 * to Vitest, so this can't hide a difference in their bytes or their class.
 */
import { expect } from 'vitest';

function areSameBytes(a: unknown, b: unknown): true | undefined {
  const areBytes = a instanceof Uint8Array && b instanceof Uint8Array && a.constructor === b.constructor;
  return areBytes && Buffer.compare(a, b) === 0 ? true : undefined;
}

// This module runs again for each test file, but the testers of a worker accumulate.
const IS_ADDED = Symbol.for('quorate.byte-equality');
if (!(IS_ADDED in globalThis)) {
  Object.defineProperty(globalThis, IS_ADDED, { value: true });
  expect.addEqualityTesters([areSameBytes]);
}
