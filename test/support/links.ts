/** Links for tests (src/foundation/base/linked-keys.ts). */
import type { LinkedKeys } from '../../src/foundation/base/index.js';
import type { KeyPlacer } from '../../src/cluster/coordinator/index.js';

/** A script's link in database 0, for an unrestricted user. A part with a trailing `*` is a prefix, and any other a key. */
export function linkOf(parts: string, rest: Partial<LinkedKeys> = {}): LinkedKeys {
  return {
    databases: 1,
    parts: parts
      .split(' ')
      .map((part) => ({ prefix: part.replace(/\*$/, ''), isExact: !part.endsWith('*') })),
    owner: 0,
    ownedPrefixes: [''],
    isForSize: false,
    needsFirstSlot: false,
    isPlaced: false,
    usedMs: 0,
    ...rest,
  };
}

export const NO_PLACER: KeyPlacer = { whyNot: () => 'the test places nothing', place: () => undefined };
