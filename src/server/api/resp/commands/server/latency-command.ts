/**
 * The LATENCY command, which reports recorded latency spikes (server/api/resp/stats/statistics.ts) and each command's
 * latency histogram.
 */
import { count } from '../../../../../foundation/base/index.js';
import {
  Outcome,
  textOf,
  writeArray,
  writeBulkText,
  writeInt,
  writeMap,
  writeVerbatim,
} from '../../../../../shard/protocol/index.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../../command-context.js';
import { BOUNDS_MICROS, type CommandStats, type LatencySeries } from '../../stats/statistics.js';

/** The upper bound that LATENCY HISTOGRAM reports for calls that are too slow for its last bucket. */
const BEYOND_MICROS = 10 * (BOUNDS_MICROS.at(-1) as number);
const GRAPH_HEIGHT = 4;
const GRAPH_WIDTH = 80;
const MONITORING_IS_OFF =
  'Latency monitoring is off on this node. "CONFIG SET latency-monitor-threshold <milliseconds>" turns it on.\n';
const NOTHING_FOUND = 'No command took longer than latency-monitor-threshold since the last LATENCY RESET.\n';
const ADVICE =
  'SLOWLOG GET lists the slowest commands. Writes wait for the disks of a majority of replicas: ' +
  'run quorate doctor to check for a slow disk, clock or connection.\n';

function runLatest(c: CommandContext): void {
  const all = c.server.statistics.latency.all();
  const w = c.beginReply();
  writeArray(w, all.length);
  for (const { event, samples, msMax } of all) {
    const last = samples.at(-1) as LatencySeries['samples'][number];
    writeArray(w, 4);
    writeBulkText(w, event);
    writeInt(w, last.atSeconds);
    writeInt(w, last.ms);
    writeInt(w, msMax);
  }
  c.endReply(Outcome.ok);
}

function runHistory(c: CommandContext): void {
  const samples = c.server.statistics.latency.of(textOf(c.args, 2))?.samples ?? [];
  const w = c.beginReply();
  writeArray(w, samples.length);
  for (const { atSeconds, ms } of samples) {
    writeArray(w, 2);
    writeInt(w, atSeconds);
    writeInt(w, ms);
  }
  c.endReply(Outcome.ok);
}

/** Draws a bar chart with the latest sample on the right. */
function runGraph(c: CommandContext): void {
  const event = textOf(c.args, 2);
  const series = c.server.statistics.latency.of(event);
  if (series === null) return c.replyErrorBytes(`ERR No samples available for event '${event}'`);
  const samples = series.samples.slice(-GRAPH_WIDTH);
  const highest = Math.max(...samples.map(({ ms }) => ms));
  const lowest = Math.min(...samples.map(({ ms }) => ms));
  const lines = [`${event} - high ${highest} ms, low ${lowest} ms (all time high ${series.msMax} ms)`];
  for (let commandIndex = GRAPH_HEIGHT; commandIndex > 0; commandIndex--) {
    const bars = samples.map(({ ms }) => (ms * GRAPH_HEIGHT > highest * (commandIndex - 1) ? '#' : ' '));
    lines.push(bars.join(''));
  }
  writeVerbatim(c.beginReply(), c.client.version, `${lines.join('\n')}\n`);
  c.endReply(Outcome.ok);
}

function runReset(c: CommandContext): void {
  const { latency } = c.server.statistics;
  const named = Array.from({ length: c.args.count - 2 }, (_, i) => textOf(c.args, i + 2));
  const events = named.length > 0 ? named : latency.all().map(({ event }) => event);
  writeInt(c.beginReply(), events.filter((event) => latency.forget(event)).length);
  c.endReply(Outcome.ok);
}

function runDoctor(c: CommandContext): void {
  const { settings, statistics } = c.server;
  const all = statistics.latency.all();
  let text = settings.latencyThresholdMs === 0 && all.length === 0 ? MONITORING_IS_OFF : NOTHING_FOUND;
  if (all.length > 0) {
    const found = all.map(({ event, samples, msMax }) => {
      const average = Math.round(samples.reduce((sum, { ms }) => sum + ms, 0) / samples.length);
      return `${event}: ${count(samples.length, 'latency spike')}, average ${average} ms, maximum ${msMax} ms.\n`;
    });
    text = found.join('') + ADVICE;
  }
  writeVerbatim(c.beginReply(), c.client.version, text);
  c.endReply(Outcome.ok);
}

/** Reports each command's latency histogram, with upper bounds in microseconds. */
function runHistogram(c: CommandContext): void {
  const named = new Set(
    Array.from({ length: c.args.count - 2 }, (_, i) => textOf(c.args, i + 2).toLowerCase()),
  );
  const shown = c.server.statistics.commands
    .all()
    .filter(({ name, calls }) => calls > 0 && (named.size === 0 || named.has(name)));
  const w = c.beginReply();
  const { version } = c.client;
  writeMap(w, version, shown.length);
  for (const figures of shown) {
    const buckets = histogramOf(figures);
    writeBulkText(w, figures.name);
    writeMap(w, version, 2);
    writeBulkText(w, 'calls');
    writeInt(w, figures.calls);
    writeBulkText(w, 'histogram_usec');
    writeMap(w, version, buckets.length);
    for (const [bound, calls] of buckets) {
      writeInt(w, bound);
      writeInt(w, calls);
    }
  }
  c.endReply(Outcome.ok);
}

/** Returns cumulative counts, omitting empty buckets. */
function histogramOf({ counts }: CommandStats): (readonly [bound: number, count: number])[] {
  const buckets: [number, number][] = [];
  let sum = 0;
  for (const [at, calls] of counts.entries()) {
    sum += calls;
    if (calls > 0) buckets.push([BOUNDS_MICROS[at] ?? BEYOND_MICROS, sum]);
  }
  return buckets;
}

const SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'doctor', run: runDoctor },
  { name: 'graph', run: runGraph },
  { name: 'histogram', run: runHistogram },
  { name: 'history', run: runHistory },
  { name: 'latest', run: runLatest },
  { name: 'reset', run: runReset },
  helpSubcommand('latency', [
    'DOCTOR',
    "    Summarize this node's latency spikes, and suggest what to check.",
    'GRAPH <event>',
    "    Draw an event's recent spikes as a text bar chart.",
    'HISTORY <event>',
    "    List an event's spikes, each with its Unix time and its duration in milliseconds.",
    'LATEST',
    "    Get each event's most recent spike and its longest duration.",
    'RESET [<event> ...]',
    '    Delete the recorded spikes of these events (default: all).',
    'HISTOGRAM [COMMAND ...]',
    '    Get cumulative call counts by duration, in microseconds, for these commands (default: all).',
  ]),
];

export const LATENCY_COMMAND: NodeCommand = {
  name: 'latency',
  group: 'server',
  since: '2.8.13',
  complexity: 'O(N) for N samples or commands',
  summary: "Get this node's command latency statistics",
  subcommands: SUBCOMMANDS,
};
