/**
 * Handles control calls in every node state: opening the data directory, waiting for a cluster, and running as a
 * cluster member.
 */
import { handleGetState, type NodeAccess } from '../../admin/index.js';
import { count, isAddress, META_GROUP, type GroupId } from '../../../foundation/base/index.js';
import { readMetaState } from '../../../cluster/meta/index.js';
import type {
  ControlFailure,
  ControlMethod,
  ControlMethods,
  Instance,
} from '../../../foundation/ports/index.js';
import { isLabels } from '../../../foundation/settings/index.js';
import type { ClusterNode } from '../cluster-node.js';
import {
  isForwarded,
  leadingMetaReplica,
  noLeaderOf,
  STILL_STARTING,
  type CallHandlers,
  type Replied,
  type UninitializedNode,
} from '../../../cluster/membership/index.js';

export interface ControlledNode {
  readonly self: Instance | null;
  readonly uninitializedNode: UninitializedNode | null;
  readonly clusterNode: ClusterNode | null;
  readonly access: Pick<NodeAccess, 'state'>;
  readonly status: () => ControlMethods['status']['response'];
}

type Request<M extends ControlMethod> = ControlMethods[M]['request'];
type Handler<M extends ControlMethod> = (
  node: ControlledNode,
  request: Request<M>,
  reply: Replied<M>,
) => void;

const NOT_A_MEMBER: ControlFailure = {
  code: 'NOT_INITIALIZED',
  message: "this node isn't a member of a cluster yet",
};
const STARTING: ControlFailure = { code: 'UNAVAILABLE', message: STILL_STARTING };

/** The calls that a node handles in every state. All others are for a member's subsystems (`ClusterNode.handlers`). */
const HANDLERS: { readonly [M in ControlMethod]?: Handler<M> } = {
  status: (node, _request, reply) => reply(null, node.status()),
  getState: (node, request, reply) => handleGetState(node.access.state, request, reply),
  hello,
  init,
  bootstrap: bootstrapStep,
};

/**
 * The calls that only the meta group's leader can handle. Any member forwards them to that leader. They are forwarded
 * only once, because two nodes that each believe the other is the leader would otherwise forward them forever.
 */
const META_LEADER_CALLS: readonly ControlMethod[] = [
  'join',
  'report',
  'config',
  'upgrade',
  'storeUsers',
  'storeFunctions',
  'preferLeader',
];

/** The administrators' calls that need the meta group's leader. */
const COORDINATOR_CALLS: readonly ControlMethod[] = [
  'cluster',
  'manage',
  'config',
  'upgrade',
  'place',
  'users',
];

export function handleControlCall<M extends ControlMethod>(
  node: ControlledNode,
  method: M,
  request: Request<M>,
  reply: Replied<M>,
  timeoutMs?: number,
): void {
  const caller = 'from' in request ? request.from : 'initiator' in request ? request.initiator : null;
  if (typeof caller === 'object' && caller !== null && !isInstance(caller)) {
    const message = "the caller has an address that isn't HOST:PORT or a label that isn't NAME=VALUE";
    return reply({ code: 'INVALID_ARGUMENT', message }, null);
  }
  const handler = HANDLERS[method];
  if (handler !== undefined) return handler(node, request, reply);
  const { clusterNode } = node;
  if (clusterNode === null) return reply(NOT_A_MEMBER, null);
  const isMisrouted =
    META_LEADER_CALLS.includes(method) &&
    isForwarded(request) &&
    leadingMetaReplica(clusterNode.host, clusterNode.view) === null;
  if (isMisrouted) return reply(noLeaderOf(META_GROUP), null);
  const call = (done: Replied<M>): void => (clusterNode.handlers as CallHandlers)[method](request, done);
  const group = groupToWaitFor(method, request);
  if (group === null) call(reply);
  else clusterNode.elections.run(group, call, reply, timeoutMs);
}

/** The group whose election a call waits for, or null. Only the node that a client called waits. */
function groupToWaitFor(method: ControlMethod, request: object): GroupId | null {
  if (isForwarded(request)) return null;
  if (method === 'transfer') return (request as Request<'transfer'>).group;
  if (method === 'cluster' && (request as Request<'cluster'>).noWait === true) return null;
  return COORDINATOR_CALLS.includes(method) ? META_GROUP : null;
}

function hello(node: ControlledNode, request: Request<'hello'>, reply: Replied<'hello'>): void {
  const { self, clusterNode, uninitializedNode } = node;
  if (self === null) reply(STARTING, null);
  else if (clusterNode !== null)
    reply(null, { self, clusterId: clusterNode.view.state.clusterId, waiting: [] });
  else if (uninitializedNode !== null) reply(null, uninitializedNode.onHello(request));
  else reply(STARTING, null);
}

function init(node: ControlledNode, request: Request<'init'>, reply: Replied<'init'>): void {
  const { clusterNode, uninitializedNode } = node;
  if (clusterNode !== null) {
    const { clusterId, nodes } = clusterNode.view.state;
    const message = `this node is already a member of cluster ${clusterId} (${count(nodes.length, 'node')})`;
    reply({ code: 'ALREADY_INITIALIZED', message }, null);
  } else if (uninitializedNode !== null) uninitializedNode.onInit(request, reply);
  else reply(STARTING, null);
}

function bootstrapStep(
  node: ControlledNode,
  request: Request<'bootstrap'>,
  reply: Replied<'bootstrap'>,
): void {
  const { clusterNode, uninitializedNode } = node;
  if (clusterNode !== null) {
    const { clusterId } = clusterNode.view.state;
    const mine = request.step === 'genesis' && readMetaState(request.state)?.clusterId === clusterId;
    reply(null, { accepted: mine, reason: mine ? '' : `it already belongs to cluster ${clusterId}` });
  } else if (uninitializedNode !== null) uninitializedNode.onBootstrap(request, reply);
  else reply(STARTING, null);
}

/**
 * Validates a caller's description of itself. The description will be stored in the log and in every node's cluster
 * map, so unusable addresses and malformed labels are rejected.
 */
function isInstance({ instanceId, addresses, profile }: Instance): boolean {
  const { grpc, peer, resp, respMoved, respSentinel, http } = addresses;
  return (
    instanceId.length > 0 &&
    instanceId.length <= 64 &&
    profile.nonce.length <= 64 &&
    isLabels(profile.labels) &&
    [grpc, peer, http].every(isAddress) &&
    [resp, respMoved, respSentinel].every((address) => address === '' || isAddress(address))
  );
}
