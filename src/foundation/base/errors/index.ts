/**
 * The reasons why a request can fail. RESP, gRPC, the SDK, the CLI and the links between nodes all use this one list.
 *
 * A `definite` reason guarantees that the command had no effect and never will. If that isn't certain, the reason is
 * `OUTCOME_UNKNOWN` (or `INTERNAL`), and if it did have an effect, `INCOMPLETE`. Reason codes are part of the API,
 * but messages are not. The numbers are sent between nodes, and must never be reused.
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
  NOT_INITIALIZED: { number: 13, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'CLUSTERDOWN' },
  ALREADY_INITIALIZED: { number: 14, retry: 'never', definite: true, grpc: 'ALREADY_EXISTS', resp: 'ERR' },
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
  /** The replica is too far behind for the read's staleness bound, and can't reach its leader. */
  TOO_STALE: { number: 30, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'TRYAGAIN' },
  /** This build doesn't support the cluster's version, or some node doesn't support the requested version. */
  UNSUPPORTED_VERSION: {
    number: 31,
    retry: 'never',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  /** An admin request isn't allowed in the cluster's current state. The message explains why. */
  REJECTED: { number: 32, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'ERR' },
  /** The node was permanently removed from its cluster. */
  NODE_REMOVED: {
    number: 33,
    retry: 'never',
    definite: true,
    grpc: 'FAILED_PRECONDITION',
    resp: 'CLUSTERDOWN',
  },
  /** A replica is too far behind to become a voter, or a leader transfer would take too long. Retry later. */
  TARGET_TOO_SLOW: { number: 34, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'TRYAGAIN' },
  /** The key's prefix has reached its rule's memory limit. The write was logged, but changed nothing. */
  PREFIX_FULL: { number: 40, retry: 'backoff', definite: true, grpc: 'RESOURCE_EXHAUSTED', resp: 'OOM' },
  /** The shard has reached the size limit for a shard. More memory wouldn't help, but a split would. */
  SHARD_FULL: { number: 41, retry: 'backoff', definite: true, grpc: 'RESOURCE_EXHAUSTED', resp: 'OOM' },
  /** A request needs more than is left of its shard's share of the memory. The share may grow. */
  MEMORY_SHARE_EXCEEDED: {
    number: 42,
    retry: 'backoff',
    definite: true,
    grpc: 'RESOURCE_EXHAUSTED',
    resp: 'OOM',
  },
  /** One of the shard's nodes is near its container's memory limit, so the shard can't grow. */
  LOW_MEMORY: { number: 43, retry: 'backoff', definite: true, grpc: 'RESOURCE_EXHAUSTED', resp: 'OOM' },
  /** The client hasn't authenticated, or its password or token was rejected. */
  UNAUTHENTICATED: { number: 45, retry: 'never', definite: true, grpc: 'UNAUTHENTICATED', resp: 'NOAUTH' },
  PERMISSION_DENIED: {
    number: 46,
    retry: 'never',
    definite: true,
    grpc: 'PERMISSION_DENIED',
    resp: 'NOPERM',
  },
  /** A user exceeded a connection, request or byte quota, or an address had too many failed logins. */
  QUOTA_EXCEEDED: {
    number: 47,
    retry: 'backoff',
    definite: true,
    grpc: 'RESOURCE_EXHAUSTED',
    resp: 'TRYAGAIN',
  },
  /** The user's share of the shard has no room for another session, or for another stored reply. */
  SESSIONS_FULL: {
    number: 48,
    retry: 'backoff',
    definite: true,
    grpc: 'RESOURCE_EXHAUSTED',
    resp: 'TRYAGAIN',
  },
  /**
   * Answers a `resolve` request, which asks for the outcome of a write in a session. No attempt of that write was
   * applied, and no write with its sequence number ever will be.
   */
  NOT_APPLIED: { number: 49, retry: 'backoff', definite: true, grpc: 'ABORTED', resp: 'TRYAGAIN' },
  /** A write in a session has keys in multiple shards. It didn't run, and needs `ORDER_NONE` (cache.proto). */
  SEVERAL_SHARDS: { number: 50, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'ERR' },
  /** The write or the application's function ran, but the call failed afterward. Repeating the call would run it again. */
  INCOMPLETE: { number: 51, retry: 'never', definite: false, grpc: 'INTERNAL', resp: 'OUTCOMEUNKNOWN' },
  /** The cluster is being restored from a backup, and doesn't have all of its keys yet. */
  RESTORING: { number: 55, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'LOADING' },
  /** A backup file is missing or corrupt. Only the CLI reports this reason. */
  BAD_BACKUP: { number: 56, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'ERR' },
  /** The cluster's `readOnly` setting is on, so nothing was changed. The message explains why. */
  READ_ONLY: { number: 57, retry: 'never', definite: true, grpc: 'FAILED_PRECONDITION', resp: 'READONLY' },
  /** The shard has no leader because a node is still loading its data. The message has the progress. */
  LOADING: { number: 58, retry: 'backoff', definite: true, grpc: 'UNAVAILABLE', resp: 'LOADING' },
} as const satisfies Record<string, ErrorRow>;

/** One row of the table. All fields are required for every reason. */
interface ErrorRow {
  /** Sent between nodes, and to clients as `Reason` (proto/quorate/v1/cache.proto). Must never be reused. */
  readonly number: number;
  readonly retry: RetryClass;
  readonly definite: boolean;
  /** The closest gRPC status, for clients that don't read the reason. */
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

/**
 * How a client should handle an error:
 * - `never`: don't retry.
 * - `redirect`: retry on the node in the leader hint.
 * - `backoff`: wait, then retry.
 * - `unknown_outcome`: check whether the write took effect before retrying.
 */
export type RetryClass = 'never' | 'redirect' | 'backoff' | 'unknown_outcome';
/** The `code` of a `QuorateError`, such as `UNAVAILABLE`. */
export type ErrorReason = keyof typeof ERROR_REASONS;

const BY_NUMBER = new Map<number, ErrorReason>(
  (Object.keys(ERROR_REASONS) as ErrorReason[]).map((reason) => [ERROR_REASONS[reason].number, reason]),
);

/** Returns the reason with this number, or `INTERNAL` if this build doesn't recognize the number. */
export function reasonFromNumber(number: number): ErrorReason {
  return BY_NUMBER.get(number) ?? 'INTERNAL';
}

/** The retry delays for errors where the default would be too short. */
const RETRY_AFTER: Readonly<Partial<Record<ErrorReason, number>>> = {
  OUT_OF_MEMORY: 200,
  PREFIX_FULL: 200,
  SHARD_FULL: 200,
  MEMORY_SHARE_EXCEEDED: 200,
  LOW_MEMORY: 1000,
  DISK_FULL: 1000,
  RESTORING: 1000,
  LOADING: 1000,
  NOT_INITIALIZED: 500,
  SHARD_LEADER_UNKNOWN: 100,
};
const RETRY_AFTER_MS = 50;

/** How long a client should wait before retrying, or 0 if waiting doesn't help. */
export function retryAfterMs(reason: ErrorReason): number {
  if (ERROR_REASONS[reason].retry !== 'backoff') return 0;
  return RETRY_AFTER[reason] ?? RETRY_AFTER_MS;
}

/**
 * Makes `instanceof` recognize errors of this class that were created by another copy of the SDK. Its ES module and
 * CommonJS builds, or `quorate` and `@quorate/client`, may be loaded side by side. Subclasses aren't affected.
 */
export function recognizeInAllCopies(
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

/**
 * Unlike `instanceof Error`, this also accepts Node's own errors when the code runs in another realm, as under Jest.
 */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]';
}

/**
 * The error that all public and asynchronous APIs throw. `code` is the stable reason to match on, `retry` indicates
 * whether to retry, and `details` identifies what the error concerns.
 *
 * @hideconstructor
 */
export class QuorateError extends Error {
  override readonly name = 'QuorateError';
  /** In the SDK, the call that failed, such as `get` or `getOrLoad`, or the failed step of a call that takes several. */
  declare readonly operation?: string;

  constructor(
    /** The reason for the failure. Codes are stable, but messages may change. */
    readonly code: ErrorReason,
    message: string,
    /** What the error concerns, such as `shard`. The fields depend on the code. */
    readonly details: Readonly<Record<string, string | number>> = {},
    options?: { cause?: unknown },
  ) {
    super(message, options);
  }

  /** Whether and how to retry, which follows from the code. */
  get retry(): RetryClass {
    return ERROR_REASONS[this.code].retry;
  }

  /** Equivalent to `instanceof`. Both also recognize errors from another copy of this package. */
  static is(value: unknown): value is QuorateError {
    return value instanceof QuorateError;
  }
}
recognizeInAllCopies(QuorateError, 'QuorateError');

/** Whether a request that is safe to repeat may succeed if it is sent again. */
export function isTransient(reason: ErrorReason): boolean {
  return ERROR_REASONS[reason].retry !== 'never';
}

/** Whether a write was rejected because it didn't fit in its shard, whichever limit it hit. */
export function isLackOfMemory(reason: unknown): boolean {
  return (
    reason === 'OUT_OF_MEMORY' ||
    reason === 'SHARD_FULL' ||
    reason === 'MEMORY_SHARE_EXCEEDED' ||
    reason === 'LOW_MEMORY'
  );
}
