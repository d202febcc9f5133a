/**
 * The control calls between nodes, and from the command line: gRPC in production
 * (proto/quorate/v1/control.proto and admin.proto), plain calls in the simulator. Few and slow; never on the
 * way of a read or a write.
 *
 * Each call is a row of a table that names its messages, and each message a table of its fields: the types
 * follow from them, and so do the bytes. A new field needs a line in the .proto file and one in the table.
 */
import type { ErrorReason } from '../../base/index.js';
import type { MessageOf } from '../../base/protobuf/index.js';
import { ADMIN_CALLS, type ManageRequest, type ManageResponse } from './admin-calls.js';
import { BACKUP_CALLS } from './backup-calls.js';
import type { CacheFailure, CacheHandler } from './cache-calls.js';
import { CHECKPOINT_CALLS } from './checkpoint-calls.js';
import type { Caller, CloseListener } from '../listeners.js';
import { LOAD_CALLS } from './load-calls.js';
import { MEMBERSHIP_CALLS } from './membership-calls.js';
import { DEBUG_CALLS } from './debug-calls.js';
import { MONITOR_CALLS, NODE_MONITOR_CALLS } from './monitor-calls.js';
import { ORDER_CALLS } from './order-calls.js';
import { VERIFY_CALLS } from './verify-calls.js';

/** All calls but `manage`, whose request depends on its action (`MANAGE_REQUESTS`). */
export const CONTROL_CALLS = {
  ...MEMBERSHIP_CALLS,
  ...ADMIN_CALLS,
  ...MONITOR_CALLS,
  ...NODE_MONITOR_CALLS,
  ...DEBUG_CALLS,
  ...VERIFY_CALLS,
  ...CHECKPOINT_CALLS,
  ...ORDER_CALLS,
  ...LOAD_CALLS,
  ...BACKUP_CALLS,
};
type Calls = typeof CONTROL_CALLS;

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
