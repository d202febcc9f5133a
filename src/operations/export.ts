/**
 * Exports keys with their values and expiry times as JSON Lines (copies/json-lines.ts), which an import can read back.
 */
import { ALL_SLOTS, QuorateError } from '../foundation/base/index.js';
import { BulkClient } from '../client/index.js';
import { withCache, type AdminClient } from './cluster.js';
import { ExportWriter } from './copies/json-lines.js';
import { copiedUpToOf, readOnlyOf } from './copies/read-only.js';
import { CopyCounts } from './copies/copy-counts.js';
import { DATABASES } from './copies/target.js';
import { untilPopsAreAcknowledged } from './copies/unacknowledged-pops.js';
import { reporting, type OnProgress, type Status } from './progress.js';
import { librariesIfAllowed, skippedLibrariesText } from './copies/libraries.js';

export interface ExportOptions {
  readonly prefix?: string;
  readonly database?: number;
  /** Consumes the export. The signal fires if the user cancels, for example with Ctrl-C. */
  write(chunks: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void>;
}

export function exportKeys(
  admin: AdminClient,
  options: ExportOptions,
  onProgress: OnProgress,
): Promise<{ keys: number; bytes: number }> {
  return withCache(admin, async (cache) => {
    await rejectIfUnfinished(admin);
    const counts = new CopyCounts();
    const chunks = exportChunks(new BulkClient(cache), admin.ports.sleep, options, counts, onProgress);
    const status = (): Status => ({ kind: 'exported', keys: counts.keys, bytes: counts.bytes });
    if (await reporting(admin.ports, onProgress, status, (signal) => options.write(chunks, signal)))
      return { keys: counts.keys, bytes: counts.bytes };
    throw new QuorateError('REJECTED', 'interrupted: the export is not complete', {
      next: 'run the command again',
    });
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
  { prefix = '', database }: ExportOptions,
  counts: CopyCounts,
  onProgress: OnProgress,
): AsyncGenerator<Buffer> {
  const writer = new ExportWriter();
  const head = [writer.head(bulk.clusterId, bulk.wallMs)];
  for (const each of database === undefined ? DATABASES : [database]) {
    await untilPopsAreAcknowledged({ bulk, sleep }, each, Buffer.from(prefix));
    for await (const keys of bulk.keysOf(ALL_SLOTS, each, Buffer.from(prefix))) {
      for await (const states of bulk.readInShard(each, keys)) {
        for (const state of states) counts.add(state);
        yield* head.splice(0);
        yield writer.lines(states);
      }
    }
  }
  yield* head;
  const libraries = prefix === '' && database === undefined ? await librariesIfAllowed(bulk) : [];
  if (typeof libraries === 'string') onProgress({ kind: 'note', text: skippedLibrariesText(libraries) });
  else for (const code of libraries) yield writer.library(code);
  yield writer.end();
}
