/** Exports keys as JSON Lines by reading them as a client does. That needs few permissions, but isn't one consistent state. */
import { ALL_SLOTS, decodeUtf8, QuorateError } from '../foundation/base/index.js';
import { BulkClient, type KeyState } from '../client/index.js';
import { exportInterrupted } from './backups/temporary-backup.js';
import { withCache, type AdminClient } from './cluster.js';
import { CopiedTags } from './copied-tags.js';
import { ExportWriter } from './copies/json-lines.js';
import { copiedUpToOf, readOnlyOf } from './copies/read-only.js';
import { CopyCounts } from './copies/copy-counts.js';
import { DATABASES } from './copies/target.js';
import { untilPopsAreAcknowledged } from './copies/unacknowledged-pops.js';
import type { ExportOptions } from './export.js';
import { reporting, type OnProgress, type Status } from './progress.js';
import { librariesIfAllowed, skippedLibrariesText } from './copies/libraries.js';

const MARKERS_AT_ONCE = 2000;

type ScanOptions = Pick<ExportOptions, 'prefix' | 'database' | 'write'>;

export function exportByScan(
  admin: AdminClient,
  options: ScanOptions,
  onProgress: OnProgress,
): Promise<{ keys: number; bytes: number }> {
  return withCache(admin, async (cache) => {
    await rejectIfUnfinished(admin);
    const counts = new CopyCounts();
    const chunks = exportChunks(new BulkClient(cache), admin.ports.sleep, options, counts, onProgress);
    const status = (): Status => ({ kind: 'exported', keys: counts.keys, bytes: counts.bytes });
    if (await reporting(admin.ports, onProgress, status, (signal) => options.write(chunks, signal)))
      return { keys: counts.keys, bytes: counts.bytes };
    throw exportInterrupted();
  });
}

/**
 * Rejects if an import or a standby's initial copy is unfinished, because the cluster then has only some of its keys.
 * The check is skipped for users who can't read settings.
 */
async function rejectIfUnfinished(admin: AdminClient): Promise<void> {
  const setting = await readOnlyOf(admin).catch((error: unknown) => {
    if (QuorateError.is(error) && error.code === 'PERMISSION_DENIED') return null;
    throw error;
  });
  if (setting === null || setting.writer === 0 || (await copiedUpToOf(admin)) !== 0) return;
  throw new QuorateError('REJECTED', `the cluster has only some of its keys: ${setting.reason}`, {
    next: 'wait for the copy to finish, or accept it as is with `quorate promote --force`',
  });
}

/**
 * Each chunk has the keys from one response. The header is held back until the first response, so a user without
 * permission gets no output.
 */
async function* exportChunks(
  bulk: BulkClient,
  sleep: (ms: number) => Promise<void>,
  { prefix = '', database }: ScanOptions,
  counts: CopyCounts,
  onProgress: OnProgress,
): AsyncGenerator<Buffer> {
  const writer = new ExportWriter();
  const head = [writer.head(bulk.clusterId, bulk.wallMs)];
  const tags = new CopiedTags();
  const linesOf = (states: readonly KeyState[]): Buffer => {
    for (const state of states) counts.add(state);
    return writer.lines(states);
  };
  for (const each of database === undefined ? DATABASES : [database]) {
    await untilPopsAreAcknowledged({ bulk, sleep }, each, Buffer.from(prefix));
    for await (const keys of bulk.keysOf(ALL_SLOTS, each, Buffer.from(prefix))) {
      for await (const states of bulk.readInShard(each, keys)) {
        for (const { value, piece } of states)
          if (prefix !== '' && value !== null && piece === undefined) tags.addValue(each, value);
        yield* head.splice(0);
        yield linesOf(states);
      }
    }
  }
  const markers = tags.neededKeys.filter((key) => !decodeUtf8(key).startsWith(prefix));
  for (let at = 0; at < markers.length; at += MARKERS_AT_ONCE)
    yield linesOf(await bulk.read(0, markers.slice(at, at + MARKERS_AT_ONCE)));
  yield* head;
  const libraries = prefix === '' && database === undefined ? await librariesIfAllowed(bulk) : [];
  if (typeof libraries === 'string') onProgress({ kind: 'note', text: skippedLibrariesText(libraries) });
  else for (const code of libraries) yield writer.library(code);
  yield writer.end();
}
