/**
 * Collects the facts that `quorate doctor` evaluates: every node's status and metrics, and the coordinator's view of
 * the cluster. The coordinator is the node that plans and drives changes to the cluster.
 */
import {
  numbered,
  QuorateError,
  type CommandFailure,
  type HangReport,
  type LinkReport,
  type NodeId,
  type PauseReport,
  type RecentCounts,
  type SlotRange,
} from '../../foundation/base/index.js';
import type {
  Advice,
  ClusterResponse,
  DnsProblem,
  LimitUsage,
  PrefixStats,
  StatusResponse,
  StuckTransaction,
} from '../../foundation/ports/index.js';
import { isAccessError, isStillResolving, orFailure, type AdminClient } from '../cluster.js';
import { MetricsPage } from '../metrics-page.js';
import {
  addressProblemsOf,
  membersKnownTo,
  membersOf,
  parseStatus,
  secretProblemsOf,
  type Member,
} from '../node-status.js';

export interface NodeFacts {
  readonly id: NodeId;
  /** The address of the node's gRPC listener. */
  readonly address: string;
  /** Null if the node doesn't respond to the machine that runs the command. */
  readonly status: StatusResponse | null;
  /** The call for its status timed out, instead of being refused. */
  readonly isLate?: boolean;
  /** Why the call for its status failed. */
  readonly failure?: string;
  readonly metrics: MetricsPage | null;
}

/** The parts of a member's status that exist for `quorate doctor` (server/node/status.ts). */
export interface NodeReport {
  readonly electionTimeoutMs?: number;
  readonly recent?: RecentCounts;
  readonly failures?: readonly CommandFailure[];
  readonly hang?: HangReport;
  readonly pause?: PauseReport;
  readonly links?: readonly LinkReport[];
  /** The members from which the node has received nothing for several seconds. */
  readonly unreachable?: readonly NodeId[];
  readonly dns?: readonly DnsProblem[];
  readonly coordinator?: NodeId;
  /** See server/monitor/full-shards.ts. */
  readonly fullShards?: readonly (ReachedLimit & { readonly isNodeFull: boolean })[];
  /** See server/monitor/full-leases.ts. */
  readonly fullLeases?: readonly ReachedLimit[];
  readonly fullResults?: readonly ReachedLimit[];
  /** One for each shard and rule. With `ratio` times the rule's limit, the next call could start. */
  readonly fullResultPrefixes?: readonly { readonly pattern: string; readonly ratio: number }[];
  readonly isRejectingConnections?: boolean;
}

export interface ReachedLimit {
  readonly shard: number;
  readonly limit: 'memory.max' | 'memory.maxItems' | 'size';
  readonly isClusterLimit: boolean;
}

export function reportOf({ status }: NodeFacts): NodeReport {
  return status === null ? {} : parseStatus(status);
}

export interface Facts {
  readonly clusterId: string;
  /** Null when there is no coordinator. */
  readonly cluster: ClusterResponse | null;
  /** Members of the cluster. */
  readonly nodes: readonly NodeFacts[];
  /** The cluster settings by name. Empty if there is no coordinator. */
  readonly settings: ReadonlyMap<string, string>;
  /** Whether nobody has set the `replicas` setting. Absent if that is unknown. */
  readonly isReplicasDefault?: boolean | undefined;
  readonly advice: readonly Advice[];
  readonly firstLimit?: LimitUsage | undefined;
  readonly stuck: readonly StuckTransaction[];
  /** What uses the memory. It is sampled only while memory is full. */
  readonly prefixes?: readonly PrefixStats[] | undefined;
  /** Describes each check of the whole cluster whose facts are missing or incomplete. */
  readonly unchecked: readonly string[];
}

/** The timeouts of the calls without which there is still a result. */
export interface CheckTimeouts {
  readonly checkMs: number;
  /** For a node that the coordinator considers down. It is asked anyway, because it may be loading or cut off. */
  readonly downNodeMs: number;
}

/**
 * Where the facts come from. The command line fetches them over the network, and a node fetches them on behalf of an
 * HTTP API client.
 */
export interface FactSources extends Pick<AdminClient, 'call'> {
  statusOf(member: Member, timeoutMs?: number): Promise<StatusResponse>;
  /** Resolves to null if the node doesn't respond. */
  metricsPageOf(member: Member, timeoutMs?: number): Promise<string | null>;
  /** Returns `call` for the node at this gRPC address. */
  readonly callAt?: ((address: string) => AdminClient['call']) | undefined;
  /** By default, each call has the timeout of `call`. */
  readonly timeouts?: CheckTimeouts | undefined;
}

export async function collectFacts(sources: FactSources): Promise<Facts> {
  const facts = await collectThrough(sources);
  if (facts.cluster !== null || sources.callAt === undefined) return facts;
  // The node that was asked may be the only one that can't reach the coordinator.
  const coordinator = facts.nodes.find(
    (node) => isExpectedNode(node, facts.clusterId) && reportOf(node).coordinator === node.id,
  );
  if (coordinator === undefined) return facts;
  const call = sources.callAt(coordinator.address);
  return valueOf(await orFailure(collectThrough({ ...sources, call }))) ?? facts;
}

async function collectThrough(sources: FactSources): Promise<Facts> {
  const asked = await sources.call('status', {});
  if (asked.clusterId === '') {
    const problems = [...addressProblemsOf(asked), ...secretProblemsOf(asked)].map(
      (problem) => `; ${problem}`,
    );
    throw new QuorateError('NOT_INITIALIZED', `the node hasn't joined a cluster yet${problems.join('')}`);
  }
  const reply = await orFailure(sources.call('cluster', { forwarded: false, noWait: true }));
  // These errors don't mean that there is no coordinator.
  if (QuorateError.is(reply) && (isAccessError(reply) || reply.code === 'WRONG_CLUSTER')) throw reply;
  const cluster = QuorateError.is(reply) ? null : reply;
  const members = cluster === null ? membersKnownTo(asked) : membersOf(cluster);
  const { checkMs, downNodeMs } = sources.timeouts ?? {};
  const down = new Set(cluster?.nodes.filter(({ isAlive }) => !isAlive).map(({ id }) => id));
  const [nodes, config, advised, transactions] = await Promise.all([
    Promise.all(
      members.map((member) =>
        askNode(sources, member, down.has(member.id) ? downNodeMs : checkMs, !down.has(member.id)),
      ),
    ),
    cluster && orFailure(sources.call('config', { action: 'list', name: '', value: '' }, checkMs)),
    orFailure(sources.call('advice', {}, checkMs)),
    orFailure(sources.call('transactions', { forwarded: false }, checkMs)),
  ]);
  const isFull = nodes.some((node) => (reportOf(node).fullShards ?? []).length > 0);
  const sampled = isFull
    ? await orFailure(sources.call('prefixes', { forwarded: false, assignedShards: [] }, checkMs))
    : null;
  return {
    prefixes: valueOf(sampled)?.prefixes,
    clusterId: asked.clusterId,
    cluster,
    nodes,
    advice: valueOf(advised)?.advice ?? [],
    firstLimit: valueOf(advised)?.firstLimit,
    stuck: valueOf(transactions)?.stuck ?? [],
    settings: new Map(valueOf(config)?.settings.map(({ name, value }) => [name, value])),
    isReplicasDefault: valueOf(config)?.settings.find(({ name }) => name === 'replicas')?.isDefault,
    unchecked: [
      ...describeGap("the shards' sizes", advised),
      ...describeGap('locked keys', transactions),
      // Hardly any other problem depends on the settings, so a user who may not read them can still check most clusters.
      ...(QuorateError.is(config) && cluster?.readOnly !== ''
        ? describeGap('why it is read-only', config)
        : []),
    ],
  };
}

function describeGap(
  subject: string,
  reply: { readonly silentNodes: readonly NodeId[] } | QuorateError,
): string[] {
  if (QuorateError.is(reply)) return [`${subject} (${reply.message})`];
  const { silentNodes } = reply;
  return silentNodes.length === 0 ? [] : [`${subject} (no response from ${nodesText(silentNodes)})`];
}

/** A slow lookup says nothing about a node, so `mayRepeat` gives it one more timeout. */
async function askNode(
  sources: FactSources,
  member: Member,
  timeoutMs: number | undefined,
  mayRepeat: boolean,
): Promise<NodeFacts> {
  const { id, grpc } = member;
  const [reply, page] = await Promise.all([
    orFailure(sources.statusOf(member, timeoutMs)),
    sources.metricsPageOf(member, timeoutMs),
  ]);
  const metrics = page === null ? null : new MetricsPage(page);
  if (!QuorateError.is(reply)) return { id, address: grpc, status: reply, metrics };
  if (mayRepeat && isStillResolving(reply)) return askNode(sources, member, timeoutMs, false);
  // A call that never got a connection is `UNAVAILABLE`, whatever the reason.
  const isLate = reply.code === 'DEADLINE_EXCEEDED' || reply.message.includes('timed out');
  return { id, address: grpc, status: null, isLate, failure: reply.message, metrics };
}

function valueOf<T>(result: T | QuorateError): T | null {
  return QuorateError.is(result) ? null : result;
}

export interface ReportedReplica {
  readonly group: number;
  readonly replica: number;
  readonly role: string;
  readonly ownership?: SlotRange & { readonly epoch: number };
  readonly lastIndex: number;
  readonly applied: number;
  readonly suspect: string | null;
  readonly halt?: { readonly index: number; readonly position: number };
  readonly configuration: {
    readonly voters: readonly number[];
    readonly homes: readonly { readonly replica: number; readonly node: number }[];
  };
}

export function replicasOn({ status }: NodeFacts): readonly ReportedReplica[] {
  if (status === null) return [];
  return (parseStatus(status) as { replicas?: ReportedReplica[] }).replicas ?? [];
}

/** The groups that the node can't serve, or null if unknown. */
export function unservedBy({ status }: NodeFacts): readonly number[] | null {
  if (status === null) return null;
  return (parseStatus(status) as { unserved?: number[] }).unserved ?? null;
}

/** Whether the response came from the expected node, rather than from another node at its address. */
export function isExpectedNode({ id, status }: NodeFacts, clusterId: string): boolean {
  return status !== null && status.clusterId === clusterId && status.nodeId === id;
}

/** Formats node IDs for a message, such as `node 2` or `nodes 2, 3`. */
export function nodesText(ids: readonly NodeId[]): string {
  return numbered(
    'node',
    [...ids].sort((a, b) => a - b),
  );
}
