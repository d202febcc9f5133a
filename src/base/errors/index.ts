/**
 * The reasons why a request can fail: one closed list for RESP, gRPC, SDK, CLI and the links between nodes.
 *
 * A `definite` reason was decided before the command was appended to any log: it certainly has no effect, now or
 * later. Everything else is `OUTCOME_UNKNOWN`. Codes are API, messages are not. The numbers are sent between nodes,
 * and must never be reused.
 */
export const ERROR_REASONS = {
  OUTCOME_UNKNOWN: {
    number: 1,
    retry: 'unknown_outcome',
    definite: false,
    grpc: 'UNKNOWN',
    resp: 'OUTCOMEUNKNOWN',
  },
  NOT_LEADER: { number: 2, retry: 'redirect', definite: true, grpc: 'UNAVAILABLE', resp: 'CLUSTERDOWN' },
  SHARD_NOT_LOCAL: { number: 3, retry: 'redirect', definite: true, grpc: 'UNAVAILABLE', resp: 'CLUSTERDOWN' },
  SHARD_LEADER_UNKNOWN: {
    number: 4,
    retry: 'backoff',
    definite: true,
    grpc: 'UNAVAILABLE',
    resp: 'CLUSTERDOWN',
  },
  STALE_MAP: {
    number: 5,
    retry: 'redirect',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  OVERLOADED: { number: 6, retry: 'backoff', definite: true, grpc: 'RESOURCE_EXHAUSTED', resp: 'TRYAGAIN' },
  OUT_OF_MEMORY: { number: 7, retry: 'backoff', definite: true, grpc: 'RESOURCE_EXHAUSTED', resp: 'OOM' },
  DISK_FULL: { number: 8, retry: 'backoff', definite: true, grpc: 'RESOURCE_EXHAUSTED', resp: 'MISCONF' },
  DEADLINE_EXCEEDED: {
    number: 9,
    retry: 'backoff',
    definite: true,
    grpc: 'DEADLINE_EXCEEDED',
    resp: 'TRYAGAIN',
  },
  TOO_MANY_HOPS: { number: 10, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'CLUSTERDOWN' },
  INVALID_ARGUMENT: { number: 11, retry: 'never', definite: true, grpc: 'INVALID_ARGUMENT', resp: 'ERR' },
  TOO_LARGE: { number: 12, retry: 'never', definite: true, grpc: 'INVALID_ARGUMENT', resp: 'ERR' },
  NOT_INITIALISED: { number: 13, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'CLUSTERDOWN' },
  ALREADY_INITIALISED: { number: 14, retry: 'never', definite: true, grpc: 'ALREADY_EXISTS', resp: 'ERR' },
  WRONG_CLUSTER: {
    number: 15,
    retry: 'never',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  REPLICA_REMOVED: {
    number: 16,
    retry: 'redirect',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  SESSION_EXPIRED: { number: 17, retry: 'never', definite: true, grpc: 'ABORTED', resp: 'ERR' },
  STALE_COORDINATOR: {
    number: 18,
    retry: 'never',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  OLD_DATA_DIRECTORY: {
    number: 19,
    retry: 'never',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  UNAVAILABLE: { number: 20, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'CLUSTERDOWN' },
  INTERNAL: { number: 21, retry: 'never', definite: false, grpc: 'INTERNAL', resp: 'OUTCOMEUNKNOWN' },
  NOT_A_NUMBER: { number: 22, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'ERR' },
  OVERFLOW: { number: 23, retry: 'never', definite: true, grpc: 'OUT_OF_RANGE', resp: 'ERR' },
  WRONG_TYPE: { number: 24, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'WRONGTYPE' },
  /** A read with a limit for its age, at a replica that can't meet it and can't reach its leader. */
  TOO_STALE: { number: 30, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'TRYAGAIN' },
  /** The build doesn't know the cluster's version, or a node of the cluster doesn't know the wanted one. */
  UNSUPPORTED_VERSION: {
    number: 31,
    retry: 'never',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  /** An administrator's request that isn't possible now; the message says why. */
  REFUSED: { number: 32, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'ERR' },
  /** The node was removed from its cluster, for good. */
  NODE_REMOVED: {
    number: 33,
    retry: 'never',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  /**
   * A replica that is to become a voter is too far behind, or a leader transfer would take too long: try again later.
   */
  TARGET_TOO_SLOW: { number: 34, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'TRYAGAIN' },
  /** The key's prefix has reached the memory limit of its rule. The write was in the log, and changed nothing. */
  PREFIX_FULL: { number: 40, retry: 'backoff', definite: true, grpc: 'RESOURCE_EXHAUSTED', resp: 'OOM' },
  /** The client has not logged in, or its password or token is not accepted. */
  UNAUTHENTICATED: { number: 45, retry: 'never', definite: true, grpc: 'UNAUTHENTICATED', resp: 'NOAUTH' },
  PERMISSION_DENIED: {
    number: 46,
    retry: 'never',
    definite: true,
    grpc: 'PERMISSION_DENIED',
    resp: 'NOPERM',
  },
  /** A user has too many connections, requests or bytes, or an address too many failed logins. */
  QUOTA_EXCEEDED: {
    number: 47,
    retry: 'backoff',
    definite: true,
    grpc: 'RESOURCE_EXHAUSTED',
    resp: 'TRYAGAIN',
  },
  /** The shard has no room for the write's session, or for its reply. The same write without a session would be accepted. */
  SESSIONS_FULL: {
    number: 48,
    retry: 'backoff',
    definite: true,
    grpc: 'RESOURCE_EXHAUSTED',
    resp: 'TRYAGAIN',
  },
  /** The answer to `resolve`: no attempt of the write was applied, and none with its sequence will be. */
  NOT_APPLIED: { number: 49, retry: 'backoff', definite: true, grpc: 'ABORTED', resp: 'TRYAGAIN' },
  /** The write has a session, and keys in several shards. This attempt did not run; it can be sent without a session. */
  SEVERAL_SHARDS: { number: 50, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'ERR' },
  /** The cluster is being restored from a backup, and has only some of its keys. */
  RESTORING: { number: 55, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'LOADING' },
  /** Only from the command line: a file of a backup is missing or damaged. */
  BAD_BACKUP: { number: 56, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'ERR' },
  /** The cluster setting `readOnly` is on; the message says why. Nothing was changed. */
  READ_ONLY: { number: 57, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'READONLY' },
} as const satisfies Record<string, ErrorRow>;

/** One row of the table. All fields are required for every reason. */
interface ErrorRow {
  /** Sent between nodes, and as `Reason` of proto/quorate/v1/cache.proto. Must never be reused. */
  readonly number: number;
  readonly retry: RetryClass;
  readonly definite: boolean;
  /** The gRPC status for clients that know nothing else. */
  readonly grpc: GrpcStatus;
  /** First word of the RESP error. */
  readonly resp: string;
}

/** The gRPC status codes in use. */
export type GrpcStatus =
  | 'UNKNOWN'
  | 'INVALID_ARGUMENT'
  | 'DEADLINE_EXCEEDED'
  | 'ALREADY_EXISTS'
  | 'RESOURCE_EXHAUSTED'
  | 'FAILED_PRECONDITION'
  | 'ABORTED'
  | 'UNAUTHENTICATED'
  | 'PERMISSION_DENIED'
  | 'OUT_OF_RANGE'
  | 'INTERNAL'
  | 'UNAVAILABLE';

/** What a client may do: nothing, follow the hint, wait and repeat, or first find out whether it took effect. */
export type RetryClass = 'never' | 'redirect' | 'backoff' | 'unknown_outcome';
export type ErrorReason = keyof typeof ERROR_REASONS;

const BY_NUMBER = new Map<number, ErrorReason>(
  (Object.keys(ERROR_REASONS) as ErrorReason[]).map((reason) => [ERROR_REASONS[reason].number, reason]),
);

/** The reason with this number; `INTERNAL` for one that this version doesn't know. */
export function reasonFromNumber(number: number): ErrorReason {
  return BY_NUMBER.get(number) ?? 'INTERNAL';
}

/**
 * Has `instanceof` recognise errors of this class that another copy of the SDK has made: its ES module and its CommonJS build, or
 * `quorate` and `@quorate/client`, may be loaded side by side. Subclasses are not affected.
 */
export function recogniseInAllCopies(
  kind: abstract new (...parameters: never[]) => Error,
  name: string,
): void {
  const brand = Symbol.for(`quorate.${name}`);
  Object.defineProperty(kind.prototype, brand, { value: true });
  Object.defineProperty(kind, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== kind) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === 'object' && value !== null && brand in value;
    },
  });
}

/** Unlike `instanceof Error`, this is also true for the errors of Node.js when the code runs in another realm, as under Jest. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]';
}

/** The error class of all public and asynchronous interfaces. `details` names what the error is about. */
export class QuorateError extends Error {
  override readonly name = 'QuorateError';

  constructor(
    readonly code: ErrorReason,
    message: string,
    readonly details: Readonly<Record<string, string | number>> = {},
    options?: { cause?: unknown },
  ) {
    super(message, options);
  }

  get retry(): RetryClass {
    return ERROR_REASONS[this.code].retry;
  }

  /** The same as `instanceof`: both also recognise errors of another copy of this package. */
  static is(value: unknown): value is QuorateError {
    return value instanceof QuorateError;
  }
}
recogniseInAllCopies(QuorateError, 'QuorateError');
