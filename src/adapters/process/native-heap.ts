/** Returns the C library's free memory to the operating system (docs/design/memory.md#memory-outside-the-tables). */
import { loadGlibcFunction, type GlibcFunction } from '../platform/glibc.js';

/** Undefined until the first use. */
let mallocTrim: GlibcFunction | null | undefined;

/**
 * Releases the free pages between glibc's allocations, which it would otherwise keep. This blocks the event loop in
 * proportion to the released memory.
 *
 * Returns false, and does nothing, with another C library or without the optional package koffi.
 */
export function trimNativeHeap(): boolean {
  if (mallocTrim === undefined) mallocTrim = loadGlibcFunction('int malloc_trim(size_t)');
  mallocTrim?.(0);
  return mallocTrim !== null;
}

/** From glibc's `malloc.h`. */
const M_TRIM_THRESHOLD = -1;
const HEAP_TOP_BYTES_MAX = 2 * 1024 * 1024;
let areThreadHeapsSmall = false;

/**
 * Each thread has its own heap, and `trimNativeHeap` leaves the free memory at the top of it. glibc releases that only
 * once it is twice as large as the largest block that the process has freed, so each of the eight threads that compile
 * code and run LevelDB may keep up to 64 MiB. This lowers that limit for the rest of the process's life. A heap shrinks
 * when its memory is next freed.
 */
export function keepThreadHeapsSmall(): void {
  if (areThreadHeapsSmall) return;
  areThreadHeapsSmall = true;
  loadGlibcFunction('int mallopt(int, int)')?.(M_TRIM_THRESHOLD, HEAP_TOP_BYTES_MAX);
}
