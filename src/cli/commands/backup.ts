/** `quorate backup` and `quorate restore`. The operations are loaded only when a command runs, so that help stays fast. */
import path from 'node:path';
import { InvalidArgumentError, Option, type Command } from 'commander';

import { parseByteSize } from '../../foundation/base/units/index.js';
import { QuorateError } from '../../foundation/base/index.js';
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
import { CUT_PAUSE_MS_MAX } from '../../foundation/ports/index.js';
import { alignColumns } from '../output/tables.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CliDeps } from '../runtime/cli-deps.js';
import type { CommandRun } from '../runtime/command-run.js';
import { ignoringConnectionOptions, withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';
import { nextStepOf } from '../runtime/failures.js';
import { progressPrinter } from '../runtime/progress.js';
import { readSecret } from '../runtime/secrets.js';

const TARGET_HELP = 'a directory, or s3://BUCKET/PATH';

/** The `--timeout` default and help text that the long-running commands share. */
const PERSISTENT = {
  timeoutMs: TIMEOUTS_MS.backup,
  timeoutHelp: 'how long to keep retrying while a shard is unavailable',
} as const;

function keyFileOption(help: string): Option {
  return new Option('--key-file <FILE>', help).env('QUORATE_BACKUP_KEY_FILE');
}

function backupOption(): Option {
  return new Option(
    '--backup <ID>',
    "the backup to use (default: the latest); with --at, the ID only selects which cluster's archive to use",
  );
}

function atOption(): Option {
  return new Option(
    '--at <TIME>',
    "use the archive's last restorable point (cut) at or before this time, such as 2027-01-15T08:30:00Z",
  ).argParser(moment);
}

/** Rejects a time without a time zone, because its meaning would differ from machine to machine. */
function moment(text: string): number {
  const [, day = ''] =
    /^(\d{4}-\d\d-\d\d)[T ]\d\d:\d\d(:\d\d([.,]\d+)?)? ?(Z|[+-]\d\d:?\d\d)$/.exec(text) ?? [];
  // `Date` would accept February 30 as a day in March.
  const isDay = new Date(day).getUTCDate() === Number(day.slice(-2));
  const ms = /^\d{12,14}$/.test(text) ? Number(text) : isDay ? Date.parse(text.replace(',', '.')) : NaN;
  if (!Number.isNaN(ms)) return ms;
  throw new InvalidArgumentError(
    'Expected a time with a time zone, such as 2027-01-15T08:30:00Z or 2027-01-15T09:30+01:00, or milliseconds since 1970.',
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
    'keep only the newest N backups that this command created for this cluster',
  ).argParser(countBetween(1, 100_000));
}

export function maxPauseOption(): Option {
  return new Option(
    '--max-pause <DURATION>',
    'how long writes may be paused to get a consistent point across all shards; raise it if nodes are far apart',
  )
    .argParser(durationBetween(10, CUT_PAUSE_MS_MAX))
    .default(CUT_PAUSE_MS, `${CUT_PAUSE_MS}ms`);
}

/** The parsed value is in bytes per second. */
export function rateOption(fallback: string): Option {
  return new Option('--rate <SIZE>', 'maximum bytes of keys and values per second, or off')
    .argParser(bytesPerSecond)
    .default(bytesPerSecond(fallback), fallback);
}

export function bytesPerSecond(text: string): number {
  const bytes = text === 'off' ? Infinity : parseByteSize(text.replace(/\/s$/, ''));
  if (bytes === null || bytes < RATE_MIN)
    throw new InvalidArgumentError('Expected a size of at least 1kb (such as 32mb), or off.');
  return bytes;
}

const EVERY_MS_MIN = 1000;
/**
 * The maximum `--interval` between an archive's cuts. It is low because the cluster reports an archive as lagging after
 * a few minutes without a cut.
 */
const INTERVAL_MS_MAX = 60_000;

const CREATE_HELP = `
Clients can keep reading and writing. The backup is a consistent copy of the whole cluster, including users, rules and
settings, as of shortly before the command finishes. This machine must be able to reach every node.
For S3, set AWS_REGION and the usual AWS credentials. For other S3-compatible stores, also set AWS_ENDPOINT_URL.
If the cluster has users, you need the permissions +quorate|backup and +quorate|status. See docs/operations/backups.md.`;

const ARCHIVE_HELP = `
Creates a backup, then copies the shards' logs until you press Ctrl-C. Run it as a service. At each interval it records a
cut, a consistent point in time that \`quorate restore --at TIME\` can restore. A slow or full target never blocks writes.
Instead, the archive gets a gap and the QuorateArchiveBehind alert fires. With --json, one line is printed for each cut.
See docs/operations/backups.md.`;

const LIST_HELP = `
After the backups, the output lists the periods that \`quorate restore --at TIME\` can restore, and the gaps between them.
States: complete (all files exist; \`quorate backup verify\` checks their contents), corrupt (a file is missing or has the
wrong size), unreadable (the manifest is corrupt or from another version), unfinished (in progress, or interrupted).
Exit codes: 0 success; 1 a backup is corrupt or unreadable; 2 usage error; 5 the target can't be read.`;

const VERIFY_HELP = `
Rebuilds each shard in memory and compares the result with the state that the cluster had when the backup was taken.
No cluster is needed. Without the key, only the sizes and CRCs of an encrypted backup are checked.
Exit codes: 0 the backup is valid; 1 it is corrupt; 2 usage error; 3 wrong key or version; 5 the target can't be read.`;

/**
 * The retry delay after a scheduled backup fails. Also the longest single sleep, because timers have a maximum delay.
 */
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

/** `quorate backup`: creates, lists and verifies backups and archives. */
export function defineBackup(backup: Command, { cluster, deps, setExitCode }: CommandSetup): void {
  cluster
    .define(
      backup
        .command('create')
        .description('back up all keys, users, rules and settings to a directory or to S3'),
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
    .option(
      '--every <DURATION>',
      'create a backup immediately and repeat at this interval, until Ctrl-C',
      interval,
    )
    .addOption(keepOption())
    .addOption(maxPauseOption())
    .addOption(rateOption(`${BACKUP_RATE / 2 ** 20}mb`))
    .addOption(keyFileOption('encrypt with the key in this file; you need the same key to restore'))
    .addHelpText('after', CREATE_HELP);

  cluster
    .define(
      backup.command('archive').description('archive all writes continuously, for point-in-time recovery'),
      archive,
      {
        ...PERSISTENT,
        examples: ['quorate backup archive s3://backups/shop --keep 28 --key-file backup.key'],
      },
    )
    .argument('<TARGET>', TARGET_HELP)
    .addOption(
      new Option('--interval <DURATION>', 'the time between restorable points (cuts)')
        .argParser(durationBetween(EVERY_MS_MIN, INTERVAL_MS_MAX))
        .default(ARCHIVE_DEFAULTS_MS.interval, '10s'),
    )
    .addOption(
      new Option(
        '--every <DURATION>',
        'the time between full backups; a restore replays the logs since the last full backup',
      )
        .argParser(interval)
        .default(ARCHIVE_DEFAULTS_MS.every, '6h'),
    )
    .addOption(keepOption())
    .addOption(maxPauseOption())
    .addOption(rateOption(`${BACKUP_RATE / 2 ** 20}mb`))
    .addOption(keyFileOption('encrypt with the key in this file; you need the same key to restore'))
    .addHelpText('after', ARCHIVE_HELP);

  withExamples(ignoringConnectionOptions(backup.command('list')), 'quorate backup list ./backups')
    .description('list the backups and restorable periods in a directory or in S3')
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
    .addOption(keyFileOption('the key file for an encrypted backup'))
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

const MAKE_KEY =
  'use a file that contains a random key on one line; create one with `openssl rand -hex 32 > backup.key`';

/** The minimum length of the secret in `--key-file`. A shorter secret could be guessed. */
const SECRET_LENGTH_MIN = 16;

/** Reads the secret from the `--key-file` file. Returns null if the option wasn't given. */
function readKeyFile(file: string | undefined): string | null {
  if (file === undefined) return null;
  let secret: string;
  try {
    secret = readSecret(file);
  } catch (error) {
    throw QuorateError.is(error) ? new QuorateError(error.code, error.message, { next: MAKE_KEY }) : error;
  }
  if (secret.length >= SECRET_LENGTH_MIN && secret.trim() !== '') return secret;
  const what = `the key in ${file} must be text with at least ${SECRET_LENGTH_MIN} characters`;
  throw new QuorateError('INVALID_ARGUMENT', what, { next: MAKE_KEY });
}

async function create(run: CommandRun, name: string, flags: CreateFlags): Promise<number> {
  const options = { ...flags, ...(await open(run.deps, name, flags.keyFile)) };
  if (options.every !== undefined) {
    // With --json, print one line per backup.
    const each = run.options.json === true ? run.asFrame((line) => run.deps.print(line)) : run;
    return onSchedule(run, options.every, () => createOne(each, options));
  }
  return unlessInterrupted(run.deps.tty, createOne(run, options), () => {
    const next = 'run the command again; --keep removes unfinished backups after a day';
    return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the backup is unfinished', { next });
  });
}

async function createOne(run: CommandRun, options: BackupOptions): Promise<number> {
  const { createBackup } = await import('../../operations/backup.js');
  const { summary, readBytes, elapsedMs } = await createBackup(run, options, progressPrinter(run.deps));
  run.print(summary, describeCreated({ summary, readBytes, elapsedMs }));
  return summary.problems.length === 0 ? EXIT.done : EXIT.failed;
}

function describeCreated({ summary, readBytes, elapsedMs }: BackupResult): string[] {
  const { id, target, keys, shards, cutMs, bytes, encrypted, removed, problems } = summary;
  return [
    `backup ${id} in ${target}: ${count(keys, 'key')} in ${count(shards, 'shard')} as of ${timeText(cutMs)}, ` +
      `${bytesText(bytes)} ${encrypted ? 'encrypted and ' : ''}written ` +
      `in ${durationText(elapsedMs)}, read at ${rateText(readBytes, elapsedMs)}`,
    ...(removed.length === 0 ? [] : [`removed ${count(removed.length, 'old backup')}`]),
    ...problems.map((problem) => `! ${problem}`),
  ];
}

async function archive(run: CommandRun, name: string, flags: ArchiveFlags): Promise<number> {
  const { deps } = run;
  const options = { ...flags, ...(await open(deps, name, flags.keyFile)) };
  const { runArchive } = await import('../../operations/backup.js');
  const interrupt = new Interrupt(deps.tty);
  const archiving = runArchive(run, options, {
    isStopped: () => interrupt.hasFired,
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
  await Promise.race([archiving, interrupt.fired]).finally(interrupt.dispose);
  return EXIT.done;
}

/**
 * Creates a backup every `everyMs` until Ctrl-C. If access is denied for the first backup, this throws instead of
 * retrying, because the user most likely passed the wrong credentials.
 */
async function onSchedule(
  run: CommandRun,
  everyMs: number,
  backUpOnce: () => Promise<number>,
): Promise<number> {
  const { tty } = run.deps;
  const interrupt = new Interrupt(tty);
  try {
    for (let isFirst = true; !interrupt.hasFired; isFirst = false) {
      let nextMs = tty.monoMs() + everyMs;
      try {
        await raceInterrupt(run, backUpOnce());
      } catch (error) {
        if (!QuorateError.is(error) || (isFirst && isAccessError(error))) throw error;
        const waitMs = Math.min(everyMs, RETRY_MS);
        nextMs = tty.monoMs() + waitMs;
        run.printNote(`quorate: the backup failed: ${error.message} (${error.code})`);
        run.printNote(`  next: ${nextStepOf(error)}; retrying in ${durationText(waitMs)}`);
      }
      await sleepUntil(run, nextMs, interrupt);
    }
    return EXIT.done;
  } finally {
    interrupt.dispose();
  }
}

async function sleepUntil(run: CommandRun, endMs: number, interrupt: Interrupt): Promise<void> {
  const { tty } = run.deps;
  while (!interrupt.hasFired && tty.monoMs() < endMs)
    await raceInterrupt(run, tty.sleep(Math.min(RETRY_MS, endMs - tty.monoMs())));
}

/**
 * Waits for the work or for Ctrl-C. Each call creates its own promise for Ctrl-C. A shared promise could stay pending
 * for months, and would keep the result of every race in memory.
 */
async function raceInterrupt(run: CommandRun, work: Promise<unknown>): Promise<void> {
  const interrupt = new Interrupt(run.deps.tty);
  await Promise.race([work, interrupt.fired]).finally(interrupt.dispose);
}

async function list(deps: CliDeps, name: string, isJson: boolean): Promise<number> {
  const { target } = await open(deps, name);
  const listing = await (await import('../../operations/backup.js')).listBackups(target);
  const { backups } = listing;
  if (isJson) deps.print(JSON.stringify({ target: target.name, ...listing }, null, 2));
  else if (backups.length === 0) deps.print(`there are no backups in ${target.name}`);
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
  const { id, keys, shards, bytes, good, keysRead, problems } = result;
  const verdict = keysRead
    ? `is valid: ${count(keys, 'key')} in ${count(shards, 'shard')} as of ${timeText(result.cutMs)}, ${bytesText(bytes)}`
    : 'has all its files, and their CRCs match; pass --key-file to check its contents too';
  if (flags.json === true) deps.print(JSON.stringify(result, null, 2));
  else {
    for (const problem of problems) deps.print(`! ${problem}`);
    deps.print(`backup ${id} ${good ? verdict : "is corrupt and can't be restored"}`);
  }
  return good ? EXIT.done : EXIT.failed;
}

const RESTORE_HELP = `
Without --into, the cluster must be empty, but it can have any number of nodes, shards and replicas. The cluster
rejects all clients until the restore finishes. The backup's settings, rules and users are restored too, except those
that the cluster already defines.
With --into, the cluster keeps serving clients, and only keys are restored.
All files are checked before anything is written. To resume an interrupted restore, run the same command again. To cancel
it, use --abort. This machine must be able to reach every node. If the cluster has users, you need the admin role.
See docs/operations/backups.md.`;

/** `quorate restore`: restores a backup into a new cluster, or one prefix into a running cluster. */
export function defineRestore(restore: Command, { cluster }: CommandSetup): void {
  cluster
    .define(restore, restoreOrAbort, {
      ...PERSISTENT,
      asks: true,
      examples: [
        'quorate restore ./backups --dry-run                        # show what would be restored',
        'quorate restore ./backups                                  # the newest backup, into a new cluster',
        'quorate restore ./backups --at 2027-01-15T08:30:00Z        # a point in time, from an archive',
        'quorate restore ./backups --prefix cart: --into cart:      # bring back missing keys',
        'quorate restore ./backups --prefix cart: --into old-cart:  # restore next to the current keys',
      ],
    })
    .argument('[TARGET]', TARGET_HELP)
    .addOption(backupOption())
    .addOption(atOption())
    .option('--prefix <PREFIX>', 'restore only keys with this prefix')
    .option(
      '--into <PREFIX>',
      'restore into a running cluster, and start each key with PREFIX instead of the --prefix value',
    )
    .option('--replace', 'with --into: overwrite existing keys (default: keep them)')
    .addOption(
      new Option(
        '--ttl <HOW>',
        'keep: keys expire at their original time; rebase: keys get the TTL that they had left in the backup',
      )
        .choices(['keep', 'rebase'])
        .default('keep'),
    )
    .option('--no-settings', "don't restore settings and rules")
    .option('--no-users', "don't restore users and roles")
    .addOption(rateOption('off'))
    .addOption(keyFileOption('the key file for an encrypted backup'))
    .option('--dry-run', 'read the backup and show what would be restored, without changing anything')
    .option('--abort', 'cancel an unfinished restore; a new cluster is emptied and accepts clients again')
    .addHelpText('after', RESTORE_HELP);
}

async function restoreOrAbort(run: CommandRun, name: string | undefined, flags: RestoreFlags): Promise<void> {
  const { abortRestore, checkRestoreOptions, restoreBackup } = await import('../../operations/restore.js');
  if (flags.abort === true) {
    const { aborted, effect } = await abortRestore(run, flags);
    const line =
      effect === null
        ? 'there is no unfinished restore, so nothing was changed'
        : aborted === null
          ? `without --dry-run, ${effect}`
          : effect;
    return run.print({ aborted }, [line]);
  }
  if (name === undefined)
    throw usageError(
      'specify the directory or s3://BUCKET/PATH that contains the backup',
      'run `quorate restore --help` for usage',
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
  const what = `${count(keys, isResumed && !dryRun ? 'more key' : 'key')} (${bytesText(bytes)}) from backup ${backup} into cluster ${clusterId}`;
  return [
    dryRun
      ? `would restore ${what}; nothing was changed`
      : `restored ${what} in ${durationText(elapsedMs)}, at ${rateText(bytes, elapsedMs)}`,
    `the keys are as of ${timeText(cutMs)}`,
    existingKeys > 0 &&
      `kept ${count(existingKeys, 'existing key')}; use --replace to overwrite existing keys`,
    expiredKeys > 0 &&
      `skipped ${count(expiredKeys, 'expired key')}${ttl === 'keep' ? '; use --ttl rebase to restore such keys' : ''}`,
    settings.length > 0 &&
      `the restore includes these settings and rules: ${settings.map(({ name }) => name).join(', ')}`,
    ...settingsLeftOut.map(
      ({ name, value }) =>
        `skipped the setting ${name}, which is ${value} in the backup; this cluster keeps its own value`,
    ),
    users && 'the restore includes users and roles, except those that already exist in this cluster',
  ].filter((line) => line !== false);
}
