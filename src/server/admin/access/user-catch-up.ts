/**
 * Gets a restarted node the users that changed while it was down (docs/design/security.md#users). Gossip would bring
 * them too, but only once the node has read its checkpoints, and no sooner than its clients' commands reach their shards.
 */
import { EMPTY_BYTES, type NodeId } from '../../../foundation/base/index.js';
import { callNode, type Replied } from '../../../cluster/membership/index.js';
import { encodeMetaState, readMetaState, type MetaState } from '../../../cluster/meta/index.js';
import type { ControlMethods, NodePorts } from '../../../foundation/ports/index.js';
import type { NodeAccess } from './node-access.js';

/** The timeout of a call, and the pause between two rounds of calls. */
const ASK_MS = 1000;

export interface UserCatchUpDeps {
  readonly nodeId: NodeId;
  readonly access: Pick<NodeAccess, 'state' | 'onMap' | 'confirm' | 'localServers'>;
  readonly ports: Pick<NodePorts, 'controlClient' | 'timers'>;
  /** Whether the node is running, and has no links to other nodes yet. */
  readonly isUnlinked: () => boolean;
}

/**
 * Asks the meta group's voters for a newer cluster state, once a second until the node has links. Calls `done` when a
 * majority has responded, or the first round has failed. A node that knows of no users doesn't wait for that, but
 * meanwhile accepts only servers that authenticate.
 */
export function catchUpOnUsers(deps: UserCatchUpDeps, done: () => void): void {
  const { localServers, state } = deps.access;
  const hasUsers = state?.users !== undefined;
  askVoters(deps, hasUsers || localServers.applies, () => {
    localServers.isCatchingUp = false;
    if (hasUsers && deps.isUnlinked()) done();
  });
  if (!hasUsers) done();
}

function askVoters(deps: UserCatchUpDeps, isNeeded: boolean, done: () => void): void {
  const { nodeId, access, ports, isUnlinked } = deps;
  const { clusterId, mapVersion, metaGroup, nodes } = access.state as MetaState;
  const voters = metaGroup.replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
  const others = nodes.filter(({ id }) => id !== nodeId && voters.includes(id));
  if (others.length === 0) access.confirm();
  if (!isNeeded || others.length === 0) return done();
  let missingCount = (voters.length >> 1) + (voters.includes(nodeId) ? 0 : 1);
  let pendingCount = others.length;
  let isOver = false;
  const onResponse: Replied<'getState'> = (_failure, response) => {
    const state = response === null || response.state.length === 0 ? null : readMetaState(response.state);
    if (state?.clusterId === clusterId) access.onMap(state);
    if (response !== null && --missingCount === 0 && isUnlinked()) access.confirm();
    if (isOver || (--pendingCount > 0 && missingCount > 0)) return;
    isOver = true;
    const askAgain = (): void => void (isUnlinked() && askVoters(deps, true, () => undefined));
    if (isUnlinked()) ports.timers.after(ASK_MS, askAgain);
    done();
  };
  for (const node of others)
    callNode(ports.controlClient, node, 'getState', { clusterId, mapVersion }, ASK_MS, onResponse);
}

/** `state` is the newest one that this node has, or null if it isn't a member. */
export function handleGetState(
  state: MetaState | null,
  request: ControlMethods['getState']['request'],
  reply: Replied<'getState'>,
): void {
  if (state?.clusterId !== request.clusterId)
    return reply({ code: 'UNAVAILABLE', message: "this node isn't a member of the caller's cluster" }, null);
  reply(null, { state: state.mapVersion > request.mapVersion ? encodeMetaState(state) : EMPTY_BYTES });
}
