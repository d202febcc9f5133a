/** What the coordinator needs from its node: the meta group, a way to send orders, and the nodes' health. */
import {
  type ErrorReason,
  type GroupId,
  type LinkedKeys,
  type MonoMs,
  type NodeId,
  type WallMs,
} from '../../foundation/base/index.js';
import type { MetaState, MetaShard, WantedSlotMigration } from '../meta/index.js';
import type {
  ControlFailure,
  Logger,
  OrderRequest,
  OrderResponse,
  SlotUsageResponse,
} from '../../foundation/ports/index.js';

export interface Rejection {
  readonly code: ErrorReason;
  readonly message: string;
}

/** The cluster settings and limits that the coordinator uses. */
export interface CoordinatorSettings {
  /** Maximum number of concurrent moves per node. */
  readonly movesPerNodeMax: number;
  /** How long a leadership transfer may pause writes. */
  readonly pauseMsMax: number;
  /** Nodes are rebalanced automatically. */
  readonly isRebalancing: boolean;
  /** How long a node may be down before its replicas are rebuilt elsewhere. Infinity means never. */
  readonly repairAfterMs: number;
  /** The speed limit for the initial copy of a slot migration. */
  readonly copyBytesPerSecondMax: number;
  /** How long a merged shard is kept. */
  readonly retireAfterMs: number;
}

/** Memory accounting for the active slot migration's copy (docs/design/moving-keys.md#memory). */
export interface CopyMemory {
  /**
   * Asks a shard's leader how its keys are distributed. `done` gets null if there is no response, or if the nodes haven't
   * reported their memory yet.
   */
  askUsage(shard: GroupId, done: (usage: SlotUsageResponse | null) => void): void;
  /** Whether a slice with this fraction of the source's data fits. */
  fits(wanted: WantedSlotMigration, ratio: number, mayEvict: boolean): boolean;
  /** The source's size according to its last report, or 0 if there is no single source. */
  sourceBytes(): number;
  /** Why the copy can't fit. Null if it fits or that isn't known yet. */
  whyOutOfMemory(): string | null;
  /**
   * Whether the receiving shards have memory for more keys. `keys` and `bytes` are the amounts that the current attempt
   * at the copy has read so far.
   */
  hasRoom(keys: number, bytes: number): boolean;
}

export interface ShardSettings {
  /** Changes only when the settings do. */
  readonly key: string;
  readonly commands: readonly Uint8Array[];
}

export interface CoordinatorPorts {
  /** The meta group's state, or null if this node isn't the coordinator. */
  state(): MetaState | null;
  settings(): CoordinatorSettings;
  /**
   * Proposes a command to the meta group. `done` is called once it is applied or rejected. `planId` is the plan that
   * the command affected.
   */
  propose(command: Uint8Array, done: (rejection: Rejection | null, planId: number) => void): void;
  /** Sends an order to a node, or to the group's leader if `node` is 0. */
  order(
    node: NodeId,
    order: Omit<OrderRequest, 'clusterId' | 'coordinatorTerm'>,
    done: (failure: ControlFailure | null, response: OrderResponse | null) => void,
  ): void;
  isAlive(node: NodeId): boolean;
  /** Whether `witness` reports that it can reach the node. */
  canReach(witness: NodeId, node: NodeId): boolean;
  /** The node that leads the group, or 0 if it is unknown. */
  leaderOf(group: GroupId): NodeId;
  /**
   * Runs a command on a shard's leader. `done` gets its result, which may be a failure, within `waitMs` (a few seconds
   * by default).
   */
  askShard(shard: GroupId, command: Uint8Array, done: (result: Uint8Array) => void, waitMs?: number): void;
  /** Returns the commands that apply the current cluster settings to a shard through its log. */
  settingsOfShard(state: MetaState, shard: MetaShard): ShardSettings;
  readonly copyMemory: CopyMemory;
  wallMs(): WallMs;
  monoMs(): MonoMs;
  /** `run` is not called if the node stops first. */
  after(delayMs: number, run: () => void): void;
  /** Requests an early poll, because a response has arrived. */
  wake(): void;
  readonly logger: Logger;
}

/** Makes automatic placements on the coordinator (docs/design/moving-keys.md#automatic-placement). */
export interface KeyPlacer {
  /** Why the linked keys can't be placed, or null if they can. */
  whyNot(link: LinkedKeys): string | null;
  /** Starts to place the keys. The caller watches the shard map, and calls this again if nothing happens. */
  place(link: LinkedKeys): void;
}
