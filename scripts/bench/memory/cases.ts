/** The cases that are each measured in a separate process, and the line of JSON that the process prints. */

export const CASES = ['table', 'map', 'table-speed', 'map-speed', 'table-steps'] as const;
export type Case = (typeof CASES)[number];

export const KEY_BYTES = 16;
export const VALUE_BYTES = 32;
/**
 * Overhead per key in bytes, as reported by the OS. The `counted` fields are the table's own count (for a Map, the heap
 * size). `fresh` means right after the keys were written.
 */
export interface MemoryFigures {
  readonly freshBytes: number;
  /**
   * The overhead after use: as many overwrites as there are keys, then the deletion of a fifth of the keys, and then
   * table maintenance.
   */
  readonly usedBytes: number;
  /** Like `usedBytes`, but before table maintenance. */
  readonly busyBytes: number;
  readonly countedFreshBytes: number;
  readonly countedUsedBytes: number;
}

/** CPU nanoseconds per operation. */
export interface SpeedFigures {
  readonly fillNs: number;
  readonly getNs: number;
  readonly setNs: number;
}

/** One process's results for one kind of step. */
export interface StepRun {
  /** The index and wall-clock duration of each step that took at least 0.5 ms without a garbage collection. */
  readonly long: readonly (readonly [n: number, ms: number])[];
  /** The duration in milliseconds of the longest step that included a garbage collection. */
  readonly withCollection: number;
  readonly count: number;
}

export type StepFigures = Readonly<Record<string, StepRun>>;

/**
 * Returns the minimum duration in milliseconds of each step that was slow in every run, longest first. System noise
 * hits different steps in each run, while a step's own work stays the same.
 */
export function longInAll(runs: readonly StepRun[]): number[] {
  const [first, ...others] = runs.map(({ long }) => new Map(long));
  const least: number[] = [];
  for (const [n, ms] of first ?? []) {
    const all = [ms, ...others.map((run) => run.get(n) ?? 0)];
    if (!all.includes(0)) least.push(Math.min(...all));
  }
  return least.sort((a, b) => b - a);
}

/** Writes the name of key `n`, `key:` and twelve digits. */
export function writeKey(key: Uint8Array, n: number): void {
  let rest = n;
  key.set([0x6b, 0x65, 0x79, 0x3a]);
  for (let at = KEY_BYTES - 1; at >= 4; at--) {
    key[at] = 0x30 + (rest % 10);
    rest = Math.floor(rest / 10);
  }
}

export function overheadBytes(takenBytes: number, keys: number): number {
  return takenBytes / keys - KEY_BYTES - VALUE_BYTES;
}
