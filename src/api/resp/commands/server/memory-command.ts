/** MEMORY: what takes memory on this node, and the cluster's advice. */
import { must } from '../../../../base/index.js';
import { Outcome } from '../../../front-end-metrics.js';
import type { CommandContext } from '../../dispatch/command-context.js';
import type { CommandSpec } from '../../dispatch/command-spec.js';
import type { NodeFacts } from '../../dispatch/node-operations.js';
import { helpSubcommand, runSubcommand, type Subcommand } from '../../dispatch/subcommands.js';
import {
  writeBulkText,
  writeDouble,
  writeInt,
  writeMap,
  writeVerbatim,
} from '../../protocol/reply-writer.js';
import { Shape } from '../../protocol/result-encoder.js';
import { MEMORY_USAGE } from '../values/object-command.js';
import { describeBytes } from './info-sections.js';

/** Tables that take more than this part of `maxmemory` are worth a word. */
const NEARLY_FULL = 0.9;

interface Row {
  readonly name: string;
  readonly value: number;
  readonly isWhole: boolean;
}

function rowsOf({ memory, processFigures: figures, databases }: NodeFacts): Row[] {
  const { tableBytes, tableBytesMax, dataBytes } = memory;
  const keys = databases.reduce((sum, database) => sum + database.keys, 0);
  const whole = (name: string, value: number): Row => ({ name, value, isWhole: true });
  const broken = (name: string, value: number): Row => ({ name, value, isWhole: false });
  return [
    whole('peak.allocated', tableBytesMax),
    whole('total.allocated', tableBytes),
    whole('startup.allocated', 0),
    whole('replication.backlog', 0),
    whole('clients.slaves', 0),
    whole('clients.normal', 0),
    whole('cluster.links', 0),
    whole('aof.buffer', 0),
    whole('overhead.total', tableBytes - dataBytes),
    whole('keys.count', keys),
    whole('keys.bytes-per-key', keys === 0 ? 0 : Math.floor(tableBytes / keys)),
    whole('dataset.bytes', dataBytes),
    broken('dataset.percentage', tableBytes === 0 ? 0 : (100 * dataBytes) / tableBytes),
    broken('peak.percentage', tableBytesMax === 0 ? 0 : (100 * tableBytes) / tableBytesMax),
    whole('allocator.allocated', figures.allocatedBytes),
    whole('allocator.active', figures.allocatedBytes),
    whole('allocator.resident', figures.residentBytes),
    broken('fragmentation', figures.residentBytes / Math.max(1, figures.allocatedBytes)),
    whole('fragmentation.bytes', figures.residentBytes - figures.allocatedBytes),
  ];
}

function runStats(c: CommandContext): void {
  const rows = rowsOf(c.server.node.facts());
  const { version } = c.client;
  const w = c.beginReply();
  writeMap(w, version, rows.length);
  for (const { name, value, isWhole } of rows) {
    writeBulkText(w, name);
    if (isWhole) writeInt(w, value);
    else writeDouble(w, version, value);
  }
  c.endReply(Outcome.ok);
}

function runDoctor(c: CommandContext): void {
  const { bytesMax, tableBytes, policy } = c.server.node.facts().memory;
  let text = `The tables of this node take ${describeBytes(tableBytes)}, and it has memory to spare.\n`;
  if (bytesMax > 0 && tableBytes > bytesMax * NEARLY_FULL) {
    const next =
      policy === 'noeviction' ? 'Writes that need more are refused.' : 'Keys are evicted for new ones.';
    text = `The tables of this node take ${describeBytes(tableBytes)} of ${describeBytes(bytesMax)}. ${next}\n`;
  }
  const { version, user } = c.client;
  const reply = c.replyOnceDone();
  c.server.node.advice(must(user, 'a login').permissions, (advice) =>
    reply((w) => {
      const lines = advice.map(({ subject, what, next, commands }) =>
        [`\n * ${subject}: ${what}.`, `Next: ${next}.`, ...commands].join('\n   '),
      );
      writeVerbatim(w, version, text + lines.map((line) => `${line}\n`).join(''));
      return Outcome.ok;
    }),
  );
}

function runMallocStats(c: CommandContext): void {
  writeVerbatim(c.beginReply(), c.client.version, 'Stats not supported for the current allocator');
  c.endReply(Outcome.ok);
}

const SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'doctor', arity: 2, run: runDoctor },
  { name: 'malloc-stats', arity: 2, run: runMallocStats },
  // The engine collects garbage by itself. Redis, too, answers OK where its allocator can't be asked.
  { name: 'purge', arity: 2, run: (c) => c.replyOk() },
  { name: 'stats', arity: 2, run: runStats },
  MEMORY_USAGE,
  helpSubcommand('memory', [
    'DOCTOR',
    '    Return memory problems reports.',
    'MALLOC-STATS',
    '    Return internal statistics report from the memory allocator.',
    'PURGE',
    '    Attempt to purge dirty pages for reclamation by the allocator.',
    'STATS',
    '    Return information about the memory usage of the server.',
    'USAGE <key> [SAMPLES <count>]',
    '    Return memory in bytes used by <key> and its value. Nested values are',
    '    sampled up to <count> times (default: 5, 0 means sample all).',
  ]),
];

export const MEMORY_COMMAND: CommandSpec = {
  name: 'memory',
  arity: -2,
  flags: ['readonly'],
  keys: [0, 0, 0],
  group: 'server',
  since: '4.0.0',
  complexity: 'O(1)',
  summary: 'Get what takes memory on this node',
  shape: Shape.plain,
  cache: 'none',
  subcommands: SUBCOMMANDS,
  run: (c) => runSubcommand(c, 'memory', SUBCOMMANDS, []),
};
