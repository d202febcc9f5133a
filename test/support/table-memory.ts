/** Controls the memory that all tables in a worker share (src/store/table/arenas.ts). */
import { afterAll, beforeAll } from 'vitest';

import { FramePool, FrameSlot, SHARED_ARENAS, SHARED_FRAMES } from '../../src/store/table/arenas.js';
import { reclaimFreedMemory } from '../../src/store/table/compact-table.js';
import { Segment } from '../../src/store/table/segment-store.js';

/**
 * Makes a table's `memoryBytes` independent of earlier tests. A table that reuses a 64 KiB slot normally reports the
 * bytes that the slot's previous owner wrote, too. Call this at the top level of a file that asserts on `memoryBytes`.
 */
export function ignoreReusedMemory(): void {
  beforeAll(() => void (SHARED_ARENAS.residentBytesOf = ({ used }) => used));
  afterAll(() => void Reflect.deleteProperty(SHARED_ARENAS, 'residentBytesOf'));
}

/** Frees the memory of closed tables, as a node's periodic maintenance would. */
export function freeClosedTables(): void {
  while (reclaimFreedMemory());
}

/**
 * Also frees the segments and indexes of tables that were never closed. The shared memory refers to its owners, so the
 * garbage collector can't free these tables. No existing table may be used afterward.
 */
export function freeAllTables(): void {
  freeClosedTables();
  Object.assign(SHARED_FRAMES, new FramePool(SHARED_ARENAS));
  for (const { holders, dirtyBytes } of SHARED_ARENAS['arenas'].slice()) {
    for (const holder of holders)
      if (holder instanceof Segment || holder instanceof FrameSlot) SHARED_ARENAS.free(holder);
    // Later tables must not count what these tables wrote as their own memory.
    dirtyBytes.fill(0);
  }
}
