/**
 * The keys that were used most in the last minute, from a sample of uses. Each step of ten seconds counts a bounded number of
 * keys. When there are more, it forgets the half that was seen least often (lossy counting).
 */
import { copyBytes, slotOfKey, type Slot, type WallMs } from '../../base/index.js';
import { TimeWindows } from './time-windows.js';

/** A longer key is known by its beginning, its length and its slot. */
export const KEY_BYTES_SHOWN_MAX = 256;
const STEP_MS = 10_000;
const STEPS = 6;
const KEYS_MAX = 512;
/** A key that was drawn less often may have been drawn by chance. */
const SAMPLES_MIN = 10;

/** One use of a key that was drawn for the sample. */
export interface SampledUse {
  /** A view of the command's bytes. */
  readonly key: Uint8Array;
  readonly database: number;
  readonly kind: 'hit' | 'miss' | 'write';
  /** The length of the value that the command found. */
  readonly valueBytes: number;
  /** How many uses this one stands for. */
  readonly weight: number;
}

export interface KeyCounts {
  readonly key: Uint8Array;
  readonly keyBytes: number;
  readonly database: number;
  readonly slot: Slot;
  samples: number;
  reads: number;
  misses: number;
  writes: number;
  valueBytes: number;
}

export class HotKeys {
  private readonly windows = new TimeWindows(STEP_MS, STEPS, () => ({
    reads: 0,
    writes: 0,
    keys: new Map<string, KeyCounts>(),
  }));

  advance(nowMs: WallMs): void {
    this.windows.advance(nowMs);
  }

  add({ key, database, kind, valueBytes, weight }: SampledUse): void {
    const step = this.windows.present;
    const shown = key.subarray(0, KEY_BYTES_SHOWN_MAX);
    const slot = slotOfKey(key);
    const name = `${database} ${slot} ${key.length} ${textOfBytes(shown)}`;
    let counts = step.keys.get(name);
    if (counts === undefined) {
      if (step.keys.size === KEYS_MAX) step.keys = moreFrequentHalf(step.keys);
      const identity = { key: copyBytes(shown), keyBytes: key.length, database, slot };
      counts = { samples: 0, reads: 0, misses: 0, writes: 0, valueBytes, ...identity };
      step.keys.set(name, counts);
    }
    const use = kind === 'write' ? 'writes' : 'reads';
    step[use] += weight;
    counts[use] += weight;
    if (kind === 'miss') counts.misses += weight;
    counts.samples++;
    counts.valueBytes = valueBytes;
  }

  /** The uses of all keys, and the `limit` keys with the most. */
  top(limit: number): { windowMs: number; reads: number; writes: number; keys: KeyCounts[] } {
    const sums = new Map<string, KeyCounts>();
    let [reads, writes] = [0, 0];
    for (const { counts: step } of this.windows.steps) {
      reads += step.reads;
      writes += step.writes;
      for (const [name, counts] of step.keys) {
        const sum = { ...counts };
        const before = sums.get(name);
        for (const field of SUMMED) sum[field] += before?.[field] ?? 0;
        sums.set(name, sum);
      }
    }
    // With little load every use is counted, and then a single one is certain.
    const isCertain = (sum: KeyCounts): boolean => sum.samples >= Math.min(SAMPLES_MIN, usesOf(sum));
    const keys = [...sums.values()].filter(isCertain).sort((a, b) => usesOf(b) - usesOf(a));
    return { windowMs: this.windows.spanMs, reads, writes, keys: keys.slice(0, limit) };
  }

  clear(): void {
    this.windows.clear();
  }
}

const SUMMED = ['samples', 'reads', 'misses', 'writes'] as const;

export function usesOf({ reads, writes }: Pick<KeyCounts, 'reads' | 'writes'>): number {
  return reads + writes;
}

/** One character for each byte, as a key of a map. For a few hundred bytes at most. */
export function textOfBytes(bytes: Uint8Array): string {
  return String.fromCharCode.apply(null, bytes as unknown as number[]);
}

/** Of keys that were seen equally often, the newer ones stay. */
function moreFrequentHalf(keys: ReadonlyMap<string, KeyCounts>): Map<string, KeyCounts> {
  return new Map([...keys].sort(([, a], [, b]) => a.samples - b.samples).slice(keys.size / 2));
}
