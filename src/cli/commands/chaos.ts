/** `quorate chaos`: chooses the cluster, checks that a running one is marked, and calls the harness (docs/decisions/0068-chaos-in-the-package.md). */
import type { Command } from 'commander';

import { QuorateError } from '../../base/errors/index.js';
import type { ChaosFlags } from '../runtime/cli-deps.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';

const MARK = 'chaos.allowed';
const INTERRUPTED = 130;

const HELP = `
Clients write and read while faults are played. Then their history is checked, and a report with a timeline is written.

By default the command starts a cluster of its own in a temporary folder (Linux only). Its faults are kill, power,
blackout, pause, partition, one-way, partial, flap, slow-net, slow-disk, disk-full, clock, corrupt, restart, rolling,
coordinator, migrate, membership, exchange, split, merge and move-slots; and on request loss, which needs root and nft.

With --running, --endpoint or --context it uses a running cluster, which an administrator must have marked:
  quorate config set ${MARK} on
There it writes only keys that begin with quorate-chaos:, and deletes them in the end. Its faults are transfer,
checkpoint, disconnect, migrate, membership (a drain) and split (with a merge back). Ctrl-C undoes what was begun.

The workloads are register, counter, transaction, cas, set, ttl, steady and large; in a cluster of its own also
bank, append, queue and backup.
Exit codes: 0 every check held; 1 one did not; 3 the cluster is not marked; ${INTERRUPTED} interrupted.`;

export function define(chaos: Command, { cluster }: CommandSetup): void {
  chaos
    .option('--running', 'use the running cluster that other commands would ask')
    .option('--minutes <NUMBER>', 'how long faults are played (default: 5)')
    .option('--faults <LIST>', 'with commas between them, or none (default: all)')
    .option('--workload <LIST>', 'with commas between them (default: all)')
    .option('--seed <NUMBER>', 'decides which faults and requests are drawn (default: random)')
    .option('--report <FOLDER>', 'where the report is written (default: data/chaos)')
    .option('--nodes <COUNT>', 'size of a cluster of its own, from 3 to 9 (default: 5)')
    .option('--secure', 'a cluster of its own has TLS and users')
    .option('--tier', 'a cluster of its own has most keys in the cold tier');
  // An address in the environment is not a request to damage that cluster.
  const isRunning = (): boolean =>
    ['running', 'endpoint', 'context'].some((name) => chaos.getOptionValueSource(name) === 'cli');
  chaos.hook('preAction', () => {
    if (isRunning()) return;
    // A cluster of its own needs no context, and no password is asked for.
    for (const name of ['context', 'user', 'passwordFile', 'tokenFile'])
      chaos.setOptionValue(name, undefined);
    chaos.setOptionValue('endpoint', []);
  });
  cluster
    .define(chaos, (run, flags: ChaosFlags) => play(run, flags, isRunning()), {
      examples: [
        'quorate chaos --nodes 3 --minutes 1  # a cluster of its own',
        'quorate chaos --context staging  # a running cluster that is marked for it',
        'quorate chaos --running --faults none  # you do the damage, it checks',
      ],
    })
    .addHelpText('after', HELP);
}

async function play(run: CommandRun, flags: ChaosFlags, isRunning: boolean): Promise<number> {
  const outcome = await run.deps.runChaos({
    flags,
    endpoints: isRunning ? await endpointsIfMarked(run) : null,
    command: isRunning ? run.asTyped('quorate chaos --running') : 'quorate chaos',
    print: (line) => (run.options.json === true ? undefined : run.deps.print(line)),
  });
  if (outcome.kind === 'interrupted') return INTERRUPTED;
  if (outcome.kind === 'judged') {
    run.printData(outcome.result);
    return outcome.result.passed ? EXIT.done : EXIT.failed;
  }
  const [code, next] =
    outcome.kind === 'usage'
      ? (['INVALID_ARGUMENT', 'quorate chaos --help lists the options'] as const)
      : (['INTERNAL', 'no verdict was reached; repeat it when that is mended'] as const);
  throw new QuorateError(code, outcome.problem, { next });
}

async function endpointsIfMarked(run: CommandRun): Promise<string[]> {
  const { clusterId, nodes, readOnly } = await run.call('cluster', { forwarded: false });
  const { settings } = await run.call('config', { action: 'get', name: MARK, value: '' });
  if (settings[0]?.value !== 'on') {
    throw new QuorateError('REFUSED', `cluster ${clusterId} is not marked for chaos runs: nothing was done`, {
      next: `if its clients can bear load and faults, an administrator marks it: \`quorate config set ${MARK} on\``,
    });
  }
  if (readOnly !== '')
    throw new QuorateError('READ_ONLY', `a chaos run writes, and the cluster is read-only: ${readOnly}`);
  return nodes.filter(({ state }) => state !== 'removed').map(({ addresses }) => addresses.grpc);
}
