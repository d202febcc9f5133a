/** The interface of a node: what it is created from, and what its owner can ask of it. */
import type { HttpApiDeps } from '../api/index.js';
import type {
  Fatal,
  GroupId,
  InputBudget,
  MetricsRegistry,
  MonoMs,
  NodeId,
  VersionRange,
  Ownership,
} from '../base/index.js';
import type { HaltReport } from '../coordinator/index.js';
import type { ChangeSubscriptions, Replica, StreamStatus } from '../group/index.js';
import type { ReceiveStatus } from '../host/index.js';
import type { createKv } from '../kv/index.js';
import type { MetaState } from '../meta/index.js';
import type {
  AllowLists,
  AuditFiles,
  Clock,
  Compressor,
  ControlClient,
  Crc32,
  CreateSha1,
  Diagnostics,
  Entropy,
  Files,
  HttpListeners,
  Logger,
  LogSizes,
  NodeAuthenticator,
  NodeCallServer,
  OpenColdDisk,
  OpenOrderedStore,
  PasswordHasher,
  PeerNetwork,
  ReadProcess,
  ReplicaObserver,
  RpcServer,
  StreamListeners,
  Timers,
  Tracer,
} from '../ports/index.js';
import type { Configuration, createRaft, RoleChange } from '../raft/index.js';
import type { NodeSettings } from '../settings/index.js';

export interface NodePorts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  /** The memory for requests that have arrived in part. The gRPC server uses the same budget. */
  readonly input: InputBudget;
  readonly openStore: OpenOrderedStore;
  readonly logSizes: LogSizes;
  readonly openColdDisk: OpenColdDisk;
  /** The node's own storage, which is in memory with `--storage memory`. */
  readonly files: Files;
  /** Reads a file that a setting names, which is on the machine in every storage mode. */
  readonly readMachineFile: Files['readAll'];
  readonly crc32: Crc32;
  readonly createSha1: CreateSha1;
  readonly compressor: Compressor;
  readonly peers: PeerNetwork;
  /** Null on a network that only nodes can reach, as the simulated one. */
  readonly authenticator: NodeAuthenticator | null;
  readonly streams: StreamListeners;
  readonly http: HttpListeners;
  readonly rpcServer: RpcServer;
  /** Takes control calls of other nodes, at the address of the links between nodes. */
  readonly nodeCallServer: NodeCallServer;
  readonly controlClient: ControlClient;
  /** Renders the registry for `/metrics`. */
  readonly renderMetrics: (done: (text: string, contentType: string) => void) => void;
  readonly allowLists: AllowLists;
  readonly passwords: PasswordHasher;
  readonly auditFiles: AuditFiles;
  readonly readProcess: ReadProcess;

  /** Backups, restores, exports and imports for the HTTP API. Only a server has them. */
  readonly loadJobAdapters?: NonNullable<HttpApiDeps['loadJobAdapters']>;
  /** With `--processes`: whether another process of the server has not been ready yet. */
  readonly isServerStarting?: () => boolean;
  /** Only a server has it. */
  readonly diagnostics?: Diagnostics | undefined;
  /** Absent in an embedded node without `tracing.endpoint`. */
  readonly tracer?: Tracer;
  readonly fatal: Fatal;
  readonly observer: ReplicaObserver | null;
}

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
  /** Its prepared parts and commit records; absent if it has never taken part in a transaction across shards. */
  readonly transactions?: { readonly prepared: number; readonly commits: number } | undefined;
  /** Absent unless apply threw. */
  readonly halt?: HaltReport | undefined;
  /** The boot ids of the power losses after which the replica continued (replicas/power-loss.ts). */
  readonly resumedAfter?: readonly string[];
  /** Snapshots that this leader sends to followers, with their progress. */
  readonly snapshotsOut: readonly StreamStatus[];
  /** The snapshot that this replica is receiving. */
  readonly snapshotIn: ReceiveStatus | null;
  /** The configuration in force. */
  readonly configuration: Configuration;
  /** Whether the group sleeps, since it has no work. */
  readonly quiesced: boolean;
  /** The slots that the shard's log has given it, and since which epoch. Absent for the meta group. */
  readonly ownership?: Pick<Ownership, 'epoch' | 'firstSlot' | 'lastSlot'> | undefined;
  /** The cluster version that the replica has applied from its log. */
  readonly clusterVersion: number;
}

export interface NodeStatus {
  /** 0 and '' until the node is a member of a cluster. */
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly ready: boolean;
  readonly missing: readonly string[];
  /** Why the node should be restarted; empty while it is alive. */
  readonly whyDead: string;
  /** Groups that have had no leader that this node reaches for some seconds. */
  readonly unserved: readonly GroupId[];
  /** Groups whose replica here doesn't count toward a quorum yet after the node's start (node/readiness.ts). */
  readonly catchingUp?: readonly GroupId[];
  readonly isStopping?: boolean;
  readonly replicas: readonly ReplicaStatus[];
  /** The number of plans that are not over; null when this node does not coordinate. */
  readonly openPlans: number | null;
  readonly snapshotsInstalled: number;
  readonly checkpointsWritten: number;
  /** One sentence for each address that doesn't lead to the right node (node/cluster/addresses.ts). */
  readonly addressProblems: readonly string[];
  /** One sentence for each problem with the cluster secret or the join token (node/start/cluster-secret.ts). */
  readonly secretProblems: readonly string[];
}

export interface Node {
  /**
   * Opens the data directory and listens. Then the node goes on as a member of its cluster, or waits for one. `done` is called
   * once it listens.
   */
  start(done: (error: Error | null) => void): void;
  /** Transfers leaderships, answers commands that wait, and closes everything. */
  stop(done: () => void): void;
  status(): NodeStatus;
  /** The change feed of the group's replica on this node, for readers in this process; null when there is no replica. */
  feed(group: GroupId): ChangeSubscriptions | null;
}

export interface CreateNodeOptions {
  /**
   * The node's cluster was in memory, and is lost for good (node/replicas/cluster-loss.ts). The owner is to end the node, and start a
   * new one on empty storage. Without this, the node ends with a fatal error.
   */
  readonly onClusterLost?: (why: string) => void;
  /** The node has itself removed from its cluster, and then ends with the reason `removed`. */
  readonly isLeaving?: boolean;
  /** Replacements for parts of the node, and cluster versions of another build. For tests. */
  readonly createRaft?: typeof createRaft;
  readonly createKv?: typeof createKv;
  readonly versions?: VersionRange;
}

export type CreateNode = (ports: NodePorts, settings: NodeSettings, options?: CreateNodeOptions) => Node;

// ---- node service -----------------------------------------------------------------------------------------------
//
// A part of a node that takes part in the node's events. cluster-node.ts keeps all services in one ordered list.

export interface NodeService {
  /** This node has a newer state of the cluster. */
  onMap?(state: MetaState, nowMs: MonoMs): void;
  /** A replica on this node won or lost a leadership, or learnt of another leader. */
  onRole?(replica: Replica, change: RoleChange): void;
  /** Another configuration is in force at a replica on this node. */
  onConfiguration?(replica: Replica): void;
  /** Called a few times a second, for work that can wait. */
  poll?(nowMs: MonoMs): void;
  /** The node stops: nothing more may begin. */
  stop?(): void;
}
