/** `quorate export`: its flags, file and output. */
import { existsSync, statSync } from 'node:fs';
import { open, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Option, type Command } from 'commander';

import { isError, QuorateError } from '../../foundation/base/errors/index.js';
import { usageError } from '../../operations/cluster.js';
import type { ExportOptions } from '../../operations/export.js';
import { DATABASES } from '../../operations/import.js';
import { BACKUP_RATE, type OnProgress } from '../../operations/progress.js';
import type { RdbExportOptions } from '../../operations/rdb-export.js';
import { count, keysText, timeText } from '../../operations/text.js';
import { countBetween } from '../runtime/arguments.js';
import { writeOut, type CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { progressPrinter } from '../runtime/progress.js';
import { maxPauseOption, rateOption } from './backup.js';
import { CALL_TIMEOUT } from './migrate.js';

const EXPORT_HELP = `
With --format jsonl, each line has database, key, value and expiresAtMs.
Data that isn't valid UTF-8 goes in keyBase64 and valueBase64.
A header line and a trailer line let \`quorate import\` detect a truncated or corrupt file.

The file has one consistent moment of the cluster. It is converted from a temporary backup, so --rate, --max-pause and
the permissions are those of \`quorate backup create\`. With --scan, it is enough that you may read the keys, but the file
can miss a key that is renamed, or have part of a transaction.

With --format rdb, nothing is written if the format can't represent a key. See docs/guides/migration.md.`;

interface ExportFlags extends Pick<RdbExportOptions, 'prefix' | 'database' | 'rate' | 'maxPause'> {
  readonly format: 'jsonl' | 'rdb';
  readonly scan?: true;
  readonly for?: RdbExportOptions['dialect'];
}

/** `quorate export`: writes keys, values and expiry times as JSON Lines or RDB. `quorate import` reads both. */
export function defineExport(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate export keys.jsonl',
    'quorate export dump.rdb --format rdb --for redis',
    'quorate export --prefix session: | gzip > sessions.jsonl.gz',
    "quorate export | jq -r 'select(.key) | .key'",
  ];
  cluster
    .define(command, runExport, { examples, asks: true, ...CALL_TIMEOUT })
    .argument('[FILE]', 'the file to write (default: standard output)')
    .option('--prefix <PREFIX>', 'only keys with this prefix')
    .option('--database <N>', 'only this database (default: all)', countBetween(0, DATABASES.length - 1))
    .addOption(
      new Option('--format <FORMAT>', "the file's format").choices(['jsonl', 'rdb']).default('jsonl'),
    )
    .addOption(
      new Option('--for <SERVER>', 'the server that will load the RDB file').choices(['redis', 'valkey']),
    )
    .addOption(
      new Option(
        '--scan',
        "read the keys one by one, without a backup; the export isn't one consistent state",
      ).conflicts(['for', 'rate', 'maxPause']),
    )
    .addOption(rateOption(`${BACKUP_RATE / 2 ** 20}mb`))
    .addOption(maxPauseOption())
    .addHelpText('after', EXPORT_HELP);
}

async function runExport(run: CommandRun, file: string | undefined, flags: ExportFlags): Promise<void> {
  const isToFile = file !== undefined && file !== '-';
  if (flags.format !== 'rdb' && flags.for !== undefined)
    throw usageError('--for applies only to RDB files', 'add --format rdb');
  if (flags.format === 'rdb' && flags.scan === true)
    throw usageError("--scan can't write an RDB file", 'omit --scan, or --format rdb');
  if (flags.format === 'rdb' && flags.for === undefined)
    throw usageError('Redis and Valkey have different RDB formats', 'add --for redis or --for valkey');
  if (flags.format === 'rdb' && !isToFile && run.deps.tty.width !== 0)
    throw usageError(
      "an RDB file can't be written to a terminal",
      'specify a file, or redirect standard output',
    );
  if (isToFile && !existsSync(`${path.dirname(file)}${path.sep}`))
    throw usageError(`there is no directory ${path.dirname(file)}`, 'create it, or specify another file');
  if (isToFile && existsSync(file)) {
    if (!statSync(file).isFile())
      throw usageError(`${file} is not a regular file`, 'specify a file, or redirect standard output');
    await run.confirm(`${file} will be replaced`);
  }
  if (!isToFile) {
    // On a terminal, the progress line would be mixed in with the exported lines.
    const onProgress = run.deps.tty.width === 0 ? progressPrinter(run.deps) : () => undefined;
    const scratchPrefix = path.join(tmpdir(), 'quorate-export-');
    await exportAs(run, { ...flags, scratchPrefix, write: (chunks) => toOutput(run, chunks) }, onProgress);
    return;
  }
  let writing = Promise.resolve();
  const write: ExportOptions['write'] = (chunks, signal) => (writing = toFile(chunks, file, signal));
  try {
    const scratchPrefix = path.resolve(`${file}.partial-`);
    const { result, details } = await exportAs(
      run,
      { ...flags, scratchPrefix, write },
      progressPrinter(run.deps),
    );
    (await run.deps.loadPlatform()).syncFile(file);
    run.print({ file, ...result }, [`exported ${keysText(result)} to ${file}`, ...details]);
  } finally {
    // After Ctrl-C the partial file still has to be removed.
    await writing.catch(() => undefined);
  }
}

async function exportAs(
  run: CommandRun,
  options: ExportFlags & Pick<RdbExportOptions, 'scratchPrefix' | 'write'>,
  onProgress: OnProgress,
): Promise<{ result: { keys: number; bytes: number }; details: string[] }> {
  if (options.scan === true) {
    const { exportByScan } = await import('../../operations/scan-export.js');
    return { result: await exportByScan(run, options, onProgress), details: [] };
  }
  const adapters = await run.deps.loadBackupAdapters();
  if (options.for === undefined) {
    const { exportKeys } = await import('../../operations/export.js');
    const result = await exportKeys(run, { ...options, adapters }, onProgress);
    return { result, details: [`it has the data as of ${timeText(result.cutMs)}`] };
  }
  const { exportRdb } = await import('../../operations/rdb-export.js');
  const result = await exportRdb(run, { ...options, dialect: options.for, adapters }, onProgress);
  const details = [
    `it has the data as of ${timeText(result.cutMs)}, and ${count(result.libraries, 'function library', 'function libraries')}`,
    `${result.oldestServer} or later can load it (RDB version ${result.rdbVersion})`,
  ];
  return { result, details };
}

async function toOutput(run: CommandRun, chunks: AsyncIterable<Uint8Array>): Promise<void> {
  for await (const chunk of chunks) if (!(await writeOut(run, chunk))) return;
}

/** Writes to a temporary file that only its owner can read, and renames the file once it is complete. */
async function toFile(chunks: AsyncIterable<Uint8Array>, file: string, signal: AbortSignal): Promise<void> {
  const partial = `${file}.partial`;
  try {
    const handle = await open(partial, 'w', 0o600);
    try {
      for await (const chunk of chunks) await handle.writeFile(chunk, { signal });
      await handle.sync();
    } finally {
      await handle.close();
    }
    await rename(partial, file);
  } catch (error) {
    await rm(partial, { force: true }).catch(() => undefined);
    if (!isError(error) || !('syscall' in error)) throw error;
    throw new QuorateError('INTERNAL', `${file} cannot be written: ${error.message}`, {
      next: 'no file was created; check the directory and the free disk space, then run the command again',
    });
  }
}
