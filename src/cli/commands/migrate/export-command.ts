/** `quorate export`: writes keys with their values and expiries as lines of JSON, which `quorate import` reads back. */
import { open, rename, rm } from 'node:fs/promises';
import { existsSync, statSync } from 'node:fs';
import type { Command } from 'commander';

import { isError, QuorateError } from '../../../base/errors/index.js';
import { BulkClient } from '../../../client/index.js';
import { countBetween } from '../../runtime/arguments.js';
import type { ClusterRun, CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { copiedUpToOf, readOnlyOf } from '../../../operations/copies/read-only.js';
import { usageError, withCache, writeOut } from '../keys/with-cache.js';
import { ExportWriter } from '../../../operations/copies/json-lines.js';
import { pagesOf } from '../../../operations/copies/cluster-source.js';
import { ProgressLine } from '../../../operations/copies/progress-line.js';
import { Tally } from '../../../operations/copies/tally.js';
import { DATABASES } from '../../../operations/copies/target.js';
import { CALL_TIMEOUT } from '../../../operations/copies/with-bulk.js';

interface ExportFlags {
  readonly prefix?: string;
  readonly database?: number;
}

const HELP = `
Each line has database, key, value and expiresAtMs; bytes that are no UTF-8 stand in keyBase64 and valueBase64.
A first and a last line let \`quorate import\` notice a file that is cut off or damaged.
Keys are read one page after the other while clients go on writing, so the export is not of one moment.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate export keys.jsonl',
    'quorate export --prefix session: | gzip > sessions.jsonl.gz',
    "quorate export | jq -r 'select(.key) | .key'",
  ];
  cluster
    .define(command, exportKeys, { examples, asks: true, ...CALL_TIMEOUT })
    .argument('[FILE]', 'the file to write (default: standard output)')
    .option('--prefix <PREFIX>', 'only keys that begin with this')
    .option('--database <N>', 'only this database (default: all)', countBetween(0, DATABASES.length - 1))
    .addHelpText('after', HELP);
}

async function exportKeys(run: CommandRun, file: string | undefined, flags: ExportFlags): Promise<void> {
  const isToFile = file !== undefined && file !== '-';
  if (isToFile && existsSync(file)) {
    if (!statSync(file).isFile())
      throw usageError(`${file} is no regular file`, 'name a file, or redirect standard output');
    await run.confirm(`${file} will be replaced`);
  }
  const tally = new Tally();
  await withCache(run, async (cache) => {
    await refuseIfUnfinished(run);
    const chunks = exportChunks(new BulkClient(cache), flags, tally);
    // Progress would be drawn between the lines.
    const text = (): string => (isToFile || run.deps.tty.width === 0 ? `exported ${tally.sizeText()}` : '');
    let writing = Promise.resolve();
    const write = (signal: AbortSignal): Promise<void> =>
      (writing = isToFile ? toFile(chunks, file, signal) : toOutput(run, chunks));
    if (await new ProgressLine(run).during(text, write)) return;
    if (isToFile) await writing.catch(() => undefined);
    throw new QuorateError('REFUSED', 'interrupted: the export is not complete', {
      next: 'repeat the command',
    });
  });
  if (isToFile)
    run.print({ file, keys: tally.keys, bytes: tally.bytes }, [`exported ${tally.sizeText()} to ${file}`]);
}

/** A cluster that is still being filled has only some of its keys. Users who may not read settings can't be warned. */
export async function refuseIfUnfinished(run: ClusterRun): Promise<void> {
  const setting = await readOnlyOf(run).catch((error: unknown) => {
    if (QuorateError.is(error) && error.code === 'PERMISSION_DENIED') return null;
    throw error;
  });
  if (setting === null || setting.writer === 0 || (await copiedUpToOf(run)) !== 0) return;
  throw new QuorateError('REFUSED', `the cluster has only some of its keys: ${setting.reason}`, {
    next: 'let the copy finish, or accept it as it is with `quorate promote --force`',
  });
}

/** Each chunk has the keys of one answer. The first line waits for the first answer, so a user without the right gets nothing. */
export async function* exportChunks(
  bulk: BulkClient,
  { prefix = '', database }: ExportFlags,
  tally: Tally,
): AsyncGenerator<Buffer> {
  const writer = new ExportWriter();
  const head = [writer.head(bulk.clusterId, bulk.wallMs)];
  for (const shard of bulk.shards) {
    for await (const page of pagesOf(
      bulk,
      shard,
      database === undefined ? DATABASES : [database],
      Buffer.from(prefix),
    )) {
      for await (const states of bulk.readInShard(page.database, page.keys)) {
        for (const state of states) tally.add(state);
        yield* head.splice(0);
        yield writer.lines(states);
      }
    }
  }
  yield* head;
  yield writer.end();
}

async function toOutput(run: CommandRun, chunks: AsyncIterable<Buffer>): Promise<void> {
  for await (const chunk of chunks) if (!(await writeOut(run, chunk))) return;
}

/** The file gets its name when it is complete. Only its owner may read it. */
async function toFile(chunks: AsyncIterable<Buffer>, file: string, signal: AbortSignal): Promise<void> {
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
      next: 'no file was left; check the folder and the free space, and repeat the command',
    });
  }
}
