/** What the coordinator uses of its node: the meta group, orders to other nodes, and the health of nodes. */
import { type ErrorReason, type GroupId, type MonoMs, type NodeId, type WallMs } from '../base/index.js';
import type { MetaState, MetaShard } from '../meta/index.js';
import type { ControlFailure, Logger, OrderRequest, OrderResponse } from '../ports/index.js';

export interface Refusal {
  readonly code: ErrorReason;
  readonly message: string;
}

/** The cluster's settings that the coordinator follows. */
export interface CoordinatorSettings {
  /** Moves that a node takes part in at the same time. */
  readonly movesPerNodeMax: number;
  /** How long writes may wait for a leader transfer. */
  readonly pauseMsMax: number;
  /** Nodes are rebalanced without a request. */
  readonly isRebalancing: boolean;
  /** A node may be down for this long before its replicas are rebuilt elsewhere; Infinity: they never are. */
  readonly repairAfterMs: number;
  /** How fast a hand-over copies keys for the first time. */
  readonly copyBytesPerSecondMax: number;
  /** How long a merged shard is kept. */
  readonly retireAfterMs: number;
}

/** The memory for the open hand-over's copy (docs/decisions/0115-changing-shards.md). */
export interface CopyMemory {
  /** Why the copy can't fit; null if it can, or that isn't known yet. */
  whyNoRoom(): string | null;
  /** Whether the targets have memory for more, after this much was read in the present attempt. */
  hasRoom(keys: number, bytes: number): boolean;
}

export interface ShardSettings {
  /** Changes only when the settings do. */
  readonly key: string;
  readonly commands: readonly Uint8Array[];
}

export interface CoordinatorPorts {
  /** The state of the meta group; null while this node does not coordinate. */
  state(): MetaState | null;
  settings(): CoordinatorSettings;
  /**
   * Proposes a command to the meta group. `done` is called once it is applied or refused. `planId`: the plan that the command
   * was about.
   */
  propose(command: Uint8Array, done: (refusal: Refusal | null, planId: number) => void): void;
  /** Sends an order to a node; 0: to the leader of the group. */
  order(
    node: NodeId,
    order: Omit<OrderRequest, 'clusterId' | 'coordinatorTerm'>,
    done: (failure: ControlFailure | null, response: OrderResponse | null) => void,
  ): void;
  isAlive(node: NodeId): boolean;
  /** Whether `witness` says that it hears the node. */
  hears(witness: NodeId, node: NodeId): boolean;
  /** The node that leads the group; 0 when it is not known. */
  leaderOf(group: GroupId): NodeId;
  /** Runs a command at the leader of a shard. `done` gets its result, which may be a failure, within `waitMs` or a few seconds. */
  askShard(shard: GroupId, command: Uint8Array, done: (result: Uint8Array) => void, waitMs?: number): void;
  /** The cluster's settings that a shard's log must have. */
  settingsOfShard(state: MetaState, shard: MetaShard): ShardSettings;
  readonly copyMemory: CopyMemory;
  wallMs(): WallMs;
  monoMs(): MonoMs;
  /** `run` is not called if the node stops first. */
  after(delayMs: number, run: () => void): void;
  /** An answer came: the next poll should be soon. */
  wake(): void;
  readonly logger: Logger;
}
