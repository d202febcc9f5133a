/**
 * Control calls of this node to other nodes of its cluster. This is the one place that knows where a node takes them, which node
 * leads a group, and what a lost answer means:
 *   - a call that changes something may have done so: the caller gets `OUTCOME_UNKNOWN`
 *   - a call that changes nothing can be repeated: the caller gets `UNAVAILABLE`
 */
import {
  FIRST_CLUSTER_VERSION,
  isAddress,
  META_GROUP,
  type GroupId,
  type NodeId,
  type ReplicaId,
} from '../../base/index.js';
import type { ReplicaReport, ReportOf } from '../../coordinator/index.js';
import type { Host } from '../../host/index.js';
import type { MetaNode } from '../../meta/index.js';
import type {
  ControlClient,
  ControlFailure,
  ControlMethod,
  ControlMethods,
  HelloRequest,
  Instance,
} from '../../ports/index.js';
import type { NodeStatus } from '../api.js';
import type { ClusterView } from './cluster-view.js';

export type Answered<M extends ControlMethod> = (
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
  /** Answers the call on this node; null when this node does not lead the group. */
  readonly here: ((done: Answered<M>) => void) | null;
}

/** A node that takes one of these calls and does not lead the group passes it on, unless it was passed on before. */
const PASSED_ON: ReadonlySet<ControlMethod> = new Set([
  'join',
  'report',
  'transfer',
  'config',
  'place',
  'upgrade',
  'storeUsers',
  'cluster',
  'manage',
]);

export class NodeCalls {
  constructor(private readonly deps: NodeCallsDeps) {}

  /** The other node that leads the group; 0 when this node leads it, or no leader is known. */
  otherLeader(group: GroupId): NodeId {
    const { host, view } = this.deps;
    // Hints come first: they know whatever a replica on this node knows. And a replica that was removed hears of no new leader.
    const leader = view.hints.nodeOf(group) || (host.replica(group)?.leaderNode ?? 0);
    return leader === host.nodeId ? 0 : leader;
  }

  /**
   * Has the leader of a group answer a call: this node, or the node that leads the group. The call is passed on once: two nodes that
   * take each other for the leader would else send it to and fro for ever.
   */
  askLeader<M extends ControlMethod>(call: LeaderCall<M>, done: Answered<M>): void {
    const { group, method, request, deadlineMs, here } = call;
    if (here !== null) {
      here(done);
      return;
    }
    const leader = this.otherLeader(group);
    if (isPassedOn(request) || this.memberOf(leader) === null) done(noLeaderOf(group), null);
    else if (PASSED_ON.has(method))
      this.ask(leader, method, { ...request, forwarded: true }, deadlineMs, done);
    else this.ask(leader, method, request, deadlineMs, done);
  }

  /** Asks another node of the cluster. */
  ask<M extends ControlMethod>(
    node: NodeId,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
    done: Answered<M>,
  ): void {
    const member = this.memberOf(node);
    if (member === null)
      done({ code: 'UNAVAILABLE', message: `the address of node ${node} is unknown` }, null);
    else this.call(member, method, request, deadlineMs, done);
  }

  /**
   * Asks the node at an address for clients, as an operator names it. First `hello` finds out where that node takes calls of
   * nodes.
   */
  askAt<M extends ControlMethod>(
    address: string,
    hello: HelloRequest,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
    done: Answered<M>,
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
    done: Answered<M>,
  ): void {
    callNode(this.deps.client, node, method, request, deadlineMs, (failure, response) => {
      done(changesNothing(method, request) ? asRepeatable(failure) : failure, response);
    });
  }

  private memberOf(node: NodeId): CalledNode | null {
    return this.deps.view.state.nodes.find(({ id, state }) => id === node && state !== 'removed') ?? null;
  }
}

/** Whether another node passed the call on to this one. */
export function isPassedOn(request: object): boolean {
  return 'forwarded' in request && request.forwarded === true;
}

/** Calls a node at its port for nodes, where both sides prove what they are. */
export function callNode<M extends ControlMethod>(
  client: ControlClient,
  node: CalledNode,
  method: M,
  request: ControlMethods[M]['request'],
  deadlineMs: number,
  done: Answered<M>,
): void {
  const { authenticated } = client;
  const address =
    authenticated === undefined && method === 'hello' ? node.addresses.grpc : node.addresses.peer;
  if (isAddress(address)) (authenticated ?? client).call(address, method, request, deadlineMs, done);
  else done({ code: 'UNAVAILABLE', message: 'a node has an address that is not HOST:PORT' }, null);
}

/**
 * Says hello at an address for clients. The answer there proves nothing, and has little more than the cluster's id and the address
 * for nodes. So if that id is the caller's, the hello is repeated at the address for nodes.
 */
export function greet(
  client: ControlClient,
  address: string,
  hello: HelloRequest,
  deadlineMs: number,
  done: Answered<'hello'>,
): void {
  client.call(address, 'hello', hello, deadlineMs, (failure, response) => {
    const refusal = response === null ? null : formatRefusal(response.self);
    if (refusal !== null) done(refusal, null);
    else if (response?.clusterId === hello.clusterId && client.authenticated !== undefined)
      callNode(client, response.self, 'hello', hello, deadlineMs, done);
    else done(failure, response);
  });
}

/** Refuses a server whose build has an older format; null for any other. */
export function formatRefusal({ addresses, versions }: Instance): ControlFailure | null {
  if (versions.max >= FIRST_CLUSTER_VERSION) return null;
  const message =
    `refused: the server at ${addresses.grpc} runs a build with an older format, and the two builds can't be in one cluster. ` +
    'To move the data, run `quorate export` with the old build, then `quorate import` with the new one';
  return { code: 'UNSUPPORTED_VERSION', message };
}

function asRepeatable(failure: ControlFailure | null): ControlFailure | null {
  return failure?.code === 'OUTCOME_UNKNOWN' ? { ...failure, code: 'UNAVAILABLE' } : failure;
}

export function noLeaderOf(group: GroupId): ControlFailure {
  const message =
    group === META_GROUP
      ? 'the meta group has no leader at the moment, so nobody coordinates the cluster'
      : `shard ${group} has no leader at the moment`;
  return { code: 'SHARD_LEADER_UNKNOWN', message };
}

/** The name of a group in messages. */
export function nameOf(group: GroupId): string {
  return group === META_GROUP ? 'the meta group' : `shard ${group}`;
}

/**
 * Whether the call only reads. A mark in a shard's log counts as reading: clients don't see it, and a second one does no harm.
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
// Asks nodes for the state of their replicas of one group, to decide whether the group needs a recovery.

/** A node that runs answers far sooner. One that seems dead gets this much time. */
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

/** `done` gets the statuses of the nodes that answered. */
export function askStatuses(
  client: ControlClient,
  nodes: readonly MetaNode[],
  done: (statuses: readonly AskedStatus[]) => void,
): void {
  const statuses: AskedStatus[] = [];
  let waiting = nodes.length;
  if (waiting === 0) done(statuses);
  for (const member of nodes) {
    callNode(client, member, 'status', {}, CALL_MS, (_, response) => {
      // Another node may have the address now.
      if (response?.nodeId === member.id) statuses.push(JSON.parse(response.json) as AskedStatus);
      if (--waiting === 0) done(statuses);
    });
  }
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
