/** Checks a file that is being imported, and copies its keys. */
import { QuorateError, SLOT_COUNT } from '../../foundation/base/index.js';
import type { CacheClient } from '../../client/index.js';
import { chargeOf } from '../../shard/store/index.js';
import { withCache, type AdminClient } from '../cluster.js';
import { dataBySlot, type ExpectedData } from '../split-ahead.js';
import { count } from '../text.js';
import type { Selection } from './claim.js';
import type { SourceEntry } from './copy-counts.js';
import { entriesOf, reportTo } from './file-entries.js';
import type { SourceLibraries } from './libraries.js';
import { MergedTags } from './merged-tags.js';
import { SpooledInput } from './spooled-input.js';
import type { KeyStore, Target } from './target.js';

/** An RDB file, or an export. */
export interface ImportFile {
  readonly name: string;
  read(): AsyncIterable<Uint8Array>;
  /** If false, the first pass keeps a temporary copy. */
  readonly isRereadable: boolean;
}

interface FileInput {
  readonly name: string;
  verify(selection: Selection, store: KeyStore): Promise<readonly ExpectedData[]>;
  copyTo(target: Target, signal: AbortSignal): Promise<void>;
}

/** `verify` reads the whole file, so that a bad one changes nothing. A dry run only calls `copyTo`. */
export function fileInput(
  admin: AdminClient,
  from: ImportFile,
  isMerge: boolean,
  note: (text: string) => void,
): FileInput {
  let spool: SpooledInput | null = null;
  let tags: MergedTags | null = null;
  const copy = async (target: Target, signal: AbortSignal, cache: CacheClient | null): Promise<void> => {
    let libraries: SourceLibraries = [];
    const input = spool?.readAgain() ?? from.read();
    const file = entriesOf(from.name, input, reportTo(note, target.counts), (found) => (libraries = found));
    // The keys are deleted only now, because the file has turned out to be whole.
    if (target.isExclusive && !target.isEmpty) await target.clear(tags?.keeps);
    await copyEntries(
      file,
      signal,
      (entries) => tags?.write(target, cache, entries) ?? target.write(entries, false),
    );
    await target.writeLibraries(libraries);
    const unmarked = tags?.valuesWithoutMarker ?? 0;
    if (unmarked > 0)
      note(
        `${count(unmarked, 'value has', 'values have')} a tag whose marker is not in the file, and may be unreadable for the SDK: the tag was invalidated, or its quorate:tag: line was removed`,
      );
  };
  return {
    name: from.name,
    async verify(selection, store) {
      spool = from.isRereadable ? null : new SpooledInput();
      tags = new MergedTags(selection, isMerge);
      try {
        const file = entriesOf(from.name, spool?.keep(from.read()) ?? from.read(), () => undefined);
        const expected = await checkEntries(file, selection, store, tags);
        if (selection.prefixes.includesAll || tags.hasSelectedKeys) return expected;
        throw new QuorateError(
          'REJECTED',
          `${from.name} has no keys that --prefix selects: nothing was changed`,
          {
            next: "check --prefix and --database; the markers of tags don't count",
          },
        );
      } catch (error) {
        spool?.close();
        throw error;
      }
    },
    copyTo(target, signal) {
      const copying =
        tags?.renewsValues === true
          ? withCache(admin, (cache) => copy(target, signal, cache))
          : copy(target, signal, null);
      return copying.finally(() => spool?.close());
    },
  };
}

/** Verifies a file by reading all its entries. Returns how much data each of the cluster's slots will get. */
export async function checkEntries(
  file: AsyncIterable<readonly SourceEntry[]>,
  { choice, prefixes }: Selection,
  { placements, clusterMs }: Pick<KeyStore, 'placements' | 'clusterMs'>,
  tags: MergedTags | null = null,
): Promise<ExpectedData[]> {
  const bytes = new Float64Array(SLOT_COUNT);
  for await (const entries of file) {
    for (const entry of entries) {
      tags?.note(entry);
      const { database, key, value, expiresAtMs } = entry;
      const isExpired = expiresAtMs !== 0 && expiresAtMs <= clusterMs;
      if (value === null || isExpired || database !== (choice?.from ?? database)) continue;
      if (!prefixes.includes(key)) continue;
      (bytes[placements.slotOf(choice?.to ?? database, key)] as number) += chargeOf(key.length, value.length);
    }
  }
  return dataBySlot(bytes);
}

/** Reads the next entries while the previous ones are being written. */
async function copyEntries(
  file: AsyncIterable<readonly SourceEntry[]>,
  signal: AbortSignal,
  write: (entries: readonly SourceEntry[]) => Promise<void>,
): Promise<void> {
  let writing = Promise.resolve();
  try {
    for await (const entries of file) {
      await writing;
      signal.throwIfAborted();
      writing = write(entries);
      writing.catch(() => undefined);
    }
  } finally {
    await writing;
  }
}
