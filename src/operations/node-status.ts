/** Parses the JSON in a node's status, and queries several nodes at once. None of this needs a coordinator. */
import { describeLoading, QuorateError, type LoadProgress, type NodeId } from '../foundation/base/index.js';
import type { ClusterResponse, StatusResponse } from '../foundation/ports/index.js';
import {
  describeRule,
  sumOfReports,
  type PrefixRule,
  type RuleReport,
} from '../foundation/settings/rules/index.js';
import { isAccessError, orFailure, type AdminClient } from './cluster.js';

type ParsedStatus = Readonly<Record<string, unknown>>;

/** The checks read a status once for each shard or other node, and it grows with both. */
const parsedStatuses = new WeakMap<StatusResponse, ParsedStatus>();

/** All callers share the result, so they must not change it. */
export function parseStatus(status: StatusResponse): ParsedStatus {
  let parsed = parsedStatuses.get(status);
  if (parsed === undefined) {
    const value: unknown = status.json === '' ? null : JSON.parse(status.json);
    parsed = typeof value === 'object' && value !== null ? (value as ParsedStatus) : {};
    parsedStatuses.set(status, parsed);
  }
  return parsed;
}

/** Describes the progress of a node that is loading its data. Returns null if it isn't, or another node has responded. */
export function loadingOf(node: NodeId, status: StatusResponse | null): string | null {
  const progress =
    status?.nodeId === node ? (parseStatus(status)['loading'] as LoadProgress | undefined) : undefined;
  return progress === undefined ? null : describeLoading(`node ${node}`, progress);
}

/** How often the node's disk failed its checks within a week (replication/storage/disk-failures.ts). */
export function diskFailuresOf(status: StatusResponse): number {
  const { diskFailures } = parseStatus(status);
  return typeof diskFailures === 'number' ? diskFailures : 0;
}

/** One message for each address at which the expected node can't be reached (cluster/membership/addresses.ts). */
export function addressProblemsOf(status: StatusResponse): readonly string[] {
  const { addressProblems } = parseStatus(status);
  return Array.isArray(addressProblems) ? addressProblems.filter(isText) : [];
}

/** Problems with the cluster secret or the join token. */
export function secretProblemsOf(status: StatusResponse): readonly string[] {
  const { secretProblems } = parseStatus(status);
  return Array.isArray(secretProblems) ? secretProblems.filter(isText) : [];
}

export function isText(value: unknown): value is string {
  return typeof value === 'string' && value !== '';
}

/** The rule reports of all nodes that responded. */
export function ruleReportsOf(statuses: readonly (StatusResponse | null)[]): RuleReport[] {
  return statuses.flatMap((status) =>
    status === null ? [] : ((parseStatus(status) as { rules?: RuleReport[] }).rules ?? []),
  );
}

/** A rule's usage across the cluster. Ignores reports from nodes that still have an older version of the rule. */
export function usageOf(rule: PrefixRule, reports: readonly RuleReport[]): RuleReport {
  return sumOfReports(rule, reportsOn(rule, reports));
}

/** One report for each node that has the rule's current version. */
export function reportsOn(rule: PrefixRule, reports: readonly RuleReport[]): RuleReport[] {
  return reports.filter(
    (other) => other.pattern === rule.pattern && describeRule(other) === describeRule(rule),
  );
}

/** Formats the rule as arguments for `quorate rules set`. */
export function ruleArguments(rule: PrefixRule): string {
  return `'${rule.pattern}' ${describeRule(rule)
    .replace(/(\S+)=/g, '--$1 ')
    .replaceAll(' true', '')}`;
}

export interface Member {
  readonly id: NodeId;
  readonly grpc: string;
}

export function membersOf({ nodes }: ClusterResponse): Member[] {
  return nodes
    .filter(({ state }) => state !== 'removed')
    .map(({ id, addresses }) => ({ id, grpc: addresses.grpc }));
}

/** The members that one node knows about. This needs no coordinator. */
export function membersKnownTo(status: StatusResponse): (Member & { readonly peer: string })[] {
  const { nodes = [] } = parseStatus(status) as { nodes?: (Member & { peer: string; state: string })[] };
  return nodes.filter(({ state }) => state !== 'removed');
}

/**
 * Returns the text of `/metrics` of the node at this gRPC address, or null if the node doesn't respond or the user may
 * not read it. The node's HTTP listener can't be used, because it is often reachable only by Prometheus, or on loopback.
 */
export async function metricsPageAt(
  admin: AdminClient,
  address: string,
  deadlineMs?: number,
): Promise<string | null> {
  const request = { samples: 0, withMetricsPage: true };
  const load = await orFailure(admin.at(address).call('nodeLoad', request, deadlineMs));
  return QuorateError.is(load) ? null : load.metricsPage;
}

export type NodeReply<T> =
  | { readonly node: NodeId; readonly reply: T }
  | { readonly node: NodeId; readonly problem: string };

/** All members, or only the one that the user specified. */
export async function membersFor(admin: AdminClient, node?: NodeId): Promise<Member[]> {
  const members = membersKnownTo(await admin.call('status', {}));
  if (members.length === 0) throw new QuorateError('NOT_INITIALIZED', "the node hasn't joined a cluster yet");
  const named = members.filter(({ id }) => node === undefined || id === node);
  if (named.length > 0) return named;
  throw new QuorateError('INVALID_ARGUMENT', `the cluster has no node ${node}`, {
    next: '`quorate node list` shows its nodes',
  });
}

/**
 * Calls `ask` for all members at once, and returns each one's answer or error message. If the request is invalid or
 * access is denied, the whole call rejects instead, because all nodes would return the same error.
 */
export function askEach<T>(
  members: readonly Member[],
  ask: (member: Member) => Promise<T>,
): Promise<NodeReply<T>[]> {
  return Promise.all(
    members.map(async (member) => {
      try {
        return { node: member.id, reply: await ask(member) };
      } catch (error) {
        if (!QuorateError.is(error) || error.code === 'INVALID_ARGUMENT' || isAccessError(error)) throw error;
        return { node: member.id, problem: error.message };
      }
    }),
  );
}
