/** A member's handlers for the calls that add a node to the cluster: `join` and `joinToken`. */
import { correlationIdOf } from '../../foundation/base/index.js';
import { TOKEN_VALID_MS_MAX } from '../../replication/codec/index.js';
import { encodeMetaState, knowsStart, type MetaState } from '../meta/index.js';
import type { ControlMethods, Instance, NodePorts } from '../../foundation/ports/index.js';
import type { MemberContext } from './member-context.js';
import type { Replied } from './node-calls.js';

export function handleJoin(
  { self, view, meta }: Pick<MemberContext, 'self' | 'view' | 'meta'>,
  request: ControlMethods['join']['request'],
  reply: Replied<'join'>,
): void {
  const { clusterId } = view.state;
  if (request.clusterId !== '' && request.clusterId !== clusterId) {
    const message = `the caller belongs to cluster ${request.clusterId}, but this node belongs to cluster ${clusterId}`;
    reply({ code: 'WRONG_CLUSTER', message }, null);
    return;
  }
  const missed = request.clusterId === '' ? missedInitialState(view.state, self, request.from) : null;
  if (missed !== null) return reply(null, missed);
  meta.register(request.from, null, (failure, outcome) => {
    if (outcome === null) return reply(failure, null);
    const { id: nodeId, state } = outcome;
    reply(null, { clusterId: state.clusterId, nodeId, state: encodeMetaState(state) });
  });
}

/**
 * Returns the `join` response for one of the cluster's initial nodes that never received the initial state, or null for
 * any other caller.
 *
 * The node that creates the cluster may crash before it has sent that state to the other initial nodes. They then can't
 * join in the usual way, because the meta group has no quorum without them. So after restarting, the creating node
 * answers their `join` calls from its own state, but only if the caller hasn't restarted since the cluster was created.
 * This is safe because such a caller hasn't taken part in Raft yet, so it can't have forgotten a vote.
 */
function missedInitialState(
  state: MetaState,
  self: Instance,
  from: Instance,
): ControlMethods['join']['response'] | null {
  const node = state.nodes.find(({ instanceId }) => instanceId === from.instanceId);
  const isInterrupted = state.mapVersion === 1 && !knowsStart(state, self);
  if (node === undefined || !isInterrupted || !knowsStart(state, from)) return null;
  return { clusterId: state.clusterId, nodeId: node.id, state: encodeMetaState(state) };
}

/**
 * Handles `joinToken` calls. Tokens are derived from the cluster secret, so any member can create one, even without a
 * quorum.
 */
export function handleJoinToken(
  ports: Pick<NodePorts, 'authenticator' | 'clock' | 'logger'>,
  request: ControlMethods['joinToken']['request'],
  reply: Replied<'joinToken'>,
): void {
  const { validMs } = request;
  if (!(validMs >= 1 && validMs <= TOKEN_VALID_MS_MAX))
    return reply(
      { code: 'INVALID_ARGUMENT', message: "a join token's lifetime must be between 1 ms and 365 days" },
      null,
    );
  const expiresMs = Math.floor(ports.clock.wallMs() + validMs);
  const token = ports.authenticator?.createToken(expiresMs) ?? null;
  if (token === null) {
    const message =
      "this node doesn't have the cluster secret yet; try another node, or run `quorate doctor`";
    reply({ code: 'UNAVAILABLE', message }, null);
    return;
  }
  ports.logger.info('join token created', { correlationId: correlationIdOf(request), expiresMs });
  reply(null, { token, expiresMs });
}
