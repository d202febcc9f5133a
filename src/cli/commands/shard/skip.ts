/** `quorate shard skip`: turns a request that no replica can apply into an error. */
import type { Command } from 'commander';

import { countBetween, idNumber } from '../../runtime/arguments.js';
import type { ClusterCommands } from '../../runtime/cluster-commands.js';
import { requestPlan } from '../../runtime/plans/request-plan.js';
import { shardNumber } from './shard-arguments.js';

const HELP = `
Use this when a bug makes every replica of a shard halt at the same request. \`quorate doctor\` prints the
full command. The request has no effect, and the other requests in its entry run normally. The command is
rejected if a replica has applied the request, or may have.
If the replicas halted right after an upgrade, go back to the old build instead: it may have applied and
acknowledged the request.`;

interface SkipOptions {
  readonly entry: number;
  readonly request: number;
  readonly withoutNode?: readonly number[];
  readonly dryRun?: boolean;
}

export function defineSkip(skip: Command, cluster: ClusterCommands): void {
  skip.description('turn a request that no replica can apply into an error');
  cluster
    .define(
      skip,
      (run, group: number, { entry, request, withoutNode = [], dryRun }: SkipOptions) =>
        requestPlan(
          run,
          { action: 'skip', group, index: entry, position: request, withoutNodes: withoutNode },
          { follows: false, dryRun, nothingToMove: `shard ${group} continues without the request` },
        ),
      { examples: ['quorate shard skip 5 --entry 1234 --request 0'], asks: true },
    )
    .argument('<SHARD>', 'number of the shard', shardNumber)
    .requiredOption('--entry <INDEX>', 'index of the log entry', countBetween(1, Number.MAX_SAFE_INTEGER))
    .requiredOption('--request <POSITION>', 'position in the entry, from 0', countBetween(0, 2 ** 32 - 1))
    .option('--without-node <NODES>', 'give up the replicas on these lost nodes, such as 2,3', (text) =>
      text.split(',').map(idNumber),
    )
    .option('--dry-run', 'only check whether the request can be skipped')
    .addHelpText('after', HELP);
}
