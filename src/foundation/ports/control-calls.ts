/**
 * Control calls between nodes and from the CLI. They use gRPC in production and plain function calls in the simulator.
 * They are infrequent and never on the read or write path. Their messages are generated from proto/quorate/v1 (see
 * proto/README.md).
 */
import type { ErrorReason } from '../base/index.js';
import type { MessageOf } from '../base/protobuf/index.js';
import type { CacheFailure, CacheHandler } from './cache-calls.js';
import {
  ADMIN_SERVICE,
  CONTROL_SERVICE,
  MONITOR_SERVICE,
  type ManageResponse,
  type ReportRequest,
} from './generated/control.js';
import type { Caller, CloseListener } from './listeners.js';

export const LOG_LEVEL_MS_MAX = 24 * 3_600_000;
export const PROFILE_MS_MAX = 300_000;
/** The longest write pause that a backup may request for a cut, which is a consistent point across all shards. */
export const CUT_PAUSE_MS_MAX = 5000;
export const SPLIT_PARTS_MAX = 64;

/** All calls except `manage`, whose request depends on its action. */
export const CONTROL_CALLS = { ...CONTROL_SERVICE, ...MONITOR_SERVICE, cluster: ADMIN_SERVICE.getCluster };
type Calls = typeof CONTROL_CALLS;

/**
 * The actions of the `manage` call, which create or control a plan. A plan is a recorded change to the cluster, such as
 * draining a node. Each action is a method of the `Admin` service.
 */
export const MANAGE_CALLS = {
  admit: ADMIN_SERVICE.admitNode,
  drain: ADMIN_SERVICE.drainNode,
  undrain: ADMIN_SERVICE.undrainNode,
  remove: ADMIN_SERVICE.removeNode,
  migrate: ADMIN_SERVICE.migrateShard,
  split: ADMIN_SERVICE.splitShard,
  merge: ADMIN_SERVICE.mergeShards,
  moveSlots: ADMIN_SERVICE.moveSlots,
  recover: ADMIN_SERVICE.recoverShard,
  skip: ADMIN_SERVICE.skipRequest,
  rebalance: ADMIN_SERVICE.rebalance,
  pause: ADMIN_SERVICE.pausePlan,
  resume: ADMIN_SERVICE.resumePlan,
  abort: ADMIN_SERVICE.abortPlan,
};
type Actions = { [A in keyof typeof MANAGE_CALLS]: MessageOf<(typeof MANAGE_CALLS)[A]['request']> };
export type ManageRequest = { [A in keyof Actions]: { readonly action: A } & Actions[A] }[keyof Actions];
/** A `manage` request without `dryRun` and `forwarded`, which only control how it is handled. */
export type AdminRequest = {
  [A in keyof Actions]: { readonly action: A } & Omit<Actions[A], 'dryRun' | 'forwarded'>;
}[keyof Actions];

/** The individual steps of `quorate backup` and `quorate restore`. Each goes to a specific node, and is never forwarded. */
export const BACKUP_METHODS: readonly ControlMethod[] = [
  'backupBegin',
  'backupCut',
  'backupCheckpoint',
  'backupRead',
  'backupLog',
  'backupKeep',
  'backupDone',
  'archiveProgress',
  'holdSlotMigrations',
  'restoreState',
  'restoreShard',
];

/** A group's configuration, as its leader reports it. */
export type ReportedMembers = ReportRequest['members'];

export type ControlMethods = {
  [M in keyof Calls]: {
    request: MessageOf<Calls[M]['request']>;
    response: MessageOf<Calls[M]['response']>;
  };
} & { manage: { request: ManageRequest; response: ManageResponse } };
export type ControlMethod = keyof ControlMethods;

/**
 * An error that the node returned, or one of these two that the client detects:
 *
 *   UNAVAILABLE       the client couldn't connect, so the call wasn't sent and can be retried on another node
 *   OUTCOME_UNKNOWN   the call was sent but no response arrived, so it may have been executed
 */
export interface ControlFailure {
  readonly code: ErrorReason;
  readonly message: string;
  /** For `OUTCOME_UNKNOWN`, whether the deadline expired before a response arrived. */
  readonly isTimeout?: boolean;
  /** For `UNAVAILABLE`, whether the deadline expired during the lookup of the host's name. The lookup continues. */
  readonly isResolving?: boolean;
}

export interface ControlClient {
  /**
   * A client for the peer port, where both sides prove that they are nodes. Present only on a node that has an
   * authenticator.
   */
  readonly authenticated?: ControlClient;
  call<M extends ControlMethod>(
    address: string,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
    done: (failure: ControlFailure | null, response: ControlMethods[M]['response'] | null) => void,
  ): void;
}

export type ControlHandler = <M extends ControlMethod>(
  method: M,
  request: ControlMethods[M]['request'],
  reply: (failure: ControlFailure | null, response: ControlMethods[M]['response'] | null) => void,
  /** The time until the caller's deadline, if it has one. */
  timeoutMs?: number,
) => void;

/** The handlers for one client's calls. They enforce the user's permissions. */
export interface CallHandlers {
  /**
   * Why the client isn't logged in, or null if it is. The listener can use this failure to reject a call without
   * reading its request.
   */
  readonly rejection: CacheFailure | null;
  readonly control: ControlHandler;
  /** Rejects every call with `NOT_INITIALIZED` until the node is a member of a cluster. */
  readonly cache: CacheHandler;
}

/** The handlers for one gRPC listener. */
export interface RpcHandlers {
  /** Called for each call with its `authorization` header, or '' if it has none. `done` may be called synchronously. */
  logIn(caller: Caller, authorization: string, done: (handlers: CallHandlers) => void): void;
  /**
   * Handles `hello` without a login. Other nodes send `hello` to this listener, and a login would count them as
   * clients.
   */
  readonly replyToHello?: ControlHandler;
  /** Whether the connection needs to log in and hasn't done so. Such a connection is closed after a timeout. */
  readonly needsLogin: (caller: Caller) => boolean;
  /**
   * The status for the standard gRPC health service. Called for every `Check` call, and a few times per second for
   * `Watch` streams.
   */
  readonly ready: () => boolean;
  /** The health status for the service name `liveness`. */
  readonly alive: () => boolean;
}

/**
 * The listener for control calls from other nodes. It shares its address with the `PeerNetwork` links, and either can
 * be started first.
 */
export interface NodeCallServer {
  /** See `RpcServer.listen`. */
  listen(
    address: string,
    control: ControlHandler,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
}

/** The listener for clients and administrators: control calls, the cache, health and reflection. */
export interface RpcServer {
  /** `done` receives the bound address. If the address is in use, the error has `code: 'EADDRINUSE'`. */
  listen(
    address: string,
    handlers: RpcHandlers,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
}
