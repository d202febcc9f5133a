/** Returns the C library's free memory to the operating system (docs/decisions/0011-budgets.md#memory-outside-the-tables). */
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
