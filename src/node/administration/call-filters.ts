/** Wrappers around the handler for control calls: restrictions at the port for clients, and the request log. */
import { correlationIdOf, DEFAULT_WEIGHT, EMPTY_BYTES } from '../../base/index.js';
import type {
  Clock,
  ControlHandler,
  ControlMethod,
  HelloRequest,
  Instance,
  Logger,
} from '../../ports/index.js';
import { STILL_STARTING } from '../cluster/addresses.js';
import { formatRefusal, type Answered } from '../cluster/node-calls.js';

// ---- node only calls --------------------------------------------------------------------------------------------
//
// Restricts control calls at the port for clients, where callers don't prove that they are nodes
// (docs/decisions/0026-calls-between-nodes.md and 0046-cluster-secret.md).

/** The calls that only nodes may make. */
export const OF_NODES: ReadonlySet<ControlMethod> = new Set([
  'join',
  'found',
  'report',
  'recordEvents',
  'usage',
  'slotUsage',
  'order',
  'mark',
  'nodeLoad',
  'audit',
  'fence',
  'writeCheckpoint',
  'cutStep',
  'storeUsers',
]);

export interface ClientsPortDeps {
  /** Whether nodes authenticate each other. Then `hello` changes nothing here, and only points to the port for nodes. */
  readonly hasAuthenticator: boolean;
  /** Null until the node knows whether it is a member. */
  readonly selfNow: () => Instance | null;
  /** Empty while the node belongs to no cluster. */
  readonly clusterIdNow: () => string;
}

/** The handler for the port for clients. Its answers omit the cluster's state, which holds password hashes. */
export function atClientsPort(control: ControlHandler, deps: ClientsPortDeps): ControlHandler {
  return (method, request, reply) => {
    if (method === 'hello' && deps.hasAuthenticator)
      return answerHello(deps, request as HelloRequest, reply as Answered<'hello'>);
    if (OF_NODES.has(method)) {
      const message = `the call ${method} is for nodes, which send it to the port for nodes (--peer)`;
      return reply({ code: 'REFUSED', message }, null);
    }
    control(method, request, (failure, response) =>
      reply(
        failure,
        response !== null && 'state' in response ? { ...response, state: EMPTY_BYTES } : response,
      ),
    );
  };
}

function answerHello(deps: ClientsPortDeps, { from }: HelloRequest, reply: Answered<'hello'>): void {
  const self = deps.selfNow();
  // A build of another format would go on to the port for nodes, which closes its connection without a message.
  const refusal = formatRefusal(from);
  if (refusal !== null) reply(refusal, null);
  else if (self === null) reply({ code: 'UNAVAILABLE', message: STILL_STARTING }, null);
  else reply(null, { self: publicPartOf(self), clusterId: deps.clusterIdNow(), waiting: [] });
}

/** A node recognizes itself by the nonce. The instance id is omitted, because hash table seeds are derived from it. */
function publicPartOf({ addresses: { grpc, peer }, versions, profile: { nonce } }: Instance): Instance {
  return {
    instanceId: '',
    addresses: { grpc, peer, resp: '', respMoved: '', http: '' },
    versions,
    profile: { nonce, bootNumber: 0, labels: [], weight: DEFAULT_WEIGHT },
  };
}

/** With `request=debug`, each node writes a line for each control call that it answers for a client, directly or through another node. */
export function withCallLog(
  control: ControlHandler,
  ports: { readonly logger: Logger; readonly clock: Clock },
): ControlHandler {
  const { clock } = ports;
  const logger = ports.logger.child({ component: 'request' });
  return (method, request, reply) => {
    const correlationId = correlationIdOf(request);
    if (correlationId === undefined) return control(method, request, reply);
    const beganMs = clock.monoMs();
    control(method, request, (failure, response) => {
      const durationMicros = Math.round(1000 * (clock.monoMs() - beganMs));
      logger.debug('control call', { correlationId, command: method, durationMicros, error: failure?.code });
      reply(failure, response);
    });
  };
}
