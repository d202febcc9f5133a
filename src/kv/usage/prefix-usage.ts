/**
 * Reads, misses and evictions of the last quarter of an hour, by the prefix of their keys. A prefix ends with the first colon.
 * Keys without one count under the empty prefix, and so do those beyond a bounded number of prefixes.
 */
import { copyBytes, EMPTY_BYTES, type WallMs } from '../../base/index.js';
import { textOfBytes } from './hot-keys.js';
import { TimeWindows } from './time-windows.js';

/** The sizes of memory, as multiples of the present one, for which saved misses are counted. */
export const MEMORY_FACTORS: readonly number[] = [1.25, 1.5, 2, 4];
const STEP_MS = 300_000;
const STEPS = 3;
const PREFIXES_MAX = 256;
/** As long as the prefix of a rule may be. */
const PREFIX_BYTES_MAX = 58;
const COLON = 0x3a;

/** All counts are estimates from samples. */
export interface PrefixCounts {
  readonly prefix: Uint8Array;
  reads: number;
  misses: number;
  /** Misses of keys that had expired; the sums of their times to live, and of how long ago they had expired. */
  expiredMisses: number;
  ttlMsSum: number;
  lateMsSum: number;
  evictedKeys: number;
  evictedBytes: number;
  /** Misses of keys that were evicted, and for each of `MEMORY_FACTORS` those that would have been hits. */
  evictedMisses: number;
  readonly savedMisses: number[];
}

const NO_COUNTS = {
  reads: 0,
  misses: 0,
  expiredMisses: 0,
  ttlMsSum: 0,
  lateMsSum: 0,
  evictedKeys: 0,
  evictedBytes: 0,
  evictedMisses: 0,
};
const SUMMED = Object.keys(NO_COUNTS) as (keyof typeof NO_COUNTS)[];

type ReadonlyCounts = Readonly<Omit<PrefixCounts, 'savedMisses'> & { savedMisses: readonly number[] }>;

export class PrefixUsage {
  private readonly windows = new TimeWindows(STEP_MS, STEPS, () => new Map<string, PrefixCounts>());

  get windowMs(): number {
    return this.windows.spanMs;
  }

  advance(nowMs: WallMs): void {
    this.windows.advance(nowMs);
  }

  /** The present counts of the key's prefix, for the caller to add to. */
  of(key: Uint8Array): PrefixCounts {
    const step = this.windows.present;
    const prefix = key.subarray(0, key.subarray(0, PREFIX_BYTES_MAX).indexOf(COLON) + 1);
    const name = textOfBytes(prefix);
    return step.get(name) ?? countsIn(step, step.size < PREFIXES_MAX ? prefix : EMPTY_BYTES);
  }

  all(): PrefixCounts[] {
    return sumByPrefix(this.windows.steps.flatMap(({ counts }) => [...counts.values()]));
  }

  clear(): void {
    this.windows.clear();
  }
}

/** Adds up the rows that have the same prefix. */
export function sumByPrefix(rows: readonly ReadonlyCounts[]): PrefixCounts[] {
  const sums = new Map<string, PrefixCounts>();
  for (const row of rows) {
    const sum = countsIn(sums, row.prefix.subarray(0, PREFIX_BYTES_MAX));
    for (const field of SUMMED) sum[field] += row[field];
    for (const [at, saved] of sum.savedMisses.entries())
      sum.savedMisses[at] = saved + (row.savedMisses[at] ?? 0);
  }
  return [...sums.values()];
}

function countsIn(rows: Map<string, PrefixCounts>, prefix: Uint8Array): PrefixCounts {
  const name = textOfBytes(prefix);
  let counts = rows.get(name);
  if (counts === undefined) {
    counts = { ...NO_COUNTS, prefix: copyBytes(prefix), savedMisses: MEMORY_FACTORS.map(() => 0) };
    rows.set(name, counts);
  }
  return counts;
}
