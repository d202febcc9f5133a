/** What a replica and its parts need of the node that they run on. */
import type { Fatal, GroupId, MonoMs, NodeId, ReplicaId, WallMs } from '../base/index.js';
import type { Clock, ReplicaObserver } from '../ports/index.js';
import type { Message } from '../raft/index.js';
import type { CheckpointStore, LogStore } from '../storage/index.js';
import type { GroupMetrics } from './group-metrics.js';
import type { Machine } from './machine.js';
import type { SnapshotTraffic } from './snapshots/snapshot-traffic.js';
import type { CommandStages } from './writes/command-stages.js';

export interface HostServices {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly store: LogStore;
  readonly checkpoints: CheckpointStore;
  readonly metrics: GroupMetrics;
  /** The limits that all snapshot streams of the node share. */
  readonly snapshotTraffic: SnapshotTraffic;
  readonly largeRequestSlot: LargeRequestSlot;
  readonly observer: ReplicaObserver | null;
  /** Null on a node without tracing. */
  readonly stages: CommandStages | null;
  readonly fatal: Fatal;
  /** The process is about to exit. A state machine throws after `fatal` if its cold tier can't be read; that is no bug. */
  readonly isExiting?: boolean;
  /** This node's wall clock, or the median of the peers' clocks when this one is ahead of it. */
  trustedWallMs(): WallMs;
  /** Gives the wall clock that most nodes go by, from this node's own one (`ClockOffsets` in host/). */
  readonly clockOffsets: { clusterWallMs(ownWallMs: WallMs, monoMs: MonoMs): WallMs };
  /** Adds a message to the frame that leaves for the node of its receiver in this turn. */
  send(group: GroupId, message: Message): void;
  /** Calls `run` once everything that the open write batch holds now is durable. */
  whenDurable(run: () => void): void;
  /** The node on which a replica lives; 0 when that is not known. */
  nodeOf(group: GroupId, replica: ReplicaId): NodeId;
  /** Whether nothing is heard of a node. When it is heard again, the groups that quiesced without it are woken. */
  isNodeDown(node: NodeId): boolean;
  /** The node that answers read rounds first; 0 while they are to go to all voters. */
  readonly nearestNode: NodeId;
  /** Whether some node of the cluster is being restarted. Work that can wait is put off meanwhile. */
  readonly isNodeRestarting: boolean;
  /** Whether other checkpoints wait for the one that is being written. */
  readonly hasWaitingCheckpoints: boolean;
  /**
   * Calls `start` when a checkpoint may be written: a node writes one at a time. `start` must call `done` at
   * the end.
   */
  queueCheckpoint(start: (done: () => void) => void): void;
  /** Sends a frame on the bulk channel; false when the link is full or down. */
  sendBulk(node: NodeId, frame: Uint8Array): boolean;
  /** A number for a snapshot transfer, unique since the start of this process. */
  nextTransferId(): number;
}

const LARGE_BYTES = 8 * 1024 * 1024;

/**
 * Bounds the memory of a node's paused requests. Every shard may have one, and each may allocate up to its budget. So only
 * one at a time may continue once it has allocated much, and the others wait for it to finish.
 */
export class LargeRequestSlot {
  private holder: Machine | null = null;

  /** Whether the paused request of this state machine may continue now. */
  mayContinue(machine: Machine): boolean {
    if (!isLarge(machine)) return true;
    if (this.holder === null || !isLarge(this.holder)) this.holder = machine;
    return this.holder === machine;
  }

  /** The replica of this state machine has stopped. */
  release(machine: Machine): void {
    if (this.holder === machine) this.holder = null;
  }
}

function isLarge(machine: Machine): boolean {
  return (machine.requestMemoryBytes ?? 0) >= LARGE_BYTES;
}
