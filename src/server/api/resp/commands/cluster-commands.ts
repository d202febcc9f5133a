/**
 * CLUSTER, READONLY, READWRITE and ASKING, which Redis Cluster clients send. They work only on a `moved` listener,
 * because clients take any reply but an error to mean that the server is a cluster.
 */
import { SLOT_COUNT, type ByteWriter, type Slot } from '../../../../foundation/base/index.js';
import { CLUSTER_DISABLED, commandNamed } from '../../../../shard/kv/index.js';
import {
  NOT_AN_INTEGER,
  Outcome,
  parseInteger,
  quoted,
  textOf,
  writeArray,
  writeBulkText,
  writeInt,
  writeMap,
  writeSimple,
  writeVerbatim,
} from '../../../../shard/protocol/index.js';
import type { CommandContext, NodeCommand, Subcommand } from '../command-context.js';
import { SLOT_DOWN_TEXT } from '../listener-routing.js';
import { SlotsScan } from '../scans/multi-shard-scan.js';
import {
  clusterNodeId,
  clusterTopologyOf,
  type ClusterTopology,
  type ListedNode,
} from './cluster-topology.js';

const HELP = [
  'CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:',
  'COUNTKEYSINSLOT <slot>',
  '    Count the keys that a slot contains.',
  'INFO',
  "    Get the cluster's state, slot coverage and size.",
  'KEYSLOT <key>',
  '    Calculate which slot a key belongs to.',
  'MYID',
  '    Get the ID that identifies this node in the other CLUSTER replies.',
  'MYSHARDID',
  '    Get the ID of the master that this node is listed with, which may be its own.',
  'NODES',
  '    List the nodes and the slots that they lead, one node per line:',
  '    <id> <ip:port> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...',
  'REPLICAS <node-id>',
  '    List the nodes that are listed as replicas of a master, as NODES does.',
  'SLOTS',
  '    List each slot range with the addresses and IDs of the nodes that serve it.',
  'SHARDS',
  '    List the slot ranges, grouped by the nodes that serve them.',
  'HELP',
  '    Show this list of subcommands.',
];

/**
 * Clients fail commands on a slot that isn't listed, and some never ask again. So while a shard's leader is unknown, its
 * slots are listed on this node, which accepts their commands.
 */
function topologyOf(c: CommandContext, fallbackNode = c.server.directory.nodeId): ClusterTopology {
  return clusterTopologyOf(c.server.directory, c.server.health, fallbackNode);
}

/** The master of which CLUSTER NODES lists this node as a replica. Null if there is none, as on a `forward` listener. */
export function listedLeaderOf(c: CommandContext): ListedNode | null {
  if (c.routing.mode !== 'moved') return null;
  return topologyOf(c).nodes.find(({ isSelf }) => isSelf)?.leader ?? null;
}

function runSlots(c: CommandContext): void {
  c.keyspace.onTopologyRead();
  const { ranges } = topologyOf(c);
  const w = c.beginReply();
  writeArray(w, ranges.length);
  for (const { firstSlot, lastSlot, node, replicas } of ranges) {
    writeArray(w, 3 + replicas.length);
    writeInt(w, firstSlot);
    writeInt(w, lastSlot);
    for (const { host, port, id } of [node, ...replicas]) {
      writeArray(w, 4);
      writeBulkText(w, host);
      writeInt(w, port);
      writeBulkText(w, id);
      writeMap(w, c.client.version, 0);
    }
  }
  c.endReply(Outcome.ok);
}

function runShards(c: CommandContext): void {
  c.keyspace.onTopologyRead();
  const { nodes } = topologyOf(c);
  const w = c.beginReply();
  const leaders = nodes.filter(({ leader }) => leader === null);
  writeArray(w, leaders.length);
  for (const leader of leaders) {
    writeMap(w, c.client.version, 2);
    writeBulkText(w, 'slots');
    writeArray(w, 2 * leader.ranges.length);
    for (const { firstSlot, lastSlot } of leader.ranges) {
      writeInt(w, firstSlot);
      writeInt(w, lastSlot);
    }
    writeBulkText(w, 'nodes');
    const members = [leader, ...nodes.filter((node) => node.leader === leader)];
    writeArray(w, members.length);
    for (const node of members) {
      writeMap(w, c.client.version, 7);
      writeBulkText(w, 'id');
      writeBulkText(w, node.id);
      writeBulkText(w, 'port');
      writeInt(w, node.port);
      writeBulkText(w, 'ip');
      writeBulkText(w, node.host);
      writeBulkText(w, 'endpoint');
      writeBulkText(w, node.host);
      writeBulkText(w, 'role');
      writeBulkText(w, node === leader ? 'master' : 'replica');
      writeBulkText(w, 'replication-offset');
      writeInt(w, 0);
      writeBulkText(w, 'health');
      writeBulkText(w, hasFailed(node) ? 'fail' : 'online');
    }
  }
  c.endReply(Outcome.ok);
}

function runNodes(c: CommandContext): void {
  c.keyspace.onTopologyRead();
  const text = topologyOf(c)
    .nodes.map((node) => `${nodeLine(node)}\n`)
    .join('');
  writeVerbatim(c.beginReply(), c.client.version, text);
  c.endReply(Outcome.ok);
}

/** Clients stop using a failed master's slots, so a node counts as failed only once it has none. */
function hasFailed({ isReached, ranges }: ListedNode): boolean {
  return !isReached && ranges.length === 0;
}

function nodeLine(node: ListedNode): string {
  const role = node.leader === null ? 'master' : 'slave';
  const flags = node.isSelf ? `myself,${role}` : hasFailed(node) ? `${role},fail` : role;
  const link = node.isReached ? 'connected' : 'disconnected';
  const slots = node.ranges.map(({ firstSlot, lastSlot }) =>
    firstSlot === lastSlot ? ` ${firstSlot}` : ` ${firstSlot}-${lastSlot}`,
  );
  const address = `${node.host}:${node.port}@${node.busPort}`;
  return `${node.id} ${address} ${flags} ${node.leader?.id ?? '-'} 0 0 ${(node.leader ?? node).epoch} ${link}${slots.join('')}`;
}

function runInfo(c: CommandContext): void {
  const topology = topologyOf(c, 0);
  const { nodes, slotsAssigned, slotsOk } = topology;
  const rows: readonly (readonly [string, string | number])[] = [
    ['cluster_state', slotsOk === SLOT_COUNT ? 'ok' : 'fail'],
    ['cluster_slots_assigned', slotsAssigned],
    ['cluster_slots_ok', slotsOk],
    ['cluster_slots_pfail', 0],
    ['cluster_slots_fail', slotsAssigned - slotsOk],
    ['cluster_known_nodes', nodes.length],
    ['cluster_size', nodes.filter((node) => node.ranges.length > 0).length],
    ['cluster_current_epoch', nodes.reduce((epoch, node) => Math.max(epoch, node.epoch), 0)],
    ['cluster_my_epoch', nodes.find((node) => node.isSelf)?.epoch ?? 0],
    ['cluster_stats_messages_sent', 0],
    ['cluster_stats_messages_received', 0],
    ['total_cluster_links_buffer_limit_exceeded', 0],
  ];
  writeVerbatim(
    c.beginReply(),
    c.client.version,
    rows.map(([name, value]) => `${name}:${value}\r\n`).join(''),
  );
  c.endReply(Outcome.ok);
}

function runMyId(c: CommandContext): void {
  const { directory } = c.server;
  writeBulkText(c.beginReply(), clusterNodeId(directory.clusterId(), directory.nodeId));
  c.endReply(Outcome.ok);
}

function runMyShardId(c: CommandContext): void {
  const leader = listedLeaderOf(c);
  if (leader === null) return runMyId(c);
  writeBulkText(c.beginReply(), leader.id);
  c.endReply(Outcome.ok);
}

function runReplicas(c: CommandContext): void {
  const { nodes } = topologyOf(c);
  const leader = nodes.find(({ id }) => id === textOf(c.args, 2));
  if (leader === undefined) return c.replyErrorBytes(`ERR Unknown node ${quoted(c.args, 2)}`);
  if (leader.leader !== null) return c.replyError('ERR The specified node is not a master');
  const replicas = nodes.filter((node) => node.leader === leader);
  const w = c.beginReply();
  writeArray(w, replicas.length);
  for (const node of replicas) writeBulkText(w, nodeLine(node));
  c.endReply(Outcome.ok);
}

function runKeySlot(c: CommandContext): void {
  const { args } = c;
  writeInt(
    c.beginReply(),
    c.server.gateway.placements.slotOf(c.client.database, args.bytes, args.start(2), args.end(2)),
  );
  c.endReply(Outcome.ok);
}

function runCountKeysInSlot(c: CommandContext): void {
  const { args, server } = c;
  const slot = parseInteger(args.bytes, args.start(2), args.end(2));
  if (Number.isNaN(slot)) return c.replyError(NOT_AN_INTEGER);
  if (slot < 0 || slot >= SLOT_COUNT) return c.replyError('ERR Invalid slot');
  if (server.gateway.shards().length === 0) return c.replyError(SLOT_DOWN_TEXT);
  c.startScan(new SlotCountScan(slot));
}

/** Counts a slot's keys. The shard scans all of its keys, and returns those in the slot. */
class SlotCountScan extends SlotsScan {
  private count = 0;

  constructor(slot: Slot) {
    super([{ firstSlot: slot, lastSlot: slot }], 1, null);
  }

  get keptBytes(): number {
    return 0;
  }

  protected takeKey(): boolean {
    this.count++;
    return true;
  }

  protected writeReply(w: ByteWriter): void {
    writeInt(w, this.count);
  }

  protected drop(): void {
    this.count = 0;
  }
}

function runHelp(c: CommandContext): void {
  const w = c.beginReply();
  writeArray(w, HELP.length);
  for (const line of HELP) writeSimple(w, line);
  c.endReply(Outcome.ok);
}

const SERVED: readonly Subcommand[] = [
  { name: 'slots', run: runSlots },
  { name: 'shards', run: runShards },
  { name: 'nodes', run: runNodes },
  { name: 'info', run: runInfo },
  { name: 'myid', run: runMyId },
  { name: 'myshardid', run: runMyShardId },
  { name: 'replicas', run: runReplicas },
  { name: 'slaves', run: runReplicas },
  { name: 'keyslot', run: runKeySlot },
  { name: 'countkeysinslot', run: runCountKeysInSlot },
  { name: 'help', run: runHelp },
];

const CLUSTER = { since: '3.0.0' } as const;
const CLIENT_MODE = {
  ...CLUSTER,
  group: 'cluster',
  run: (c: CommandContext) => c.replyOk(),
} as const;

function runReadOnly(c: CommandContext, readOnly: boolean): void {
  c.client.readOnly = readOnly;
  c.replyOk();
}

export const CLUSTER_COMMANDS: readonly NodeCommand[] = [
  {
    ...CLUSTER,
    name: 'cluster',
    group: 'cluster',
    complexity: 'O(S) for S shards; COUNTKEYSINSLOT: O(N) for the N keys of the shard',
    summary: 'Get the cluster topology, and which node leads which slots',
    subcommands: SERVED,
  },
  {
    ...CLIENT_MODE,
    name: 'readonly',
    summary: 'Allow reads from the replicas on this node',
    run: (c) => runReadOnly(c, true),
  },
  {
    ...CLIENT_MODE,
    name: 'readwrite',
    summary: 'Redirect reads to shard leaders again',
    run: (c) => runReadOnly(c, false),
  },
  {
    ...CLIENT_MODE,
    name: 'asking',
    summary: 'Accepted, but has no effect, because Quorate never sends ASK redirects',
  },
];

const runDisabled = (c: CommandContext): void => c.replyError(CLUSTER_DISABLED);

/** A standalone Redis knows these commands and all their subcommands, and fails when it runs them. */
export const DISABLED_CLUSTER_COMMANDS: readonly NodeCommand[] = CLUSTER_COMMANDS.map(({ name }) => ({
  name,
  run: runDisabled,
  subcommands: commandNamed(name).subcommands.map(({ word }) => ({ name: word, run: runDisabled })),
}));
