/**
 * Maps the methods of the `Control`, `Admin` and `Monitor` gRPC services (proto/quorate/v1) to the calls defined in
 * foundation/ports/control-calls.ts. One of those calls, `manage`, has many actions, and `Admin` has a separate method
 * for each. `Admin` also has some of `Control`'s methods.
 */
import type { MessageType } from '../../foundation/base/protobuf/index.js';
import {
  ADMIN_SERVICE,
  CONTROL_CALLS,
  MANAGE_CALLS,
  type AdminRequest,
  type ControlMethod,
  type ControlMethods,
} from '../../foundation/ports/index.js';

export const TRACE_PARENT_KEY = 'traceparent';
export const CONTROL_MESSAGE_BYTES_MAX = 16 * 1024 * 1024;

/** One method of a gRPC service. */
export interface ControlRpc<M extends ControlMethod = ControlMethod> {
  readonly path: string;
  readonly method: M;
  /** The action of a `manage` request. It is implied by the gRPC method name rather than sent in a field. */
  readonly action?: AdminRequest['action'];
  readonly request: MessageType<object>;
  readonly response: MessageType<ControlMethods[M]['response']>;
}

export const CONTROL_RPCS = [
  ...Object.entries(CONTROL_CALLS).map(([method, rpc]) => ({ ...rpc, method })),
  ...Object.entries(MANAGE_CALLS).map(([action, rpc]) => ({ ...rpc, method: 'manage', action })),
  // The `Control` methods that `Admin` also has.
  ...Object.entries(ADMIN_SERVICE).flatMap(([method, rpc]) =>
    method in CONTROL_CALLS ? { ...rpc, method } : [],
  ),
] as readonly ControlRpc[];

/** The gRPC method that a client uses for a call. */
export function rpcFor<M extends ControlMethod>(
  method: M,
  request: ControlMethods[M]['request'],
): ControlRpc<M> {
  const action = method === 'manage' && 'action' in request ? request.action : undefined;
  return CONTROL_RPCS.find(
    (rpc) => rpc.method === method && rpc.action === action,
  ) as unknown as ControlRpc<M>;
}
