/** Checks a file that is being imported, and copies its keys. */
import { SLOT_COUNT } from '../../foundation/base/index.js';
import { chargeOf } from '../../shard/store/index.js';
import { dataBySlot, type ExpectedData } from '../split-ahead.js';
import type { SourceEntry } from './copy-counts.js';
import { entriesOf, reportTo } from './file-entries.js';
import type { SourceLibraries } from './libraries.js';
import type { DatabaseChoice, KeyStore, Target } from './target.js';

/** An RDB file, or an export. */
export interface ImportFile {
  readonly name: string;
  read(): AsyncIterable<Uint8Array>;
  /** If true, the file is checked in a first pass, so that nothing from a corrupt file is written. */
  readonly isRereadable: boolean;
}

interface FileInput {
  readonly name: string;
  verify(choice: DatabaseChoice | null, store: KeyStore): Promise<readonly ExpectedData[]>;
  copyTo(target: Target, signal: AbortSignal): Promise<void>;
}

export function fileInput(from: ImportFile, note: (text: string) => void): FileInput {
  return {
    name: from.name,
    verify: async (choice, store) =>
      from.isRereadable
        ? checkEntries(
            entriesOf(from.name, from.read(), () => undefined),
            choice,
            store,
          )
        : [],
    async copyTo(target, signal) {
      let libraries: SourceLibraries = [];
      const entries = entriesOf(
        from.name,
        from.read(),
        reportTo(note, target.counts),
        (found) => (libraries = found),
      );
      await copyEntries(entries, target, signal);
      await target.writeLibraries(libraries);
    },
  };
}

/** Verifies a file by reading all its entries. Returns how much data each of the cluster's slots will get. */
export async function checkEntries(
  file: AsyncIterable<readonly SourceEntry[]>,
  choice: DatabaseChoice | null,
  { placements, clusterMs }: Pick<KeyStore, 'placements' | 'clusterMs'>,
): Promise<ExpectedData[]> {
  const bytes = new Float64Array(SLOT_COUNT);
  for await (const entries of file) {
    for (const { database, key, value, expiresAtMs } of entries) {
      const isExpired = expiresAtMs !== 0 && expiresAtMs <= clusterMs;
      if (value === null || isExpired || database !== (choice?.from ?? database)) continue;
      (bytes[placements.slotOf(choice?.to ?? database, key)] as number) += chargeOf(key.length, value.length);
    }
  }
  return dataBySlot(bytes);
}

/**
 * Reads the next entries while the previous ones are being written. Unless the import is a merge, the cluster's
 * existing keys are deleted first. The deletion waits until the input has produced a key or ended properly. So if the
 * input is piped from a command that fails before its first key, nothing is deleted.
 */
async function copyEntries(
  file: AsyncIterable<readonly SourceEntry[]>,
  target: Target,
  signal: AbortSignal,
): Promise<void> {
  let isClearDue = target.isExclusive && !target.isEmpty;
  let writing = Promise.resolve();
  try {
    for await (const entries of file) {
      await writing;
      signal.throwIfAborted();
      if (entries.length === 0) continue;
      if (isClearDue) await target.clear();
      isClearDue = false;
      writing = target.write(entries, false);
      writing.catch(() => undefined);
    }
  } finally {
    await writing;
  }
  if (isClearDue) await target.clear();
}
