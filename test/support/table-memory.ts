/** Controls the memory that all tables in a worker share (src/shard/store/table/arenas.ts). */
import {
  FramePool,
  FrameSlot,
  SHARED_ARENAS,
  SHARED_FRAMES,
  type Arenas,
} from '../../src/shard/store/table/arenas.js';
import type { Holder } from '../../src/shard/store/table/extents.js';
import { LargeBuffer } from '../../src/shard/store/table/large-buffers.js';
import { reclaimFreedMemory, UNTIDY_TABLES } from '../../src/shard/store/table/reclaim.js';
import { Segment } from '../../src/shard/store/table/segment-store.js';

/** Frees the memory of closed tables, as a node's periodic maintenance would. */
export function freeClosedTables(): void {
  while (reclaimFreedMemory());
}

/**
 * Also frees the items and indexes of tables that were never closed. The shared memory refers to its owners, so the
 * garbage collector can't free these tables. No existing table may be used afterward.
 */
export function freeAllTables(): void {
  UNTIDY_TABLES.clear();
  freeClosedTables();
  Object.assign(SHARED_FRAMES, new FramePool(SHARED_ARENAS));
  for (const holder of holdersOf(SHARED_ARENAS))
    if (holder instanceof Segment || holder instanceof FrameSlot || holder instanceof LargeBuffer)
      SHARED_ARENAS.free(holder);
}

function holdersOf(arenas: Arenas): Holder[] {
  const holders: Holder[] = [];
  for (const { head } of arenas['arenas'])
    for (let extent = head.next; extent !== null; extent = extent.next)
      if (extent.holder !== null) holders.push(extent.holder);
  return holders;
}

/** Evacuates every arena, so that each view of table memory that isn't pinned shows zeros or other bytes. */
export function moveAllTables(): void {
  freeClosedTables();
  for (const arena of SHARED_ARENAS['arenas'].slice()) {
    if (!SHARED_ARENAS['arenas'].includes(arena)) continue;
    SHARED_ARENAS['beginEvacuation'](arena);
    while (SHARED_ARENAS.defragment(1 << 20));
  }
}
