/** Reads a cluster's function libraries. Copies represent each library by its source code. */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { readDumpedLibraries } from '../../shard/rdb/index.js';
import type { BulkClient } from '../../client/index.js';

/** A source's libraries, or why they can't be read. */
export type SourceLibraries = readonly Uint8Array[] | string;

/** The result includes every change that was acknowledged before the call. */
export async function librariesOf(bulk: BulkClient): Promise<Uint8Array[]> {
  return readDumpedLibraries(await bulk.dumpFunctions(), Infinity) ?? [];
}

export function librariesIfAllowed(bulk: BulkClient): Promise<SourceLibraries> {
  return librariesOf(bulk).catch((error: unknown) => {
    if (QuorateError.is(error) && error.code === 'PERMISSION_DENIED') return error.message;
    throw error;
  });
}

export function skippedLibrariesText(why: string): string {
  return `function libraries skipped: ${why}`;
}
