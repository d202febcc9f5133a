/**
 * Handles control calls in every node state: opening the data directory, waiting for a cluster, and running as a
 * cluster member.
 */
import { count, correlationIdOf, isAddress, META_GROUP, type NodeId } from '../../base/index.js';
import { TOKEN_VALID_MS_MAX } from '../../codec/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { noSuchShard, encodeMetaState, knowsStart, readMetaState, type MetaState } from '../../meta/index.js';
import type {
  ControlFailure,
  ControlMethod,
  ControlMethods,
  Instance,
  TransferRequest,
} from '../../ports/index.js';
import { isLabels } from '../../settings/index.js';
import { handleCanStop, handleConfig, handleUpgrade, isUserTable } from '../../admin/index.js';
import type { ClusterNode } from '../cluster-node.js';
import {
  isForwarded,
  leadingMetaReplica,
  nameOf,
  noLeaderOf,
  STILL_STARTING,
  type Replied,
  type UninitializedNode,
} from '../../membership/index.js';

export interface ControlledNode {
  readonly self: Instance | null;
  readonly uninitializedNode: UninitializedNode | null;
  readonly clusterNode: ClusterNode | null;
  readonly status: () => ControlMethods['status']['response'];
}

type Request<M extends ControlMethod> = ControlMethods[M]['request'];
type Handler<Node, M extends ControlMethod> = (node: Node, request: Request<M>, reply: Replied<M>) => void;

const NOT_A_MEMBER: ControlFailure = {
  code: 'NOT_INITIALIZED',
  message: "this node isn't a member of a cluster yet",
};
const STARTING: ControlFailure = { code: 'UNAVAILABLE', message: STILL_STARTING };

const HANDLERS: { readonly [M in ControlMethod]: Handler<ControlledNode, M> } = {
  status: (node, _request, reply) => reply(null, node.status()),
  hello,
  init,
  bootstrap: bootstrapStep,
  join: byMetaLeader(join),
  joinToken: byMember(handleJoinToken),
  report: byMetaLeader(report),
  transfer: byMember(handleTransfer),
  config: byMetaLeader(handleConfig),
  place: byMember(({ placements }, request, reply) => placements.handle(request, reply)),
  upgrade: byMetaLeader(handleUpgrade),
  users: byMember(({ users }, request, reply) => users.handle(request, reply)),
  storeUsers: byMetaLeader(storeUsers),
  events: byMember(({ monitor }, request, reply) => monitor.events(request, reply)),
  recordEvents: byMember(({ monitor }, { batch }, reply) => monitor.sender.commit(batch, reply)),
  topKeys: byMember(({ monitor }, request, reply) => monitor.topKeys(request, reply)),
  slowCommands: byMember(({ monitor }, request, reply) => monitor.slowCommands(request, reply)),
  clients: byMember(({ monitor }, request, reply) => monitor.clients(request, reply)),
  slotLoad: byMember(({ monitor }, request, reply) => monitor.slotLoad(request, reply)),
  prefixes: byMember(({ monitor }, request, reply) => monitor.prefixes(request, reply)),
  transactions: byMember(({ monitor }, request, reply) => monitor.transactions(request, reply)),
  advice: byMember(({ monitor }, _request, reply) => monitor.advice(reply)),
  usage: byMember(({ monitor }, { shardsOnly }, reply) => reply(null, monitor.figures.usage(shardsOnly))),
  slotUsage: byMember(({ monitor }, { group }, reply) => monitor.slotUsage(group, reply)),
  logLevel: byMember(({ debug }, request, reply) => debug.logLevel(request, reply)),
  traceClient: byMember(({ debug }, request, reply) => debug.traceClient(request, reply)),
  profile: byMember(({ debug }, request, reply) => debug.profile(request, reply)),
  nodeReport: byMember(({ debug }, request, reply) => debug.nodeReport(request, reply)),
  canStop: byMember(({ view, options }, { node }, reply) =>
    handleCanStop({ view, controlClient: options.ports.controlClient }, node, reply),
  ),
  traceKey: byMember(traceKey),
  verify: byMember(({ verifier }, request, reply) => verifier.verify(request, reply)),
  nodeLoad: byMember(({ loadHistory }, request, reply) => loadHistory.handle(request, reply)),
  mark: byMember(({ verifier }, { group }, reply) => verifier.mark(group, reply)),
  audit: byMember(({ verifier }, request, reply) => verifier.audits.run(request, reply)),
  fence: byMember(({ replicaChecks }, request, reply) => replicaChecks.fence(request, reply)),
  checkpoint: byMember(({ checkpoints }, request, reply) => checkpoints.checkpoint(request, reply)),
  writeCheckpoint: byMember(({ checkpoints }, request, reply) => checkpoints.write(request, reply)),
  backupBegin: byMember(({ backups }, _request, reply) => backups.begin(reply)),
  backupCut: byMember(({ backups }, request, reply) => backups.cut(request, reply)),
  cutStep: byMember(({ backups }, request, reply) => backups.pauses.handle(request, reply)),
  backupCheckpoint: byMember(({ backups }, request, reply) => backups.beginCheckpoint(request, reply)),
  backupRead: byMember(({ backups }, request, reply) => backups.checkpoints.read(request, reply)),
  backupLog: byMember(({ backups }, request, reply) => backups.readLog(request, reply)),
  backupKeep: byMember(({ backups }, request, reply) => backups.logs.keep(request, reply)),
  archiveProgress: byMember(({ backups }, request, reply) => backups.recordCut(request, reply)),
  holdSlotMigrations: byMember(({ holds }, request, reply) => holds.handle(request, reply)),
  backupDone: byMember(({ backups }, request, reply) => backups.record(request, reply)),
  restoreState: byMember(({ restores }, request, reply) => restores.handle(request, reply)),
  restoreShard: byMember(({ restores }, request, reply) => restores.handleShard(request, reply)),
  cluster: byMember(({ administration }, request, reply) => administration.cluster(request, reply)),
  manage: byMember(({ administration }, request, reply) => administration.manage(request, reply)),
  order: byMember(({ coordination }, request, reply) => coordination.orders.execute(request, reply)),
};

export function handleControlCall<M extends ControlMethod>(
  node: ControlledNode,
  method: M,
  request: Request<M>,
  reply: Replied<M>,
): void {
  const caller = 'from' in request ? request.from : 'initiator' in request ? request.initiator : null;
  if (typeof caller === 'object' && caller !== null && !isInstance(caller)) {
    const message = "the caller has an address that isn't HOST:PORT or a label that isn't NAME=VALUE";
    return reply({ code: 'INVALID_ARGUMENT', message }, null);
  }
  HANDLERS[method](node, request, reply);
}

/** Wraps a call that only a cluster member can handle. */
function byMember<M extends ControlMethod>(handler: Handler<ClusterNode, M>): Handler<ControlledNode, M> {
  return ({ clusterNode }, request, reply) =>
    clusterNode === null ? reply(NOT_A_MEMBER, null) : handler(clusterNode, request, reply);
}

/**
 * Wraps a call that only the meta group's leader can handle. Any member forwards it to that leader. It is forwarded
 * only once, because two nodes that each believe the other is the leader would otherwise forward it forever.
 */
function byMetaLeader<M extends 'join' | 'report' | 'config' | 'upgrade' | 'storeUsers'>(
  handler: Handler<ClusterNode, M>,
): Handler<ControlledNode, M> {
  return byMember<M>((clusterNode, request, reply) => {
    const isMisrouted =
      isForwarded(request) && leadingMetaReplica(clusterNode.host, clusterNode.view) === null;
    if (isMisrouted) reply(noLeaderOf(META_GROUP), null);
    else handler(clusterNode, request, reply);
  });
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

function join(clusterNode: ClusterNode, request: Request<'join'>, reply: Replied<'join'>): void {
  const { clusterId } = clusterNode.view.state;
  if (request.clusterId !== '' && request.clusterId !== clusterId) {
    const message = `the caller belongs to cluster ${request.clusterId}, but this node belongs to cluster ${clusterId}`;
    reply({ code: 'WRONG_CLUSTER', message }, null);
    return;
  }
  const missed =
    request.clusterId === ''
      ? missedInitialState(clusterNode.view.state, clusterNode.options.self, request.from)
      : null;
  if (missed !== null) return reply(null, missed);
  clusterNode.meta.register(request.from, null, (failure, outcome) => {
    if (outcome === null) return reply(failure, null);
    const { id: nodeId, state } = outcome;
    reply(null, { clusterId: state.clusterId, nodeId, state: encodeMetaState(state) });
  });
}

function traceKey(
  { options, host }: ClusterNode,
  { key, shard }: Request<'traceKey'>,
  reply: Replied<'traceKey'>,
): void {
  const deletions = options.access.control.deletions.find(key, options.ports.clock.monoMs());
  const replica = host.replica(shard);
  const kept = replica?.feed.kept;
  const isCold = replica?.machine.memory?.isCold(key) ?? false;
  reply(null, { deletions, keptChanges: kept?.count ?? 0, hasAllChanges: kept?.isAll ?? false, isCold });
}

function storeUsers(
  { meta }: ClusterNode,
  request: Request<'storeUsers'>,
  reply: Replied<'storeUsers'>,
): void {
  if (!isUserTable(request.table))
    return reply({ code: 'INVALID_ARGUMENT', message: 'malformed user table' }, null);
  meta.storeUsers(request, (failure, outcome) =>
    reply(failure, outcome && { state: encodeMetaState(outcome.state) }),
  );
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

function report(clusterNode: ClusterNode, request: Request<'report'>, reply: Replied<'report'>): void {
  clusterNode.meta.report(request.group, request.members, (failure, outcome) => {
    if (outcome === null) reply(failure, null);
    else reply(null, { state: encodeMetaState(outcome.state) });
  });
}

/**
 * Validates a caller's description of itself. The description will be stored in the log and in every node's cluster
 * map, so unusable addresses and malformed labels are rejected.
 */
function isInstance({ instanceId, addresses, profile }: Instance): boolean {
  const { grpc, peer, resp, respMoved, http } = addresses;
  return (
    instanceId.length > 0 &&
    instanceId.length <= 64 &&
    profile.nonce.length <= 64 &&
    isLabels(profile.labels) &&
    [grpc, peer, http].every(isAddress) &&
    [resp, respMoved].every((address) => address === '' || isAddress(address))
  );
}

/** Upper bound on a leadership transfer, whether or not it succeeds. */
const CALL_MS = 10_000;

/** Handles `transfer` calls, with which an administrator moves a group's leadership to another node. */
function handleTransfer(
  { host, view, calls }: ClusterNode,
  request: TransferRequest,
  reply: Replied<'transfer'>,
): void {
  const { group, node } = request;
  const replica = host.replica(group);
  const isLeader = replica?.raft.role === 'leader';
  if (!isLeader && view.replicasOf(group).length === 0) {
    const message = noSuchShard(view.state, group);
    reply({ code: 'INVALID_ARGUMENT', message }, null);
    return;
  }
  const here = isLeader ? (done: Replied<'transfer'>): void => transfer(host, replica, node, done) : null;
  calls.askLeader({ group, method: 'transfer', request, deadlineMs: CALL_MS, here }, reply);
}

/** If `node` is 0, this node picks the new leader. */
function transfer(host: Host, replica: Replica, node: NodeId, reply: Replied<'transfer'>): void {
  const group = nameOf(replica.group);
  if (node === host.nodeId) return reply(null, { leader: node, tookMs: 0 });
  const { homes, voters } = replica.configuration;
  const home = homes.find((known) => known.node === node && voters.includes(known.replica));
  if (node !== 0 && home === undefined)
    return reply(
      { code: 'INVALID_ARGUMENT', message: `node ${node} has no voting replica of ${group}` },
      null,
    );
  const { leaderTransfers } = host;
  const constraint = home === undefined ? {} : { to: home.replica };
  const to = leaderTransfers.begin(replica, { reason: 'request', ...constraint });
  if (to === 0) {
    const message =
      `${node === 0 ? 'no other node can' : `node ${node} can't`} lead ${group} right now: a new leader must be up and not shutting down, and needs ` +
      'free disk space, an accurate clock, and a healthy replica that follows the current leader';
    reply({ code: 'UNAVAILABLE', message }, null);
    return;
  }
  leaderTransfers.watch(replica, Infinity, ({ isDone, tookMs }) => {
    if (isDone) reply(null, { leader: replica.leaderNode, tookMs });
    else
      reply(
        { code: 'UNAVAILABLE', message: `replica ${to} didn't become the leader of ${group} in time` },
        null,
      );
  });
}

/**
 * Handles `joinToken` calls. Tokens are derived from the cluster secret, so any member can create one, even without a
 * quorum.
 */
function handleJoinToken(
  { options: { ports } }: Pick<ClusterNode, 'options'>,
  request: Request<'joinToken'>,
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
