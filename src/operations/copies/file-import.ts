/** Checks a file that is being imported, and copies its keys. */
import { QuorateError, SLOT_COUNT } from '../../foundation/base/index.js';
import { COPIED_VALUE_BYTES_MAX, type CacheClient } from '../../client/index.js';
import { withCache, type AdminClient } from '../cluster.js';
import { isMarker } from '../copied-tags.js';
import { dataBySlot, type ExpectedData } from '../split-ahead.js';
import { bytesText, count } from '../text.js';
import { capacityOf } from './capacity.js';
import type { Selection } from './claim.js';
import { shownNameOf, type SourceEntry } from './copy-counts.js';
import { entriesOf, reportTo } from './file-entries.js';
import { FileFit } from './file-fit.js';
import { checkLibraries, checkLibrariesFit, type SourceLibraries } from './libraries.js';
import { MergedTags } from './merged-tags.js';
import { SpooledInput } from './spooled-input.js';
import { withStoredKeys, type StoredKey } from './stored-keys.js';
import { mismatchOf, type KeyStore, type Target } from './target.js';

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
  /** Null until the whole file has been checked. */
  let libraries: SourceLibraries | null = null;
  const onLibraries = (found: SourceLibraries): void => {
    checkLibraries(from.name, found);
    libraries = found;
  };
  const dryRun = async (target: Target, signal: AbortSignal): Promise<void> => {
    const file = entriesOf(from.name, from.read(), reportTo(note, target.counts), onLibraries);
    await copyEntries(withStoredKeys(from.name, file), signal, (entries) => target.write(entries, false));
    await target.writeLibraries(libraries ?? []);
  };
  const copy = async (target: Target, signal: AbortSignal, cache: CacheClient | null): Promise<void> => {
    const input = spool?.readAgain() ?? from.read();
    const file = entriesOf(from.name, input, reportTo(note, target.counts));
    // These go first, because only the cluster knows whether it can store them together.
    await target.writeLibraries(libraries ?? [], from.name);
    // The keys are deleted only now, because the file has turned out to be whole.
    if (target.isExclusive && !target.isEmpty) await target.clear(tags?.keeps);
    await copyEntries(
      file,
      signal,
      (entries) => tags?.write(target, cache, entries) ?? target.write(entries, false),
    );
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
        const file = entriesOf(
          from.name,
          spool?.keep(from.read()) ?? from.read(),
          () => undefined,
          onLibraries,
        );
        const isWhole = !isMerge && selection.choice === null && selection.prefixes.includesAll;
        const fit = new FileFit(await capacityOf(admin, note), {
          isWhole,
          hasPlacements: !store.placements.isEmpty,
          nowMs: store.clusterMs,
        });
        const expected = await checkEntries(from.name, file, selection, store, tags, fit);
        if (isWhole && selection.mode === 'replace') checkLibrariesFit(from.name, libraries ?? []);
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
      if (libraries === null) return dryRun(target, signal);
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
  name: string,
  file: AsyncIterable<readonly SourceEntry[]>,
  { choice, prefixes, mode }: Selection,
  { placements, clusterMs }: Pick<KeyStore, 'placements' | 'clusterMs'>,
  tags: MergedTags | null = null,
  fit: FileFit | null = null,
): Promise<ExpectedData[]> {
  const bytes = new Float64Array(SLOT_COUNT);
  const onKey = (stored: StoredKey): void => {
    const { key, value, expiresAtMs, problem } = stored.entry;
    const from = stored.entry.database;
    const database = choice?.to ?? from;
    const isExpired = expiresAtMs !== 0 && expiresAtMs <= clusterMs;
    if (isExpired || from !== (choice?.from ?? from) || !prefixes.includes(key)) return;
    if (mismatchOf(database, key) !== null) return;
    // A value that is too large is the only problem that a file's entry can have.
    if (problem !== undefined || (value?.length ?? 0) > COPIED_VALUE_BYTES_MAX) {
      if (mode === 'replace') throw tooLarge(name, stored.entry);
    } else if (value !== null) {
      const kept = fit?.asStored(stored) ?? stored;
      (bytes[placements.slotOf(database, key)] as number) += kept.bytes;
      // Markers have their own rules for eviction, and aren't always written.
      if (!isMarker(database, key)) fit?.add(kept);
    }
  };
  for await (const entries of withStoredKeys(name, file, onKey))
    for (const entry of entries) tags?.note(entry);
  fit?.check(name);
  return dataBySlot(bytes);
}

function tooLarge(name: string, { database, key }: SourceEntry): QuorateError {
  return new QuorateError(
    'REJECTED',
    `${name} doesn't fit: the key ${shownNameOf(key)} in database ${database} has a value or element above the limit of ${bytesText(COPIED_VALUE_BYTES_MAX)}`,
    { next: 'nothing was changed; without --replace, such keys are skipped' },
  );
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
