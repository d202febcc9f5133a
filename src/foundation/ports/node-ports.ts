/** All of the ports that a node is created from. */
import type { DnsProblem } from './dns.js';
import type { ClientMemory, Fatal, InputBudget, MetricsRegistry } from '../base/index.js';
import type { Compressor, Crc32, CreateSha1, Encryption, PasswordHasher } from './bytes-tools.js';
import type { Clock, Entropy, Timers } from './clock.js';
import type { ControlClient, NodeCallServer, RpcServer } from './control-calls.js';
import type { Diagnostics, ProcessMemory, ReadProcess } from './diagnostics.js';
import type {
  AuditFiles,
  Files,
  LogSizes,
  OpenColdDisk,
  OpenOrderedStore,
  RepairOrderedStore,
} from './disk.js';
import type { AllowLists, HttpListeners, StreamListeners } from './listeners.js';
import type { Logger } from './logger.js';
import type { ReplicaObserver } from './observer.js';
import type { NodeAuthenticator, PeerNetwork } from './peer-network.js';
import type { Tracer } from './tracing.js';

export interface NodePorts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  /** The memory budget for partially received requests, shared with the gRPC server. */
  readonly input: InputBudget;
  /** The budget for everything that the node holds for its clients, including `input`. */
  readonly clientMemory: ClientMemory;
  readonly openStore: OpenOrderedStore;
  /** Absent if the stores have no files that could be repaired. */
  readonly repairStore?: RepairOrderedStore;
  readonly logSizes: LogSizes;
  readonly openColdDisk: OpenColdDisk;
  /** The node's own storage, which is in memory with `--storage memory`. */
  readonly files: Files;
  /** Absent unless the node's storage is encrypted. */
  readonly encryption?: Encryption | undefined;
  /** Reads a file named in a setting. This always uses the machine's file system, whatever the storage mode. */
  readonly readMachineFile: Files['readAll'];
  readonly crc32: Crc32;
  readonly createSha1: CreateSha1;
  readonly compressor: Compressor;
  readonly peers: PeerNetwork;
  /** Null on a network that only nodes can reach, such as the simulated network. */
  readonly authenticator: NodeAuthenticator | null;
  /** Absent on a network without host names, such as the simulated network. */
  readonly dnsProblems?: () => readonly DnsProblem[];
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

  /** With `--processes`, whether any of the server's other processes isn't ready yet. */
  readonly isServerStarting?: () => boolean;
  /** With `--processes`, says which of the server's other processes don't respond, or is ''. It fails both probes. */
  readonly serverProblem?: () => string;
  /** Absent in an embedded node, whose process's memory belongs to the application. */
  readonly processMemory?: ProcessMemory | undefined;
  /** Absent in an embedded node. */
  readonly diagnostics?: Diagnostics | undefined;
  /** Absent in an embedded node without `tracing.endpoint`. */
  readonly tracer?: Tracer;
  readonly fatal: Fatal;
  readonly observer: ReplicaObserver | null;
}
