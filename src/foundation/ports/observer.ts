import type {
  GroupId,
  KeyPlacements,
  LogIndex,
  MapVersion,
  NodeId,
  ReplicaId,
  Slot,
  Term,
} from '../base/index.js';

/** The shard map that a node uses for routing. */
export interface RoutingMap {
  readonly version: MapVersion;
  readonly placements: KeyPlacements;
  readonly shards: readonly {
    readonly id: GroupId;
    readonly firstSlot: Slot;
    /** Inclusive. */
    readonly lastSlot: Slot;
    readonly replicas: readonly { readonly id: ReplicaId; readonly node: NodeId }[];
  }[];
}

/**
 * Reports events inside a node and its replicas to the simulator's checkers. Production has no observer, and every call
 * site checks for null first, so it adds no overhead there.
 */
export interface ReplicaObserver {
  /** The replica's role has changed. */
  onRole(node: NodeId, group: GroupId, replica: ReplicaId, role: string, term: Term): void;
  /** These entries are about to be persisted. They overwrite the log from the first entry's index onward. */
  onAppend(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    entries: readonly { readonly index: LogIndex; readonly term: Term; readonly data: Uint8Array }[],
  ): void;
  onCommit(node: NodeId, group: GroupId, replica: ReplicaId, commit: LogIndex, term: Term): void;
  /**
   * An entry was applied, and `hash()` returns the resulting state hash. Only entries of kind 0 (normal entries) go to
   * the state machine. `machine` is that state machine, for checkers that inspect it.
   */
  onApply(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    entry: {
      readonly index: LogIndex;
      readonly term: Term;
      readonly kind: number;
      readonly data: Uint8Array;
    },
    hash: () => string,
    machine?: object,
  ): void;
  /** A snapshot at this index has replaced the state and the log. */
  onSnapshot(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    index: LogIndex,
    term: Term,
    hash: string,
  ): void;
  /** The state machine threw an exception. The node survives this, but it always indicates a bug. */
  onMachineFailure?(node: NodeId, group: GroupId, replica: ReplicaId, error: string): void;
  /** The node has started routing with this map. */
  onMap(node: NodeId, map: RoutingMap): void;
}
