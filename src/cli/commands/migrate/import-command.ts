/** `quorate import`: copies string keys from a running Redis or Valkey, an RDB file, or an export. */
import { closeSync, createReadStream, openSync, statSync, writeSync } from 'node:fs';
import path from 'node:path';
import { Option, type Command } from 'commander';

import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { usageError } from '../keys/with-cache.js';
import { entriesOf, reportTo, type Report } from '../../../operations/copies/file-entries.js';
import { followSource } from '../../../operations/copies/follow-source.js';
import { copyOnce } from '../../../operations/copies/following.js';
import { ProgressLine } from '../../../operations/copies/progress-line.js';
import { isRedisUrl, readRedisUrl } from './redis/redis-url.js';
import { RedisSource, type Method } from '../../../operations/copies/redis/redis-source.js';
import {
  checkEntries,
  claimOptionsOf,
  copyEntries,
  dryRun,
  importOnce,
  type Input,
  type TargetFlags,
} from '../../../operations/copies/run-import.js';
import { withSourceOptions, type SourceOptions } from './source-options.js';
import { Tally } from '../../../operations/copies/tally.js';
import { DATABASES } from '../../../operations/copies/target.js';
import { CALL_TIMEOUT, withBulk } from '../../../operations/copies/with-bulk.js';

interface ImportFlags extends SourceOptions, TargetFlags {
  readonly follow?: true;
  readonly dryRun?: true;
  readonly database?: number;
  readonly method: Method;
  readonly skippedFile?: string;
}

const HELP = `
String keys are copied with their expiries. Keys of other types are counted and named.
The cluster must be empty, and is read-only until the import is complete; an import that was interrupted is simply repeated.
With --follow it stays read-only, and gets all changes until \`quorate promote\`. docs/migration.md has the whole recipe.
The exit code is 1 if any key was skipped, or if the source may be only a part of the data. The output says why.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate import redis://10.0.0.5:6379 --dry-run',
    'quorate import rediss://cache.example.com:6380 --source-password-file redis.secret --follow',
    'quorate import dump.rdb',
    'gunzip < sessions.jsonl.gz | quorate import - --merge',
  ];
  const methodHelp =
    'psync: as a replica; scan: by SCAN and keyspace notifications; auto: psync where it is allowed';
  withSourceOptions(cluster.define(command, importKeys, { examples, asks: true, ...CALL_TIMEOUT }))
    .argument(
      '<SOURCE>',
      'redis://[USER@]HOST[:PORT][/DATABASE], rediss://… for TLS, a file, or - for standard input',
    )
    .option('--follow', 'go on copying the changes of the server')
    .option(
      '--dry-run',
      'only read the source, and tell size, time and what would be skipped; needs no cluster',
    )
    .addOption(
      new Option('--merge', 'add to the keys of the cluster, which stays writable').conflicts('replace'),
    )
    .option('--replace', 'delete the keys that the cluster has, and the source has not')
    .option('--database <N>', 'only this database of the source (default: all)', countBetween(0, 2 ** 31))
    .option('--to-database <N>', 'put its keys into this database', countBetween(0, DATABASES.length - 1))
    .addOption(new Option('--method <METHOD>', methodHelp).choices(['auto', 'psync', 'scan']).default('auto'))
    .option('--skipped-file <FILE>', 'write the names of all skipped keys there, as lines of JSON')
    .addHelpText('after', HELP);
}

async function importKeys(run: CommandRun, given: string, flags: ImportFlags): Promise<number> {
  const line = new ProgressLine(run);
  const url = isRedisUrl(given) ? readRedisUrl(given, flags) : null;
  const options = claimOptionsOf(flags, flags.database ?? url?.database);
  const follows = flags.follow === true && flags.dryRun !== true;
  if (flags.follow === true && url === null) throw usageError('--follow needs a server, and no file');
  // A dry run spares the server the snapshot.
  const method = flags.dryRun === true ? 'scan' : flags.method;
  const deps = { sleep: run.deps.tty.sleep, note: line.note };
  const source = url && new RedisSource({ ...url, method, follows, timeoutMs: run.timeoutMs }, deps);
  const skippedFile = openSkippedFile(flags.skippedFile);
  const tally = new Tally((text) => writeSkipped(skippedFile, text), follows ? line.note : undefined);
  try {
    if (source !== null && follows) {
      await source.verify();
      return await withBulk(run, (bulk) =>
        followSource(run, { bulk, source, tally, line }, { ...options, stateFile: flags.stateFile }),
      );
    } else {
      const input = source === null ? fileInput(run, given, line) : serverInput(run, source);
      await (flags.dryRun === true ? dryRun : importOnce)(run, input, options, tally, line);
    }
  } finally {
    if (skippedFile !== null) closeSync(skippedFile);
  }
  return tally.isComplete ? EXIT.done : EXIT.failed;
}

function serverInput(run: CommandRun, source: RedisSource): Input {
  return {
    name: source.name,
    verify: () => source.verify(),
    copyTo: (target, signal) => copyOnce(run, source, target, signal),
  };
}

/** A regular file is read twice, so that nothing of a damaged one is written. */
function fileInput(run: CommandRun, file: string, line: ProgressLine): Input {
  const piped = file === '-' ? run.deps.input() : null;
  if (file === '-' && piped === null)
    throw usageError('standard input is a terminal', 'pipe a file into the command');
  const name =
    piped === null
      ? path
          .basename(file)
          .replace(/\p{Cc}/gu, '?')
          .slice(0, 120)
      : 'standard input';
  const read = (report: Report): ReturnType<typeof entriesOf> =>
    entriesOf(name, piped ?? createReadStream(file, { highWaterMark: 256 * 1024 }), report);
  return {
    name,
    verify: async () => {
      if (piped !== null || isStream(file)) return;
      await checkEntries(read(() => undefined));
    },
    copyTo: (target, signal) => copyEntries(read(reportTo(line.note, target.tally)), target, signal),
  };
}

/** Whether the file can be read only once, like a named pipe or /dev/stdin. */
function isStream(file: string): boolean {
  try {
    const stats = statSync(file);
    return !stats.isFile() && !stats.isDirectory();
  } catch {
    return false; // reading the file reports the error
  }
}

function writeSkipped(file: number | null, text: string): void {
  try {
    if (file !== null) writeSync(file, text);
  } catch (error) {
    throw usageError(`the list of skipped keys cannot be written: ${String(error)}`, 'check --skipped-file');
  }
}

function openSkippedFile(file: string | undefined): number | null {
  try {
    return file === undefined ? null : openSync(file, 'w', 0o600);
  } catch (error) {
    throw usageError(`${file} cannot be written: ${String(error)}`, 'name another file with --skipped-file');
  }
}
