/**
 * The SENTINEL subcommands that clients use to find a server (docs/guides/sentinel.md). If this node can't name a
 * primary, each subcommand gives the reply that makes its clients try the next Sentinel.
 */
import type { ByteWriter, NodeId } from '../../../../foundation/base/index.js';
import {
  Outcome,
  textOf,
  writeArray,
  writeBulkText,
  writeError,
  writeMap,
  writeNullArray,
  writeSimple,
} from '../../../../shard/protocol/index.js';
import type { HostPort } from '../../../../foundation/settings/index.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../command-context.js';
import { SERVICE_NAME } from '../discovery/sentinel.js';
import { respAddressOf } from '../listener-routing.js';
import type { InfoRow } from '../node-operations.js';
import { clusterNodeId } from './cluster-topology.js';

const UNKNOWN_NAME = `ERR No such master with that name. Quorate's master name is '${SERVICE_NAME}'`;
const NO_PRIMARY = "NOQUORUM This node can't reach a healthy primary and a majority. Ask another node";
const UNSUPPORTED = [
  'config',
  'debug',
  'failover',
  'flushconfig',
  'monitor',
  'remove',
  'reset',
  'set',
  'simulate-failure',
];

type Run = Subcommand['run'];

interface ListedNode extends HostPort {
  readonly id: NodeId;
}

/** For a subcommand whose argument is the master name. */
function named(run: Run, runUnknown: Run = (c) => c.replyError(UNKNOWN_NAME)): Run {
  return (c) => (textOf(c.args, 2, SERVICE_NAME.length + 1) === SERVICE_NAME ? run(c) : runUnknown(c));
}

/** Replies once the primary has been found. Without `writeNone`, the lack of a primary is an error. */
function withPrimary(
  write: (w: ByteWriter, c: CommandContext, primary: ListedNode) => void,
  writeNone?: (w: ByteWriter, c: CommandContext) => void,
): Run {
  return (c) => {
    const reply = c.replyOnceDone();
    c.server.sentinel.find((id) =>
      reply((w) => {
        const address = respAddressOf(c.server.directory, id, 'forward');
        if (address !== null) write(w, c, { ...address, id });
        else if (writeNone !== undefined) writeNone(w, c);
        else {
          writeError(w, NO_PRIMARY);
          return Outcome.error;
        }
        return Outcome.ok;
      }),
    );
  };
}

function idOf(c: CommandContext, node: NodeId): string {
  return clusterNodeId(c.server.directory.clusterId(), node);
}

/** The Sentinel listeners of the other nodes. */
function otherSentinels({ server: { directory } }: CommandContext): ListedNode[] {
  return directory.map().nodes.flatMap(({ id, state }) => {
    const isListed = id !== directory.nodeId && state !== 'removed';
    const address = isListed ? respAddressOf(directory, id, 'sentinel') : null;
    return address === null ? [] : { ...address, id };
  });
}

/** Predis reads the first five fields by position. */
function writeNode(
  w: ByteWriter,
  c: CommandContext,
  node: ListedNode,
  flags: 'master' | 'sentinel',
  more: Record<string, string | number> = {},
): void {
  const runid = idOf(c, node.id);
  const fields = Object.entries({ name: runid, ip: node.host, port: node.port, runid, flags, ...more });
  writeMap(w, c.client.version, fields.length);
  for (const text of fields.flat()) writeBulkText(w, String(text));
}

function writePrimary(w: ByteWriter, c: CommandContext, primary: ListedNode): void {
  const others = otherSentinels(c).length;
  writeNode(w, c, primary, 'master', {
    name: SERVICE_NAME,
    'role-reported': 'master',
    'config-epoch': c.server.sentinel.epoch,
    'num-slaves': 0,
    'num-other-sentinels': others,
    quorum: Math.floor((others + 1) / 2) + 1,
  });
}

/** The `Sentinel` section of INFO. `primary` is 0 if there is none. */
export function sentinelRows(c: CommandContext, primary: NodeId): readonly InfoRow[] {
  const { directory } = c.server;
  const address = respAddressOf(directory, primary, 'forward');
  const state =
    address === null ? 'status=sdown,address=?:0' : `status=ok,address=${address.host}:${address.port}`;
  const counts = `slaves=0,sentinels=${otherSentinels(c).length + 1}`;
  return [
    ['sentinel_masters', 1],
    ['sentinel_tilt', 0],
    ['sentinel_tilt_since_seconds', -1],
    ['sentinel_total_tilt', 0],
    ['sentinel_running_scripts', 0],
    ['sentinel_scripts_queue_length', 0],
    ['sentinel_simulate_failure_flags', 0],
    ['master0', `name=${SERVICE_NAME},${state},${counts}`],
  ];
}

const runAddress = withPrimary(
  (w, _c, { host, port }) => {
    writeArray(w, 2);
    writeBulkText(w, host);
    writeBulkText(w, String(port));
  },
  (w, c) => writeNullArray(w, c.client.version),
);

function runNoAddress(c: CommandContext): void {
  writeNullArray(c.beginReply(), c.client.version);
  c.endReply(Outcome.ok);
}

const runPrimaries = withPrimary(
  (w, c, primary) => {
    writeArray(w, 1);
    writePrimary(w, c, primary);
  },
  (w) => writeArray(w, 0),
);

/** Clients check that a listed server has the role `slave`, and no node has it. */
function runReplicas(c: CommandContext): void {
  writeArray(c.beginReply(), 0);
  c.endReply(Outcome.ok);
}

/** No node is marked as down, because node-redis would forget it, and might need it for the next failover. */
function runSentinels(c: CommandContext): void {
  const others = otherSentinels(c);
  const w = c.beginReply();
  writeArray(w, others.length);
  for (const node of others) writeNode(w, c, node, 'sentinel');
  c.endReply(Outcome.ok);
}

function runMyId(c: CommandContext): void {
  writeBulkText(c.beginReply(), idOf(c, c.server.directory.nodeId));
  c.endReply(Outcome.ok);
}

function unsupported(name: string): Subcommand {
  const text = `ERR SENTINEL ${name.toUpperCase()} is not supported: Quorate fails over by itself, and has no Sentinel configuration`;
  return { name, run: (c) => c.replyError(text) };
}

export const SENTINEL_COMMAND: NodeCommand = {
  name: 'sentinel',
  group: 'server',
  since: '2.8.4',
  complexity: 'O(N + S) for N nodes and S shards',
  summary:
    'Find a healthy node. It exists only on a Sentinel listener. Subcommands that reconfigure Sentinel return an error',
  subcommands: [
    { name: 'get-master-addr-by-name', run: named(runAddress, runNoAddress) },
    { name: 'master', run: named(withPrimary(writePrimary)) },
    { name: 'masters', run: runPrimaries },
    { name: 'replicas', run: named(runReplicas) },
    { name: 'slaves', run: named(runReplicas) },
    { name: 'sentinels', run: named(runSentinels) },
    { name: 'ckquorum', run: named(withPrimary((w) => writeSimple(w, 'OK A majority can be reached'))) },
    { name: 'myid', run: runMyId },
    ...UNSUPPORTED.map(unsupported),
    helpSubcommand('sentinel', [
      'GET-MASTER-ADDR-BY-NAME <name>',
      '    Return the host and port of the node that clients should use.',
      'MASTER <name> | MASTERS',
      '    Describe that node.',
      'REPLICAS <name>',
      '    Always replies with an empty list, because no node is read-only.',
      'SENTINELS <name>',
      "    List the other nodes' Sentinel listeners.",
      'CKQUORUM <name>',
      '    Check that this node reaches a majority.',
      'MYID',
      "    Return this node's ID.",
    ]),
  ],
};
