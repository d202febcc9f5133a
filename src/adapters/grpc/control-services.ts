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
  CONTROL_CALLS,
  MANAGE_REQUESTS,
  MANAGE_RESPONSE,
  DEBUG_CALLS,
  MONITOR_CALLS,
  NODE_MONITOR_CALLS,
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

const CONTROL = '/quorate.v1.Control/';
const ADMIN = '/quorate.v1.Admin/';
const MONITOR = '/quorate.v1.Monitor/';
const OF_MONITOR = { ...MONITOR_CALLS, ...NODE_MONITOR_CALLS, ...DEBUG_CALLS };
/** Calls of `Control` that `Admin` has, too. */
const SHARED = ['transfer', 'config', 'upgrade', 'users', 'verify', 'checkpoint'] as const;

const MANAGE_NAMES: Readonly<Record<AdminRequest['action'], string>> = {
  admit: 'AdmitNode',
  drain: 'DrainNode',
  undrain: 'UndrainNode',
  remove: 'RemoveNode',
  migrate: 'MigrateShard',
  recover: 'RecoverShard',
  skip: 'SkipRequest',
  rebalance: 'Rebalance',
  pause: 'PausePlan',
  resume: 'ResumePlan',
  abort: 'AbortPlan',
};

type PlainMethod = keyof typeof CONTROL_CALLS;
const { cluster: _, ...ofControl } = CONTROL_CALLS;
const rpcOf = (service: string, method: PlainMethod, name = capitalised(method)): ControlRpc => ({
  path: service + name,
  method,
  ...CONTROL_CALLS[method],
});
const manageRpc = (action: AdminRequest['action']): ControlRpc => ({
  path: ADMIN + MANAGE_NAMES[action],
  method: 'manage',
  action,
  request: MANAGE_REQUESTS[action],
  response: MANAGE_RESPONSE,
});

export const CONTROL_RPCS: readonly ControlRpc[] = [
  ...(Object.keys(ofControl) as PlainMethod[]).map((method) =>
    rpcOf(method in OF_MONITOR ? MONITOR : CONTROL, method),
  ),
  rpcOf(ADMIN, 'cluster', 'GetCluster'),
  ...(Object.keys(MANAGE_REQUESTS) as AdminRequest['action'][]).map(manageRpc),
  ...SHARED.map((method) => rpcOf(ADMIN, method)),
];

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

function capitalised(method: string): string {
  return method.charAt(0).toUpperCase() + method.slice(1);
}
