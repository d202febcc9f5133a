/**
 * `quorate recover-meta`: recovers the meta group from one node's replica after a majority of its replicas is
 * permanently lost.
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
The meta group stores the cluster's metadata on up to five nodes. You need this command only if a majority of those nodes
can never be started again. In that case, stop a node that has a replica of the meta group (see quorate node show), run
this command on its data directory, and start the node. Then use quorate shard recover for shards that also lost quorum.`;

export function define(recoverMeta: Command, { deps, setExitCode }: CommandSetup): void {
  withExamples(recoverMeta, 'quorate recover-meta --data ./n1 --dry-run', 'quorate recover-meta --data ./n1')
    .requiredOption('--data <DIR>', "the node's data directory; the node must be stopped")
    .option('--dry-run', 'only show which nodes respond and what would be lost')
    .option('--json', 'print as JSON')
    .option('--yes', 'skip the confirmation prompt')
    .addHelpText('after', `${NOTES}\n\n${EXIT_HELP}`)
    .action(async ({ data, dryRun = false, ...options }: Options) => {
      const run = new CommandRun(deps, { ...options, endpoint: [] }, 0);
      const found = await deps.recoverMeta(data, true);
      if (!dryRun && !found.isAlone) {
        const danger = `the cluster will continue from the metadata on node ${found.nodeId}`;
        await run.confirm(danger, () => Promise.resolve(found.losses));
        await deps.recoverMeta(data, false);
      }
      const name = `node ${found.nodeId} of cluster ${found.clusterId}`;
      const isDone = found.isAlone || !dryRun;
      const result = isDone
        ? `${name} is now the meta group's only member; start the node`
        : `${name} would become the meta group's only member`;
      run.print(found, [...found.losses, result]);
      setExitCode(EXIT.done);
    });
}
