/**
 * Decides which control calls only other nodes may make. The port for clients refuses these
 * (docs/decisions/0026-calls-between-nodes.md). Pure.
 */
import { EMPTY_BYTES, NODE_PORT_SINCE } from '../../base/index.js';
import { joinRefusal, type MetaState } from '../../meta/index.js';
import type {
  ControlFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  Instance,
} from '../../ports/index.js';

const OF_NODES: ReadonlySet<ControlMethod> = new Set([
  'join',
  'found',
  'report',
  'order',
  'mark',
  'audit',
  'writeCheckpoint',
  'storeUsers',
]);

/** The handler for the port for clients. Its answers lack the cluster's state, which holds the hashes of passwords. */
export function atClientsPort(control: ControlHandler, stateNow: () => MetaState | null): ControlHandler {
  return (method, request, reply) => {
    const refusal = refusalAtClientsPort(method, request, stateNow());
    if (refusal !== null) return reply(refusal, null);
    control(method, request, (failure, response) => {
      const mayBeNode = (stateNow()?.clusterVersion ?? 0) < NODE_PORT_SINCE;
      const hidesState = !mayBeNode && response !== null && 'state' in response;
      reply(failure, hidesState ? { ...response, state: EMPTY_BYTES } : response);
    });
  };
}

/**
 * Returns null when the call is served. `state`: of this node's cluster; null while the node belongs to none. Older builds make
 * their calls at the port for clients: these are served for as long as the cluster may have a node of such a build.
 */
export function refusalAtClientsPort<M extends ControlMethod>(
  method: M,
  request: ControlMethods[M]['request'],
  state: MetaState | null,
): ControlFailure | null {
  if (!OF_NODES.has(method)) return null;
  if (state === null) {
    if (!('founder' in request) || request.founder.versions.max < NODE_PORT_SINCE) return null;
  } else {
    if (state.clusterVersion < NODE_PORT_SINCE) return null;
    const unknown =
      'from' in request && method === 'join' ? whyTooOld(state, request.from as Instance) : null;
    if (unknown !== null) return { code: 'UNSUPPORTED_VERSION', message: unknown };
  }
  const message = `the call ${method} is for nodes, which send it to the port for nodes (--peer)`;
  return { code: 'REFUSED', message };
}

function whyTooOld(state: MetaState, { instanceId, addresses, versions }: Instance): string | null {
  const known = state.nodes.find((node) => node.instanceId === instanceId);
  return joinRefusal(state, known?.id ?? null, addresses.grpc, versions);
}
