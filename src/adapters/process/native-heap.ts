/** Returns the C library's free memory to the operating system (docs/decisions/0011-budgets.md#memory-outside-the-tables). */
import { createRequire } from 'node:module';
import { GLIBC_FILE } from '../platform/index.js';

type MallocTrim = (keptBytes: number) => number;

interface Koffi {
  load(library: string): { func(declaration: string): MallocTrim };
}

/** Undefined until the first use. */
let mallocTrim: MallocTrim | null | undefined;

/**
 * Releases the free pages between glibc's allocations, which it would otherwise keep. This blocks the event loop in
 * proportion to the released memory.
 *
 * Returns false, and does nothing, with another C library or without the optional package koffi.
 */
export function trimNativeHeap(): boolean {
  if (mallocTrim === undefined) mallocTrim = loadMallocTrim();
  mallocTrim?.(0);
  return mallocTrim !== null;
}

function loadMallocTrim(): MallocTrim | null {
  if (GLIBC_FILE === null) return null;
  try {
    const koffi = createRequire(import.meta.url)('koffi') as Koffi;
    return koffi.load(GLIBC_FILE).func('int malloc_trim(size_t)');
  } catch {
    return null;
  }
}
