/** `quorate assess`: its flags and its report. */
import { InvalidArgumentError, Option, type Command } from 'commander';

import { parseByteSize } from '../../foundation/base/units/index.js';
import type { Assessment } from '../../operations/assess.js';
import { lineOf } from '../../operations/bytes-text.js';
import { usageError } from '../../operations/cluster.js';
import { bytesText, count, durationText, shellWord } from '../../operations/text.js';
import { indent } from '../output/tables.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CliDeps } from '../runtime/cli-deps.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';
import { readRedisUrl, withSourceLogin, type SourceOptions } from './migrate.js';

const GIB = 1024 ** 3;

const HELP = `
Reads the server's statistics, and the types and sizes of a sample of its keys. It changes nothing, needs no Quorate
cluster, and never prints values. For Redis Cluster, specify any node. See docs/guides/migration.md.
Exit codes: 0 the workload fits; 1 it needs changes, or couldn't be checked; 2 usage error; 3 rejected; 5 unreachable.`;

const VERDICTS: Readonly<Record<Assessment['verdict'], string>> = {
  fits: 'the workload fits: no blocker was found',
  'needs changes': 'the workload needs changes: resolve the blockers before you migrate',
  unknown: "no blocker was found, but the server didn't allow every check",
};

interface AssessFlags extends SourceOptions {
  readonly sample: number;
  readonly monitor?: number;
  readonly machineMemory: number;
  readonly timeout: number;
  readonly json?: true;
}

export function define(command: Command, { deps, setExitCode }: CommandSetup): void {
  withExamples(
    command,
    'quorate assess redis://10.0.0.5:6379',
    'quorate assess rediss://cache.example.com:6380 --source-password-file redis.secret --monitor 10s --json',
  );
  withSourceLogin(command)
    .argument('<SOURCE>', 'redis://[USER@]HOST[:PORT], or rediss://… for TLS')
    .option('--sample <COUNT>', 'how many keys to examine', countBetween(1, 1_000_000_000), 10_000)
    .option(
      '--monitor <DURATION>',
      'also check live commands and scripts with MONITOR, which slows the server down',
      durationMs,
    )
    .addOption(
      new Option('--machine-memory <SIZE>', 'the memory of the largest machine to plan for')
        .argParser(machineBytes)
        .default(32 * GIB, '32gb'),
    )
    .addOption(
      new Option('--timeout <DURATION>', 'how long to wait for each response')
        .argParser(durationMs)
        .default(10_000, '10s'),
    )
    .option('--json', 'print as JSON')
    .addHelpText('after', HELP)
    .action(async (url: string, flags: AssessFlags) => setExitCode(await runAssess(deps, url, flags)));
}

function machineBytes(text: string): number {
  const bytes = parseByteSize(text);
  if (bytes === null || bytes < GIB) throw new InvalidArgumentError('Expected a size of at least 1gb.');
  return bytes;
}

async function runAssess(deps: CliDeps, url: string, flags: AssessFlags): Promise<number> {
  const server = readRedisUrl(url, flags);
  if ((server.database ?? 0) !== 0)
    throw usageError('an assessment covers all databases', 'remove the database from the URL');
  const { assess } = await import('../../operations/assess.js');
  const { SUPPORT } = await import('../../server/api/index.js');
  const assessment = await assess({
    ...server,
    names: await deps.createResolver(),
    support: SUPPORT,
    clock: deps.tty,
    timeoutMs: flags.timeout,
    sampleKeys: flags.sample,
    monitorMs: flags.monitor ?? 0,
    machineBytesMax: flags.machineMemory,
  });
  const next = nextCommands(assessment, url, flags);
  if (flags.json === true) deps.print(JSON.stringify({ ...assessment, next }, null, 2));
  else for (const line of describe(assessment, next)) deps.print(line);
  return assessment.verdict === 'fits' ? EXIT.done : EXIT.failed;
}

function nextCommands({ sizing, settings }: Assessment, url: string, flags: SourceOptions): string[] {
  const given = {
    user: flags.sourceUser,
    'password-file': flags.sourcePasswordFile,
    'tls-ca': flags.sourceTlsCa,
    'tls-cert': flags.sourceTlsCert,
    'tls-key': flags.sourceTlsKey,
  };
  const source = [
    shellWord(url),
    ...Object.entries(given).flatMap(([name, value]) =>
      value ? `--source-${name} ${shellWord(value)}` : [],
    ),
    ...(flags.sourceTls === true ? ['--source-tls'] : []),
  ].join(' ');
  return [
    `quorate import ${source} --dry-run`,
    `quorate init --nodes ${sizing.nodes}`,
    ...Object.entries(settings).map(([name, value]) => `quorate config set ${name} ${shellWord(value)}`),
    `quorate import ${source} --follow`,
  ];
}

function describe(assessment: Assessment, next: readonly string[]): string[] {
  const { servers, keys, sampledKeys, sampledTypes, commands, monitoredCommands, concerns, sizing } =
    assessment;
  const savedBytes = assessment.compressionSavedBytes;
  const types = Object.entries(sampledTypes).map(([type, found]) => `${found} ${lineOf(type)}`);
  return [
    ...servers.map(
      ({ version, address, uptimeSeconds, connections, commandsPerSecond }) =>
        `${version} at ${lineOf(address)}: up for ${durationText(1000 * uptimeSeconds)}, ${count(connections, 'connection')}, ${commandsPerSecond} commands/s`,
    ),
    `keys: examined ${sampledKeys} of ${keys}${types.length === 0 ? '' : ` (${types.join(', ')})`}`,
    `commands: ${count(commands.length, 'name')} in the statistics; ${
      monitoredCommands === null
        ? 'add --monitor 10s to check their sizes and scripts'
        : `${count(monitoredCommands, 'call')} monitored`
    }`,
    `memory: about ${bytesText(sizing.dataBytes)} for each of ${sizing.replicas} replicas`,
    ...(savedBytes === 0
      ? []
      : [
          `compression: that is a prediction from a sample of the strings; uncompressed, each replica takes about ${bytesText(sizing.dataBytes + savedBytes)}`,
        ]),
    `nodes: ${sizing.nodes}, on machines with ${bytesText(sizing.machineBytes)} of memory each`,
    '',
    ...concerns.flatMap(({ severity, what, count: seen, examples, limit, setting }) => [
      `! ${severity}: ${what} (${seen}): ${examples.join(', ')}`,
      ...(limit === null
        ? []
        : [`  see ${limit} in docs/reference/limits.md${setting === null ? '' : `, or raise ${setting}`}`]),
    ]),
    VERDICTS[assessment.verdict],
    '',
    'next, start the nodes (docs/operations/deployment.md), and run:',
    ...indent(next),
  ];
}
