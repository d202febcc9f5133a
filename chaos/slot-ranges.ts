/**
 * The fixed slot ranges of a run. Shards split and merge, so availability is measured for each range instead of each
 * shard. The harness moves only whole ranges, so each range is in one shard, and each shard has at least one range.
 * The exception is a slot migration that is large enough to take several slices.
 */
import { hasSlot, hasSlots, slotOfKey, type SlotRange } from '../src/foundation/base/index.js';

export interface ShardSlots extends SlotRange {
  readonly id: number;
}

export function slotOf(key: string): number {
  return slotOfKey(Buffer.from(key));
}

/** Omits the meta group and shards that currently have no slots. */
export function shardsWithSlots<T extends ShardSlots>(shards: readonly T[]): T[] {
  return shards.filter((shard) => shard.id > 0 && hasSlots(shard));
}

export function ownerOf<T extends ShardSlots>(shards: readonly T[], slot: number): T | undefined {
  return shards.find((shard) => shard.id > 0 && hasSlot(shard, slot));
}

/** One range for each shard that a run starts with, or two if the run may split it. */
export function rangesOf(shards: readonly ShardSlots[], maySplit: boolean): SlotRange[] {
  return shardsWithSlots(shards).flatMap(({ firstSlot, lastSlot }) => {
    if (!maySplit || firstSlot === lastSlot) return [{ firstSlot, lastSlot }];
    const middle = Math.ceil((firstSlot + lastSlot) / 2);
    return [
      { firstSlot, lastSlot: middle - 1 },
      { firstSlot: middle, lastSlot },
    ];
  });
}

/** Returns a function that gives the index of a key's range. */
export function rangeFinder(ranges: readonly SlotRange[]): (key: string) => number {
  return (key) => {
    const slot = slotOf(key);
    return ranges.findIndex((range) => hasSlot(range, slot));
  };
}

/** Returns a hash tag for each range. Keys with that tag hash into the range. */
export function tagsOf(ranges: readonly SlotRange[]): string[] {
  return ranges.map((range) => {
    for (let i = 0; ; i++) if (hasSlot(range, slotOf(`{${i}}`))) return `{${i}}`;
  });
}

export function describeSlots({ firstSlot, lastSlot }: SlotRange): string {
  return `slots ${firstSlot}-${lastSlot}`;
}
