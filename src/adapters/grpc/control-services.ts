/**
 * The gRPC services `Control`, `Admin` and `Monitor` (proto/quorate/v1): which control call each of their methods is.
 * `Admin` has names of its own for what administrators ask, and some calls of
 * `Control` besides.
 *
 * A failure crosses as the metadata entry `quorate-reason`; the gRPC status beside it is the nearest one, for
 * tools that know only those.
 */
import type { MessageType } from '../../base/protobuf/index.js';
import {
  ADMIN_SERVICE,
  CONTROL_CALLS,
  MANAGE_CALLS,
  type AdminRequest,
  type ControlMethod,
  type ControlMethods,
} from '../../ports/index.js';

export const REASON_KEY = 'quorate-reason';
export const TRACE_PARENT_KEY = 'traceparent';
export const CONTROL_MESSAGE_BYTES_MAX = 16 * 1024 * 1024;

/** One method of a gRPC service. */
export interface ControlRpc<M extends ControlMethod = ControlMethod> {
  readonly path: string;
  readonly method: M;
  /** The action of a `manage` request. The name of the gRPC method says it, and no field does. */
  readonly action?: AdminRequest['action'];
  readonly request: MessageType<object>;
  readonly response: MessageType<ControlMethods[M]['response']>;
}

export const CONTROL_RPCS = [
  ...Object.entries(CONTROL_CALLS).map(([method, rpc]) => ({ ...rpc, method })),
  ...Object.entries(MANAGE_CALLS).map(([action, rpc]) => ({ ...rpc, method: 'manage', action })),
  // Methods of `Control` that `Admin` has too.
  ...Object.entries(ADMIN_SERVICE).flatMap(([method, rpc]) =>
    method in CONTROL_CALLS ? { ...rpc, method } : [],
  ),
] as readonly ControlRpc[];

/** The gRPC method by which a client makes a call. */
export function rpcFor<M extends ControlMethod>(
  method: M,
  request: ControlMethods[M]['request'],
): ControlRpc<M> {
  const action = method === 'manage' && 'action' in request ? request.action : undefined;
  return CONTROL_RPCS.find(
    (rpc) => rpc.method === method && rpc.action === action,
  ) as unknown as ControlRpc<M>;
}
