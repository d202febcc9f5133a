/** `quorate backup` and `quorate restore`. The operations are loaded only when a command runs, so that help stays fast. */
import path from 'node:path';
import { InvalidArgumentError, Option, type Command } from 'commander';

import { QuorateError } from '../../base/index.js';
import type { BackupListing, BackupOptions } from '../../operations/backup.js';
import {
  Interrupt,
  isAccessError,
  TIMEOUTS_MS,
  unlessInterrupted,
  usageError,
} from '../../operations/cluster.js';
import { BACKUP_RATE, RATE_MIN } from '../../operations/progress.js';
import type { RestoreOptions, RestoreResult } from '../../operations/restore.js';
import { bytesText, count, durationText, rateText, shellWord } from '../../operations/text.js';
import { parseByteSize } from '../../settings/flags/index.js';
import { alignColumns } from '../output/tables.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CliDeps } from '../runtime/cli-deps.js';
import type { CommandRun } from '../runtime/command-run.js';
import { ignoringConnectionOptions, withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';
import { nextStepOf } from '../runtime/failures.js';
import { progressPrinter } from '../runtime/progress.js';
import { readSecret } from '../runtime/secrets.js';

const TARGET_HELP = 'a folder, or s3://BUCKET/PATH';

/** Traits of the commands that work on a cluster for a long time. */
const PERSISTENT = {
  timeoutMs: TIMEOUTS_MS.backup,
  timeoutHelp: 'how long to keep trying while a shard does not answer',
} as const;

function keyFileOption(help: string): Option {
  return new Option('--key-file <FILE>', help).env('QUORATE_BACKUP_KEY_FILE');
}

function backupOption(): Option {
  return new Option('--backup <ID>', 'which backup (default: the newest)');
}

/** Its value is in bytes a second. */
function rateOption(fallback: string): Option {
  return new Option('--rate <SIZE>', 'at most so many bytes of keys and values a second, or off')
    .argParser(bytesPerSecond)
    .default(bytesPerSecond(fallback), fallback);
}

export function bytesPerSecond(text: string): number {
  const bytes = text === 'off' ? Infinity : parseByteSize(text.replace(/\/s$/, ''));
  if (bytes === null || bytes < RATE_MIN)
    throw new InvalidArgumentError('Expected a size of at least 1kb such as 32mb, or off.');
  return bytes;
}

const EVERY_MS_MIN = 1000;

const CREATE_HELP = `
Clients go on reading and writing. Each shard is copied as it is at one position of its log, with every write that was
acknowledged before the backup began; so are the users, rules and settings. This machine has to reach every node.
For S3, set AWS_REGION and the credentials as for other programs; for other stores also AWS_ENDPOINT_URL.
With users it needs the rights +quorate|backup and +quorate|status. docs/backups.md tells more.`;

const LIST_HELP = `
States: complete (all files are there; \`quorate backup verify\` reads them), damaged (a file is missing or has another size),
unreadable (the manifest is damaged, or of another version), unfinished (it is being written, or was interrupted).
Exit codes: 0 done; 1 a backup is damaged or unreadable; 2 usage; 5 the target can't be read.`;

const VERIFY_HELP = `
It reads every file and every key, and needs no cluster. Of an encrypted backup without its key it checks sizes and CRCs.
Exit codes: 0 the backup is good; 1 it is damaged; 2 usage; 3 wrong key or another version; 5 the target can't be read.`;

/** After a failure a schedule tries again this soon. It also looks at the time this often, since timers have a limit. */
const RETRY_MS = 60_000;

type CreateFlags = Omit<BackupOptions, 'target' | 'secret'> & { readonly keyFile?: string };
type RestoreFlags = RestoreOptions & { readonly keyFile?: string; readonly abort?: boolean };

interface VerifyFlags {
  readonly backup?: string;
  readonly keyFile?: string;
  readonly json?: boolean;
}

/** `quorate backup`: creates, lists and verifies backups. The code that does so is loaded when it is needed. */
export function defineBackup(backup: Command, { cluster, deps, setExitCode }: CommandSetup): void {
  cluster
    .define(
      backup.command('create').description('copy all keys, users, rules and settings to a folder or to S3'),
      create,
      {
        ...PERSISTENT,
        examples: [
          'quorate backup create s3://backups/shop --every 1h --incremental --keep 48 --key-file backup.key',
          'quorate backup create ./backups',
        ],
      },
    )
    .argument('<TARGET>', TARGET_HELP)
    .option(
      '--incremental',
      'copy only the changes since the newest backup there, for shards where that is cheap',
    )
    .option('--every <DURATION>', 'make a backup now, and then at this interval, until Ctrl-C', interval)
    .option(
      '--keep <N>',
      'afterwards remove all but the newest N backups of this cluster',
      countBetween(1, 100_000),
    )
    .addOption(rateOption(`${BACKUP_RATE / 2 ** 20}mb`))
    .addOption(keyFileOption('encrypt with the key in this file; without it nothing can be restored'))
    .addHelpText('after', CREATE_HELP);

  withExamples(ignoringConnectionOptions(backup.command('list')), 'quorate backup list ./backups')
    .description('show the backups in a folder or in S3')
    .argument('<TARGET>', TARGET_HELP)
    .option('--json', 'print as JSON')
    .addHelpText('after', LIST_HELP)
    .action(async (target: string, { json = false }: { json?: boolean }) =>
      setExitCode(await list(deps, target, json)),
    );

  withExamples(ignoringConnectionOptions(backup.command('verify')), 'quorate backup verify ./backups')
    .description('check that a backup can be restored')
    .argument('<TARGET>', TARGET_HELP)
    .addOption(backupOption())
    .addOption(keyFileOption('the key of an encrypted backup'))
    .option('--json', 'print as JSON')
    .addHelpText('after', VERIFY_HELP)
    .action(async (target: string, flags: VerifyFlags) => setExitCode(await verify(deps, target, flags)));
}

function interval(text: string): number {
  const ms = durationMs(text);
  if (ms < EVERY_MS_MIN) throw new InvalidArgumentError('Expected a duration of at least 1s, such as 1h.');
  return ms;
}

async function open(
  deps: CliDeps,
  name: string,
  keyFile?: string,
): Promise<Pick<BackupOptions, 'target' | 'secret'>> {
  const secret = readKeyFile(keyFile);
  const { Target } = await import('../../operations/backup.js');
  return { target: await Target.open(deps, name), secret };
}

const MAKE_KEY = 'name a file with a random key in one line; `openssl rand -hex 32 > backup.key` makes one';

/** A shorter secret could be guessed. */
const SECRET_LENGTH_MIN = 16;

/** The secret in the file of `--key-file`; null without one. */
function readKeyFile(file: string | undefined): string | null {
  if (file === undefined) return null;
  let secret: string;
  try {
    secret = readSecret(file);
  } catch (error) {
    throw QuorateError.is(error) ? new QuorateError(error.code, error.message, { next: MAKE_KEY }) : error;
  }
  // Bytes that are no text would all be read as the same character.
  if (secret.length >= SECRET_LENGTH_MIN && !secret.includes('\ufffd')) return secret;
  const what = `the key in ${file} is no text of at least ${SECRET_LENGTH_MIN} characters`;
  throw new QuorateError('INVALID_ARGUMENT', what, { next: MAKE_KEY });
}

async function create(run: CommandRun, name: string, flags: CreateFlags): Promise<number> {
  const options = { ...flags, ...(await open(run.deps, name, flags.keyFile)) };
  if (options.every !== undefined) {
    // In JSON each backup is one line.
    const each = run.options.json === true ? run.asFrame((line) => run.deps.print(line)) : run;
    return onSchedule(run, options.every, () => createOne(each, options));
  }
  return unlessInterrupted(run.deps.tty, createOne(run, options), () => {
    const next = 'repeat the command; --keep removes unfinished backups together with the old ones';
    return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the backup is unfinished', { next });
  });
}

async function createOne(run: CommandRun, options: BackupOptions): Promise<number> {
  const { createBackup } = await import('../../operations/backup.js');
  const { summary, readBytes, elapsedMs } = await createBackup(run, options, progressPrinter(run.deps));
  const { id, target, keys, shards, base, writtenBytes, encrypted, removed, troubles } = summary;
  const kind = base === null ? '' : `incremental after ${base}, `;
  run.print(summary, [
    `backup ${id} in ${target}: ${count(keys, 'key')} of ${count(shards, 'shard')}, ${kind}` +
      `${bytesText(writtenBytes)} ${encrypted ? 'encrypted and ' : ''}written ` +
      `in ${durationText(elapsedMs)}, read at ${rateText(readBytes, elapsedMs)}`,
    ...(removed.length === 0 ? [] : [`removed ${count(removed.length, 'old backup')}`]),
    ...troubles.map((problem) => `! ${problem}`),
  ]);
  return troubles.length === 0 ? EXIT.done : EXIT.failed;
}

/** Runs until Ctrl-C. It also ends if the user is refused at the first backup, since the command is most likely wrong. */
async function onSchedule(
  run: CommandRun,
  everyMs: number,
  backUpOnce: () => Promise<number>,
): Promise<number> {
  const { tty } = run.deps;
  const interrupt = new Interrupt(tty);
  try {
    for (let isFirst = true; !interrupt.hasCome; isFirst = false) {
      let nextMs = tty.monoMs() + everyMs;
      try {
        await unlessEnded(run, backUpOnce());
      } catch (error) {
        if (!QuorateError.is(error) || (isFirst && isAccessError(error))) throw error;
        const waitMs = Math.min(everyMs, RETRY_MS);
        nextMs = tty.monoMs() + waitMs;
        run.printNote(`quorate: the backup failed: ${error.message} (${error.code})`);
        run.printNote(`  next: ${nextStepOf(error)}; it is tried again in ${durationText(waitMs)}`);
      }
      await sleepUntil(run, nextMs, interrupt);
    }
    return EXIT.done;
  } finally {
    interrupt.forget();
  }
}

async function sleepUntil(run: CommandRun, endMs: number, interrupt: Interrupt): Promise<void> {
  const { tty } = run.deps;
  while (!interrupt.hasCome && tty.monoMs() < endMs)
    await unlessEnded(run, tty.sleep(Math.min(RETRY_MS, endMs - tty.monoMs())));
}

/** Waits for the work or for Ctrl-C. A race with one promise that lasts for months would keep every result in memory. */
async function unlessEnded(run: CommandRun, work: Promise<unknown>): Promise<void> {
  const interrupt = new Interrupt(run.deps.tty);
  await Promise.race([work, interrupt.came]).finally(interrupt.forget);
}

async function list(deps: CliDeps, name: string, isJson: boolean): Promise<number> {
  const { target } = await open(deps, name);
  const backups = await (await import('../../operations/backup.js')).listBackups(target);
  if (isJson) deps.print(JSON.stringify({ target: target.name, backups }, null, 2));
  else if (backups.length === 0) deps.print(`there is no backup in ${target.name}`);
  else for (const line of describeBackups(backups)) deps.print(line);
  return backups.some(({ problem }) => problem !== null) ? EXIT.failed : EXIT.done;
}

function describeBackups(rows: readonly BackupListing[]): string[] {
  const cells = rows.map(({ id, state, clusterId, base, encrypted, keys, bytes = 0, writtenBytes = 0 }) => {
    if (clusterId === undefined) return [id, state];
    const kind = `${base === null ? 'full' : 'incremental'}${encrypted === true ? ', encrypted' : ''}`;
    return [id, state, kind, String(keys), bytesText(bytes), bytesText(writtenBytes), clusterId];
  });
  return [
    ...alignColumns([['backup', 'state', 'kind', 'keys', 'size', 'written', 'cluster'], ...cells]),
    ...rows.flatMap(({ id, problem }) => (problem === null ? [] : `! backup ${id}: ${problem}`)),
  ];
}

async function verify(deps: CliDeps, name: string, flags: VerifyFlags): Promise<number> {
  const { verifyBackup } = await import('../../operations/backup.js');
  const result = await verifyBackup(
    deps.tty,
    { ...flags, ...(await open(deps, name, flags.keyFile)) },
    progressPrinter(deps),
  );
  const { id, keys, shards, bytes, good, keysRead, troubles } = result;
  const verdict = keysRead
    ? `is good: ${count(keys, 'key')} of ${count(shards, 'shard')} in ${bytesText(bytes)}`
    : 'has all its files, with the right CRCs; with --key-file its keys are read too';
  if (flags.json === true) deps.print(JSON.stringify(result, null, 2));
  else {
    for (const problem of troubles) deps.print(`! ${problem}`);
    deps.print(`backup ${id} ${good ? verdict : "is damaged, and can't be restored"}`);
  }
  return good ? EXIT.done : EXIT.failed;
}

const RESTORE_HELP = `
Without --into the cluster must have no keys; it may have any number of nodes, shards and replicas. It refuses all clients
until the restore has finished, and then gets the backup's settings, rules and users, unless it has its own of that name.
With --into the cluster goes on serving, and only keys are written.
Nothing is written before all files were checked. After an interruption the same command goes on, and --abort gives up.
This machine has to reach every node. With users it needs the role admin. docs/backups.md tells more.`;

/** `quorate restore`: writes a backup into a new cluster, or one prefix of it into a running one. */
export function defineRestore(restore: Command, { cluster }: CommandSetup): void {
  cluster
    .define(restore, restoreOrAbort, {
      ...PERSISTENT,
      asks: true,
      examples: [
        'quorate restore ./backups --dry-run                        # what would be written',
        'quorate restore ./backups                                  # the newest backup, into a new cluster',
        'quorate restore ./backups --prefix cart: --into cart:      # bring back the keys that are gone',
        'quorate restore ./backups --prefix cart: --into old-cart:  # beside the present ones',
      ],
    })
    .argument('[TARGET]', TARGET_HELP)
    .addOption(backupOption())
    .option('--prefix <PREFIX>', 'only the keys that begin with this')
    .option(
      '--into <PREFIX>',
      'into a running cluster: the keys get this prefix in place of that of --prefix',
    )
    .option('--replace', 'with --into: overwrite keys that exist (default: they stay as they are)')
    .addOption(
      new Option(
        '--ttl <HOW>',
        'keep: keys expire when they would have; rebase: they live as long as they had left',
      )
        .choices(['keep', 'rebase'])
        .default('keep'),
    )
    .option('--no-settings', 'leave out the settings and rules')
    .option('--no-users', 'leave out the users and roles')
    .addOption(rateOption('off'))
    .addOption(keyFileOption('the key of an encrypted backup'))
    .option('--dry-run', 'read the backup and say what would be written; change nothing')
    .option('--abort', 'give up an unfinished restore: a new cluster is emptied, and serves again')
    .addHelpText('after', RESTORE_HELP);
}

async function restoreOrAbort(run: CommandRun, name: string | undefined, flags: RestoreFlags): Promise<void> {
  const { abortRestore, checkRestoreOptions, restoreBackup } = await import('../../operations/restore.js');
  if (flags.abort === true) {
    const { aborted, effect } = await abortRestore(run, flags);
    const line =
      effect === null
        ? 'no restore is unfinished: nothing was done'
        : aborted === null
          ? `without --dry-run ${effect}`
          : effect;
    return run.print({ aborted }, [line]);
  }
  if (name === undefined)
    throw usageError(
      'name the folder or the s3://BUCKET/PATH that has the backup',
      '`quorate restore --help` shows what it accepts',
    );
  checkRestoreOptions(flags);
  const source = await open(run.deps, name, flags.keyFile);
  const keyFile = flags.keyFile === undefined ? '' : ` --key-file ${shellWord(path.resolve(flags.keyFile))}`;
  const words = shellWord(source.target.name) + keyFile;
  const result = await restoreBackup(run, { ...flags, ...source, words }, progressPrinter(run.deps));
  run.print(result.summary, describeRestored(result, flags));
}

function describeRestored({ summary, isResumed, elapsedMs }: RestoreResult, { ttl }: RestoreFlags): string[] {
  const {
    backup,
    clusterId,
    dryRun,
    keys,
    bytes,
    existingKeys,
    expiredKeys,
    settings,
    settingsLeftOut,
    users,
  } = summary;
  const what = `${count(keys, isResumed && !dryRun ? 'more key' : 'key')} (${bytesText(bytes)}) of backup ${backup} into cluster ${clusterId}`;
  return [
    dryRun
      ? `would restore ${what}; nothing was changed`
      : `restored ${what} in ${durationText(elapsedMs)}, at ${rateText(bytes, elapsedMs)}`,
    existingKeys > 0 && `${count(existingKeys, 'key')} existed, and stayed; --replace overwrites such keys`,
    expiredKeys > 0 &&
      `left out: ${count(expiredKeys, 'expired key')}${ttl === 'keep' ? '; see --ttl rebase' : ''}`,
    settings.length > 0 && `with the settings and rules: ${settings.map(({ name }) => name).join(', ')}`,
    ...settingsLeftOut.map(
      ({ name, value }) => `left out: ${name}, which was ${value}; this cluster keeps its own`,
    ),
    users && 'with the users and roles, except those that this cluster has already',
  ].filter((line) => line !== false);
}
