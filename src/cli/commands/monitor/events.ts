/** `quorate events`: prints what happened to the cluster, and with `--follow` what happens next. */
import { InvalidArgumentError, Option, type Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import { EVENT_SEVERITIES, type ClusterEvent, type EventsResponse } from '../../../ports/index.js';
import { jsonLineOf, lineOf } from '../../../operations/bytes-text.js';
import { countBetween, durationMs } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { Interrupt } from '../../../operations/interrupt.js';
import { timeText } from './monitor-text.js';

const KINDS = Object.keys(EVENT_SEVERITIES);
const KIND_WIDTH = Math.max(...KINDS.map((kind) => kind.length));
const EVENTS_MAX = 2000;
const EVENTS_DEFAULT = 50;
const FOLLOW_EVERY_MS = 1000;
const STALE = 'the meta group has no leader that answers, so the newest events may be missing';

const HELP = `
The cluster keeps ${EVENTS_MAX} events. When many of one kind happen at once, they are folded into one line.
Times are UTC. Kinds: ${KINDS.join(', ')}.`;

interface EventsOptions {
  readonly since?: number;
  readonly kind?: readonly string[];
  readonly limit?: number;
  readonly follow?: boolean;
}

export function define(events: Command, { cluster }: CommandSetup): void {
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
    .addHelpText('after', HELP);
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
  if (options.follow === true) return follow(run, first, kinds);
  const lines = first.events.length === 0 ? ['there are no such events'] : first.events.map(describe);
  if (run.options.json === true) return run.print(first, []);
  // Not `run.print`, which would cut the texts off at the width of the terminal.
  for (const line of lines) run.deps.print(line);
  if (first.isStale) run.printNote(STALE);
}

/** Goes on at another node when one fails. */
async function follow(run: CommandRun, first: EventsResponse, kinds: readonly string[]): Promise<void> {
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
      deps.print(run.options.json === true ? jsonLineOf(event).trimEnd() : describe(event));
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

function describe({ atMs, severity, kind, text, count }: ClusterEvent): string {
  const more = count > 1 ? ` (and ${count - 1} more of this kind before it)` : '';
  return `${timeText(atMs)} ${severity.padEnd(7)} ${kind.padEnd(KIND_WIDTH)} ${lineOf(text)}${more}`;
}
