/** `quorate backup` and `quorate restore`. The operations are loaded only when a command runs, so that help stays fast. */
import path from 'node:path';
import { InvalidArgumentError, Option, type Command } from 'commander';

import { QuorateError } from '../../base/index.js';
import type {
  ArchiveOptions,
  BackupListing,
  BackupOptions,
  BackupResult,
  Period,
  TargetListing,
} from '../../operations/backup.js';
import {
  Interrupt,
  isAccessError,
  TIMEOUTS_MS,
  unlessInterrupted,
  usageError,
} from '../../operations/cluster.js';
import { ARCHIVE_DEFAULTS_MS, BACKUP_RATE, CUT_PAUSE_MS, RATE_MIN } from '../../operations/progress.js';
import type { RestoreOptions, RestoreResult } from '../../operations/restore.js';
import { bytesText, count, durationText, rateText, shellWord, timeText } from '../../operations/text.js';
import { CUT_PAUSE_MS_MAX } from '../../ports/index.js';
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
  return new Option(
    '--backup <ID>',
    'which backup (default: the newest moment); with --at, a backup of the cluster that is meant',
  );
}

function atOption(): Option {
  return new Option(
    '--at <TIME>',
    "the archive's last cut up to this time, such as 2027-01-15T08:30:00Z",
  ).argParser(moment);
}

/** A time without a zone is refused, since it would mean another moment on another machine. */
function moment(text: string): number {
  const [, day = ''] =
    /^(\d{4}-\d\d-\d\d)[T ]\d\d:\d\d(:\d\d([.,]\d+)?)? ?(Z|[+-]\d\d:?\d\d)$/.exec(text) ?? [];
  // `Date` takes February 30 for a day in March.
  const isDay = new Date(day).getUTCDate() === Number(day.slice(-2));
  const ms = /^\d{12,14}$/.test(text) ? Number(text) : isDay ? Date.parse(text.replace(',', '.')) : NaN;
  if (!Number.isNaN(ms)) return ms;
  throw new InvalidArgumentError(
    'Expected a time with its zone, such as 2027-01-15T08:30:00Z or 2027-01-15T09:30+01:00, or milliseconds since 1970.',
  );
}

function durationBetween(minMs: number, maxMs: number): (text: string) => number {
  return (text) => {
    const ms = durationMs(text);
    if (ms >= minMs && ms <= maxMs) return ms;
    throw new InvalidArgumentError(
      `Expected a duration from ${durationText(minMs)} to ${durationText(maxMs)}.`,
    );
  };
}

function keepOption(): Option {
  return new Option(
    '--keep <N>',
    'after each backup, keep only the newest N that this command made of this cluster',
  ).argParser(countBetween(1, 100_000));
}

function maxPauseOption(): Option {
  return new Option(
    '--max-pause <DURATION>',
    'how long a cut may pause writes; raise it if nodes are far apart',
  )
    .argParser(durationBetween(10, CUT_PAUSE_MS_MAX))
    .default(CUT_PAUSE_MS, `${CUT_PAUSE_MS}ms`);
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
/** The cluster calls an archive behind after a few minutes. */
const INTERVAL_MS_MAX = 60_000;

const CREATE_HELP = `
Clients go on reading and writing. The backup is one moment of the whole cluster, shortly before the command ends, with
the users, rules and settings of that moment. This machine has to reach every node.
For S3, set AWS_REGION and the credentials as for other programs; for other stores also AWS_ENDPOINT_URL.
With users it needs the rights +quorate|backup and +quorate|status. docs/operations/backups.md tells more.`;

const ARCHIVE_HELP = `
It makes a backup, and then copies the shards' logs until Ctrl-C; run it as a service. Each cut is a moment of the whole
cluster that \`quorate restore --at TIME\` can restore. A slow or full target never holds up writes: it leaves a gap, and
raises the alert QuorateArchiveBehind. With --json it prints a line for each cut. docs/operations/backups.md tells more.`;

const LIST_HELP = `
Below the backups are the periods that \`quorate restore --at TIME\` can restore, and the gaps between them.
States: complete (all files are there; \`quorate backup verify\` reads them), damaged (a file is missing or has another size),
unreadable (the manifest is damaged, or of another version), unfinished (it is being written, or was interrupted).
Exit codes: 0 done; 1 a backup is damaged or unreadable; 2 usage; 5 the target can't be read.`;

const VERIFY_HELP = `
It rebuilds each shard in memory, compares its state with the cluster's at the cut, and needs no cluster.
Of an encrypted backup without its key it checks sizes and CRCs.
Exit codes: 0 the backup is good; 1 it is damaged; 2 usage; 3 wrong key or another version; 5 the target can't be read.`;

/** After a failure a schedule tries again this soon. It also looks at the time this often, since timers have a limit. */
const RETRY_MS = 60_000;

type CreateFlags = Omit<BackupOptions, 'target' | 'secret'> & { readonly keyFile?: string };
type ArchiveFlags = Omit<ArchiveOptions, 'target' | 'secret'> & { readonly keyFile?: string };
type RestoreFlags = RestoreOptions & { readonly keyFile?: string; readonly abort?: boolean };

interface VerifyFlags {
  readonly backup?: string;
  readonly at?: number;
  readonly keyFile?: string;
  readonly json?: boolean;
}

/** `quorate backup`: creates, lists and verifies backups and archives. The code that does so is loaded when it is needed. */
export function defineBackup(backup: Command, { cluster, deps, setExitCode }: CommandSetup): void {
  cluster
    .define(
      backup.command('create').description('copy all keys, users, rules and settings to a folder or to S3'),
      create,
      {
        ...PERSISTENT,
        examples: [
          'quorate backup create s3://backups/shop --every 1h --keep 48 --key-file backup.key',
          'quorate backup create ./backups',
        ],
      },
    )
    .argument('<TARGET>', TARGET_HELP)
    .option('--every <DURATION>', 'make a backup now, and then at this interval, until Ctrl-C', interval)
    .addOption(keepOption())
    .addOption(maxPauseOption())
    .addOption(rateOption(`${BACKUP_RATE / 2 ** 20}mb`))
    .addOption(keyFileOption('encrypt with the key in this file; without it nothing can be restored'))
    .addHelpText('after', CREATE_HELP);

  cluster
    .define(
      backup.command('archive').description('copy all writes continuously, for restores to a point in time'),
      archive,
      {
        ...PERSISTENT,
        examples: ['quorate backup archive s3://backups/shop --keep 28 --key-file backup.key'],
      },
    )
    .argument('<TARGET>', TARGET_HELP)
    .addOption(
      new Option('--interval <DURATION>', 'the time between cuts')
        .argParser(durationBetween(EVERY_MS_MIN, INTERVAL_MS_MAX))
        .default(ARCHIVE_DEFAULTS_MS.interval, '10s'),
    )
    .addOption(
      new Option(
        '--every <DURATION>',
        'the time between full backups; a restore replays the logs since the last one',
      )
        .argParser(interval)
        .default(ARCHIVE_DEFAULTS_MS.every, '6h'),
    )
    .addOption(keepOption())
    .addOption(maxPauseOption())
    .addOption(rateOption(`${BACKUP_RATE / 2 ** 20}mb`))
    .addOption(keyFileOption('encrypt with the key in this file; without it nothing can be restored'))
    .addHelpText('after', ARCHIVE_HELP);

  withExamples(ignoringConnectionOptions(backup.command('list')), 'quorate backup list ./backups')
    .description('show the backups and the restorable periods in a folder or in S3')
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
    .addOption(atOption())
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
    const next = 'repeat the command; --keep removes unfinished backups after a day';
    return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the backup is unfinished', { next });
  });
}

async function createOne(run: CommandRun, options: BackupOptions): Promise<number> {
  const { createBackup } = await import('../../operations/backup.js');
  const { summary, readBytes, elapsedMs } = await createBackup(run, options, progressPrinter(run.deps));
  run.print(summary, describeCreated({ summary, readBytes, elapsedMs }));
  return summary.troubles.length === 0 ? EXIT.done : EXIT.failed;
}

function describeCreated({ summary, readBytes, elapsedMs }: BackupResult): string[] {
  const { id, target, keys, shards, cutMs, bytes, encrypted, removed, troubles } = summary;
  return [
    `backup ${id} in ${target}: ${count(keys, 'key')} of ${count(shards, 'shard')} as of ${timeText(cutMs)}, ` +
      `${bytesText(bytes)} ${encrypted ? 'encrypted and ' : ''}written ` +
      `in ${durationText(elapsedMs)}, read at ${rateText(readBytes, elapsedMs)}`,
    ...(removed.length === 0 ? [] : [`removed ${count(removed.length, 'old backup')}`]),
    ...troubles.map((problem) => `! ${problem}`),
  ];
}

async function archive(run: CommandRun, name: string, flags: ArchiveFlags): Promise<number> {
  const { deps } = run;
  const options = { ...flags, ...(await open(deps, name, flags.keyFile)) };
  const { runArchive } = await import('../../operations/backup.js');
  const interrupt = new Interrupt(deps.tty);
  const archiving = runArchive(run, options, {
    isStopped: () => interrupt.hasCome,
    onProgress: progressPrinter(deps),
    onCut(cut, backup) {
      if (run.options.json === true)
        deps.print(JSON.stringify({ kind: backup === null ? 'cut' : 'backup', ...backup?.summary, ...cut }));
      else if (backup !== null) for (const line of describeCreated(backup)) deps.print(line);
    },
    onFailure(error) {
      run.printNote(`quorate: the archive is falling behind: ${error.message} (${error.code})`);
      run.printNote(`  next: ${nextStepOf(error)}; the command keeps trying`);
    },
  });
  await Promise.race([archiving, interrupt.came]).finally(interrupt.forget);
  return EXIT.done;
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
  const listing = await (await import('../../operations/backup.js')).listBackups(target);
  const { backups } = listing;
  if (isJson) deps.print(JSON.stringify({ target: target.name, ...listing }, null, 2));
  else if (backups.length === 0) deps.print(`there is no backup in ${target.name}`);
  else for (const line of [...describeBackups(backups), ...describePeriods(listing)]) deps.print(line);
  return backups.some(({ problem }) => problem !== null) ? EXIT.failed : EXIT.done;
}

function describeBackups(rows: readonly BackupListing[]): string[] {
  const cells = rows.map(({ id, state, clusterId, cutMs = 0, cuts = 0, encrypted, keys, bytes = 0 }) => {
    if (clusterId === undefined) return [id, state];
    const condition = encrypted === true ? `${state}, encrypted` : state;
    return [id, condition, timeText(cutMs), String(keys), String(cuts), bytesText(bytes), clusterId];
  });
  return [
    ...alignColumns([['backup', 'state', 'as of', 'keys', 'later cuts', 'size', 'cluster'], ...cells]),
    ...rows.flatMap(({ id, problem }) => (problem === null ? [] : `! backup ${id}: ${problem}`)),
  ];
}

function describePeriods({ windows, gaps }: TargetListing): string[] {
  if (windows.length === 0) return [];
  const rowOf = (kind: string, { clusterId, fromMs, toMs }: Period): string[] => [
    kind,
    timeText(fromMs),
    timeText(toMs),
    clusterId,
  ];
  const rows = windows.flatMap((window) => {
    const gap = gaps.find(
      ({ clusterId, fromMs }) => clusterId === window.clusterId && fromMs === window.toMs,
    );
    return [rowOf('restorable', window), ...(gap === undefined ? [] : [rowOf('gap', gap)])];
  });
  return ['', ...alignColumns([['period', 'from', 'to', 'cluster'], ...rows])];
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
    ? `is good: ${count(keys, 'key')} of ${count(shards, 'shard')} as of ${timeText(result.cutMs)}, in ${bytesText(bytes)}`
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
This machine has to reach every node. With users it needs the role admin. docs/operations/backups.md tells more.`;

/** `quorate restore`: writes a backup into a new cluster, or one prefix of it into a running one. */
export function defineRestore(restore: Command, { cluster }: CommandSetup): void {
  cluster
    .define(restore, restoreOrAbort, {
      ...PERSISTENT,
      asks: true,
      examples: [
        'quorate restore ./backups --dry-run                        # what would be written',
        'quorate restore ./backups                                  # the newest backup, into a new cluster',
        'quorate restore ./backups --at 2027-01-15T08:30:00Z        # as it was then, from an archive',
        'quorate restore ./backups --prefix cart: --into cart:      # bring back the keys that are gone',
        'quorate restore ./backups --prefix cart: --into old-cart:  # beside the present ones',
      ],
    })
    .argument('[TARGET]', TARGET_HELP)
    .addOption(backupOption())
    .addOption(atOption())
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
    cutMs,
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
    `the keys are as of ${timeText(cutMs)}`,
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
