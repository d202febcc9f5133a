/** Troubleshooting commands: `quorate debug`, `quorate log` and `quorate support-bundle`. */
import { open, rm } from 'node:fs/promises';
import { gunzipSync } from 'node:zlib';
import { Option, type Command } from 'commander';

import { QuorateError } from '../../base/errors/index.js';
import { jsonLineOf, lineOf } from '../../operations/bytes-text.js';
import { Interrupt } from '../../operations/cluster.js';
import { askEach, membersFor, type Member } from '../../operations/node-status.js';
import { collectSupportBundle, timeStamp, type SupportBundle } from '../../operations/support-bundle.js';
import { bytesText, count, durationText } from '../../operations/text.js';
import {
  LOG_COMPONENTS,
  LOG_LEVELS,
  PROFILE_MS_MAX,
  type ComponentLevel,
  type TracedCommand,
} from '../../ports/index.js';
import { timeText } from '../output/tables.js';
import { countBetween, durationMs, idNumber } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';
import { progressPrinter } from '../runtime/progress.js';

const PROFILE_MS_DEFAULT = 10_000;
/** For passing the call on, and for packing the profile. */
const PROFILE_EXTRA_MS = 30_000;
const FETCH_EVERY_MS = 250;

const PROFILE_EXAMPLES = [
  'quorate debug profile 2 --cpu 10s    # where node 2 spends its time',
  'quorate debug profile 2 --heap       # what it allocates and keeps',
];
const TRACE_EXAMPLES = [
  'quorate debug trace 10.0.0.7:51234    # one connection, as `quorate clients` names it',
  'quorate debug trace 10.0.0.7 --json   # all connections of a machine, a line for each command',
];
const PROFILE_HELP = `
The node goes on serving. A profile has names of functions, and no keys or values. Chrome's DevTools and VS Code open it.`;
const TRACE_HELP = `
It shows the commands that go to a shard, of all protocols, with their first key and no value, until Ctrl-C.`;

export function defineDebug(debug: Command, { cluster }: CommandSetup): void {
  withExamples(debug, ...PROFILE_EXAMPLES, ...TRACE_EXAMPLES);
  const profile = debug
    .command('profile')
    .description("record a profile of a node's processor time or heap")
    .argument('<NODE>', 'the id of the node', idNumber)
    .option('--cpu <DURATION>', 'sample the processor time for so long (default: 10s)', durationMs)
    .addOption(
      new Option('--heap [DURATION]', 'sample instead what is allocated and stays (default: 10s)')
        .argParser(durationMs)
        .conflicts('cpu'),
    )
    .option('--out <FILE>', 'where to write it (default: a new file in this folder)');
  cluster.define(profile, recordProfile, { examples: PROFILE_EXAMPLES }).addHelpText('after', PROFILE_HELP);
  const trace = debug
    .command('trace')
    .description("print a client's commands, and where their time goes")
    .argument('<ADDRESS>', 'HOST:PORT of a connection, or a HOST')
    .option('--limit <COUNT>', 'end after so many commands', countBetween(1, 1_000_000_000));
  cluster.define(trace, traceClient, { examples: TRACE_EXAMPLES }).addHelpText('after', TRACE_HELP);
}

async function recordProfile(
  run: CommandRun,
  node: number,
  { cpu, heap, out }: { readonly cpu?: number; readonly heap?: number | true; readonly out?: string },
): Promise<void> {
  const isOfHeap = heap !== undefined;
  const askedMs = cpu ?? (typeof heap === 'number' ? heap : PROFILE_MS_DEFAULT);
  if (askedMs > PROFILE_MS_MAX)
    throw new QuorateError('INVALID_ARGUMENT', 'a profile takes at most 5 minutes', {
      next: 'name a shorter time',
    });
  await membersFor(run, node);
  const file = out ?? `quorate-node-${node}-${timeStamp()}.${isOfHeap ? 'heap' : 'cpu'}profile`;
  const bytes = await writeNewFile(file, async () => {
    run.printNote(`profiling node ${node} for ${durationText(askedMs)}`);
    const { gzip } = await run.call(
      'profile',
      { node, isOfHeap, durationMs: askedMs },
      askedMs + PROFILE_EXTRA_MS,
    );
    return gunzipSync(gzip);
  });
  run.print({ node, file, bytes }, [
    `wrote ${file} (${bytesText(bytes)}): Chrome's DevTools and VS Code open it`,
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
    for (let round = 0; left > 0 && deps.hasReader() && !interrupt.hasCome; round++) {
      const nodes = await askEach(members, ({ id }) => run.call('traceClient', { node: id, address }));
      if (round === 0) run.printNote(`tracing ${address}; Ctrl-C ends it`);
      for (const of of nodes) {
        const problem = 'problem' in of ? of.problem : '';
        if (problem !== '' && problem !== problems.get(of.node))
          run.printNote(`quorate: node ${of.node}: ${problem}`);
        problems.set(of.node, problem);
        // What the first answer has is left from an earlier trace of this address.
        if ('problem' in of || round === 0) continue;
        const { commands, skipped } = of.answer;
        for (const command of commands.slice(0, Math.max(0, left))) {
          const traced = { ...command, node: of.node, key: Buffer.from(command.key).toString() };
          deps.print(run.options.json === true ? jsonLineOf(traced).trimEnd() : describeTraced(traced));
        }
        left -= commands.length;
        if (skipped > 0)
          run.printNote(`quorate: node ${of.node} left out ${skipped} commands: they came too fast`);
      }
      if (left > 0) await Promise.race([deps.tty.sleep(FETCH_EVERY_MS), interrupt.came]);
    }
  } finally {
    interrupt.forget();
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
  'quorate log level                         # the levels of all nodes',
  'quorate log level raft=debug --for 10m    # more about elections, for ten minutes',
  'quorate log level request=debug --node 2  # a line for each request',
  'quorate log level all=default             # back to the settings at once',
];
const LOG_HELP = `
Components: all, ${LOG_COMPONENTS.join(', ')}.
Levels: ${LOG_LEVELS.join(', ')}, and default, which is the node's --log-level. A restart ends the change, too.`;

/** `quorate log level`: shows and changes what running nodes log, by component. */
export function defineLog(log: Command, { cluster }: CommandSetup): void {
  const level = withExamples(log, ...LOG_EXAMPLES)
    .command('level')
    .description('show the levels, or change them for some time')
    .argument('[COMPONENT=LEVEL...]', 'what to change; a level alone is for all components')
    .option('--for <DURATION>', 'when the change ends, at most after 24h (default: 10m)', durationMs)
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
    { nodes: nodes.map((of) => ('answer' in of ? { node: of.node, ...of.answer } : of)) },
    nodes.map((of) =>
      'answer' in of
        ? `node ${of.node}: ${describeLevels(of.answer.levels)}`
        : `! node ${of.node}: ${of.problem}`,
    ),
  );
  return nodes.every((of) => 'answer' in of) ? EXIT.done : EXIT.failed;
}

function describeLevels(levels: readonly ComponentLevel[]): string {
  const groups = new Map<string, string[]>();
  for (const { component, level, endsInMs } of levels) {
    const text = endsInMs === 0 ? level : `${level} for ${durationText(endsInMs)}`;
    groups.set(text, [...(groups.get(text) ?? []), component]);
  }
  const [[usual] = [''], ...others] = [...groups].sort(([, a], [, b]) => b.length - a.length);
  const special = others.map(([text, components]) => `${components.join(', ')}: ${text}`);
  return [...special, `${others.length === 0 ? 'all' : 'the others'}: ${usual}`].join('; ');
}

const SUPPORT_BUNDLE_HELP = `
It has the versions, the settings, the state of the cluster, its events, what doctor finds, and of each node its status,
metrics and last lines of log. It has no values, passwords, tokens or certificates, and keys only as far as --log-keys lets
nodes log them. It has addresses, names of users, and prefixes of keys. What could not be collected is named in missing.json.`;

/** `quorate support-bundle`: one archive with what is needed to understand a cluster's trouble from afar. */
export function defineSupportBundle(bundle: Command, { cluster }: CommandSetup): void {
  bundle.option('--out <FILE>', 'where to write it (default: quorate-support-TIME.tar.gz)');
  cluster
    .define(bundle, writeBundle, {
      examples: ['quorate support-bundle    # one file to attach to a report of a fault'],
    })
    .addHelpText('after', SUPPORT_BUNDLE_HELP);
}

async function writeBundle(run: CommandRun, { out }: { readonly out?: string }): Promise<void> {
  const file = out ?? `quorate-support-${timeStamp()}.tar.gz`;
  const metricsPageOf = ({ http }: Member): Promise<string | null> => run.deps.readPage(http, '/metrics');
  let bundle: SupportBundle = { files: new Map(), missing: [] };
  const bytes = await writeNewFile(file, async () => {
    bundle = await collectSupportBundle(run, { metricsPageOf }, progressPrinter(run.deps));
    return run.deps.packArchive(bundle.files);
  });
  run.print({ file, bytes, missing: bundle.missing }, [
    ...bundle.missing.map(({ name, problem }) => `! ${name} is missing: ${problem}`),
    `wrote ${file} (${bytesText(bytes)}, ${count(bundle.files.size, 'file')})`,
  ]);
}

/**
 * Creates a file that only its owner may read, before the work begins. No file is overwritten, and none is left if
 * `contentOf` fails.
 */
async function writeNewFile(file: string, contentOf: () => Promise<Uint8Array>): Promise<number> {
  const refuse = (error: NodeJS.ErrnoException): never => {
    const why = error.code === 'EEXIST' ? 'it exists' : error.message;
    throw new QuorateError('REFUSED', `${file} can't be written: ${why}`, {
      next: 'name another file with --out',
    });
  };
  const handle = await open(file, 'wx', 0o600).catch(refuse);
  try {
    const content = await contentOf();
    await handle.writeFile(content).catch(refuse);
    return content.length;
  } catch (error) {
    await rm(file, { force: true });
    throw error;
  } finally {
    await handle.close();
  }
}
