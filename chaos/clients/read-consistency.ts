/** The read consistency options that a chaos run uses: every SDK level, and several bounds for stale reads. */
import type { Prng } from '../../src/foundation/base/index.js';
import type { Consistency } from '../../src/client/index.js';

export interface ReadConsistency {
  readonly consistency: Consistency;
  /** Only used with `stale`. */
  readonly maxStalenessMs?: number;
}

/** Levels are repeated to weight the random choice. */
const LEVELS: readonly Consistency[] = [
  ...(['linearizable', 'linearizable', 'linearizable', 'linearizable', 'linearizable'] as const),
  ...(['quorum', 'quorum', 'stale', 'stale', 'stale'] as const),
];
/**
 * The staleness bounds. The first can rarely be met without contacting the leader. The last is longer than most faults.
 */
const STALENESS_MS = [100, 1_000, 5_000] as const;

export function drawConsistency(prng: Prng): ReadConsistency {
  const consistency = prng.pick(LEVELS);
  return consistency === 'stale' ? { consistency, maxStalenessMs: prng.pick(STALENESS_MS) } : { consistency };
}
