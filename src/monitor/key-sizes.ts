/**
 * Takes a random sample of a shard's keys, to estimate how its memory is distributed. Each database is ordered by a
 * hash of the key, so the first pages of a scan are a random sample. A shard with few keys is counted exactly.
 */
import type { Machine } from '../group/index.js';
import { chargeOf, databaseOfCursor, firstCursorOf, Item } from '../kv/index.js';

/** Ends the sample early if keys are longer than this on average. */
const BYTES_PER_KEY_MAX = 256;

export interface SampledKey<T> {
  readonly label: T;
  /** How many of the shard's keys, and how much of its memory, the sampled key represents. Not rounded. */
  readonly keys: number;
  readonly memoryBytes: number;
}

/** Samples about `keysMax` keys, but at least one page of each database. Runs in one turn of the event loop. */
export function sampleKeySizes<T>(
  machine: Machine,
  keysMax: number,
  labelOf: (item: Item, database: number) => T,
): SampledKey<T>[] {
  const databases = machine.databaseStats?.() ?? [];
  const item = new Item();
  const sampled: { label: T; bytes: number; weight: number }[] = [];
  for (const { database, items } of databases) {
    const first = sampled.length;
    let keyBytes = 0;
    const visit = (): void => {
      const { keyStart, keyEnd, valueStart, valueEnd } = item;
      const bytes = chargeOf(keyEnd - keyStart, valueEnd - valueStart);
      sampled.push({ label: labelOf(item, database), bytes, weight: 0 });
      keyBytes += keyEnd - keyStart;
    };
    const isEnough = (): boolean =>
      (sampled.length - first) * databases.length >= keysMax ||
      keyBytes * databases.length >= keysMax * BYTES_PER_KEY_MAX;
    let cursor = firstCursorOf(database);
    do cursor = machine.sweep?.(cursor, item, visit) ?? 0;
    while (cursor !== 0 && databaseOfCursor(cursor) === database && !isEnough());
    for (const key of sampled.slice(first)) key.weight = items / (sampled.length - first);
  }
  // A sample can miss a very large value, or give it too much weight. The total is known, so scale the sizes to match
  // it.
  const scale = (machine.memory?.charge ?? 0) / sampled.reduce((sum, key) => sum + key.weight * key.bytes, 0);
  return sampled.map(({ label, bytes, weight }) => ({
    label,
    keys: weight,
    memoryBytes: weight * bytes * scale,
  }));
}
