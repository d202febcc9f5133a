/** Reads a cluster's function libraries, and checks a file's. Copies represent each library by its source code. */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { functionsOfLibrary } from '../../shard/lua/index.js';
import { readDumpedLibraries } from '../../shard/rdb/index.js';
import type { BulkClient } from '../../client/index.js';
import { FUNCTION_TABLE_BYTES_MAX } from '../../cluster/meta/index.js';
import { lineOf } from '../bytes-text.js';
import { bytesText } from '../text.js';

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

/** A file has a function library that the cluster can't load. */
export class InvalidLibrary extends QuorateError {
  constructor(name: string, problem: string) {
    super(
      'INVALID_ARGUMENT',
      `${name} cannot be imported: a function library is invalid: ${lineOf(problem)}`,
      {
        next: 'no keys were changed; correct or delete that library, and create a new file',
      },
    );
  }
}

export function areTooLarge(libraries: readonly Uint8Array[]): boolean {
  return libraries.reduce((sum, { length }) => sum + length, 0) > FUNCTION_TABLE_BYTES_MAX;
}

/** Compiles a file's libraries and runs their top-level code, unless they are skipped anyway. Throws `InvalidLibrary`. */
export function checkLibraries(name: string, libraries: SourceLibraries): void {
  if (typeof libraries === 'string' || areTooLarge(libraries)) return;
  for (const [i, code] of libraries.entries()) {
    const functions = functionsOfLibrary(code);
    if (typeof functions === 'string')
      throw new InvalidLibrary(
        name,
        `${functions.slice('ERR '.length)} (library ${i + 1} of ${libraries.length})`,
      );
  }
}

/** For a file that replaces everything. Skipping its libraries would leave the old ones with the new keys. */
export function checkLibrariesFit(name: string, libraries: SourceLibraries): void {
  if (typeof libraries === 'string' || !areTooLarge(libraries)) return;
  throw new QuorateError(
    'REJECTED',
    `${name} doesn't fit: its function libraries are above the limit of ${bytesText(FUNCTION_TABLE_BYTES_MAX)}`,
    { next: 'nothing was changed; without --replace, the libraries are skipped' },
  );
}

export function skippedLibrariesText(why: string): string {
  return `function libraries skipped: ${why}`;
}
