/**
 * Takes a random sample of a shard's keys, to estimate how its memory is distributed. Each database is ordered by a
 * hash of the key, so the first pages of a scan are a random sample. A shard with few keys is counted exactly.
 * So are huge collections, because a sample would miss one long queue among many small keys.
 */
import type { Machine } from '../../replication/group/index.js';
import { chargeOf, HUGE_COLLECTION_BYTES, Item } from '../../shard/store/index.js';
import { databaseOfCursor, firstCursorOf } from '../../shard/kv/index.js';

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
  const huge: SampledKey<T>[] = [];
  const bytesOfItem = (): number => chargeOf(item.keyEnd - item.keyStart, item.valueEnd - item.valueStart);
  for (const { database, items } of databases) {
    let others = items;
    machine.visitHuge?.(database, item, () => {
      huge.push({ label: labelOf(item, database), keys: 1, memoryBytes: bytesOfItem() });
      others--;
    });
    const first = sampled.length;
    let keyBytes = 0;
    const visit = (): void => {
      if (item.forest !== null && item.valueEnd >= HUGE_COLLECTION_BYTES) return;
      sampled.push({ label: labelOf(item, database), bytes: bytesOfItem(), weight: 0 });
      keyBytes += item.keyEnd - item.keyStart;
    };
    const isEnough = (): boolean =>
      (sampled.length - first) * databases.length >= keysMax ||
      keyBytes * databases.length >= keysMax * BYTES_PER_KEY_MAX;
    let cursor = firstCursorOf(database);
    do cursor = machine.sweep?.(cursor, item, visit) ?? 0;
    while (cursor !== 0 && databaseOfCursor(cursor) === database && !isEnough());
    for (const key of sampled.slice(first)) key.weight = Math.max(1, others) / (sampled.length - first);
  }
  // A sample can miss a very large value, or give it too much weight. The total is known, so scale the sizes to match
  // it.
  const restBytes = huge.reduce((left, key) => left - key.memoryBytes, machine.memory?.charge ?? 0);
  const scale = Math.max(0, restBytes) / sampled.reduce((sum, key) => sum + key.weight * key.bytes, 0);
  return huge.concat(
    sampled.map(({ label, bytes, weight }) => ({
      label,
      keys: weight,
      memoryBytes: weight * bytes * scale,
    })),
  );
}
