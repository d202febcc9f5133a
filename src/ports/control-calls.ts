/**
 * The control calls between nodes and from the CLI: gRPC in production, plain function calls in the simulator. They are rare, and
 * never on the path of a read or a write. Their messages are generated from proto/quorate/v1 (proto/README.md).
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
/** The longest pause of writes that a cut may ask for. */
export const CUT_PAUSE_MS_MAX = 5000;
export const SPLIT_PARTS_MAX = 64;

/** All calls except `manage`, whose request depends on its action. */
export const CONTROL_CALLS = { ...CONTROL_SERVICE, ...MONITOR_SERVICE, cluster: ADMIN_SERVICE.getCluster };
type Calls = typeof CONTROL_CALLS;

/** The actions of the `manage` call, which create or steer a plan. Each is a method of the `Admin` service. */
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
/** A `manage` request without the fields that only say how it is handled. */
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
  'holdHandOvers',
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
 * The failure that the node returned, or one of two that the client detects:
 *
 *   UNAVAILABLE       there was no connection to the address: the call was not sent, and may be sent to another node
 *   OUTCOME_UNKNOWN   the call was sent, and its answer was lost: it may have been executed
 */
export interface ControlFailure {
  readonly code: ErrorReason;
  readonly message: string;
  /** With `OUTCOME_UNKNOWN`: there was no answer until the deadline. */
  readonly isTimeout?: boolean;
}

export interface ControlClient {
  /** For the port for nodes: both sides prove that they are nodes. Only the client of a node with an authenticator has it. */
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
) => void;

/** The handlers for the calls of one client. They check what its user may do. */
export interface CallHandlers {
  /** Why the client is not logged in: a call of the cache can be ended with this before its request is read. */
  readonly refusal: CacheFailure | null;
  readonly control: ControlHandler;
  /** While the node is no member of a cluster it refuses every call with `NOT_INITIALISED`. */
  readonly cache: CacheHandler;
}

/** The handlers of one gRPC listener. */
export interface RpcHandlers {
  /** Called for each call, with its header `authorization` or ''. `done` may be called before this returns. */
  logIn(caller: Caller, authorization: string, done: (handlers: CallHandlers) => void): void;
  /** Answers `hello` without a login, so that the nodes that greet each other are not counted among the clients. */
  readonly answerHello?: ControlHandler;
  /** Whether the connection has no login, and would get none without credentials. Such a connection is closed after a while. */
  readonly lacksLogin: (caller: Caller) => boolean;
  /** The answer of the standard health service. Called for every check, and a few times a second for watchers. */
  readonly ready: () => boolean;
  /** Its answer for the name `liveness`. */
  readonly alive: () => boolean;
}

/**
 * The listener for control calls of other nodes. It shares its address with the links of `PeerNetwork`; either
 * of the two may be started first.
 */
export interface NodeCallServer {
  /** As `RpcServer.listen`. */
  listen(
    address: string,
    control: ControlHandler,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
}

/** The listener for clients and administrators: control calls, the cache, health and reflection. */
export interface RpcServer {
  /** `done` gets the bound address; an address in use is an error with `code: 'EADDRINUSE'`. */
  listen(
    address: string,
    handlers: RpcHandlers,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void;
}
