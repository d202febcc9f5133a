/** `quorate events`, `clients` and `slowlog`: what all nodes have recorded. */
import { InvalidArgumentError, Option, type Command } from 'commander';

import { QuorateError } from '../../base/errors/index.js';
import { jsonLineOf, lineOf } from '../../operations/bytes-text.js';
import { Interrupt } from '../../operations/cluster.js';
import { count, durationText } from '../../operations/text.js';
import {
  EVENT_SEVERITIES,
  type ClientInfo,
  type ClusterEvent,
  type EventsResponse,
  type SlowCommandInfo,
} from '../../ports/index.js';
import { alignColumns, cellOf, silenceLines, timeText } from '../output/tables.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const KINDS = Object.keys(EVENT_SEVERITIES);
const KIND_WIDTH = Math.max(...KINDS.map((kind) => kind.length));
const EVENTS_MAX = 2000;
const EVENTS_DEFAULT = 50;
const FOLLOW_EVERY_MS = 1000;
const STALE = 'the meta group has no leader that answers, so the newest events may be missing';

const EVENTS_HELP = `
The cluster keeps ${EVENTS_MAX} events. When many of one kind happen at once, they are folded into one line.
Times are UTC. Kinds: ${KINDS.join(', ')}.`;

interface EventsOptions {
  readonly since?: number;
  readonly kind?: readonly string[];
  readonly limit?: number;
  readonly follow?: boolean;
}

export function defineEvents(events: Command, { cluster }: CommandSetup): void {
  events
    .option('--since <DURATION>', 'only events of the last 30m, 1h, 7d, …', durationMs)
    .option('--kind <A,B,…>', 'only events of these kinds', kindsOf)
    .option(
      '--limit <COUNT>',
      `the newest so many (default: ${EVENTS_DEFAULT}, or all with --since)`,
      countBetween(1, EVENTS_MAX),
    )
    .addOption(
      new Option('-f, --follow', 'then print new events until Ctrl-C; as JSON, a line each').conflicts(
        'watch',
      ),
    );
  cluster
    .define(events, showEvents, {
      examples: [
        'quorate events --since 1h                         # what happened in the last hour',
        'quorate events --kind node_down,alert --follow    # wait for trouble',
        'quorate events --follow --json                    # a line for each event, for programs',
      ],
      watches: true,
    })
    .addHelpText('after', EVENTS_HELP);
}

function kindsOf(text: string): string[] {
  const kinds = text.split(',');
  if (kinds.every((kind) => KINDS.includes(kind))) return kinds;
  throw new InvalidArgumentError(`Expected some of ${KINDS.join(', ')}.`);
}

async function showEvents(run: CommandRun, options: EventsOptions): Promise<void> {
  const { since, kind: kinds = [], limit = since === undefined ? EVENTS_DEFAULT : EVENTS_MAX } = options;
  const sinceMs = since === undefined ? 0 : Math.max(0, Date.now() - since);
  const first = await run.call('events', { afterId: 0, sinceMs, limit, kinds, forwarded: false });
  if (options.follow === true) return followEvents(run, first, kinds);
  const lines = first.events.length === 0 ? ['there are no such events'] : first.events.map(describeEvent);
  if (run.options.json === true) return run.print(first, []);
  // Not `run.print`, which would cut the texts off at the width of the terminal.
  for (const line of lines) run.deps.print(line);
  if (first.isStale) run.printNote(STALE);
}

/** Goes on at another node when one fails. */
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
      await Promise.race([deps.tty.sleep(FOLLOW_EVERY_MS), interrupt.came]);
      if (interrupt.hasCome) return;
      const request = { afterId, sinceMs: 0, limit: EVENTS_MAX, kinds, forwarded: false };
      const asked = run.call('events', request).then(show, (error: unknown) => {
        if (!QuorateError.is(error)) throw error;
        note(`${error.message} (${error.code})`);
      });
      await Promise.race([asked, interrupt.came]);
    }
  } finally {
    interrupt.forget();
  }
}

function describeEvent({ atMs, severity, kind, text, count }: ClusterEvent): string {
  const more = count > 1 ? ` (and ${count - 1} more of this kind before it)` : '';
  return `${timeText(atMs)} ${severity.padEnd(7)} ${kind.padEnd(KIND_WIDTH)} ${lineOf(text)}${more}`;
}

const CLIENTS_HEADER = ['node', 'by', 'address', 'user', 'age', 'idle', 'waiting', 'last', 'name', 'library'];
const CLIENTS_HELP = `
waiting: commands without an answer. last: the last command. Of gRPC and HTTP only the first five columns are known.`;

/** `quorate clients`: the connections of clients to all nodes. */
export function defineClients(clients: Command, { cluster }: CommandSetup): void {
  clients.option('--limit <COUNT>', 'the busiest so many', countBetween(1, 10_000), 50);
  cluster
    .define(clients, showClients, {
      examples: [
        'quorate clients                        # the busiest first',
        'quorate clients --limit 5000 --json    # for programs',
      ],
      watches: true,
    })
    .addHelpText('after', CLIENTS_HELP);
}

async function showClients(run: CommandRun, { limit }: { readonly limit: number }): Promise<void> {
  const answer = await run.call('clients', { limit, forwarded: false });
  const { clients, total, silentNodes } = answer;
  const more = total > clients.length ? `, of which ${clients.length} are shown (--limit)` : '';
  run.print(answer, [
    ...alignColumns([CLIENTS_HEADER, ...clients.map(clientRow)]),
    `${count(total, 'client')}${more}`,
    ...silenceLines(silentNodes),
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

const SLOWLOG_HEADER = ['time', 'took', 'node', 'by', 'user', 'client', 'command'];
const COMMAND_LENGTH_MAX = 60;
const SLOWLOG_HELP = `
A command is slow when it takes 10 ms from its arrival to its answer; CONFIG SET slowlog-log-slower-than changes that
at a node. Each node keeps 128 commands until it stops. Arguments are shown to users who may read all keys.`;

/** `quorate slowlog`: the slow commands of all nodes and all protocols. */
export function defineSlowlog(slowlog: Command, { cluster }: CommandSetup): void {
  slowlog.option('--limit <COUNT>', 'the newest so many', countBetween(1, 1000), 20);
  cluster
    .define(slowlog, showSlowCommands, {
      examples: [
        'quorate slowlog                       # the newest first',
        'quorate slowlog --limit 500 --json    # for programs',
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
      ? ['no command was slow']
      : alignColumns([SLOWLOG_HEADER, ...commands.map(slowCommandRow)]);
  run.print({ commands: data, silentNodes }, [...table, ...silenceLines(silentNodes)]);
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
  // The time of day is enough: the log reaches back only a short while, and the command needs the space.
  return [timeText(atMs).slice(11), took, String(node), protocol, cellOf(user), client, shown];
}
