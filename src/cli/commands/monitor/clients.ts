/** `quorate clients`: the connections of clients to all nodes. */
import type { Command } from 'commander';

import type { ClientInfo } from '../../../ports/index.js';
import { alignColumns, count, durationText } from '../../../operations/text.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { cellOf, silenceLines } from './monitor-text.js';

const HEADER = ['node', 'by', 'address', 'user', 'age', 'idle', 'waiting', 'last', 'name', 'library'];
const HELP = `
waiting: commands without an answer. last: the last command. Of gRPC and HTTP only the first five columns are known.`;

export function define(clients: Command, { cluster }: CommandSetup): void {
  clients.option('--limit <COUNT>', 'the busiest so many', countBetween(1, 10_000), 50);
  cluster
    .define(clients, showClients, {
      examples: [
        'quorate clients                        # the busiest first',
        'quorate clients --limit 5000 --json    # for programs',
      ],
      watches: true,
    })
    .addHelpText('after', HELP);
}

async function showClients(run: CommandRun, { limit }: { readonly limit: number }): Promise<void> {
  const answer = await run.call('clients', { limit, forwarded: false });
  const { clients, total, silentNodes } = answer;
  const more = total > clients.length ? `, of which ${clients.length} are shown (--limit)` : '';
  run.print(answer, [
    ...alignColumns([HEADER, ...clients.map(rowOf)]),
    `${count(total, 'client')}${more}`,
    ...silenceLines(silentNodes),
  ]);
}

function rowOf(client: ClientInfo): string[] {
  const { node, protocol, address, user, ageMs, idleMs, pendingCommands, lastCommand, name, library } =
    client;
  const common = [String(node), protocol, address, cellOf(user), durationText(ageMs)];
  if (protocol !== 'resp') return common;
  return [
    ...common,
    durationText(idleMs),
    String(pendingCommands),
    ...[lastCommand, name, library].map(cellOf),
  ];
}
