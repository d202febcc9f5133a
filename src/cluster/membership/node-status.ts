/** What a node reports about itself and its replicas. */
import type { GroupId, LoadProgress, NodeId, Ownership } from '../../foundation/base/index.js';
import type { HaltReport } from '../coordinator/index.js';
import type { StreamStatus } from '../../replication/group/index.js';
import type { ReceiveStatus } from '../../replication/host/index.js';
import type { Configuration } from '../../replication/raft/index.js';

export interface ReplicaStatus {
  readonly group: GroupId;
  readonly replica: number;
  readonly role: string;
  readonly term: number;
  readonly leaderNode: NodeId;
  readonly commit: number;
  readonly applied: number;
  readonly lastIndex: number;
  readonly firstIndex: number;
  readonly hash: string;
  readonly suspect: string | null;
  /**
   * The number of cross-shard transactions that are prepared in this shard, and the number of commit records that the
   * shard stores. Absent if the replica has never been in such a transaction.
   */
  readonly transactions?: { readonly prepared: number; readonly commits: number } | undefined;
  /** Why the replica halted. Absent unless its state machine threw while applying an entry. */
  readonly halt?: HaltReport | undefined;
  /**
   * The power losses after which the replica resumed, although it may have lost writes. Each is identified by the boot
   * id that the OS assigned when the machine started again (cluster/replicas/power-loss.ts).
   */
  readonly resumedAfter?: readonly string[];
  /** Snapshots that this leader is sending to followers, with their progress. */
  readonly snapshotsOut: readonly StreamStatus[];
  /** The snapshot that this replica is receiving. */
  readonly snapshotIn: ReceiveStatus | null;
  /** The current Raft configuration. */
  readonly configuration: Configuration;
  /** Whether the group is quiesced because it is idle. */
  readonly quiesced: boolean;
  /**
   * The slots that the shard owns according to its log, and the map version (`epoch`) at which that ownership took
   * effect. Absent for the meta group.
   */
  readonly ownership?: Pick<Ownership, 'epoch' | 'firstSlot' | 'lastSlot'> | undefined;
  /** The cluster version that the replica has applied from its log. */
  readonly clusterVersion: number;
}

/** Shards that no node can serve until some node has loaded its data. */
export interface WaitingShards {
  readonly shards: readonly GroupId[];
  /** The node that one of them waits for, and its progress. */
  readonly why: string;
}

export interface NodeStatus {
  /** `nodeId` is 0 and `clusterId` is '' until the node is a member of a cluster. */
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly ready: boolean;
  readonly missing: readonly string[];
  /** Why the node should be restarted. Empty while the liveness check passes. */
  readonly whyDead: string;
  /** Groups that have had no reachable leader for several seconds. */
  readonly unserved: readonly GroupId[];
  /**
   * Groups whose local replica is still catching up after startup, and doesn't count toward a quorum yet
   * (server/node/readiness.ts).
   */
  readonly catchingUp?: readonly GroupId[];
  /** Present while this node reads its checkpoints or replays its log. */
  readonly loading?: LoadProgress | undefined;
  /** The node is reading its checkpoints. It takes no part in the cluster yet, and `replicas` is incomplete. */
  readonly isReading?: boolean;
  readonly waitingShards?: WaitingShards | undefined;
  readonly isStopping?: boolean;
  readonly replicas: readonly ReplicaStatus[];
  /**
   * The number of unfinished plans (cluster changes, such as draining a node). Null if this node isn't the coordinator.
   */
  readonly openPlans: number | null;
  readonly snapshotsInstalled: number;
  readonly checkpointsWritten: number;
  /** One sentence for each address that doesn't reach the expected node (cluster/membership/addresses.ts). */
  readonly addressProblems: readonly string[];
  /** One sentence for each problem with the cluster secret or the join token (cluster/membership/cluster-secret.ts). */
  readonly secretProblems: readonly string[];
}
