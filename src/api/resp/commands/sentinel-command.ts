/**
 * The SENTINEL subcommands that clients use to find a server (docs/guides/sentinel.md). If this node can't name a
 * primary, each subcommand gives the reply that makes its clients try the next Sentinel.
 */
import type { ByteWriter, NodeId } from '../../../base/index.js';
import {
  Outcome,
  textOf,
  writeArray,
  writeBulkText,
  writeError,
  writeMap,
  writeNullArray,
  writeSimple,
} from '../../../protocol/index.js';
import { joinAddress } from '../../../settings/index.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../command-context.js';
import type { RankedNode } from '../discovery/node-health.js';
import { SERVICE_NAME } from '../discovery/sentinel.js';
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
type Role = 'master' | 'slave' | 'sentinel';

/** For a subcommand whose argument is the master name. */
function named(run: Run): Run {
  return (c) =>
    textOf(c.args, 2, SERVICE_NAME.length + 1) === SERVICE_NAME ? run(c) : c.replyError(UNKNOWN_NAME);
}

/** Replies once the primary has been found. Without `writeNone`, the lack of a primary is an error. */
function withPrimary(
  write: (w: ByteWriter, c: CommandContext, primary: RankedNode, nodes: readonly RankedNode[]) => void,
  writeNone?: (w: ByteWriter, c: CommandContext) => void,
): Run {
  return (c) => {
    const reply = c.replyOnceDone();
    c.server.sentinel.find((found) =>
      reply((w) => {
        const nodes = c.server.health.ranking();
        const primary = nodes.find(({ id }) => id === found);
        if (primary !== undefined) write(w, c, primary, nodes);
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

function writeNode(
  w: ByteWriter,
  c: CommandContext,
  node: RankedNode,
  role: Role,
  more: Record<string, string | number> = {},
): void {
  const runid = idOf(c, node.id);
  const fields = Object.entries({ name: runid, ip: node.host, port: node.port, runid, flags: role, ...more });
  writeMap(w, c.client.version, fields.length);
  for (const text of fields.flat()) writeBulkText(w, String(text));
}

function writePrimary(
  w: ByteWriter,
  c: CommandContext,
  primary: RankedNode,
  nodes: readonly RankedNode[],
): void {
  writeNode(w, c, primary, 'master', {
    name: SERVICE_NAME,
    'role-reported': 'master',
    'config-epoch': c.server.sentinel.epoch,
    'num-slaves': nodes.length - 1,
    'num-other-sentinels': nodes.length - 1,
    quorum: Math.floor(nodes.length / 2) + 1,
  });
}

const runAddress = withPrimary(
  (w, _c, { host, port }) => {
    writeArray(w, 2);
    writeBulkText(w, host);
    writeBulkText(w, String(port));
  },
  (w, c) => writeNullArray(w, c.client.version),
);

const runPrimaries = withPrimary(
  (w, c, primary, nodes) => {
    writeArray(w, 1);
    writePrimary(w, c, primary, nodes);
  },
  (w) => writeArray(w, 0),
);

const runReplicas = withPrimary(
  (w, c, primary, nodes) => {
    writeArray(w, nodes.length - 1);
    for (const node of nodes.filter((other) => other !== primary))
      writeNode(w, c, node, 'slave', {
        name: joinAddress(node.host, node.port),
        flags: node.seemsHealthy ? 'slave' : 's_down,slave,disconnected',
        'master-link-status': node.seemsHealthy ? 'ok' : 'err',
        'master-host': primary.host,
        'master-port': primary.port,
      });
  },
  (w) => writeArray(w, 0),
);

/** No node is marked as down, because node-redis would forget it, and might need it for the next failover. */
function runSentinels(c: CommandContext): void {
  const others = c.server.health.ranking().filter(({ id }) => id !== c.server.directory.nodeId);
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
    'Find a healthy node, as a client of Redis Sentinel does. Subcommands that reconfigure Sentinel return an error',
  subcommands: [
    { name: 'get-master-addr-by-name', run: named(runAddress) },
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
      '    List the remaining nodes.',
      'SENTINELS <name>',
      '    List all nodes but this one.',
      'CKQUORUM <name>',
      '    Check that this node reaches a majority.',
      'MYID',
      "    Return this node's ID.",
    ]),
  ],
};
