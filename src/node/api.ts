/** A node's interface: the ports that it is created from, and the methods that its owner can call. */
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
  RepairOrderedStore,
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
  /** The memory budget for partially received requests, shared with the gRPC server. */
  readonly input: InputBudget;
  readonly openStore: OpenOrderedStore;
  /** Absent if the stores have no files that could be repaired. */
  readonly repairStore?: RepairOrderedStore;
  readonly logSizes: LogSizes;
  readonly openColdDisk: OpenColdDisk;
  /** The node's own storage, which is in memory with `--storage memory`. */
  readonly files: Files;
  /** Reads a file named in a setting. This always uses the machine's file system, whatever the storage mode. */
  readonly readMachineFile: Files['readAll'];
  readonly crc32: Crc32;
  readonly createSha1: CreateSha1;
  readonly compressor: Compressor;
  readonly peers: PeerNetwork;
  /** Null on a network that only nodes can reach, such as the simulated network. */
  readonly authenticator: NodeAuthenticator | null;
  readonly streams: StreamListeners;
  readonly http: HttpListeners;
  readonly rpcServer: RpcServer;
  /** Receives control calls from other nodes on the peer address. */
  readonly nodeCallServer: NodeCallServer;
  readonly controlClient: ControlClient;
  /** Renders the registry for `/metrics`. */
  readonly renderMetrics: (done: (text: string, contentType: string) => void) => void;
  readonly allowLists: AllowLists;
  readonly passwords: PasswordHasher;
  readonly auditFiles: AuditFiles;
  readonly readProcess: ReadProcess;

  /** Backups, restores, exports and imports for the HTTP API. Absent in an embedded node. */
  readonly loadJobAdapters?: NonNullable<HttpApiDeps['loadJobAdapters']>;
  /** With `--processes`, whether any of the server's other processes isn't ready yet. */
  readonly isServerStarting?: () => boolean;
  /** Absent in an embedded node. */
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
  /**
   * The number of cross-shard transactions that are prepared in this shard, and the number of commit records that the
   * shard stores. Absent if the replica has never been in such a transaction.
   */
  readonly transactions?: { readonly prepared: number; readonly commits: number } | undefined;
  /** Why the replica halted. Absent unless its state machine threw while applying an entry. */
  readonly halt?: HaltReport | undefined;
  /**
   * The power losses after which the replica resumed, although it may have lost writes. Each is identified by the boot
   * id that the OS assigned when the machine started again (replicas/power-loss.ts).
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
   * (node/readiness.ts).
   */
  readonly catchingUp?: readonly GroupId[];
  readonly isStopping?: boolean;
  readonly replicas: readonly ReplicaStatus[];
  /**
   * The number of unfinished plans (cluster changes, such as draining a node). Null if this node isn't the coordinator.
   */
  readonly openPlans: number | null;
  readonly snapshotsInstalled: number;
  readonly checkpointsWritten: number;
  /** One sentence for each address that doesn't reach the expected node (node/cluster/addresses.ts). */
  readonly addressProblems: readonly string[];
  /** One sentence for each problem with the cluster secret or the join token (node/start/cluster-secret.ts). */
  readonly secretProblems: readonly string[];
}

export interface Node {
  /**
   * Opens the data directory and starts listening, then calls `done`. The node then rejoins its cluster, or waits to
   * join or create one.
   */
  start(done: (error: Error | null) => void): void;
  /** Shuts down gracefully: transfers leadership, replies to pending commands, and closes everything. */
  stop(done: () => void): void;
  status(): NodeStatus;
  /** The change feed of the group's local replica, for readers in this process. Null if there is no local replica. */
  feed(group: GroupId): ChangeSubscriptions | null;
}

export interface CreateNodeOptions {
  /**
   * Called when the node's in-memory cluster is permanently lost (node/replicas/cluster-loss.ts). The owner must stop
   * the node and start a new one on empty storage. Without this callback, the node exits with a fatal error.
   */
  readonly onClusterLost?: (why: string) => void;
  /** If true, the node removes itself from its cluster, and then exits with the reason `removed`. */
  readonly isLeaving?: boolean;
  /** For tests: these fields replace parts of the node, or make it support the cluster versions of another build. */
  readonly createRaft?: typeof createRaft;
  readonly createKv?: typeof createKv;
  readonly versions?: VersionRange;
}

export type CreateNode = (ports: NodePorts, settings: NodeSettings, options?: CreateNodeOptions) => Node;

// ---- node service -----------------------------------------------------------------------------------------------
//
// A component that receives the node's events. cluster-node.ts keeps all services in one ordered list.

export interface NodeService {
  /** This node received a newer cluster state. */
  onMap?(state: MetaState, nowMs: MonoMs): void;
  /** A local replica gained or lost leadership, or learned of a new leader. */
  onRole?(replica: Replica, change: RoleChange): void;
  /** A new configuration took effect on a local replica. */
  onConfiguration?(replica: Replica): void;
  /** Called a few times a second, for work that can wait. */
  poll?(nowMs: MonoMs): void;
  /** The node is stopping, so the service must not start any new work. */
  stop?(): void;
}
