/** `quorate debug`: a profile of a running node, and the commands of one client. */
import { gunzipSync } from 'node:zlib';
import { Option, type Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import { PROFILE_MS_MAX, type TracedCommand } from '../../../ports/index.js';
import { jsonLineOf, lineOf } from '../../../operations/bytes-text.js';
import { bytesText, durationText } from '../../../operations/text.js';
import { countBetween, durationMs, idNumber } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { withExamples } from '../../runtime/examples.js';
import { Interrupt } from '../../../operations/interrupt.js';
import { timeText } from '../monitor/monitor-text.js';
import { askEach, membersFor } from '../../../operations/each-node.js';
import { timeStamp, writeNewFile } from './new-file.js';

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

export function define(debug: Command, { cluster }: CommandSetup): void {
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
          deps.print(run.options.json === true ? jsonLineOf(traced).trimEnd() : describe(traced));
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

function describe(
  traced: Omit<TracedCommand, 'key'> & { readonly node: number; readonly key: string },
): string {
  const { atMs, node, address, command, key, isHidden, error, durationMicros, stages, correlationId } =
    traced;
  const what = `${command} ${isHidden ? '(hidden)' : lineOf(key)}`.trimEnd();
  const outcome = `${error || 'ok'} in ${(durationMicros / 1000).toFixed(2)} ms`;
  return `${timeText(atMs)} node ${node} ${address} ${what}: ${outcome} (${stages}) ${correlationId}`;
}
