/**
 * The cluster topology for CLUSTER replies. It lists only the nodes that have a `moved` listener, each as the master of
 * the slots that it leads. The topology is rebuilt for each reply from this node's current view.
 *
 * A node that leads no shard is listed as a replica. Some clients forget every address that CLUSTER SLOTS doesn't name,
 * and would have nobody to ask once the only leader is down. A node that leads a shard is never listed as a replica of
 * another, because clients keep one role for each address, and would leave it out of FLUSHALL and SCAN.
 *
 * Slots belong to no node while their leader has no such listener.
 */
import { hex32, type GroupId, type NodeId, type SlotRange } from '../../../../foundation/base/index.js';
import { splitAddress } from '../../../../foundation/settings/index.js';
import type { ClusterDirectory } from '../../../../foundation/topology/index.js';
import type { NodeHealth } from '../discovery/node-health.js';
import { respAddressOf } from '../listener-routing.js';

export interface ListedNode {
  /** 40 hex digits that never change. */
  readonly id: string;
  readonly isSelf: boolean;
  /** Whether this node has a working link to it. */
  readonly isReached: boolean;
  readonly host: string;
  readonly port: number;
  /** The peer port, which Redis calls the cluster bus port. */
  readonly busPort: number;
  /** The highest term in which the node leads a shard, or 0 if it leads none. */
  readonly epoch: number;
  /** Sorted by slot, with adjacent ranges merged. */
  readonly ranges: readonly SlotRange[];
  /** If it is listed as a replica, the leader of its first shard. */
  readonly leader: ListedNode | null;
}

export interface OwnedRange extends SlotRange {
  readonly node: ListedNode;
  /** The voters of these slots that lead no shard, except those that are known to be down. */
  readonly replicas: readonly ListedNode[];
}

export interface ClusterTopology {
  /** Sorted by node ID. Includes nodes that lead no shard. */
  readonly nodes: readonly ListedNode[];
  /** All ranges, sorted by slot. */
  readonly ranges: readonly OwnedRange[];
  /** The number of slots that belong to a shard. */
  readonly slotsAssigned: number;
  /** The number of slots that one of the listed nodes leads. */
  readonly slotsOk: number;
}

/** Slots whose leader is unknown are listed on `fallbackNode`, or on no node if that is 0. */
export function clusterTopologyOf(
  directory: ClusterDirectory,
  health: Pick<NodeHealth, 'reaches' | 'isMajority'>,
  fallbackNode: NodeId,
): ClusterTopology {
  const map = directory.map();
  const nodes = new Map<
    NodeId,
    ListedNode & { ranges: SlotRange[]; epoch: number; leader: ListedNode | null }
  >();
  for (const { id, addresses, state } of [...map.nodes].sort((a, b) => a.id - b.id)) {
    const address = state === 'removed' ? null : respAddressOf(directory, id, 'moved');
    if (address === null) continue;
    nodes.set(id, {
      id: clusterNodeId(directory.clusterId(), id),
      isSelf: id === directory.nodeId,
      isReached: id === directory.nodeId || health.reaches(id),
      ...address,
      busPort: splitAddress(addresses.peer).port,
      epoch: 0,
      ranges: [],
      leader: null,
    });
  }
  const ranges: OwnedRange[] = [];
  let slotsAssigned = 0;
  let slotsOk = 0;
  const leaderOf = (shard: GroupId) => nodes.get(directory.leaderOf(shard) || fallbackNode);
  const leaders = new Set(map.shards.map(({ id }) => leaderOf(id)));
  // A node that is cut off can't tell which nodes are down, and its clients need the others' addresses most.
  const isCutOff = !health.isMajority((id) => id === directory.nodeId || health.reaches(id));
  for (const shard of [...map.shards].sort((a, b) => a.firstSlot - b.firstSlot)) {
    const slots = shard.lastSlot - shard.firstSlot + 1;
    slotsAssigned += slots;
    const node = leaderOf(shard.id);
    if (node === undefined) continue;
    slotsOk += slots;
    node.epoch = Math.max(node.epoch, directory.leaderTermOf(shard.id));
    const followers = shard.replicas
      .toSorted((a, b) => a.node - b.node)
      .flatMap((replica) => nodes.get(replica.node) ?? [])
      .filter((follower) => !leaders.has(follower));
    for (const follower of followers) follower.leader ??= node;
    const replicas = followers.filter(({ isReached }) => isReached || isCutOff);
    const { firstSlot, lastSlot } = shard;
    append(node.ranges, { firstSlot, lastSlot }, () => true);
    append(
      ranges,
      { firstSlot, lastSlot, node, replicas },
      (last) => idsOf(last) === idsOf({ node, replicas }),
    );
  }
  return { nodes: [...nodes.values()], ranges, slotsAssigned, slotsOk };
}

/** Adds a range, or extends the last one if it is adjacent and `isAlike`. */
function append<T extends SlotRange>(ranges: T[], range: T, isAlike: (last: T) => boolean): void {
  const last = ranges.at(-1);
  if (last === undefined || last.lastSlot + 1 !== range.firstSlot || !isAlike(last)) ranges.push(range);
  else ranges[ranges.length - 1] = { ...range, firstSlot: last.firstSlot };
}

function idsOf({ node, replicas }: Pick<OwnedRange, 'node' | 'replicas'>): string {
  return [node, ...replicas].map(({ id }) => id).join();
}

/** The number of 32-bit hashes in the first part of a node's ID. */
const ID_HASHES = 4;

/**
 * Returns the 40-digit hex ID by which Redis clients know a node. The last eight digits are `nodeId`, so the result is
 * unique in the cluster. The rest is a hash of the cluster ID and the node ID, which distinguishes clusters.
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
