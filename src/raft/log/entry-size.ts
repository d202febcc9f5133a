/** The size of an entry, as all byte limits of the core count it: append messages, windows, tail, pages. */
import type { Entry } from '../types.js';

/** Index, term, kind and length on the wire. Never 0, so that a stream of empty entries still fills a window. */
export const ENTRY_OVERHEAD_BYTES = 24;

export function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES;
}

export function totalBytes(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const entry of entries) bytes += entryBytes(entry);
  return bytes;
}

/**
 * Entries of more bytes than this, alone or in one message, take long to copy, send and write. They get special care
 * (docs/decisions/0054-large-values.md).
 */
export const SMALL_ENTRIES_BYTES_MAX = 128 * 1024;

export function areLarge(entries: readonly Entry[]): boolean {
  return totalBytes(entries) > SMALL_ENTRIES_BYTES_MAX;
}
