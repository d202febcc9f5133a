/** How fresh the reads of a chaos run have to be: every level that the SDK has, and several bounds for stale reads. */
import type { Prng } from '../../src/base/index.js';
import type { Consistency } from '../../src/client/index.js';

export interface ReadConsistency {
  readonly consistency: Consistency;
  /** With `stale` alone. */
  readonly maxStalenessMs?: number;
}

/** Levels by how often they are drawn. */
const LEVELS: readonly Consistency[] = [
  ...(['linearizable', 'linearizable', 'linearizable', 'quorum', 'lease'] as const),
  ...(['follower', 'follower', 'stale', 'stale', 'stale'] as const),
];
/** The first is rarely kept without asking the leader; the last outlives most faults. */
const STALENESS_MS = [100, 1_000, 5_000] as const;

export function drawConsistency(prng: Prng): ReadConsistency {
  const consistency = prng.pick(LEVELS);
  return consistency === 'stale' ? { consistency, maxStalenessMs: prng.pick(STALENESS_MS) } : { consistency };
}
