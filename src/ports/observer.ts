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

/** The shard map by which a node routes. */
export interface RoutingMap {
  readonly version: MapVersion;
  readonly placements: KeyPlacements;
  readonly shards: readonly {
    readonly id: GroupId;
    readonly firstSlot: Slot;
    /** Included. */
    readonly lastSlot: Slot;
    readonly replicas: readonly { readonly id: ReplicaId; readonly node: NodeId }[];
  }[];
}

/**
 * Events inside a node and its replicas, for the simulator's checkers. There is no observer in production, and
 * every call site checks for null, so that it costs nothing there.
 */
export interface ReplicaObserver {
  /** The replica's role has changed. */
  onRole(node: NodeId, group: GroupId, replica: ReplicaId, role: string, term: Term): void;
  /** These entries will be persisted. They replace all entries from the first one's index on. */
  onAppend(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    entries: readonly { readonly index: LogIndex; readonly term: Term; readonly data: Uint8Array }[],
  ): void;
  onCommit(node: NodeId, group: GroupId, replica: ReplicaId, commit: LogIndex, term: Term): void;
  /**
   * An entry was applied; `hash()` returns the hash of the state after it. Entries of kind 0 went to the state
   * machine, which is passed for checks that look into it.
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
  /** A snapshot at this index has replaced state and log. */
  onSnapshot(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    index: LogIndex,
    term: Term,
    hash: string,
  ): void;
  /** The state machine threw. The node survives that, but it is always a bug. */
  onMachineFailure?(node: NodeId, group: GroupId, replica: ReplicaId, error: string): void;
  /** The node routes by this map now. */
  onMap(node: NodeId, map: RoutingMap): void;
}
