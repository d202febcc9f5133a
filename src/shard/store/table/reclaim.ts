/**
 * Paces the work on the memory that all tables share: freeing, zeroing, compacting and defragmenting it
 * (docs/design/data.md#the-allocator). These functions may move any table's bytes, so they invalidate every `Item` and
 * `RecordView`, except for views of pinned buffers (large-buffers.ts).
 */
import { PLAIN_BLOCKS } from './plain-blocks.js';
import { DEFRAG_WORK_RATIO, SHARED_ARENAS, SHARED_FRAMES } from './arenas.js';
import { reclaimPages } from './pages.js';
import { forgetPages } from './tree.js';

const KIB = 1024;
/** A longer step counts as this long, which bounds the work that follows it. */
const WORK_BYTES_MAX = 2048 * KIB;
const RECLAIMED_PAGES_MIN = 16;
/** Compaction's work is counted in the time that it takes to move one small item, about half a microsecond. */
const COMPACTION_WORK_MIN = 64;
const COMPACTION_WORK_MAX = 8192;
/** Writes may leave the defragmentation for this much new memory to later entries and to polls. */
const DEBT_BYTES_FREE = DEFRAG_WORK_RATIO * 1024 * KIB;
/** Beyond this, even work that can't wait between its steps has to keep up. */
const DEBT_BYTES_MAX = 16 * DEBT_BYTES_FREE;

/** A poll does up to this many steps, each of which takes a few tenths of a millisecond. */
const POLL_STEPS = 16;
const STEP_PAGES = 256;
const STEP_DEFRAG_BYTES = 512 * KIB;

/** A table with more garbage than an idle table keeps. */
export interface UntidyTable {
  /** Whether it has far more garbage than its own writes would leave, as after many keys have expired. */
  readonly isOverdue: boolean;
  /**
   * Whether it has had no write since the last call, or is overdue and has had no expiry. A busy table compacts itself,
   * which is cheaper with more garbage. While keys are expiring, the items that would be moved may be next.
   */
  takeIsDueAtPoll(): boolean;
  /** Compacts for about `workMax`, unless its shard is in a request. Returns the work done. */
  compactFor(workMax: number): number;
}

/** Tables add and remove themselves. */
export const UNTIDY_TABLES = new Set<UntidyTable>();
/** While a table is overdue, its garbage has to make room for everything that is allocated beyond this. */
let allocatedBytesMax = 0;

/**
 * Call after each step of work on a table, with the number of bytes that the step could have written. It frees twice as
 * much of what tables have dropped, so that no sequence of writes can make such memory pile up.
 */
export function reclaimAfterWork(workBytes: number): void {
  const bytes = Math.min(workBytes, WORK_BYTES_MAX) | 0;
  reclaimPages(RECLAIMED_PAGES_MIN + (bytes >> 10));
  SHARED_ARENAS.reclaimFreed(2 * bytes);
  if (SHARED_ARENAS.allocatedBytes <= allocatedBytesMax) allocatedBytesMax = SHARED_ARENAS.allocatedBytes;
  else compactForWrites(Math.min(COMPACTION_WORK_MAX, COMPACTION_WORK_MIN + (bytes >> 3)));
}

/** The defragmentation that writes have made necessary, as an argument for `defragmentAfterEntry`. */
export function defragDebt(): number {
  return SHARED_ARENAS.debtBytes;
}

/**
 * Does one step of defragmentation. Returns false until the entry that began with this debt has made room for what it
 * allocated. The shard's next entry waits for that, while the event loop serves everything else.
 */
export function defragmentAfterEntry(debtBefore: number): boolean {
  SHARED_ARENAS.defragmentForWrites(STEP_DEFRAG_BYTES);
  return SHARED_ARENAS.debtBytes <= Math.max(debtBefore, DEBT_BYTES_FREE);
}

/** Call between the slices of an entry or the chunks of a snapshot, with the number of bytes that one could have written. */
export function defragmentAfterSlice(workBytes: number): void {
  const bytes = SHARED_ARENAS.debtBytes > DEBT_BYTES_MAX ? Math.min(workBytes, WORK_BYTES_MAX) : 0;
  SHARED_ARENAS.defragmentForWrites(STEP_DEFRAG_BYTES + DEFRAG_WORK_RATIO * bytes);
}

function compactForWrites(workMax: number): void {
  let left = workMax;
  for (const table of UNTIDY_TABLES) {
    if (!table.isOverdue) continue;
    for (let work = 1; work > 0; left -= work) {
      if (left <= 0 || SHARED_ARENAS.allocatedBytes <= allocatedBytesMax) return;
      work = table.compactFor(Math.min(left, 4 * COMPACTION_WORK_MIN));
    }
  }
  allocatedBytesMax = SHARED_ARENAS.allocatedBytes;
}

/** Returns whether work may be left. */
function compactIdleTables(): boolean {
  let left = COMPACTION_WORK_MAX;
  for (const table of UNTIDY_TABLES) if (table.takeIsDueAtPoll() && left > 0) left -= table.compactFor(left);
  return left <= 0;
}

/**
 * Frees and zeroes some of the memory that the process's tables have dropped, and returns it to the system. It takes a
 * few milliseconds at most, and returns false if nothing is left to do. A node calls it four times a second, because its
 * shards may all be quiesced or removed.
 */
export function reclaimFreedMemory(): boolean {
  SHARED_ARENAS.onPoll();
  PLAIN_BLOCKS.onPoll();
  const isCompacting = UNTIDY_TABLES.size > 0 && compactIdleTables();
  let steps = 0;
  while (steps < POLL_STEPS && reclaimStep()) steps++;
  if (steps > 0) forgetPages();
  return isCompacting || steps === POLL_STEPS;
}

function reclaimStep(): boolean {
  const hasMovedFrames = SHARED_FRAMES.reclaim();
  return (
    SHARED_ARENAS.reclaimFreed() ||
    reclaimPages(STEP_PAGES) ||
    SHARED_ARENAS.defragment(STEP_DEFRAG_BYTES) ||
    hasMovedFrames
  );
}
