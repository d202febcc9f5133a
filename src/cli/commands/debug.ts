/** Troubleshooting commands: `quorate debug`, `quorate log` and `quorate support-bundle`. */
import { open, rm } from 'node:fs/promises';
import { gunzipSync } from 'node:zlib';
import { Option, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { jsonLineOf, lineOf } from '../../operations/bytes-text.js';
import { Interrupt } from '../../operations/cluster.js';
import { askEach, membersFor } from '../../operations/node-status.js';
import { collectSupportBundle, timeStamp, type SupportBundle } from '../../operations/support-bundle.js';
import { bytesText, count, durationText } from '../../operations/text.js';
import {
  LOG_COMPONENTS,
  LOG_LEVELS,
  PROFILE_MS_MAX,
  type ComponentLevel,
  type TracedCommand,
} from '../../foundation/ports/index.js';
import { timeText } from '../output/tables.js';
import { countBetween, durationMs, idNumber } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';
import { progressPrinter } from '../runtime/progress.js';

const PROFILE_MS_DEFAULT = 10_000;
/** Extra time for forwarding the call and compressing the profile. */
const PROFILE_EXTRA_MS = 30_000;
const FETCH_EVERY_MS = 250;

const PROFILE_EXAMPLES = [
  'quorate debug profile 2 --cpu 10s    # where node 2 spends its time',
  'quorate debug profile 2 --heap       # what it allocates and keeps',
];
const TRACE_EXAMPLES = [
  'quorate debug trace 10.0.0.7:51234    # one connection, as listed by `quorate clients`',
  'quorate debug trace 10.0.0.7 --json   # all connections from one host, one line per command',
];
const PROFILE_HELP = `
The node keeps serving clients. A profile contains function names but no keys or values. Open it in Chrome DevTools or VS Code.`;
const TRACE_HELP = `
Prints each command that is sent to a shard, over any protocol, until Ctrl-C. Shows the first key but never values.`;

export function defineDebug(debug: Command, { cluster }: CommandSetup): void {
  withExamples(debug, ...PROFILE_EXAMPLES, ...TRACE_EXAMPLES);
  const profile = debug
    .command('profile')
    .description('record a CPU or heap profile of a node')
    .argument('<NODE>', "the node's id", idNumber)
    .option('--cpu <DURATION>', 'sample CPU usage for this long (default: 10s)', durationMs)
    .addOption(
      new Option(
        '--heap [DURATION]',
        'sample retained heap allocations for this long, instead of CPU usage (default: 10s)',
      )
        .argParser(durationMs)
        .conflicts('cpu'),
    )
    .option('--out <FILE>', 'output file (default: a new file in the current directory)');
  cluster.define(profile, recordProfile, { examples: PROFILE_EXAMPLES }).addHelpText('after', PROFILE_HELP);
  const trace = debug
    .command('trace')
    .description("print a client's commands with a latency breakdown")
    .argument('<ADDRESS>', 'HOST:PORT of a connection, or a HOST')
    .option('--limit <COUNT>', 'exit after this many commands', countBetween(1, 1_000_000_000));
  cluster.define(trace, traceClient, { examples: TRACE_EXAMPLES }).addHelpText('after', TRACE_HELP);
}

async function recordProfile(
  run: CommandRun,
  node: number,
  { cpu, heap, out }: { readonly cpu?: number; readonly heap?: number | true; readonly out?: string },
): Promise<void> {
  const isHeapProfile = heap !== undefined;
  const askedMs = cpu ?? (typeof heap === 'number' ? heap : PROFILE_MS_DEFAULT);
  if (askedMs > PROFILE_MS_MAX)
    throw new QuorateError('INVALID_ARGUMENT', "a profile can't be longer than 5 minutes", {
      next: 'specify a shorter duration',
    });
  await membersFor(run, node);
  const file = out ?? `quorate-node-${node}-${timeStamp()}.${isHeapProfile ? 'heap' : 'cpu'}profile`;
  const bytes = await writeNewFile(run, file, async () => {
    run.printNote(`profiling node ${node} for ${durationText(askedMs)}`);
    const { gzip } = await run.call(
      'profile',
      { node, isHeapProfile, durationMs: askedMs },
      askedMs + PROFILE_EXTRA_MS,
    );
    return gunzipSync(gzip);
  });
  run.print({ node, file, bytes }, [
    `wrote ${file} (${bytesText(bytes)}); open it in Chrome DevTools or VS Code`,
  ]);
}

async function traceClient(
  run: CommandRun,
  address: string,
  { limit = Infinity }: { readonly limit?: number },
): Promise<void> {
  const { deps } = run;
  const members = await membersFor(run);
  const interrupt = new Interrupt(deps.tty);
  const problems = new Map<number, string>();
  let left = limit;
  try {
    for (let round = 0; left > 0 && deps.hasReader() && !interrupt.hasFired; round++) {
      const nodes = await askEach(members, ({ id }) => run.call('traceClient', { node: id, address }));
      if (round === 0) run.printNote(`tracing ${address}; press Ctrl-C to stop`);
      for (const of of nodes) {
        const problem = 'problem' in of ? of.problem : '';
        if (problem !== '' && problem !== problems.get(of.node))
          run.printNote(`quorate: node ${of.node}: ${problem}`);
        problems.set(of.node, problem);
        // The first response contains only leftovers from an earlier trace of this address.
        if ('problem' in of || round === 0) continue;
        const { commands, skipped } = of.reply;
        for (const command of commands.slice(0, Math.max(0, left))) {
          const traced = { ...command, node: of.node, key: Buffer.from(command.key).toString() };
          deps.print(run.options.json === true ? jsonLineOf(traced).trimEnd() : describeTraced(traced));
        }
        left -= commands.length;
        if (skipped > 0)
          run.printNote(
            `quorate: node ${of.node} skipped ${count(skipped, 'command')} because commands arrived too fast`,
          );
      }
      if (left > 0) await Promise.race([deps.tty.sleep(FETCH_EVERY_MS), interrupt.fired]);
    }
  } finally {
    interrupt.dispose();
  }
}

function describeTraced(
  traced: Omit<TracedCommand, 'key'> & { readonly node: number; readonly key: string },
): string {
  const { atMs, node, address, command, key, isHidden, error, durationMicros, stages, correlationId } =
    traced;
  const what = `${command} ${isHidden ? '(hidden)' : lineOf(key)}`.trimEnd();
  const outcome = `${error || 'ok'} in ${(durationMicros / 1000).toFixed(2)} ms`;
  return `${timeText(atMs)} node ${node} ${address} ${what}: ${outcome} (${stages}) ${correlationId}`;
}

const FOR_MS_DEFAULT = 600_000;
const LOG_EXAMPLES = [
  'quorate log level                         # show the levels on all nodes',
  'quorate log level raft=debug --for 10m    # log more about elections for ten minutes',
  'quorate log level request=debug --node 2  # log every request on node 2',
  'quorate log level clients=trace --for 1m  # log each command as it arrives, without its values',
  'quorate log level all=default             # go back to the configured level now',
];
const LOG_HELP = `
Components: all, ${LOG_COMPONENTS.join(', ')}.
Levels: ${LOG_LEVELS.join(', ')}, and default (the node's --log-level). Restarting a node also resets its levels.
The trace level adds commands (clients), messages between nodes (raft, links) and disk writes (storage).`;

/** `quorate log level`: shows and changes what running nodes log, by component. */
export function defineLog(log: Command, { cluster }: CommandSetup): void {
  const level = withExamples(log, ...LOG_EXAMPLES)
    .command('level')
    .description('show the log levels, or change them temporarily')
    .argument(
      '[COMPONENT=LEVEL...]',
      'the levels to set; a level without a component applies to all components',
    )
    .option('--for <DURATION>', 'how long the change lasts, up to 24h (default: 10m)', durationMs)
    .option('--node <ID>', 'only this node', idNumber);
  cluster.define(level, changeLevels, { examples: LOG_EXAMPLES }).addHelpText('after', LOG_HELP);
}

async function changeLevels(
  run: CommandRun,
  words: readonly string[],
  options: { readonly for?: number; readonly node?: number },
): Promise<number> {
  const levels = words.map((word) => (word.includes('=') ? word : `all=${word}`));
  const forMs = Math.min(options.for ?? FOR_MS_DEFAULT, 0xffff_ffff);
  const members = await membersFor(run, options.node);
  const nodes = await askEach(members, ({ id }) => run.call('logLevel', { node: id, levels, forMs }));
  run.print(
    { nodes: nodes.map((of) => ('reply' in of ? { node: of.node, ...of.reply } : of)) },
    nodes.map((of) =>
      'reply' in of
        ? `node ${of.node}: ${describeLevels(of.reply.levels)}`
        : `! node ${of.node}: ${of.problem}`,
    ),
  );
  return nodes.every((of) => 'reply' in of) ? EXIT.done : EXIT.failed;
}

function describeLevels(levels: readonly ComponentLevel[]): string {
  const groups = new Map<string, string[]>();
  for (const { component, level, endsInMs } of levels) {
    const text = endsInMs === 0 ? level : `${level} for ${durationText(endsInMs)}`;
    groups.set(text, [...(groups.get(text) ?? []), component]);
  }
  const [[usual] = [''], ...others] = [...groups].sort(([, a], [, b]) => b.length - a.length);
  const special = others.map(([text, components]) => `${components.join(', ')}: ${text}`);
  return [...special, `${others.length === 0 ? 'all' : 'other components'}: ${usual}`].join('; ');
}

const SUPPORT_BUNDLE_HELP = `
The bundle contains versions, settings, the cluster's state and events, the findings of doctor, and each node's status,
metrics and recent log lines. It includes addresses, user names and key prefixes. It contains no values, passwords, tokens
or certificates, and contains keys only if --log-keys lets nodes log them. missing.json lists what couldn't be collected.`;

/** `quorate support-bundle`: writes one archive with everything needed to diagnose a cluster remotely. */
export function defineSupportBundle(bundle: Command, { cluster }: CommandSetup): void {
  bundle.option('--out <FILE>', 'output file (default: quorate-support-TIME.tar.gz)');
  cluster
    .define(bundle, writeBundle, {
      examples: ['quorate support-bundle    # one file to attach to a bug report'],
    })
    .addHelpText('after', SUPPORT_BUNDLE_HELP);
}

async function writeBundle(run: CommandRun, { out }: { readonly out?: string }): Promise<void> {
  const file = out ?? `quorate-support-${timeStamp()}.tar.gz`;
  let bundle: SupportBundle = { files: new Map(), missing: [] };
  const bytes = await writeNewFile(run, file, async () => {
    bundle = await collectSupportBundle(run, progressPrinter(run.deps));
    return run.deps.packArchive(bundle.files);
  });
  run.print({ file, bytes, missing: bundle.missing }, [
    ...bundle.missing.map(({ name, problem }) => `! ${name} is missing: ${problem}`),
    `wrote ${file} (${bytesText(bytes)}, ${count(bundle.files.size, 'file')})`,
  ]);
}

/**
 * Creates a file that only its owner can read, and then calls `contentOf`, so a bad path fails before the slow work
 * starts. Never overwrites a file, and removes the new file if `contentOf` fails.
 */
async function writeNewFile(
  run: CommandRun,
  file: string,
  contentOf: () => Promise<Uint8Array>,
): Promise<number> {
  const reject = (error: NodeJS.ErrnoException): never => {
    const why = error.code === 'EEXIST' ? 'it already exists' : error.message;
    throw new QuorateError('REJECTED', `${file} can't be written: ${why}`, {
      next: 'choose a different file with --out',
    });
  };
  const handle = await open(file, 'wx', 0o600).catch(reject);
  try {
    const content = await contentOf();
    await handle.writeFile(content).catch(reject);
    (await run.deps.loadPlatform()).syncFile(file);
    return content.length;
  } catch (error) {
    await rm(file, { force: true });
    throw error;
  } finally {
    await handle.close();
  }
}
