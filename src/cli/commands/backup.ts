/** `quorate backup` and `quorate restore`. The operations are loaded only when a command runs, so that help stays fast. */
import { InvalidArgumentError, Option, type Command } from 'commander';
import type { CreateOptions, VerifyOptions } from '../../operations/backup.js';
import type { RestoreOptions } from '../../operations/restore.js';
import { parseByteSize } from '../../settings/flags/index.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import { ignoringConnectionOptions, withExamples, type CommandSetup } from '../runtime/command-setup.js';

const TARGET_HELP = 'a folder, or s3://BUCKET/PATH';

/** Traits of the commands that work on a cluster for a long time. */
export const PERSISTENT = {
  timeoutMs: 60_000,
  timeoutHelp: 'how long to keep trying while a shard does not answer',
} as const;

/** In bytes a second. */
export const RATE_MIN = 1024;
export const BACKUP_RATE = '32mb';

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

/** `quorate backup`: creates, lists and verifies backups. The code that does so is loaded when it is needed. */
export function defineBackup(backup: Command, { cluster, deps, setExitCode }: CommandSetup): void {
  cluster
    .define(
      backup.command('create').description('copy all keys, users, rules and settings to a folder or to S3'),
      async (run, target: string, options: CreateOptions) =>
        (await import('../../operations/backup.js')).runCreate(run, target, options),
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
    .addOption(rateOption(BACKUP_RATE))
    .addOption(keyFileOption('encrypt with the key in this file; without it nothing can be restored'))
    .addHelpText('after', CREATE_HELP);

  withExamples(ignoringConnectionOptions(backup.command('list')), 'quorate backup list ./backups')
    .description('show the backups in a folder or in S3')
    .argument('<TARGET>', TARGET_HELP)
    .option('--json', 'print as JSON')
    .addHelpText('after', LIST_HELP)
    .action(async (target: string, { json = false }: { json?: boolean }) =>
      setExitCode(await (await import('../../operations/backup.js')).listBackups(deps, target, json)),
    );

  withExamples(ignoringConnectionOptions(backup.command('verify')), 'quorate backup verify ./backups')
    .description('check that a backup can be restored')
    .argument('<TARGET>', TARGET_HELP)
    .addOption(backupOption())
    .addOption(keyFileOption('the key of an encrypted backup'))
    .option('--json', 'print as JSON')
    .addHelpText('after', VERIFY_HELP)
    .action(async (target: string, options: VerifyOptions) =>
      setExitCode(await (await import('../../operations/backup.js')).verifyBackup(deps, target, options)),
    );
}

function interval(text: string): number {
  const ms = durationMs(text);
  if (ms < EVERY_MS_MIN) throw new InvalidArgumentError('Expected a duration of at least 1s, such as 1h.');
  return ms;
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
    .define(
      restore,
      async (run, target: string | undefined, options: RestoreOptions) =>
        (await import('../../operations/restore.js')).runRestore(run, target, options),
      {
        ...PERSISTENT,
        asks: true,
        examples: [
          'quorate restore ./backups --dry-run                        # what would be written',
          'quorate restore ./backups                                  # the newest backup, into a new cluster',
          'quorate restore ./backups --prefix cart: --into cart:      # bring back the keys that are gone',
          'quorate restore ./backups --prefix cart: --into old-cart:  # beside the present ones',
        ],
      },
    )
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
