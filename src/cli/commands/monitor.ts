/** `quorate events`, `clients` and `slowlog`: show what the nodes have recorded. */
import { InvalidArgumentError, Option, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { jsonLineOf, lineOf } from '../../operations/bytes-text.js';
import { Interrupt } from '../../operations/cluster.js';
import { count, durationText } from '../../operations/text.js';
import {
  EVENT_SEVERITIES,
  type ClientInfo,
  type ClusterEvent,
  type EventsResponse,
  type SlowCommandInfo,
} from '../../foundation/ports/index.js';
import { alignColumns, cellOf, silentNodeLines, timeText } from '../output/tables.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const KINDS = Object.keys(EVENT_SEVERITIES);
const KIND_WIDTH = Math.max(...KINDS.map((kind) => kind.length));
const EVENTS_MAX = 2000;
const EVENTS_DEFAULT = 50;
const FOLLOW_EVERY_MS = 1000;
const STALE = "the meta group's leader is unavailable, so the newest events may be missing";

const EVENTS_HELP = `
The cluster keeps the last ${EVENTS_MAX} events. A burst of events of the same kind is collapsed into one line.
Times are in UTC. Kinds: ${KINDS.join(', ')}.`;

interface EventsOptions {
  readonly since?: number;
  readonly kind?: readonly string[];
  readonly limit?: number;
  readonly follow?: boolean;
}

export function defineEvents(events: Command, { cluster }: CommandSetup): void {
  events
    .option('--since <DURATION>', 'only events newer than this, such as 30m, 1h or 7d', durationMs)
    .option('--kind <A,B,…>', 'only events of these kinds', kindsOf)
    .option(
      '--limit <COUNT>',
      `number of recent events to show (default: ${EVENTS_DEFAULT}, or all with --since)`,
      countBetween(1, EVENTS_MAX),
    )
    .addOption(
      new Option(
        '-f, --follow',
        'keep printing new events until Ctrl-C; with --json, one event per line',
      ).conflicts('watch'),
    );
  cluster
    .define(events, showEvents, {
      examples: [
        'quorate events --since 1h                         # what happened in the last hour',
        'quorate events --kind node_down,alert --follow    # watch for problems',
        'quorate events --follow --json                    # one line per event, for scripts',
      ],
      watches: true,
    })
    .addHelpText('after', EVENTS_HELP);
}

function kindsOf(text: string): string[] {
  const kinds = text.split(',');
  if (kinds.every((kind) => KINDS.includes(kind))) return kinds;
  throw new InvalidArgumentError(`Expected one or more of ${KINDS.join(', ')}.`);
}

async function showEvents(run: CommandRun, options: EventsOptions): Promise<void> {
  const { since, kind: kinds = [], limit = since === undefined ? EVENTS_DEFAULT : EVENTS_MAX } = options;
  const sinceMs = since === undefined ? 0 : Math.max(0, Date.now() - since);
  const first = await run.call('events', { afterId: 0, sinceMs, limit, kinds, forwarded: false });
  if (options.follow === true) return followEvents(run, first, kinds);
  const lines = first.events.length === 0 ? ['no matching events'] : first.events.map(describeEvent);
  if (run.options.json === true) return run.print(first, []);
  // Avoids `run.print`, which would truncate the text to the terminal's width.
  for (const line of lines) run.deps.print(line);
  if (first.isStale) run.printNote(STALE);
}

/** Prints new events as they occur, and switches to another node if one fails. */
async function followEvents(run: CommandRun, first: EventsResponse, kinds: readonly string[]): Promise<void> {
  const { deps } = run;
  const interrupt = new Interrupt(deps.tty);
  let afterId = 0;
  let lastProblem = '';
  const note = (problem: string): void => {
    if (problem !== lastProblem && problem !== '') run.printNote(`quorate: ${problem}`);
    lastProblem = problem;
  };
  const show = ({ events, lastId, isStale }: EventsResponse): void => {
    for (const event of events)
      deps.print(run.options.json === true ? jsonLineOf(event).trimEnd() : describeEvent(event));
    note(isStale ? STALE : '');
    afterId = lastId;
  };
  show(first);
  try {
    while (deps.hasReader()) {
      await Promise.race([deps.tty.sleep(FOLLOW_EVERY_MS), interrupt.fired]);
      if (interrupt.hasFired) return;
      const request = { afterId, sinceMs: 0, limit: EVENTS_MAX, kinds, forwarded: false };
      const asked = run.call('events', request).then(show, (error: unknown) => {
        if (!QuorateError.is(error)) throw error;
        note(`${error.message} (${error.code})`);
      });
      await Promise.race([asked, interrupt.fired]);
    }
  } finally {
    interrupt.dispose();
  }
}

function describeEvent({ atMs, severity, kind, text, count }: ClusterEvent): string {
  const more = count > 1 ? ` (and ${count - 1} earlier of the same kind)` : '';
  return `${timeText(atMs)} ${severity.padEnd(7)} ${kind.padEnd(KIND_WIDTH)} ${lineOf(text)}${more}`;
}

const CLIENTS_HEADER = [
  'node',
  'protocol',
  'address',
  'user',
  'age',
  'idle',
  'waiting',
  'last',
  'name',
  'library',
];
const CLIENTS_HELP = `
The waiting column counts commands that haven't been answered yet. The column named last shows the most recent command.
For gRPC and HTTP clients, only the first five columns and the name are available.`;

/** `quorate clients`: lists the client connections on all nodes. */
export function defineClients(clients: Command, { cluster }: CommandSetup): void {
  clients.option(
    '--limit <COUNT>',
    'maximum number of clients to show, busiest first',
    countBetween(1, 10_000),
    50,
  );
  cluster
    .define(clients, showClients, {
      examples: [
        'quorate clients                        # busiest first',
        'quorate clients --limit 5000 --json    # for scripts',
      ],
      watches: true,
    })
    .addHelpText('after', CLIENTS_HELP);
}

async function showClients(run: CommandRun, { limit }: { readonly limit: number }): Promise<void> {
  const reply = await run.call('clients', { limit, forwarded: false });
  const { clients, total, silentNodes } = reply;
  const more =
    total > clients.length ? `, of which ${clients.length} are shown; raise --limit to see more` : '';
  run.print(reply, [
    ...alignColumns([CLIENTS_HEADER, ...clients.map(clientRow)]),
    `${count(total, 'client')}${more}`,
    ...silentNodeLines(silentNodes),
  ]);
}

function clientRow(client: ClientInfo): string[] {
  const { node, protocol, address, user, ageMs, idleMs, pendingCommands, lastCommand, name, library } =
    client;
  const common = [String(node), protocol, address, cellOf(user), durationText(ageMs)];
  if (protocol !== 'resp') return name === '' ? common : [...common, '', '', '', cellOf(name)];
  return [
    ...common,
    durationText(idleMs),
    String(pendingCommands),
    ...[lastCommand, name, library].map(cellOf),
  ];
}

const SLOWLOG_HEADER = ['time', 'took', 'node', 'protocol', 'user', 'client', 'command'];
const COMMAND_LENGTH_MAX = 60;
const SLOWLOG_HELP = `
A command is slow if it takes at least 10 ms from arrival to reply. CONFIG SET slowlog-log-slower-than changes the threshold
on one node. Each node keeps its last 128 slow commands in memory. Only users who can read all keys see the arguments.`;

/** `quorate slowlog`: lists slow commands from all nodes and protocols. */
export function defineSlowlog(slowlog: Command, { cluster }: CommandSetup): void {
  slowlog.option(
    '--limit <COUNT>',
    'maximum number of commands to show, newest first',
    countBetween(1, 1000),
    20,
  );
  cluster
    .define(slowlog, showSlowCommands, {
      examples: [
        'quorate slowlog                       # newest first',
        'quorate slowlog --limit 500 --json    # for scripts',
      ],
      watches: true,
    })
    .addHelpText('after', SLOWLOG_HELP);
}

async function showSlowCommands(run: CommandRun, { limit }: { readonly limit: number }): Promise<void> {
  const { commands, silentNodes } = await run.call('slowCommands', { limit, forwarded: false });
  const data = commands.map((slow) => ({ ...slow, args: slow.args.map((bytes) => lineOf(bytes)) }));
  const table =
    commands.length === 0
      ? ['no slow commands']
      : alignColumns([SLOWLOG_HEADER, ...commands.map(slowCommandRow)]);
  run.print({ commands: data, silentNodes }, [...table, ...silentNodeLines(silentNodes)]);
}

function slowCommandRow(slow: SlowCommandInfo): string[] {
  const { atMs, durationMicros, node, protocol, user, address, command, args, isHidden } = slow;
  const whole = [lineOf(command), ...(isHidden ? ['(hidden)'] : args.map((bytes) => lineOf(bytes)))].join(
    ' ',
  );
  const shown = whole.length > COMMAND_LENGTH_MAX ? `${whole.slice(0, COMMAND_LENGTH_MAX - 1)}…` : whole;
  // The placeholder for a client without a name is its protocol in parentheses.
  const hasName = slow.clientName !== '' && slow.clientName !== `(${protocol})`;
  const client = hasName ? `${address} ${cellOf(slow.clientName)}` : address;
  const took = `${(durationMicros / 1000).toFixed(1)} ms`;
  // The time of day is enough, because the log covers only a short period. That leaves more space for the command.
  return [timeText(atMs).slice(11), took, String(node), protocol, cellOf(user), client, shown];
}
