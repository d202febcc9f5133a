/** `quorate slowlog`: the slow commands of all nodes and all protocols. */
import type { Command } from 'commander';

import type { SlowCommandInfo } from '../../../ports/index.js';
import { lineOf } from '../../../operations/bytes-text.js';
import { alignColumns } from '../../../operations/text.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { cellOf, silenceLines, timeText } from './monitor-text.js';

const HEADER = ['time', 'took', 'node', 'by', 'user', 'client', 'command'];
const COMMAND_LENGTH_MAX = 60;
const HELP = `
A command is slow when it takes 10 ms from its arrival to its answer; CONFIG SET slowlog-log-slower-than changes that
at a node. Each node keeps 128 commands until it stops. Arguments are shown to users who may read all keys.`;

export function define(slowlog: Command, { cluster }: CommandSetup): void {
  slowlog.option('--limit <COUNT>', 'the newest so many', countBetween(1, 1000), 20);
  cluster
    .define(slowlog, showSlowCommands, {
      examples: [
        'quorate slowlog                       # the newest first',
        'quorate slowlog --limit 500 --json    # for programs',
      ],
      watches: true,
    })
    .addHelpText('after', HELP);
}

async function showSlowCommands(run: CommandRun, { limit }: { readonly limit: number }): Promise<void> {
  const { commands, silentNodes } = await run.call('slowCommands', { limit, forwarded: false });
  const data = commands.map((slow) => ({ ...slow, args: slow.args.map((bytes) => lineOf(bytes)) }));
  const table =
    commands.length === 0 ? ['no command was slow'] : alignColumns([HEADER, ...commands.map(rowOf)]);
  run.print({ commands: data, silentNodes }, [...table, ...silenceLines(silentNodes)]);
}

function rowOf(slow: SlowCommandInfo): string[] {
  const { atMs, durationMicros, node, protocol, user, address, command, args, isHidden } = slow;
  const whole = [lineOf(command), ...(isHidden ? ['(hidden)'] : args.map((bytes) => lineOf(bytes)))].join(
    ' ',
  );
  const shown = whole.length > COMMAND_LENGTH_MAX ? `${whole.slice(0, COMMAND_LENGTH_MAX - 1)}…` : whole;
  const took = `${(durationMicros / 1000).toFixed(1)} ms`;
  // The time of day is enough: the log reaches back only a short while, and the command needs the space.
  return [timeText(atMs).slice(11), took, String(node), protocol, cellOf(user), address, shown];
}
