/** The services that a replica and its components need from the node that hosts them. */
import type {
  Fatal,
  GroupId,
  LargeBuffers,
  MemoryPressure,
  NodeId,
  ReplicaId,
} from '../../foundation/base/index.js';
import type { Clock, ReplicaObserver } from '../../foundation/ports/index.js';
import type { Message } from '../raft/index.js';
import type { CheckpointStore, LogStore } from '../storage/index.js';
import type { GroupMetrics } from './group-metrics.js';
import type { LargeRequestSlot } from './large-request-slot.js';
import type { SnapshotTraffic } from './snapshots/snapshot-traffic.js';
import type { ClusterTime } from './log-clock.js';
import type { CommandStages } from './writes/command-stages.js';

export interface HostServices {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly tickMs: number;
  /** Whether the cluster setting `reads` is `lease`, as this node last saw it. It can change at any time. */
  readonly usesLeases: boolean;
  readonly store: LogStore;
  readonly checkpoints: CheckpointStore;
  readonly metrics: GroupMetrics;
  /** The rate limits shared by all snapshot streams on the node. */
  readonly snapshotTraffic: SnapshotTraffic;
  readonly largeRequestSlot: LargeRequestSlot;
  readonly largeBuffers: LargeBuffers;
  readonly observer: ReplicaObserver | null;
  /** Records tracing spans for sampled commands. Null if tracing is disabled. */
  readonly stages: CommandStages | null;
  readonly fatal: Fatal;
  /**
   * True if the process is about to exit. A state machine that can't read its items from disk calls `fatal` and then
   * throws. The replica uses this flag to tell such an exception from a bug in the state machine.
   */
  readonly isExiting?: boolean;
  readonly clusterClock: ClusterTime;
  /** Calls `run` after this time, unless the node has stopped. */
  after(ms: number, run: () => void): void;
  /** Adds a message to the frame that is sent to the recipient's node in this turn of the event loop. */
  send(group: GroupId, message: Message): void;
  /** Calls `run` once everything that is currently in the node's next log write is durable. */
  whenDurable(run: () => void): void;
  /** Returns the node that hosts a replica, or 0 if it is unknown. */
  nodeOf(group: GroupId, replica: ReplicaId): NodeId;
  /**
   * Whether a node has stopped responding. An idle group may stop its heartbeats (quiesce) without waiting for such a
   * node, and is woken when the node comes back.
   */
  isNodeDown(node: NodeId): boolean;
  /** The nodes that are near their memory limits according to their last frames, and possibly this node. */
  readonly memoryPressures: ReadonlyMap<NodeId, MemoryPressure>;
  /**
   * In a read round, a leader confirms that it still leads before it answers reads. Returns the node that
   * acknowledges this group's rounds fastest, or 0 if they should go to all voters.
   */
  nearestNodeOf(group: GroupId): NodeId;
  /** Calls `run` within about a millisecond, which is how long reads wait for others to share their round. */
  afterReadWait(run: () => void): void;
  /** The node's `memory.max`, or 0 without a limit, and the total charge of its shards. */
  readonly nodeMemory?: { readonly limitBytes: number; usedBytes(): number };
  /** Whether any node in the cluster is restarting. Non-urgent work is postponed during a restart. */
  readonly isNodeRestarting: boolean;
  /** Whether this node is loading its data. It then starts a checkpoint only if something needs one. */
  readonly postponesCheckpoints: boolean;
  /** Whether other checkpoints are queued behind the one that is being written. */
  readonly hasWaitingCheckpoints: boolean;
  /**
   * Queues a checkpoint, because a node writes only one at a time. `start` is called when it is this checkpoint's turn,
   * and must call `done` when it finishes.
   */
  queueCheckpoint(start: (done: () => void) => void): void;
  /** Sends a frame on the bulk channel. Returns false if the link is full or down. */
  sendBulk(node: NodeId, frame: Uint8Array): boolean;
  /** Returns a snapshot transfer id that is unique within this process. */
  nextTransferId(): number;
}
