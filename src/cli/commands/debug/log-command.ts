/** `quorate log level`: shows and changes what running nodes log, by component. */
import type { Command } from 'commander';

import { LOG_COMPONENTS, LOG_LEVELS, type ComponentLevel } from '../../../ports/index.js';
import { durationText } from '../../../operations/text.js';
import { durationMs, idNumber } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { withExamples } from '../../runtime/examples.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { askEach, membersFor } from '../../../operations/each-node.js';

const FOR_MS_DEFAULT = 600_000;
const EXAMPLES = [
  'quorate log level                         # the levels of all nodes',
  'quorate log level raft=debug --for 10m    # more about elections, for ten minutes',
  'quorate log level request=debug --node 2  # a line for each request',
  'quorate log level all=default             # back to the settings at once',
];
const HELP = `
Components: all, ${LOG_COMPONENTS.join(', ')}.
Levels: ${LOG_LEVELS.join(', ')}, and default, which is the node's --log-level. A restart ends the change, too.`;

export function define(log: Command, { cluster }: CommandSetup): void {
  const level = withExamples(log, ...EXAMPLES)
    .command('level')
    .description('show the levels, or change them for some time')
    .argument('[COMPONENT=LEVEL...]', 'what to change; a level alone is for all components')
    .option('--for <DURATION>', 'when the change ends, at most after 24h (default: 10m)', durationMs)
    .option('--node <ID>', 'only this node', idNumber);
  cluster.define(level, changeLevels, { examples: EXAMPLES }).addHelpText('after', HELP);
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
      'answer' in of ? `node ${of.node}: ${describe(of.answer.levels)}` : `! node ${of.node}: ${of.problem}`,
    ),
  );
  return nodes.every((of) => 'answer' in of) ? EXIT.done : EXIT.failed;
}

function describe(levels: readonly ComponentLevel[]): string {
  const groups = new Map<string, string[]>();
  for (const { component, level, endsInMs } of levels) {
    const text = endsInMs === 0 ? level : `${level} for ${durationText(endsInMs)}`;
    groups.set(text, [...(groups.get(text) ?? []), component]);
  }
  const [[usual] = [''], ...others] = [...groups].sort(([, a], [, b]) => b.length - a.length);
  const special = others.map(([text, components]) => `${components.join(', ')}: ${text}`);
  return [...special, `${others.length === 0 ? 'all' : 'the others'}: ${usual}`].join('; ');
}
