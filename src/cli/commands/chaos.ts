/**
 * `quorate chaos`: runs the chaos harness against a temporary cluster, or against a running cluster that allows chaos
 * tests (docs/internals/testing.md#the-chaos-harness).
 */
import type { Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import type { ChaosFlags } from '../runtime/cli-deps.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const MARK = 'chaos.allowed';
const INTERRUPTED = 130;

const HELP = `
Clients read and write while faults are injected. Their history is then checked, and a report with a timeline is written.

By default, the command starts a temporary cluster (Linux only). The faults are kill, power, blackout, pause, partition,
one-way, partial, flap, slow-net, slow-disk, disk-full, clock, corrupt, restart, rolling, coordinator, transfer,
migrate, membership, exchange, split, merge and move-slots. The loss fault runs only on request, and needs root and nft.

With --running, --endpoint or --context, it tests a running cluster. An administrator must allow that first:
  quorate config set ${MARK} on
The test writes only keys that start with quorate-chaos: and deletes them afterward. The faults are transfer, checkpoint,
disconnect, migrate, membership (a drain) and split (followed by a merge). Ctrl-C undoes any changes in progress.

The workloads are register, counter, transaction, cas, set, ttl, steady and large. A temporary cluster also runs
bank, append, queue, proxy and backup, and on request lock, semaphore, election, rate-limit and balance.`;
const EXITS = `Exit codes: 0 safety and speed passed; 1 safety failed; 2 usage error; 3 the cluster doesn't allow chaos tests;
4 timed out; 5 unreachable; 6 only speed failed; 77 safety passed, and the machine was too busy to measure speed;
${INTERRUPTED} interrupted.`;

export function define(chaos: Command, { cluster }: CommandSetup): void {
  chaos
    .option('--running', 'test the running cluster that other commands would connect to')
    .option('--minutes <NUMBER>', 'how long to inject faults (default: 5)')
    .option('--faults <LIST>', 'comma-separated faults, or none (default: all)')
    .option('--workload <LIST>', 'comma-separated workloads (default: all, except those on request)')
    .option('--seed <NUMBER>', 'seed for choosing faults and requests (default: random)')
    .option('--report <DIR>', 'directory for the report (default: data/chaos)')
    .option('--nodes <COUNT>', 'size of the temporary cluster, from 3 to 9 (default: 5)')
    .option('--shards <COUNT>', 'shards of the temporary cluster (default: 4 for each CPU core, at most 16)')
    .option('--secure', 'enable TLS, users and encryption at rest in the temporary cluster')
    .option('--tier', 'keep most keys of the temporary cluster in the cold tier');
  // Only command-line flags select a running cluster. Otherwise, an address left in an environment variable could send
  // faults to that cluster by accident.
  const isRunning = (): boolean =>
    ['running', 'endpoint', 'context'].some((name) => chaos.getOptionValueSource(name) === 'cli');
  chaos.hook('preAction', () => {
    if (isRunning()) return;
    // A temporary cluster needs no context and no password prompt.
    for (const name of ['context', 'user', 'passwordFile', 'tokenFile'])
      chaos.setOptionValue(name, undefined);
    chaos.setOptionValue('endpoint', []);
  });
  cluster
    .define(chaos, (run, flags: ChaosFlags) => play(run, flags, isRunning()), {
      examples: [
        'quorate chaos --nodes 3 --minutes 1  # a temporary cluster',
        'quorate chaos --context staging  # a running cluster that allows chaos tests',
        'quorate chaos --running --faults none  # inject faults yourself; only the checks run',
      ],
      exitHelp: EXITS,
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
  if (outcome.kind === 'checked') {
    run.printData(outcome.result);
    return outcome.exitCode;
  }
  const [code, next] =
    outcome.kind === 'usage'
      ? (['INVALID_ARGUMENT', 'quorate chaos --help lists the options'] as const)
      : (['INTERNAL', "the test didn't produce a result; fix the problem and run it again"] as const);
  throw new QuorateError(code, outcome.problem, { next });
}

async function endpointsIfMarked(run: CommandRun): Promise<string[]> {
  const { clusterId, nodes, readOnly } = await run.call('cluster', { forwarded: false });
  const { settings } = await run.call('config', { action: 'get', name: MARK, value: '' });
  if (settings[0]?.value !== 'on') {
    throw new QuorateError(
      'REJECTED',
      `cluster ${clusterId} doesn't allow chaos tests, so nothing was changed`,
      {
        next: `if its clients can tolerate extra load and faults, an administrator can run \`quorate config set ${MARK} on\``,
      },
    );
  }
  if (readOnly !== '')
    throw new QuorateError(
      'READ_ONLY',
      `a chaos test needs to write, but the cluster is read-only: ${readOnly}`,
    );
  return nodes.filter(({ state }) => state !== 'removed').map(({ addresses }) => addresses.grpc);
}
