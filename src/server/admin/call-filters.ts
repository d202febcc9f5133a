/** Wrappers around the control call handler: restrictions on the client port, and request logging. */
import { correlationIdOf, DEFAULT_WEIGHT, EMPTY_BYTES } from '../../foundation/base/index.js';
import type {
  Clock,
  ControlHandler,
  ControlMethod,
  HelloRequest,
  Instance,
  Logger,
} from '../../foundation/ports/index.js';
import { formatRejection, STILL_STARTING, type Replied } from '../../cluster/membership/index.js';

// ---- node only calls --------------------------------------------------------------------------------------------
//
// Restricts control calls on the client port, where callers don't prove that they are nodes
// (docs/design/cluster.md#calls-between-nodes and docs/design/security.md#node-authentication).

/** The calls that only nodes may make. */
export const NODE_ONLY_CALLS: ReadonlySet<ControlMethod> = new Set([
  'join',
  'bootstrap',
  'report',
  'recordEvents',
  'usage',
  'slotUsage',
  'popularKeys',
  'order',
  'mark',
  'audit',
  'fence',
  'writeCheckpoint',
  'cutStep',
  'getState',
  'storeUsers',
  'storeFunctions',
  'preferLeader',
]);

export interface ClientsPortDeps {
  /**
   * Whether nodes authenticate each other. If they do, `hello` on the client port has no side effects, and returns
   * little more than the peer address.
   */
  readonly hasAuthenticator: boolean;
  /** Returns null until the node knows whether it is a cluster member. */
  readonly selfNow: () => Instance | null;
  /** Returns '' until the node is a cluster member. */
  readonly clusterIdNow: () => string;
}

/** The handler for the client port. Its responses omit the cluster state, which contains password hashes. */
export function atClientsPort(control: ControlHandler, deps: ClientsPortDeps): ControlHandler {
  return (method, request, reply, timeoutMs) => {
    if (method === 'hello' && deps.hasAuthenticator)
      return replyToHello(deps, request as HelloRequest, reply as Replied<'hello'>);
    if (NODE_ONLY_CALLS.has(method)) {
      const message = `only nodes can call ${method}, and they must use the peer port (--peer)`;
      return reply({ code: 'REJECTED', message }, null);
    }
    const replyWithoutState: typeof reply = (failure, response) =>
      reply(
        failure,
        response !== null && 'state' in response ? { ...response, state: EMPTY_BYTES } : response,
      );
    control(method, request, replyWithoutState, timeoutMs);
  };
}

function replyToHello(deps: ClientsPortDeps, { from }: HelloRequest, reply: Replied<'hello'>): void {
  const self = deps.selfNow();
  // Reject a caller whose build uses an older format here. Otherwise the caller would try the peer port, which closes
  // the connection without an error message.
  const rejection = formatRejection(from);
  if (rejection !== null) reply(rejection, null);
  else if (self === null) reply({ code: 'UNAVAILABLE', message: STILL_STARTING }, null);
  else reply(null, { self: publicPartOf(self), clusterId: deps.clusterIdNow(), waiting: [] });
}

/**
 * The part of an instance that any caller may see. It includes the nonce, a random value chosen at startup, so that a
 * node can call its own address and check that it reached itself. It omits the instance id, because hash table seeds
 * are derived from it.
 */
function publicPartOf({ addresses: { grpc, peer }, versions, profile: { nonce } }: Instance): Instance {
  return {
    instanceId: '',
    addresses: { grpc, peer, resp: '', respMoved: '', respSentinel: '', http: '' },
    versions,
    profile: { nonce, bootNumber: 0, labels: [], weight: DEFAULT_WEIGHT },
  };
}

/**
 * With the log level `request=debug`, a node logs every control call that it handles for a client, including forwarded
 * calls.
 */
export function withCallLog(
  control: ControlHandler,
  ports: { readonly logger: Logger; readonly clock: Clock },
): ControlHandler {
  const { clock } = ports;
  const logger = ports.logger.child({ component: 'request' });
  return (method, request, reply, timeoutMs) => {
    const correlationId = correlationIdOf(request);
    if (correlationId === undefined) return control(method, request, reply, timeoutMs);
    const beganMs = clock.monoMs();
    const logAndReply: typeof reply = (failure, response) => {
      const durationMicros = Math.round(1000 * (clock.monoMs() - beganMs));
      logger.debug('control call', { correlationId, command: method, durationMicros, error: failure?.code });
      reply(failure, response);
    };
    control(method, request, logAndReply, timeoutMs);
  };
}
