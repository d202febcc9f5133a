/** The MEMORY command, which reports this node's memory usage and the cluster's recommendations. */
import { must } from '../../../../../foundation/base/index.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../../command-context.js';
import {
  Outcome,
  writeBulkText,
  writeDouble,
  writeInt,
  writeMap,
  writeVerbatim,
} from '../../../../../shard/protocol/index.js';
import { clientBytesOf, ratioOf, describeBytes } from './info-command.js';

/** MEMORY DOCTOR warns if this node's data uses more than this fraction of `maxmemory`. */
const NEARLY_FULL = 0.9;

interface Row {
  readonly name: string;
  readonly value: number;
  readonly isWhole: boolean;
}

function rowsOf({ server }: CommandContext): Row[] {
  const { memory, processStats: figures, databases } = server.node.facts();
  const { tableBytes, tableBytesMax, dataBytes, arenas } = memory;
  const keys = databases.reduce((sum, database) => sum + database.keys, 0);
  const whole = (name: string, value: number): Row => ({ name, value, isWhole: true });
  const fractional = (name: string, value: number): Row => ({ name, value, isWhole: false });
  return [
    whole('peak.allocated', tableBytesMax),
    whole('total.allocated', tableBytes),
    whole('startup.allocated', 0),
    whole('replication.backlog', 0),
    whole('replica.fullsync.buffer', 0),
    whole('clients.slaves', 0),
    whole('clients.normal', clientBytesOf(server)),
    whole('cluster.links', 0),
    whole('aof.buffer', 0),
    whole('lua.caches', server.scripts.figures.bytes),
    whole('overhead.total', tableBytes - dataBytes),
    whole('keys.count', keys),
    whole('keys.bytes-per-key', keys === 0 ? 0 : Math.floor(tableBytes / keys)),
    whole('dataset.bytes', dataBytes),
    fractional('dataset.percentage', tableBytes === 0 ? 0 : (100 * dataBytes) / tableBytes),
    fractional('peak.percentage', tableBytesMax === 0 ? 0 : (100 * tableBytes) / tableBytesMax),
    whole('allocator.allocated', arenas.allocatedBytes),
    whole('allocator.active', arenas.activeBytes),
    whole('allocator.resident', arenas.residentBytes),
    whole('allocator.muzzy', 0),
    fractional('fragmentation', ratioOf(figures.residentBytes, tableBytes)),
    whole('fragmentation.bytes', figures.residentBytes - tableBytes),
  ];
}

function runStats(c: CommandContext): void {
  const rows = rowsOf(c);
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
  let text = `This node uses ${describeBytes(tableBytes)} for data, and has memory to spare.\n`;
  if (bytesMax > 0 && tableBytes > bytesMax * NEARLY_FULL) {
    const next =
      policy === 'noeviction'
        ? 'Writes that need more memory are rejected, unless a prefix rule lets keys be evicted.'
        : 'Keys are evicted to make space for new ones.';
    text = `This node uses ${describeBytes(tableBytes)} for data, and its limit is ${describeBytes(bytesMax)}. ${next}\n`;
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
  { name: 'doctor', run: runDoctor },
  { name: 'malloc-stats', run: runMallocStats },
  // V8 collects garbage automatically. Redis also replies OK if its allocator doesn't support purging.
  { name: 'purge', run: (c) => c.replyOk() },
  { name: 'stats', run: runStats },
  helpSubcommand('memory', [
    'DOCTOR',
    "    Show how much memory this node uses, and the cluster's recommendations.",
    'MALLOC-STATS',
    '    Accepted, but Quorate has no allocator statistics.',
    'PURGE',
    '    Accepted, but has no effect.',
    'STATS',
    "    Get a breakdown of this node's memory usage.",
    'USAGE <key> [SAMPLES <count>]',
    '    Get the number of bytes that a key counts toward the memory limit. SAMPLES has no effect.',
  ]),
];

export const MEMORY_COMMAND: NodeCommand = {
  name: 'memory',
  group: 'server',
  since: '4.0.0',
  summary: "Get this node's memory usage",
  subcommands: SUBCOMMANDS,
};

/** OBJECT has no handlers here, because all of its subcommands run in the key's shard. */
export const OBJECT_COMMAND: NodeCommand = {
  name: 'object',
  group: 'generic',
  since: '2.2.3',
  summary: "Get a key's metadata",
};
