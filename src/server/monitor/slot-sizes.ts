/** Estimates how a shard's keys and memory are distributed over its slots. */
import {
  must,
  slotOfKey,
  type KeyPlacement,
  type KeyPlacements,
  type PlacedKeys,
  type Slot,
} from '../../foundation/base/index.js';
import type { Kv } from '../../shard/kv/index.js';
import type { SlotSize } from '../../foundation/ports/index.js';
import { sampleKeySizes, spreadOverSample } from './key-sizes.js';

/** A sample of this size takes a few milliseconds. */
const SAMPLE_KEYS_MAX = 4096;

export function estimateSlotSizes(kv: Kv, placements: KeyPlacements): SlotSize[] {
  const sampled = sampleKeySizes(kv, SAMPLE_KEYS_MAX, (item, database) =>
    placements.slotOf(database, item.keyBytes, item.keyStart, item.keyEnd),
  );
  const sizes: { slot: Slot; keys: number; memoryBytes: number }[] = [];
  let total = 0;
  for (const { label: slot, keys, memoryBytes } of spreadOverSample(sampled).sort(
    (a, b) => a.label - b.label,
  )) {
    if (sizes.at(-1)?.slot !== slot) sizes.push({ slot, keys: 0, memoryBytes: 0 });
    const size = must(sizes.at(-1), 'slot');
    // Rounding the running sum keeps the rounding errors from adding up.
    size.keys += Math.round(total + keys) - Math.round(total);
    total += keys;
    size.memoryBytes += Math.round(memoryBytes);
  }
  return sizes;
}

/** `prefix` and `database` name the slot's largest placement. Neither is set if keys without a placement are larger. */
export interface LargeSlot extends PlacedKeys {
  readonly slot: Slot;
  readonly bytes: number;
}

export function findLargeSlots(kv: Kv, placements: KeyPlacements, bytesMin: number): LargeSlot[] {
  const sampled = sampleKeySizes(
    kv,
    SAMPLE_KEYS_MAX,
    ({ keyBytes, keyStart, keyEnd }, database) =>
      placements.match(database, keyBytes, keyStart, keyEnd) ?? slotOfKey(keyBytes, keyStart, keyEnd),
  );
  const slots = new Map<Slot, number>();
  const parts = new Map<KeyPlacement | Slot, number>();
  for (const { label, memoryBytes } of spreadOverSample(sampled)) {
    const slot = typeof label === 'number' ? label : label.slot;
    slots.set(slot, (slots.get(slot) ?? 0) + memoryBytes);
    parts.set(label, (parts.get(label) ?? 0) + memoryBytes);
  }
  const bytesOf = (part: KeyPlacement | Slot): number => parts.get(part) ?? 0;
  return [...slots]
    .filter(([, bytes]) => bytes >= bytesMin)
    .map(([slot, bytes]) => {
      const [largest] = placements.list
        .filter((placed) => placed.slot === slot && bytesOf(placed) > bytesOf(slot))
        .sort((a, b) => bytesOf(b) - bytesOf(a));
      return { slot, bytes: Math.round(bytes), prefix: largest?.prefix ?? '', database: largest?.database };
    });
}
