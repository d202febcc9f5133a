/**
 * The server commands that have no file of their own, such as TIME, WAIT, SAVE and MONITOR.
 */
import {
  isWord,
  NOT_AN_INTEGER,
  Outcome,
  parseInteger,
  SYNTAX_ERROR,
  writeArray,
  writeBulkText,
  writeError,
  writeInt,
  writeSimple,
  writeVerbatim,
} from '../../../../../shard/protocol/index.js';
import { passesHyperLogLogTest } from '../../../../../shard/store/index.js';
import { REDIS_VERSION } from '../../../../../shard/kv/index.js';
import type { ClusterDirectory } from '../../../../../foundation/topology/index.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../../command-context.js';
import { listedLeaderOf } from '../cluster-commands.js';
import { holdReplies } from '../../pubsub/hold-replies.js';

const SAVE_STARTED = 'Background saving started';
const REWRITE_STARTED = 'Background append only file rewriting started';
const NO_DISK = 'ERR this node keeps nothing on disk (--storage memory); use quorate export';

/**
 * Replies with the cluster's time, as seconds and microseconds, because clients compute absolute expiries from it. No two
 * calls get the same time.
 */
function runTime(c: CommandContext): void {
  const { clusterWallMs, requestClock } = c.server;
  const wallMs = clusterWallMs();
  requestClock.followBack(wallMs);
  const timeUs = requestClock.tick(wallMs);
  const w = c.beginReply();
  writeArray(w, 2);
  writeBulkText(w, String(Math.floor(timeUs / 1e6)));
  writeBulkText(w, String(timeUs % 1e6));
  c.endReply(Outcome.ok);
}

/**
 * The number of replicas besides the leader that are guaranteed to have an acknowledged write. It is the minimum over
 * all shards.
 */
function certainReplicas(directory: ClusterDirectory): number {
  const { shards } = directory.map();
  return shards.length === 0 ? 0 : Math.min(...shards.map(({ replicas }) => Math.floor(replicas.length / 2)));
}

/**
 * WAIT never has to wait. Every acknowledged write is already on a majority of its shard's replicas, and replies are
 * sent in command order. So by the time WAIT's reply arrives, all earlier writes are on at least as many replicas as
 * the reply says, not counting the leader.
 */
function runWait(c: CommandContext): void {
  const { args } = c;
  const wanted = parseInteger(args.bytes, args.start(1), args.end(1));
  if (Number.isNaN(wanted)) return c.replyError(NOT_AN_INTEGER);
  const timeoutMs = parseInteger(args.bytes, args.start(2), args.end(2));
  if (Number.isNaN(timeoutMs)) return c.replyError('ERR timeout is not an integer or out of range');
  if (timeoutMs < 0) return c.replyError('ERR timeout is negative');
  writeInt(c.beginReply(), certainReplicas(c.server.directory));
  c.endReply(Outcome.ok);
}

/**
 * Like WAIT, but replies with two counts: the leader's disk, and the other replicas' disks. Without fsync, no write is
 * guaranteed to be on disk, so both counts are 0.
 */
function runWaitAof(c: CommandContext): void {
  const { args, server } = c;
  const numbers = [1, 2, 3].map((at) => parseInteger(args.bytes, args.start(at), args.end(at)));
  const [local, replicas, timeoutMs] = numbers as [number, number, number];
  if (!(local >= 0 && local <= 1))
    return c.replyError('ERR value is out of range, value must between 0 and 1');
  if (!(replicas >= 0)) return c.replyError('ERR value is out of range, must be positive');
  if (Number.isNaN(timeoutMs)) return c.replyError('ERR timeout is not an integer or out of range');
  if (timeoutMs < 0) return c.replyError('ERR timeout is negative');
  const isSynced = server.node.config().some(([name, value]) => name === 'appendfsync' && value === 'always');
  const w = c.beginReply();
  writeArray(w, 2);
  writeInt(w, isSynced ? 1 : 0);
  writeInt(w, isSynced ? certainReplicas(server.directory) : 0);
  c.endReply(Outcome.ok);
}

/** On a `forward` listener, every node accepts writes, and so is a master. On a `moved` listener, ROLE follows CLUSTER NODES. */
function runRole(c: CommandContext): void {
  const leader = listedLeaderOf(c);
  const w = c.beginReply();
  if (leader === null) {
    writeArray(w, 3);
    writeBulkText(w, 'master');
    writeInt(w, 0);
    writeArray(w, 0);
  } else {
    writeArray(w, 5);
    writeBulkText(w, 'slave');
    writeBulkText(w, leader.host);
    writeInt(w, leader.port);
    writeBulkText(w, leader.isReached ? 'connected' : 'connect');
    writeInt(w, 0);
  }
  c.endReply(Outcome.ok);
}

function runLastSave(c: CommandContext): void {
  writeInt(c.beginReply(), Math.floor(c.server.node.facts().checkpoints.lastAtMs / 1000));
  c.endReply(Outcome.ok);
}

/**
 * BGSAVE starts writing checkpoints. They only speed up the next start, because the log on disk already has every
 * acknowledged write.
 */
function runBackgroundSave(c: CommandContext): void {
  const { args } = c;
  if (args.count > 2 || (args.count === 2 && !isWord(args, 1, 'schedule'))) return c.replyError(SYNTAX_ERROR);
  startCheckpoints(c, SAVE_STARTED);
}

function startCheckpoints(c: CommandContext, text: string): void {
  if (c.server.node.facts().isInMemory === true) return c.replyError(NO_DISK);
  c.server.node.writeCheckpoints(() => undefined);
  writeSimple(c.beginReply(), text);
  c.endReply(Outcome.ok);
}

function runSave(c: CommandContext): void {
  if (c.server.node.facts().isInMemory === true) return c.replyError(NO_DISK);
  const reply = c.replyOnceDone();
  c.server.node.writeCheckpoints((problem) =>
    reply((w) => {
      if (problem === '') writeSimple(w, 'OK');
      else writeError(w, `ERR ${problem}`);
      return problem === '' ? Outcome.ok : Outcome.error;
    }),
  );
}

function runMonitor(c: CommandContext): void {
  // Delay the reply until the other nodes are reporting their commands, so that the client sees every command that is
  // sent after the reply.
  if (c.routing.scope === 'cluster' && !c.client.transaction.isOpen)
    holdReplies(c, (done) => c.server.monitors.announce(done));
  c.replyOk();
  c.startMonitoring();
}

function runListModules(c: CommandContext): void {
  writeArray(c.beginReply(), 0);
  c.endReply(Outcome.ok);
}

const MODULE_SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'list', run: runListModules },
  helpSubcommand('module', [
    'LIST',
    '    Always replies with an empty list, because Quorate has no modules.',
  ]),
];

function runLolwut(c: CommandContext): void {
  writeVerbatim(c.beginReply(), c.client.version, `Redis ver. ${REDIS_VERSION}\n`);
  c.endReply(Outcome.ok);
}

const SERVER = {
  group: 'server',
  since: '1.0.0',
} as const;

export const SERVER_COMMANDS: readonly NodeCommand[] = [
  {
    ...SERVER,
    name: 'time',
    since: '2.6.0',
    summary: "Get the cluster's current time",
    run: runTime,
  },
  {
    ...SERVER,
    name: 'wait',
    group: 'generic',
    since: '3.0.0',
    summary: "Get the number of replicas that are guaranteed to have this connection's writes",
    run: runWait,
  },
  {
    ...SERVER,
    name: 'waitaof',
    group: 'generic',
    since: '7.2.0',
    summary: "Get the number of disks that are guaranteed to have this connection's writes",
    run: runWaitAof,
  },
  {
    ...SERVER,
    name: 'role',
    since: '2.8.12',
    summary:
      "Get this listener's role: master, sentinel, or slave on a cluster listener whose node only follows",
    run: runRole,
  },
  {
    ...SERVER,
    name: 'lastsave',
    summary: "Get the time of this node's last checkpoint",
    run: runLastSave,
  },
  {
    ...SERVER,
    name: 'save',
    complexity: 'O(N) for N keys',
    summary: 'Write a checkpoint of all replicas on this node',
    run: runSave,
  },
  {
    ...SERVER,
    name: 'bgsave',
    summary: 'Write a checkpoint of all replicas on this node in the background',
    run: runBackgroundSave,
  },
  {
    ...SERVER,
    name: 'bgrewriteaof',
    summary: 'Write checkpoints in the background, so that the log can be truncated',
    run: (c) => startCheckpoints(c, REWRITE_STARTED),
  },
  {
    ...SERVER,
    name: 'monitor',
    complexity: 'O(N) for N commands',
    summary: 'Stream the commands that clients send',
    run: runMonitor,
  },
  {
    ...SERVER,
    name: 'module',
    since: '4.0.0',
    summary: 'List modules (the list is always empty)',
    subcommands: MODULE_SUBCOMMANDS,
  },
  {
    ...SERVER,
    name: 'lolwut',
    since: '5.0.0',
    summary: 'Get the version as text',
    run: runLolwut,
  },
  {
    name: 'pfselftest',
    group: 'hyperloglog',
    since: '2.8.9',
    summary: "Run a short test of this node's HyperLogLog code",
    run: (c) => (passesHyperLogLogTest() ? c.replyOk() : c.replyError('TESTFAILED wrong registers or count')),
  },
];
