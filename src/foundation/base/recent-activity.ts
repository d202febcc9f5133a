/** What a node's status tells `quorate doctor` about the recent past (docs/design/cluster.md#health). */
import type { GroupId, NodeId } from './ids.js';

/** A log write that takes longer than this is slow. It is a bound of `LATENCY_BUCKETS_SECONDS`. */
export const SLOW_LOG_WRITE_MS = 100;
/** The period that `LinkReport.interruptions` covers. */
export const INTERRUPTIONS_WINDOW_MS = 30_000;
/** A frame that is delayed by this much more than the previous one counts as an interruption of its link. */
export const LATE_FRAME_MS = 150;
/** A period of failing commands ends after this long without an error, so that two failovers don't add up. */
export const FAILURE_GAP_MS_MAX = 10_000;

/** A command that has waited this long or until its deadline, while none of its client's earlier commands finished, is hanging. */
export const HANGING_MS = 500;

export interface RecentCounts {
  // In the last minute.
  readonly evictedKeys: number;
  readonly logWrites: number;
  readonly slowLogWrites: number;
  /** Those that could not be written or loaded. */
  readonly failedCheckpoints: number;
  /** Those that were rejected because of a limit on connections, open files or memory. */
  readonly rejectedConnections: number;
  /** The periods of the CPU quota in which the process ran, and those in which it used up the quota. */
  readonly cpuPeriods: number;
  readonly throttledCpuPeriods: number;
  // In the last hour, because these are signs of damage that may not show again soon.
  readonly corruptRecords: number;
  readonly fencedReplicas: number;
  readonly lostAuditLines: number;
}

/** What a node has seen of the Raft frames from another node. */
export interface LinkReport {
  readonly node: NodeId;
  /**
   * The shortest delay of a frame in the last 5 to 10 seconds, or null if none arrived. It includes the difference
   * between the two clocks, which cancels out in the sum of both directions.
   */
  readonly delayMs: number | null;
  /** How often frames were held up, or the connection broke although the node kept running. At most 99. */
  readonly interruptions: number;
  /** According to the last frame. */
  readonly isLowOnDisk: boolean;
}

/** An error that a node keeps returning through no fault of its clients. */
export interface CommandFailure {
  /** The fixed start of the Redis error, without details. */
  readonly error: string;
  /** How many commands got it since the last pause longer than `FAILURE_GAP_MS_MAX`. */
  readonly count: number;
  /** The time from the first to the last of them, and since the last. */
  readonly forMs: number;
  readonly agoMs: number;
}

/** Commands are hanging on a node. */
export interface HangReport {
  /** For how long there has always been such a command. */
  readonly forMs: number;
  /** The shards that the latest ones waited for, and those among them that are busy with a long request. */
  readonly shards: readonly GroupId[];
  readonly busyShards: readonly GroupId[];
}

/** CLIENT PAUSE is holding back commands. */
export interface PauseReport {
  readonly forMs: number;
  readonly leftMs: number;
}
