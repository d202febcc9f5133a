/**
 * Decides which control calls only other nodes may make. The port for clients refuses these
 * (docs/decisions/0026-calls-between-nodes.md). Pure.
 */
import { CLUSTER_SECRET_SINCE, EMPTY_BYTES, NODE_PORT_SINCE } from '../../base/index.js';
import { joinRefusal, type MetaState } from '../../meta/index.js';
import type {
  ControlFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  HelloRequest,
  Instance,
  NodeAuthenticator,
} from '../../ports/index.js';
import type { Answered } from '../cluster/node-calls.js';
import { answerPublicHello } from '../secret/public-hello.js';

export const OF_NODES: ReadonlySet<ControlMethod> = new Set([
  'join',
  'found',
  'report',
  'recordEvents',
  'usage',
  'order',
  'mark',
  'nodeLoad',
  'audit',
  'fence',
  'writeCheckpoint',
  'storeUsers',
]);

export interface ClientsPortDeps {
  readonly authenticator: NodeAuthenticator | null;
  /** Null until the node knows whether it is a member. */
  readonly selfNow: () => Instance | null;
  /** Null while the node belongs to no cluster. */
  readonly stateNow: () => MetaState | null;
}

/** The handler for the port for clients. Its answers lack the cluster's state, which holds the hashes of passwords. */
export function atClientsPort(
  control: ControlHandler,
  { authenticator, selfNow, stateNow }: ClientsPortDeps,
): ControlHandler {
  return (method, request, reply) => {
    const servesOlderBuilds = authenticator?.servesOlderBuilds() ?? true;
    if (method === 'hello' && authenticator !== null) {
      const { from } = request as HelloRequest;
      if (!servesOlderBuilds || from.versions.max >= CLUSTER_SECRET_SINCE)
        return answerPublicHello(selfNow(), stateNow(), from, reply as Answered<'hello'>);
    }
    const refusal = refusalAtClientsPort(method, request, stateNow(), servesOlderBuilds);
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
  servesOlderBuilds = true,
): ControlFailure | null {
  if (!OF_NODES.has(method)) return null;
  if (state === null) {
    if (!('founder' in request) || (servesOlderBuilds && request.founder.versions.max < NODE_PORT_SINCE))
      return null;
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
