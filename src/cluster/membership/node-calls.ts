/**
 * Control calls from this node to other nodes in its cluster. This is the only place that decides which address to
 * call, which node leads a group, and what a lost response means:
 *   - If the call changes something, the change may have happened, so the caller gets `OUTCOME_UNKNOWN`.
 *   - If the call only reads, it can be retried, so the caller gets `UNAVAILABLE`.
 */
import {
  FIRST_CLUSTER_VERSION,
  gather,
  isAddress,
  META_GROUP,
  type GroupId,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { ReplicaReport, ReportOf } from '../coordinator/index.js';
import type { Host } from '../../replication/host/index.js';
import type { MetaNode } from '../meta/index.js';
import type {
  ControlClient,
  ControlFailure,
  ControlMethod,
  ControlMethods,
  HelloRequest,
  Instance,
} from '../../foundation/ports/index.js';
import type { NodeStatus } from './node-status.js';
import type { ClusterView } from './cluster-view.js';

export type Replied<M extends ControlMethod> = (
  failure: ControlFailure | null,
  response: ControlMethods[M]['response'] | null,
) => void;

type CalledNode = Pick<Instance, 'addresses'>;

export interface NodeCallsDeps {
  readonly host: Pick<Host, 'nodeId' | 'replica'>;
  readonly view: Pick<ClusterView, 'hints' | 'state'>;
  readonly client: ControlClient;
}

export interface LeaderCall<M extends ControlMethod> {
  readonly group: GroupId;
  readonly method: M;
  readonly request: ControlMethods[M]['request'];
  readonly deadlineMs: number;
  /** Handles the call on this node. Null if this node isn't the group's leader. */
  readonly here: ((done: Replied<M>) => void) | null;
}

/**
 * A node that isn't the leader forwards these calls to the leader. Each call is forwarded at most once.
 */
const FORWARDABLE: ReadonlySet<ControlMethod> = new Set([
  'join',
  'report',
  'transfer',
  'config',
  'place',
  'upgrade',
  'storeUsers',
  'storeFunctions',
  'preferLeader',
  'cluster',
  'manage',
]);

export class NodeCalls {
  constructor(private readonly deps: NodeCallsDeps) {}

  /** The group's leader if it is another node. Returns 0 if this node is the leader or no leader is known. */
  otherLeader(group: GroupId): NodeId {
    const { host, view } = this.deps;
    // Prefer the leader hints, which include everything that the local replica knows. The replica itself may be out of
    // date: once removed from its group, it never learns of new leaders.
    const leader = view.hints.nodeOf(group) || (host.replica(group)?.leaderNode ?? 0);
    return leader === host.nodeId ? 0 : leader;
  }

  /**
   * Sends a call to a group's leader, which may be this node. A call is forwarded only once, because two nodes that
   * each believe the other is the leader would otherwise forward it forever.
   */
  askLeader<M extends ControlMethod>(call: LeaderCall<M>, done: Replied<M>): void {
    const { group, method, request, deadlineMs, here } = call;
    if (here !== null) {
      here(done);
      return;
    }
    const leader = this.otherLeader(group);
    if (isForwarded(request) || this.memberOf(leader) === null) done(noLeaderOf(group), null);
    else if (FORWARDABLE.has(method))
      this.ask(leader, method, { ...request, forwarded: true }, deadlineMs, done);
    else this.ask(leader, method, request, deadlineMs, done);
  }

  /** Calls another node in the cluster. */
  ask<M extends ControlMethod>(
    node: NodeId,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
    done: Replied<M>,
  ): void {
    const member = this.memberOf(node);
    if (member === null) done({ code: 'UNAVAILABLE', message: `node ${node}'s address is unknown` }, null);
    else this.call(member, method, request, deadlineMs, done);
  }

  /**
   * Calls a node by its client address, which is the address that operators specify. A `hello` call first looks up the
   * node's peer address.
   */
  askAt<M extends ControlMethod>(
    address: string,
    hello: HelloRequest,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
    done: Replied<M>,
  ): void {
    const { client } = this.deps;
    client.call(address, 'hello', hello, deadlineMs, (failure, response) => {
      if (response === null) done(asRepeatable(failure), null);
      else this.call(response.self, method, request, deadlineMs, done);
    });
  }

  private call<M extends ControlMethod>(
    node: CalledNode,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
    done: Replied<M>,
  ): void {
    callNode(this.deps.client, node, method, request, deadlineMs, (failure, response) => {
      done(changesNothing(method, request) ? asRepeatable(failure) : failure, response);
    });
  }

  private memberOf(node: NodeId): CalledNode | null {
    return this.deps.view.state.nodes.find(({ id, state }) => id === node && state !== 'removed') ?? null;
  }
}

/** Whether another node forwarded the call to this node. */
export function isForwarded(request: object): boolean {
  return 'forwarded' in request && request.forwarded === true;
}

/** Calls a node on its peer port, where both sides authenticate. */
export function callNode<M extends ControlMethod>(
  client: ControlClient,
  node: CalledNode,
  method: M,
  request: ControlMethods[M]['request'],
  deadlineMs: number,
  done: Replied<M>,
): void {
  const { authenticated } = client;
  const address =
    authenticated === undefined && method === 'hello' ? node.addresses.grpc : node.addresses.peer;
  if (isAddress(address)) (authenticated ?? client).call(address, method, request, deadlineMs, done);
  else done({ code: 'UNAVAILABLE', message: "a node has an address that isn't HOST:PORT" }, null);
}

/**
 * Sends `hello` to a client address. The response there is unauthenticated, and contains little more than the cluster
 * id and the peer address. If the cluster id matches the caller's, `hello` is repeated at the peer address.
 */
export function greet(
  client: ControlClient,
  address: string,
  hello: HelloRequest,
  deadlineMs: number,
  done: Replied<'hello'>,
): void {
  client.call(address, 'hello', hello, deadlineMs, (failure, response) => {
    const rejection = response === null ? null : formatRejection(response.self);
    if (rejection !== null) done(rejection, null);
    else if (response?.clusterId === hello.clusterId && client.authenticated !== undefined)
      callNode(client, response.self, 'hello', hello, deadlineMs, done);
    else done(failure, response);
  });
}

/** Returns a rejection for a server whose build uses an older format for logs and messages. Otherwise returns null. */
export function formatRejection({ addresses, versions }: Instance): ControlFailure | null {
  if (versions.max >= FIRST_CLUSTER_VERSION) return null;
  const message =
    `rejected: the server at ${addresses.grpc} runs a build with an older format, so it can't be in the same cluster as this build. ` +
    'To move the data, run `quorate export` with the old build, then `quorate import` with the new one';
  return { code: 'UNSUPPORTED_VERSION', message };
}

/** A read can be repeated, so the loss of its response leaves nothing unknown. */
export function asRepeatable(failure: ControlFailure | null): ControlFailure | null {
  return failure?.code === 'OUTCOME_UNKNOWN' ? { ...failure, code: 'UNAVAILABLE' } : failure;
}

export function noLeaderOf(group: GroupId): ControlFailure {
  const message =
    group === META_GROUP
      ? 'the meta group has no leader right now, so the cluster has no coordinator'
      : `shard ${group} has no leader right now`;
  return { code: 'SHARD_LEADER_UNKNOWN', message };
}

/** A group's name for use in messages. */
export function nameOf(group: GroupId): string {
  return group === META_GROUP ? 'the meta group' : `shard ${group}`;
}

/**
 * Whether the call only reads. `mark` appends an entry to a shard's log, as a point at which to compare the replicas.
 * It still counts as a read, because clients don't see that entry and a duplicate is harmless.
 */
function changesNothing(method: ControlMethod, request: object): boolean {
  if (method === 'report') {
    const { members } = request as ControlMethods['report']['request'];
    return members.configurationVersion === 0;
  }
  const { action = '' } = request as { readonly action?: string };
  return (
    ['hello', 'status', 'cluster', 'mark', 'audit', 'slotUsage'].includes(method) ||
    ['get', 'list', 'status', 'observe', 'gone'].includes(action)
  );
}

// ---- replica survey ---------------------------------------------------------------------------------------------
//
// Queries nodes for the state of their replicas of one group, to decide whether the group needs to be recovered.

/** Timeout for a status call. It matters only for a node that is down, because a healthy node responds much sooner. */
const CALL_MS = 3_000;

export interface FoundReplica {
  readonly node: NodeId;
  readonly replica: ReplicaId;
  readonly report: ReplicaReport;
}

export function surveyReplicas(
  client: ControlClient,
  group: GroupId,
  nodes: readonly MetaNode[],
  done: (reportOf: ReportOf, found: readonly FoundReplica[]) => void,
): void {
  askStatuses(client, nodes, (statuses) => {
    const found = statuses.flatMap(({ nodeId: node, replicas }) =>
      replicas
        .filter((replica) => replica.group === group)
        .map((own) => ({ node, replica: own.replica, report: reportOf(own) })),
    );
    done(
      (node, replica) =>
        found.find((other) => other.node === node && other.replica === replica)?.report ?? null,
      found,
    );
  });
}

type AskedStatus = NodeStatus & { readonly mapVersion: number };

/**
 * `done` gets the statuses of the nodes that responded. A node that is reading its checkpoints counts as down, because
 * its status lacks replicas that it has.
 */
export function askStatuses(
  client: ControlClient,
  nodes: readonly MetaNode[],
  done: (statuses: readonly AskedStatus[]) => void,
  timeoutMs = CALL_MS,
): void {
  askAllStatuses(client, nodes, (all) => done(all.filter(({ isReading }) => isReading !== true)), timeoutMs);
}

/** Like `askStatuses`, but includes the nodes that are reading their checkpoints. */
export function askAllStatuses(
  client: ControlClient,
  nodes: readonly MetaNode[],
  done: (statuses: readonly AskedStatus[]) => void,
  timeoutMs: number,
): void {
  const ask = (member: MetaNode, reply: (status: AskedStatus | null) => void): void =>
    callNode(client, member, 'status', {}, timeoutMs, (_, response) =>
      // Check the id, because another node may have the address now.
      reply(response?.nodeId === member.id ? (JSON.parse(response.json) as AskedStatus) : null),
    );
  gather(nodes, ask, (statuses) => done(statuses.filter((status) => status !== null)));
}

function reportOf(replica: NodeStatus['replicas'][number]): ReplicaReport {
  const { role, applied, commit, lastIndex, suspect, halt, transactions, configuration } = replica;
  const { version, voters, outgoing } = configuration;
  return {
    isLeading: role === 'leader',
    applied,
    commit,
    lastIndex,
    suspect,
    halt,
    preparedParts: transactions?.prepared ?? 0,
    version,
    voters,
    outgoing,
  };
}
