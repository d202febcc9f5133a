/** `quorate restore`: writes a backup into a new cluster, or one prefix of it into a running one. */
import { Option, type Command } from 'commander';

import type { CommandSetup } from '../../runtime/command-setup.js';
import { backupOption, keyFileOption, PERSISTENT, rateOption, TARGET_HELP } from './options.js';
import type { RestoreOptions } from '../../../operations/backups/run-restore.js';

const HELP = `
Without --into the cluster must have no keys; it may have any number of nodes, shards and replicas. It refuses all clients
until the restore has finished, and then gets the backup's settings, rules and users, unless it has its own of that name.
With --into the cluster goes on serving, and only keys are written.
Nothing is written before all files were checked. After an interruption the same command goes on, and --abort gives up.
This machine has to reach every node. With users it needs the role admin. docs/backups.md tells more.`;

export function define(restore: Command, { cluster }: CommandSetup): void {
  cluster
    .define(
      restore,
      async (run, target: string | undefined, options: RestoreOptions) =>
        (await import('../../../operations/backups/run-restore.js')).runRestore(run, target, options),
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
    .addHelpText('after', HELP);
}
