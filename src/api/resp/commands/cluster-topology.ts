/**
 * The cluster as the replies to CLUSTER describe it: the nodes that have a listener of the same kind as the client's, each
 * as the master of the slots that it leads. It is made anew for each reply, from what this node knows at that moment.
 *
 * Slots belong to no node while their leader is unknown or has no such listener.
 */
import { type NodeId, type SlotRange } from '../../../base/index.js';
import { splitAddress, type RespRouting } from '../../../settings/index.js';
import type { ClusterDirectory } from '../../../gateway/index.js';
import { respAddressOf } from '../listener-routing.js';

export interface ListedNode {
  readonly nodeId: NodeId;
  /** 40 hex digits that never change. */
  readonly id: string;
  readonly isSelf: boolean;
  readonly host: string;
  readonly port: number;
  /** The port for other nodes, which Redis calls the cluster bus. */
  readonly busPort: number;
  /** The highest term in which the node leads a shard; 0 when it leads none. */
  readonly epoch: number;
  /** In the order of slots; adjacent ranges are merged. */
  readonly ranges: readonly SlotRange[];
}

export interface OwnedRange extends SlotRange {
  readonly node: ListedNode;
}

export interface ClusterTopology {
  /** In the order of node ids, with the nodes that lead nothing. */
  readonly nodes: readonly ListedNode[];
  /** All ranges in the order of slots. */
  readonly ranges: readonly OwnedRange[];
  /** Slots that some shard owns. */
  readonly slotsAssigned: number;
  /** Slots that one of the nodes leads. */
  readonly slotsOk: number;
}

export function clusterTopologyOf(directory: ClusterDirectory, routing: RespRouting): ClusterTopology {
  const map = directory.map();
  const nodes = new Map<NodeId, ListedNode & { ranges: SlotRange[]; epoch: number }>();
  for (const { id, addresses, state } of [...map.nodes].sort((a, b) => a.id - b.id)) {
    const address = state === 'removed' ? null : respAddressOf(directory, id, routing);
    if (address === null) continue;
    nodes.set(id, {
      nodeId: id,
      id: clusterNodeId(directory.clusterId(), id),
      isSelf: id === directory.nodeId,
      ...address,
      busPort: splitAddress(addresses.peer).port,
      epoch: 0,
      ranges: [],
    });
  }
  const ranges: OwnedRange[] = [];
  let slotsAssigned = 0;
  let slotsOk = 0;
  for (const shard of [...map.shards].sort((a, b) => a.firstSlot - b.firstSlot)) {
    const slots = shard.lastSlot - shard.firstSlot + 1;
    slotsAssigned += slots;
    const node = nodes.get(directory.leaderOf(shard.id));
    if (node === undefined) continue;
    slotsOk += slots;
    node.epoch = Math.max(node.epoch, directory.leaderTermOf(shard.id));
    const last = ranges.at(-1);
    const joins = last?.node === node && last.lastSlot + 1 === shard.firstSlot;
    const firstSlot = joins ? last.firstSlot : shard.firstSlot;
    if (joins) {
      ranges.pop();
      node.ranges.pop();
    }
    ranges.push({ firstSlot, lastSlot: shard.lastSlot, node });
    node.ranges.push({ firstSlot, lastSlot: shard.lastSlot });
  }
  return { nodes: [...nodes.values()], ranges, slotsAssigned, slotsOk };
}

/** Hashes of 32 bits that make up the first part of a node's id. */
const ID_HASHES = 4;

/**
 * The id of a node for Redis' clients: 40 hex digits. The last eight are the node id, so that the nodes of a cluster have
 * different ids; the others are a hash of the cluster id, so that clusters have, too.
 */
export function clusterNodeId(clusterId: string, nodeId: NodeId): string {
  let id = '';
  for (let i = 1; i <= ID_HASHES; i++) {
    let h = Math.imul(0x9e3779b1, i) ^ nodeId;
    for (let at = 0; at < clusterId.length; at++) {
      h = Math.imul(h ^ clusterId.charCodeAt(at), 0x01000193);
      h ^= h >>> 15;
    }
    h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
    h ^= h >>> 13;
    id += hex32(h);
  }
  return id + hex32(nodeId);
}

function hex32(value: number): string {
  return (value >>> 0).toString(16).padStart(8, '0');
}
