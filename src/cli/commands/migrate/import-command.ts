/** `quorate import`: copies string keys from a running Redis or Valkey, an RDB file, or an export. */
import { closeSync, createReadStream, openSync, statSync, writeSync } from 'node:fs';
import path from 'node:path';
import { Option, type Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import { durationText } from '../../output/text.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { usageError } from '../keys/with-cache.js';
import { Claim, Promoted, type ClaimOptions } from './claim.js';
import { dryRunTarget, printDryRun } from './dry-run.js';
import { entriesOf } from './files/file-entries.js';
import { followSource } from './mirror/follow-source.js';
import { copyOnce } from './mirror/following.js';
import { ProgressLine } from './progress-line.js';
import { isRedisUrl, readRedisUrl } from './redis/redis-url.js';
import { RedisSource, type Method } from './redis/redis-source.js';
import { withSourceOptions, type SourceOptions } from './source-options.js';
import { Tally } from './tally.js';
import { DATABASES, type DatabaseChoice, type Target } from './target.js';
import { CALL_TIMEOUT, withBulk } from './with-bulk.js';

interface ImportFlags extends SourceOptions {
  readonly follow?: true;
  readonly dryRun?: true;
  readonly merge?: true;
  readonly replace?: true;
  readonly database?: number;
  readonly toDatabase?: number;
  readonly method: Method;
  readonly skippedFile?: string;
}

/** What is imported once. */
interface Input {
  readonly name: string;
  /** Finds out whether it can be read, before the cluster is touched. */
  verify(): Promise<void>;
  copyTo(target: Target, signal: AbortSignal): Promise<void>;
}

const HELP = `
String keys are copied with their expiries. Keys of other types are counted and named.
The cluster must be empty, and is read-only until the import is complete; an import that was interrupted is simply repeated.
With --follow it stays read-only, and gets all changes until \`quorate promote\`. docs/migration.md has the whole recipe.
The exit code is 1 if a string had to be left out, for example because it is larger than limits.valueBytesMax.`;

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
  const tally = new Tally(
    (text) => void (skippedFile !== null && writeSync(skippedFile, text)),
    follows ? line.note : undefined,
  );
  try {
    if (source !== null && follows) {
      await source.verify();
      await withBulk(run, (bulk) =>
        followSource(run, { bulk, source, tally, line }, { ...options, stateFile: flags.stateFile }),
      );
    } else {
      const input = source === null ? fileInput(run, given, line) : serverInput(run, source);
      await (flags.dryRun === true ? dryRun : importOnce)(run, input, options, tally, line);
    }
  } finally {
    if (skippedFile !== null) closeSync(skippedFile);
  }
  return tally.hasRejected ? EXIT.failed : EXIT.done;
}

type Options = Omit<ClaimOptions, 'reason'>;

async function dryRun(
  run: CommandRun,
  input: Input,
  { choice }: Options,
  tally: Tally,
  line: ProgressLine,
): Promise<void> {
  const beganMs = run.deps.tty.monoMs();
  const copy = (signal: AbortSignal): Promise<void> => input.copyTo(dryRunTarget(tally, choice), signal);
  if (!(await line.during(() => `read ${tally.sizeText()}`, copy))) throw interrupted('nothing was changed');
  printDryRun(run, input.name, tally, run.deps.tty.monoMs() - beganMs);
}

function importOnce(
  run: CommandRun,
  input: Input,
  options: Options,
  tally: Tally,
  line: ProgressLine,
): Promise<void> {
  return withBulk(run, async (bulk) => {
    const { tty } = run.deps;
    const claim = new Claim(run, bulk, { ...options, reason: `the import of ${input.name} is not complete` });
    await claim.check();
    if (
      !(await line.during(
        () => `checking ${input.name}`,
        () => input.verify(),
      ))
    )
      throw interrupted('nothing was changed');
    const beganMs = tty.monoMs();
    const text = (): string =>
      `imported ${tally.sizeText()}, ${Math.round((1000 * tally.keys) / (tty.monoMs() - beganMs))} keys/s`;
    try {
      const copy = async (signal: AbortSignal): Promise<void> =>
        input.copyTo(await claim.renew(tally), signal);
      if (!(await line.during(text, copy)))
        throw new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the import is not complete');
    } catch (error) {
      if (QuorateError.is(error) && error.code === 'READ_ONLY' && claim.token !== 0) await claim.verify();
      throw await claim.explain(error);
    }
    await claim.release().catch((error: unknown) => {
      if (!(error instanceof Promoted)) throw error;
    });
    const durationMs = Math.round(tty.monoMs() - beganMs);
    run.print({ source: input.name, durationMs, ...tally.data() }, [
      `imported ${tally.sizeText()} from ${input.name} in ${durationText(durationMs)}`,
      ...tally.skippedLines(),
    ]);
  });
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
  const read = (note: (text: string) => void): ReturnType<typeof entriesOf> =>
    entriesOf(name, piped ?? createReadStream(file, { highWaterMark: 256 * 1024 }), note);
  return {
    name,
    verify: async () => {
      if (piped !== null || statSync(file, { throwIfNoEntry: false })?.isFIFO() === true) return;
      for await (const entries of read(() => undefined)) void entries;
    },
    copyTo: async (target, signal) => {
      if (target.isExclusive && !target.isEmpty) await target.clear();
      // The next entries are read while the last ones are written.
      let writing = Promise.resolve();
      try {
        for await (const entries of read(line.note)) {
          await writing;
          signal.throwIfAborted();
          writing = target.write(entries, false);
          writing.catch(() => undefined);
        }
      } finally {
        await writing;
      }
    },
  };
}

function claimOptionsOf({ merge, replace, toDatabase }: ImportFlags, from: number | undefined): Options {
  if (from === undefined && toDatabase !== undefined) throw usageError('--to-database needs --database');
  const choice: DatabaseChoice | null = from === undefined ? null : { from, to: toDatabase ?? from };
  if (choice !== null && choice.to >= DATABASES.length)
    throw usageError(
      `Quorate has the databases 0 to ${DATABASES.length - 1}`,
      'name one of them with --to-database',
    );
  const mode = merge === true ? 'merge' : replace === true ? 'replace' : 'refuse';
  return { choice, mode, advice: '--merge adds to its keys, and --replace deletes them' };
}

function openSkippedFile(file: string | undefined): number | null {
  try {
    return file === undefined ? null : openSync(file, 'w', 0o600);
  } catch (error) {
    throw usageError(`${file} cannot be written: ${String(error)}`, 'name another file with --skipped-file');
  }
}

function interrupted(next: string): QuorateError {
  return new QuorateError('REFUSED', 'interrupted', { next });
}
