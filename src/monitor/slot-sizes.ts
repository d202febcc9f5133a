/** Estimates how a shard's keys and memory are distributed over its slots. */
import { must, type KeyPlacements, type Slot } from '../base/index.js';
import type { Machine } from '../group/index.js';
import type { SlotSize } from '../ports/index.js';
import { sampleKeySizes } from './key-sizes.js';

/** A sample of this size takes a few milliseconds. */
const SAMPLE_KEYS_MAX = 4096;

export function estimateSlotSizes(machine: Machine, placements: KeyPlacements): SlotSize[] {
  const sampled = sampleKeySizes(machine, SAMPLE_KEYS_MAX, (item, database) =>
    placements.slotOf(database, item.keyBytes, item.keyStart, item.keyEnd),
  );
  const sizes: { slot: Slot; keys: number; memoryBytes: number }[] = [];
  let total = 0;
  for (const { label: slot, keys, memoryBytes } of sampled.sort((a, b) => a.label - b.label)) {
    if (sizes.at(-1)?.slot !== slot) sizes.push({ slot, keys: 0, memoryBytes: 0 });
    const size = must(sizes.at(-1), 'slot');
    // Rounding the running sum keeps the rounding errors from adding up.
    size.keys += Math.round(total + keys) - Math.round(total);
    total += keys;
    size.memoryBytes += Math.round(memoryBytes);
  }
  return sizes;
}
