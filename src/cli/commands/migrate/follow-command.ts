/** `quorate follow`: keeps the cluster a read-only copy of another Quorate cluster, until it is promoted. */
import type { Command } from 'commander';

import { isAddress } from '../../../base/addresses/index.js';
import { QuorateError } from '../../../base/errors/index.js';
import { BulkClient, type CacheClient, type ClientTlsOptions } from '../../../client/index.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { addressesOf, contextNamed, readContexts } from '../../runtime/contexts.js';
import { usageError } from '../keys/with-cache.js';
import { ClusterSource } from '../../../operations/copies/cluster-source.js';
import { followSource } from '../../../operations/copies/follow-source.js';
import { ProgressLine } from '../../../operations/copies/progress-line.js';
import { sourceLoginOf, sourceTlsOf, withSourceOptions, type SourceOptions } from './source-options.js';
import { Tally } from '../../../operations/copies/tally.js';
import { CALL_TIMEOUT, withBulk } from '../../../operations/copies/with-bulk.js';

interface FollowFlags extends SourceOptions {
  readonly replace?: true;
}

const HELP = `
The cluster that --context or --endpoint names becomes the copy. It serves reads, and refuses writes until \`quorate promote\`.
The command runs until then. It may be killed at any time: started again, it goes on. \`quorate status\` shows the lag.
Keys of all databases are copied, with their expiries. Users, rules and settings are not (docs/migration.md).`;

export function define(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate follow 10.0.1.1:7600,10.0.1.2:7600 --endpoint 10.8.1.1:7600',
    'quorate follow production --context standby   # both by their names (quorate context)',
  ];
  withSourceOptions(cluster.define(command, follow, { examples, asks: true, ...CALL_TIMEOUT }))
    .argument('<CLUSTER>', 'the source: the name of its context, or gRPC addresses of its nodes')
    .option('--source-token-file <FILE>', 'log in to the source with the token in this file')
    .option('--replace', 'delete the keys that this cluster has, and the source has not')
    .addHelpText('after', HELP);
}

function follow(run: CommandRun, name: string, flags: FollowFlags): Promise<number> {
  return withBulk(run, async (bulk) => {
    const client = await connectToSource(run, name, flags);
    try {
      const from = new BulkClient(client);
      if (from.clusterId === bulk.clusterId)
        throw usageError('a cluster cannot follow itself', 'name the copy by --context or --endpoint');
      const line = new ProgressLine(run);
      const source = new ClusterSource({ bulk: from, sleep: run.deps.tty.sleep, note: line.note });
      return await followSource(
        run,
        { bulk, source, line, tally: new Tally(undefined, line.note) },
        {
          choice: null,
          mode: flags.replace === true ? 'replace' : 'refuse',
          advice: 'check that it is the copy, and not the source; --replace deletes its keys',
          stateFile: flags.stateFile,
        },
      );
    } finally {
      await client.close();
    }
  });
}

async function connectToSource(run: CommandRun, name: string, flags: FollowFlags): Promise<CacheClient> {
  const { contextsFile } = run.deps;
  const isNamed = contextsFile !== null && !name.split(',').every(isAddress);
  const context = isNamed ? contextNamed(readContexts(contextsFile), name) : null;
  const tls = sourceTlsOf(flags) ?? context?.tls ?? null;
  const options = {
    endpoints: context === null ? name.split(',') : addressesOf(context),
    deadline: run.timeoutMs,
    ...sourceLoginOf(flags, context?.login),
    ...(tls !== null && { tls: tls as ClientTlsOptions }),
  };
  try {
    return await run.deps.connect(options, 'other');
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    throw new QuorateError(error.code, `the source: ${error.message}`, {
      next: 'nothing was changed; check its addresses, and the options that begin with --source',
    });
  }
}
