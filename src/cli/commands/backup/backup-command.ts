/** `quorate backup`: creates, lists and verifies backups. The code that does so is loaded when it is needed. */
import { InvalidArgumentError, type Command } from 'commander';

import { countBetween, durationMs } from '../../runtime/arguments.js';
import { ignoringConnectionOptions } from '../../runtime/cluster-commands.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { withExamples } from '../../runtime/examples.js';
import type { CreateOptions } from '../../../operations/backups/run-create.js';
import { BACKUP_RATE, backupOption, keyFileOption, PERSISTENT, rateOption, TARGET_HELP } from './options.js';
import type { VerifyOptions } from '../../../operations/backups/verify-backup.js';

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

export function define(backup: Command, { cluster, deps, setExitCode }: CommandSetup): void {
  cluster
    .define(
      backup.command('create').description('copy all keys, users, rules and settings to a folder or to S3'),
      async (run, target: string, options: CreateOptions) =>
        (await import('../../../operations/backups/run-create.js')).runCreate(run, target, options),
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
      setExitCode(
        await (await import('../../../operations/backups/list-backups.js')).listBackups(deps, target, json),
      ),
    );

  withExamples(ignoringConnectionOptions(backup.command('verify')), 'quorate backup verify ./backups')
    .description('check that a backup can be restored')
    .argument('<TARGET>', TARGET_HELP)
    .addOption(backupOption())
    .addOption(keyFileOption('the key of an encrypted backup'))
    .option('--json', 'print as JSON')
    .addHelpText('after', VERIFY_HELP)
    .action(async (target: string, options: VerifyOptions) =>
      setExitCode(
        await (
          await import('../../../operations/backups/verify-backup.js')
        ).verifyBackup(deps, target, options),
      ),
    );
}

function interval(text: string): number {
  const ms = durationMs(text);
  if (ms < EVERY_MS_MIN) throw new InvalidArgumentError('Expected a duration of at least 1s, such as 1h.');
  return ms;
}
