/**
 * `quorate recover-meta`: lets the meta group continue from one node's copy, when most of the others are lost
 * for good.
 */
import type { Command } from 'commander';

import { CommandRun } from '../runtime/command-run.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT, EXIT_HELP } from '../runtime/exit-codes.js';

interface Options {
  readonly data: string;
  readonly dryRun?: boolean;
  readonly json?: boolean;
  readonly yes?: boolean;
}

const NOTES = `
The meta group keeps the cluster's own state, on up to five nodes. While a majority of them can be started there
is nothing to recover. If not: stop a node that has a replica of it (quorate node show tells), run this on its
data directory, and start the node. Then quorate shard recover brings back shards that lost their majority, too.`;

export function define(recoverMeta: Command, { deps, setExitCode }: CommandSetup): void {
  withExamples(recoverMeta, 'quorate recover-meta --data ./n1 --dry-run', 'quorate recover-meta --data ./n1')
    .requiredOption('--data <DIR>', 'data directory of the node, which must not run')
    .option('--dry-run', 'only show which nodes answer, and what would be lost')
    .option('--json', 'print as JSON')
    .option('--yes', 'do it without asking')
    .addHelpText('after', `${NOTES}\n\n${EXIT_HELP}`)
    .action(async ({ data, dryRun = false, ...options }: Options) => {
      const run = new CommandRun(deps, { ...options, endpoint: [] }, 0);
      const found = await deps.recoverMeta(data, true);
      if (!dryRun && !found.isAlone) {
        const danger = `the cluster continues with the state that node ${found.nodeId} has`;
        await run.confirm(danger, () => Promise.resolve(found.losses));
        await deps.recoverMeta(data, false);
      }
      const name = `node ${found.nodeId} of cluster ${found.clusterId}`;
      const isDone = found.isAlone || !dryRun;
      const result = isDone ? `${name} leads the meta group alone: start it` : `${name} would continue alone`;
      run.print(found, [...found.losses, result]);
      setExitCode(EXIT.done);
    });
}
