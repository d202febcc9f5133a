/**
 * Estimates how a shard's keys and memory are spread over its slots. A table is ordered by a keyed hash, so its first pages are
 * a random sample of its keys. A shard with few keys is counted exactly.
 */
import { must, type KeyPlacements, type Slot } from '../../base/index.js';
import type { Machine } from '../../group/index.js';
import { chargeOf, databaseOfCursor, firstCursorOf, Item } from '../../kv/index.js';
import type { SlotSize } from '../../ports/index.js';

/** The sample is taken in one turn of the event loop. These limits keep that to a few milliseconds. */
const SAMPLE_KEYS_MAX = 4096;
const SAMPLE_KEY_BYTES_MAX = 1024 * 1024;

export function estimateSlotSizes(machine: Machine, placements: KeyPlacements): SlotSize[] {
  const databases = machine.databaseFigures?.() ?? [];
  const item = new Item();
  const sampled: { slot: Slot; bytes: number; weight: number }[] = [];
  for (const { database, items } of databases) {
    const first = sampled.length;
    let keyBytes = 0;
    const visit = (): void => {
      const { keyStart, keyEnd, valueStart, valueEnd } = item;
      const slot = placements.slotOf(database, item.keyBytes, keyStart, keyEnd);
      sampled.push({ slot, bytes: chargeOf(keyEnd - keyStart, valueEnd - valueStart), weight: 0 });
      keyBytes += keyEnd - keyStart;
    };
    const isEnough = (): boolean =>
      (sampled.length - first) * databases.length >= SAMPLE_KEYS_MAX ||
      keyBytes * databases.length >= SAMPLE_KEY_BYTES_MAX;
    let cursor = firstCursorOf(database);
    do cursor = machine.sweep?.(cursor, item, visit) ?? 0;
    while (cursor !== 0 && databaseOfCursor(cursor) === database && !isEnough());
    for (const key of sampled.slice(first)) key.weight = items / (sampled.length - first);
  }
  // A sample can miss a very large value, or overrate it. The sum is known, so the sizes are scaled to it.
  const scale = (machine.memory?.charge ?? 0) / sampled.reduce((sum, key) => sum + key.weight * key.bytes, 0);
  const sizes: { slot: Slot; keys: number; memoryBytes: number }[] = [];
  let keys = 0;
  for (const { slot, bytes, weight } of sampled.sort((a, b) => a.slot - b.slot)) {
    if (sizes.at(-1)?.slot !== slot) sizes.push({ slot, keys: 0, memoryBytes: 0 });
    const size = must(sizes.at(-1), 'slot');
    // Rounding the running sum keeps the rounding errors from adding up.
    size.keys += Math.round(keys + weight) - Math.round(keys);
    keys += weight;
    size.memoryBytes += Math.round(weight * bytes * scale);
  }
  return sizes;
}
