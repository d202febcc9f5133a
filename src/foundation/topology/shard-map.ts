/**
 * The shard map: the cluster's nodes, which shard owns each slot, and which nodes have each shard's replicas. Each
 * version is an immutable object that is replaced as a whole by the next.
 *
 * Invariants: node ids and shard ids are unique, slot ranges don't overlap, replica ids are unique within a shard, and
 * every replica's node is in the map. Slots may have no owner while a cluster is being created.
 */
import {
  assert,
  hasSlots,
  isSlotRange,
  NO_PLACEMENTS,
  SLOT_COUNT,
  type GroupId,
  type KeyPlacements,
  type MapVersion,
  type NodeAddresses,
  type NodeId,
  type ReplicaId,
  type Slot,
  type SlotRange,
} from '../base/index.js';

export type NodeState = 'joining' | 'up' | 'draining' | 'removed';

export interface NodeEntry {
  readonly id: NodeId;
  readonly addresses: NodeAddresses;
  /** Randomly generated once per data directory. */
  readonly instanceId: string;
  readonly state: NodeState;
}

export interface ReplicaEntry {
  readonly id: ReplicaId;
  readonly node: NodeId;
}

export interface ShardEntry extends SlotRange {
  readonly id: GroupId;
  /** The map version since which the shard has owned its current keys (`Ownership.epoch`). Defaults to 0. */
  readonly epoch?: MapVersion;
  /** The preferred leader comes first. */
  readonly replicas: readonly ReplicaEntry[];
}

const NO_SHARD = 0xffff;

export class ShardMap {
  /** The shards that have slots, in slot order. */
  readonly shards: readonly ShardEntry[];
  /** Index into `shards` for each slot. */
  private readonly bySlot = new Uint16Array(SLOT_COUNT).fill(NO_SHARD);
  private readonly nodesById = new Map<NodeId, NodeEntry>();
  private readonly shardsById = new Map<GroupId, ShardEntry>();

  /** Throws `RangeError` if the arguments violate the invariants above. */
  constructor(
    /** The map's version, which never decreases. It is 0 for the empty map of a node that has no map yet. */
    readonly version: MapVersion,
    readonly nodes: readonly NodeEntry[],
    /** All shards, including those without slots: the target of a split, and merged shards that aren't retired yet. */
    readonly allShards: readonly ShardEntry[],
    /** Maps each key to its slot. */
    readonly placements: KeyPlacements = NO_PLACEMENTS,
    /** The latest map version that moved any key to another shard or slot. */
    readonly routingVersion: MapVersion = 0,
    /** How many times the routing has changed in total. */
    readonly routingChanges = 0,
    /** How many of the `routingChanges` changed `placements`. A placement keeps a prefix or a database in one shard. */
    readonly placementChanges = 0,
  ) {
    for (const node of nodes) {
      rejectIf(this.nodesById.has(node.id), `node ${node.id} is listed twice`);
      this.nodesById.set(node.id, node);
    }
    this.shards = allShards.filter(hasSlots).sort((a, b) => a.firstSlot - b.firstSlot);
    for (const [index, shard] of this.shards.entries()) this.addShard(index, shard);
    for (const shard of allShards) if (!hasSlots(shard)) this.addShard(NO_SHARD, shard);
  }

  /** The id of the shard that owns the slot, or -1. */
  shardIdOfSlot(slot: Slot): number {
    return this.shards[this.bySlot[slot] as number]?.id ?? -1;
  }

  /** Returns the shard with this id, even if it has no slots, or null. */
  shard(id: GroupId): ShardEntry | null {
    return this.shardsById.get(id) ?? null;
  }

  node(id: NodeId): NodeEntry | null {
    return this.nodesById.get(id) ?? null;
  }

  private addShard(index: number, shard: ShardEntry): void {
    const { id, firstSlot, lastSlot } = shard;
    rejectIf(this.shardsById.has(id), `shard ${id} is listed twice`);
    rejectIf(!isSlotRange(shard), `shard ${id} has slots ${firstSlot} to ${lastSlot}`);
    if (hasSlots(shard)) {
      // Shards are added in slot order, so any overlap includes the first slot.
      rejectIf(this.bySlot[firstSlot] !== NO_SHARD, `slot ${firstSlot} belongs to two shards`);
      this.bySlot.fill(index, firstSlot, lastSlot + 1);
    }
    const replicaIds = new Set<ReplicaId>();
    for (const replica of shard.replicas) {
      rejectIf(replicaIds.has(replica.id), `shard ${id} lists replica ${replica.id} twice`);
      rejectIf(
        !this.nodesById.has(replica.node),
        `shard ${id} has a replica on unknown node ${replica.node}`,
      );
      replicaIds.add(replica.id);
    }
    this.shardsById.set(id, shard);
  }
}

export const EMPTY_SHARD_MAP = new ShardMap(0, [], []);

/**
 * Divides all slots into `shardCount` contiguous ranges for a new cluster's shards. Their sizes differ by at most one.
 */
export function slotRanges(shardCount: number): SlotRange[] {
  assert(
    Number.isInteger(shardCount) && shardCount >= 1 && shardCount <= SLOT_COUNT,
    `shard count ${shardCount} is not within 1..${SLOT_COUNT}`,
  );
  const ranges: SlotRange[] = [];
  for (let i = 0; i < shardCount; i++) {
    ranges.push({
      firstSlot: Math.floor((i * SLOT_COUNT) / shardCount),
      lastSlot: Math.floor(((i + 1) * SLOT_COUNT) / shardCount) - 1,
    });
  }
  return ranges;
}

function rejectIf(condition: boolean, what: string): void {
  if (condition) throw new RangeError(`shard map: ${what}`);
}
