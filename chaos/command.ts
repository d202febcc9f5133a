/**
 * The harness's entry point for `quorate chaos`. The build bundles this module and its imports into
 * dist/chaos/harness.js, which no other command loads (docs/internals/testing.md#the-chaos-harness).
 */
import type { ChaosFlags, ChaosOutcome, ChaosRequest } from '../src/cli/runtime/cli-deps.js';
import type { ConnectOptions } from '../src/roots/sdk.js';
import { readCommandLine, UsageError, type CommandLine } from './options.js';
import { play } from './play.js';
import type { Report } from './report/report.js';
import { playOnRunning, readRunningOptions } from './running/play-on-running.js';
import { exitCodeOf } from './verdict/verdict.js';

/** `program` is the `quorate` script. `access` holds the certificates and credentials for a running cluster. */
export async function runChaosCommand(
  { flags, endpoints, command, print }: ChaosRequest,
  program: string,
  access: Partial<ConnectOptions>,
): Promise<ChaosOutcome> {
  try {
    if (endpoints === null) {
      const line = ownCommandLine(flags);
      // The nodes and commands that the harness starts must not inherit the user's settings, addresses or credentials.
      for (const name of Object.keys(process.env))
        if (name.startsWith('QUORATE_')) Reflect.deleteProperty(process.env, name);
      return checked(await play(line, { program, command, print }), line.directory);
    }
    const options = readRunningOptions(flags, drawSeed);
    const report = await playOnRunning(options, { endpoints, access, command, print });
    return report === null ? { kind: 'interrupted' } : checked(report, options.directory);
  } catch (error) {
    if (!(error instanceof Error)) throw error;
    return { kind: error instanceof UsageError ? 'usage' : 'failed', problem: error.message };
  }
}

function drawSeed(): number {
  return Math.floor(Math.random() * 1e6);
}

function ownCommandLine(flags: ChaosFlags): CommandLine {
  if (process.platform !== 'linux')
    throw new UsageError(
      'starting a test cluster requires Linux; on other systems, test an existing cluster with --running',
    );
  const words = [
    ...(['nodes', 'shards', 'minutes', 'seed', 'faults', 'workload', 'report'] as const).flatMap((name) =>
      flags[name] === undefined ? [] : [`--${name}=${flags[name]}`],
    ),
    ...(['tier', 'secure'] as const).flatMap((name) => (flags[name] === true ? [`--${name}`] : [])),
  ];
  const { options, directory } = readCommandLine(words, drawSeed) as CommandLine;
  if (options.workloads.includes('feed'))
    throw new UsageError('--workload feed needs a patched build: use npm run chaos in the repository');
  if (options.workloads.includes('cluster-client'))
    throw new UsageError(
      '--workload cluster-client needs ioredis and node-redis: use npm run chaos in the repository',
    );
  // The machine's firewall is changed only on request.
  const faults = options.faults.filter((name) => name !== 'loss' || flags.faults !== undefined);
  return { options: { ...options, faults }, directory };
}

function checked(report: Report, directory: string): ChaosOutcome {
  const { verdict, seed, checks, unchecked = [], faults, repeat } = report;
  const result = { ...verdict, seed, checks, unchecked, faults, repeat, report: directory };
  return { kind: 'checked', result, exitCode: exitCodeOf(verdict) };
}
