/** Exports one consistent moment of the cluster as JSON Lines (copies/json-lines.ts), which an import can read back. */
import { QuorateError } from '../foundation/base/index.js';
import type { KeyState } from '../client/index.js';
import { plainBytesOfValue } from '../replication/codec/index.js';
import { isCollection, piecesOf } from './backups/key-selection.js';
import {
  withTemporaryBackup,
  type BackedUpKey,
  type TemporaryBackup,
  type TemporaryBackupOptions,
} from './backups/temporary-backup.js';
import type { AdminClient } from './cluster.js';
import { CopyCounts } from './copies/copy-counts.js';
import { ExportWriter } from './copies/json-lines.js';
import type { OnProgress } from './progress.js';

export interface ExportOptions extends TemporaryBackupOptions {
  /** Consumes the export. The signal fires if the user cancels, for example with Ctrl-C. */
  write(chunks: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void>;
}

export interface ExportResult {
  readonly keys: number;
  /** The size of the keys and values. */
  readonly bytes: number;
  /** The moment that the file captures. */
  readonly cutMs: number;
}

export function exportKeys(
  admin: AdminClient,
  options: ExportOptions,
  onProgress: OnProgress,
): Promise<ExportResult> {
  return withTemporaryBackup(admin, options, onProgress, (backup) => convert(backup, options), suggestScan);
}

/** A scan needs less than a backup: only the right to read the keys, and only one reachable node. */
function suggestScan(error: unknown): unknown {
  if (!QuorateError.is(error)) return error;
  const { code, message, details } = error;
  const scan = 'add --scan to read the keys one by one, which can miss a renamed key or split a transaction';
  if (code === 'PERMISSION_DENIED')
    return new QuorateError(code, `a consistent export needs the permissions of a backup: ${message}`, {
      next: `use a user with +quorate|backup and +quorate|status, or ${scan}`,
    });
  if (code !== 'UNAVAILABLE' && code !== 'DEADLINE_EXCEEDED') return error;
  const check = details['next'] ?? 'check that this machine can reach every node';
  return new QuorateError(code, message, { next: `${check}; or ${scan}` });
}

async function convert(backup: TemporaryBackup, options: ExportOptions): Promise<ExportResult> {
  const counts = new CopyCounts();
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
  const output = writable.getWriter();
  // An error reaches the consumer through the stream. If the consumer stops early, the next write ends the conversion.
  const converting = writeLines(backup, options, counts, (chunk) => output.write(chunk))
    .then(() => output.close())
    .catch((error: unknown) => output.abort(error));
  try {
    await options.write(readable, backup.signal);
  } finally {
    await Promise.allSettled([readable.cancel(), converting]);
  }
  return { keys: counts.keys, bytes: counts.bytes, cutMs: backup.cutMs };
}

async function writeLines(
  backup: TemporaryBackup,
  { prefix = '', database }: ExportOptions,
  counts: CopyCounts,
  write: (chunk: Uint8Array) => Promise<void>,
): Promise<void> {
  const writer = new ExportWriter();
  const lines = [writer.head(backup.clusterId, backup.cutMs)];
  const flush = async (): Promise<void> => {
    if (lines.length > 0) await write(Buffer.concat(lines.splice(0)));
  };
  await backup.readKeys((key) => {
    for (const state of statesOf(key)) {
      counts.add(state);
      lines.push(writer.lines([state]));
    }
  }, flush);
  if (prefix === '' && database === undefined)
    for (const code of backup.libraries) lines.push(writer.library(code));
  lines.push(writer.end());
  await flush();
}

function* statesOf({ database, key, expiresAtMs, value, shiftMs }: BackedUpKey): Generator<KeyState> {
  if (!isCollection(value)) yield { database, key, expiresAtMs, value: plainBytesOfValue(value) };
  else for (const piece of piecesOf(value, shiftMs)) yield { database, key, expiresAtMs, ...piece };
}
