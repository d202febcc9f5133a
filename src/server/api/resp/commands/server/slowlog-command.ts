/**
 * The SLOWLOG command, which lists slow commands, timed from their arrival to their reply
 * (server/api/resp/stats/statistics.ts).
 */
import { decodeLatin1, type ByteWriter } from '../../../../../foundation/base/index.js';
import {
  isWord,
  Outcome,
  parseInteger,
  writeArray,
  writeBulkBytes,
  writeBulkText,
  writeError,
  writeInt,
} from '../../../../../shard/protocol/index.js';
import type { SlowCommandInfo } from '../../../../../foundation/ports/index.js';
import {
  helpSubcommand,
  replyTooManyArguments,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../../command-context.js';
import { LISTING_BYTES_MAX } from '../../limits.js';
import type { SlowCommand } from '../../stats/statistics.js';

const COUNT_DEFAULT = 10;
const ENTRY_FIELDS = 6;

type Entry = Omit<SlowCommand, 'protocol' | 'user'>;

function runGet(c: CommandContext): void {
  const { args } = c;
  const isClusterWide = args.count === 4 && isWord(args, 3, 'cluster');
  if (args.count > 3 && !isClusterWide) return replyTooManyArguments(c);
  const count = args.count < 3 ? COUNT_DEFAULT : parseInteger(args.bytes, args.start(2), args.end(2));
  if (!(count >= -1)) return c.replyError('ERR count should be greater than or equal to -1');
  const limit = count === -1 ? Infinity : count;
  if (!isClusterWide || limit === 0)
    return c.endReply(writeEntries(c.beginReply(), c.server.statistics.slowLog.newest(limit)));
  const reply = c.replyOnceDone();
  c.server.node.slowCommands(limit, (commands) => reply((w) => writeEntries(w, commands.map(entryOf))));
}

/**
 * Converts a slow command to a SLOWLOG entry. Redis clients expect six fields, so the node's ID is appended to the
 * client's name.
 */
function entryOf({ node, command, args, durationMicros, clientName, ...slow }: SlowCommandInfo): Entry {
  const texts = [command, ...args.map((arg) => decodeLatin1(arg))];
  return { ...slow, micros: durationMicros, args: texts, clientName: `${clientName}@node${node}` };
}

function writeEntries(w: ByteWriter, entries: readonly Entry[]): Outcome {
  const start = w.length;
  writeArray(w, entries.length);
  for (const entry of entries) {
    if (w.length - start > LISTING_BYTES_MAX) {
      w.length = start;
      writeError(w, `ERR the entries are larger than ${LISTING_BYTES_MAX} bytes; request fewer`);
      return Outcome.error;
    }
    writeArray(w, ENTRY_FIELDS);
    writeInt(w, entry.id);
    writeInt(w, Math.floor(entry.atMs / 1000));
    writeInt(w, entry.micros);
    writeArray(w, entry.args.length);
    for (const argument of entry.args) writeBulkBytes(w, argument);
    writeBulkText(w, entry.address);
    writeBulkBytes(w, entry.clientName);
  }
  return Outcome.ok;
}

function runLength(c: CommandContext): void {
  writeInt(c.beginReply(), c.server.statistics.slowLog.length);
  c.endReply(Outcome.ok);
}

function runReset(c: CommandContext): void {
  c.server.statistics.slowLog.reset();
  c.replyOk();
}

const SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'get', run: runGet },
  { name: 'len', run: runLength },
  { name: 'reset', run: runReset },
  helpSubcommand('slowlog', [
    'GET [<count>]',
    "    List this node's most recent slow commands: 10 by default, or all if <count> is -1.",
    "    Each entry has an ID, a Unix time, a duration in microseconds, the command's arguments,",
    "    and the client's address and name. Add CLUSTER after <count> to include all nodes.",
    'LEN',
    "    Count the entries in this node's slow log.",
    'RESET',
    "    Delete all entries from this node's slow log.",
  ]),
];

export const SLOWLOG_COMMAND: NodeCommand = {
  name: 'slowlog',
  group: 'server',
  since: '2.2.12',
  complexity: 'O(N) for N entries',
  summary: "Get or reset this node's slow log",
  subcommands: SUBCOMMANDS,
};
