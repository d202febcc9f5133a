/** What the HTTP API gets from its node. */
import type { Act, Login } from '../../access/index.js';
import type { NodeId } from '../../base/index.js';
import type { BackupAdapters, Tar } from '../../operations/backup.js';
import type {
  CacheHandler,
  Caller,
  Clock,
  ControlFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  Entropy,
  HttpListeners,
  Logger,
  Timers,
  Tracer,
} from '../../ports/index.js';
import type { GrpcLimits } from '../grpc/index.js';

/** A client that is logged in. Its handlers are those of gRPC: they check rights and quotas, and write the audit trail. */
export interface ApiSession {
  readonly login: Login;
  /** A session serves one request, and all its lines have this id. */
  readonly correlationId: string;
  readonly cache: CacheHandler;
  /** Makes control calls at this node (0), or at another one. */
  control(node: NodeId): ControlHandler;
  /** Null if the user has the right, and its quota allows another request. */
  check(act: Act): ControlFailure | null;
}

export interface ApiExposure {
  /** The setting `httpApi`. */
  readonly mode: 'local' | 'on' | 'off';
  /** The gRPC listener demands certificates of its clients, and the HTTP listener does not. */
  readonly lacksCertificates: boolean;
  /** The host names of this node, in small letters. */
  readonly hosts: readonly string[];
  /** The entries of `httpHosts`, as `NAME` or `NAME:PORT` in lowercase: where browsers load the console from. */
  readonly origins: readonly string[];
}

/** A file that is gone once it is closed, or its process has ended. */
export interface ScratchFile {
  append(bytes: Uint8Array): Promise<void>;
  /** Returns fewer bytes only at the end. */
  read(offset: number, length: number): Promise<Uint8Array>;
  close(): Promise<void>;
}

/** What jobs need beyond the node's own ports. */
export interface JobAdapters extends Tar, Omit<BackupAdapters, 'openStore'> {
  /** Resolves to a .tar.gz with these texts, by their paths. */
  packArchive(files: ReadonlyMap<string, string>): Promise<Uint8Array>;
  /** Null at a node without a disk. */
  readonly openScratchFile: (() => Promise<ScratchFile>) | null;
}

export interface HttpApiDeps {
  /** Absent in an embedded node, which runs no jobs. */
  readonly loadJobAdapters?: () => Promise<JobAdapters>;
  readonly entropy: Entropy;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly tracer?: Tracer;
  readonly http: Pick<HttpListeners, 'readConsoleFile'>;
  readonly limits: GrpcLimits;
  readonly exposure: ApiExposure;
  /** The trace id of a valid `traceparent`, and else a new id. */
  correlationIdOf(traceParent: string): string;
  logIn(
    caller: Caller,
    authorization: string,
    correlationId: string,
    done: (session: ApiSession | ControlFailure) => void,
  ): void;
  /** The right that a control call needs; null for calls that are not for administrators. */
  rightFor<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
  ): { readonly act: Act; readonly isChange: boolean } | null;
  /** Makes calls at any node in the name of this one. No right is checked. */
  controlAt(node: NodeId): ControlHandler;
  /** 0, and no members, while the node belongs to no cluster. */
  nodeId(): NodeId;
  members(): readonly { readonly id: NodeId; readonly grpc: string }[];
  /** The address that this node advertises for gRPC. */
  grpcAddress(): string;
  /** The member that advertises this address for gRPC; 0 if there is none. */
  memberAt(address: string): NodeId;
  /** Whether the node's disk can take so many more bytes, and keep its reserve. */
  hasRoomFor(bytes: number): boolean;
}
