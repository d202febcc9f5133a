/** The dependencies that a node provides to the HTTP API. */
import type { Action, Login } from '../../access/index.js';
import type { NodeId } from '../../../foundation/base/index.js';
import type {
  CacheHandler,
  Caller,
  Clock,
  ControlFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  Diagnostics,
  Entropy,
  HttpListeners,
  Logger,
  Timers,
  Tracer,
} from '../../../foundation/ports/index.js';
import type { GrpcLimits } from '../grpc/index.js';

/**
 * An authenticated HTTP client. Its requests are served by the same handlers as gRPC requests. These handlers check
 * permissions and quotas, and write the audit trail.
 */
export interface ApiSession {
  readonly login: Login;
  /** A session serves one request, and all of that request's log lines have this ID. */
  readonly correlationId: string;
  readonly cache: CacheHandler;
  /** Returns a handler for control calls to the given node, where 0 means this node. */
  control(node: NodeId): ControlHandler;
  /** Checks an action. Returns null if the user has permission for it and is within quota. */
  check(action: Action): ControlFailure | null;
}

export interface ApiExposure {
  /** The `httpApi` setting. */
  readonly mode: 'local' | 'on' | 'off';
  /** True if the gRPC listener requires client certificates but the HTTP listener doesn't. */
  readonly lacksCertificates: boolean;
  /** This node's host names, in lowercase. */
  readonly hosts: readonly string[];
  /**
   * The addresses from which browsers load the console. These are the `httpHosts` entries, as lowercase `NAME` or
   * `NAME:PORT`.
   */
  readonly origins: readonly string[];
}

export interface HttpApiDeps {
  /** Absent in an embedded node. */
  readonly diagnostics?: Pick<Diagnostics, 'packArchive'> | undefined;
  readonly entropy: Entropy;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly tracer?: Tracer;
  readonly http: Pick<HttpListeners, 'readConsoleFile'>;
  readonly limits: GrpcLimits;
  readonly exposure: ApiExposure;
  /** Returns the trace ID of `traceParent` if it is valid, and otherwise a new ID. */
  correlationIdOf(traceParent: string): string;
  logIn(
    caller: Caller,
    authorization: string,
    correlationId: string,
    done: (session: ApiSession | ControlFailure) => void,
  ): void;
  /**
   * Returns the permission that a control call requires, or null for `hello` and for calls that only nodes may make.
   */
  permissionFor<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
  ): { readonly action: Action; readonly isChange: boolean } | null;
  /** Returns a handler that calls the given node on behalf of this node, without any permission checks. */
  controlAt(node: NodeId): ControlHandler;
  /** Until the node joins a cluster, its ID is 0 and there are no members. */
  nodeId(): NodeId;
  members(): readonly { readonly id: NodeId; readonly grpc: string }[];
  /** The address that this node advertises for gRPC. */
  grpcAddress(): string;
  /** Returns the member that advertises this gRPC address, or 0 if there is none. */
  memberAt(address: string): NodeId;
}
