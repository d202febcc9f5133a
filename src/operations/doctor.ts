/**
 * Examines a cluster for `quorate doctor`, `quorate status` and the console: collects facts from all nodes, and reports
 * every problem with the commands that fix it. It changes nothing.
 */
import type { ClusterResponse } from '../foundation/ports/index.js';
import type { AdminClient } from './cluster.js';
import { findCoordinators, findInCluster } from './findings/cluster-findings.js';
import { findIdleCores, findThrottledNodes } from './findings/cpu-findings.js';
import {
  collectFacts,
  isExpectedNode,
  type CheckTimeouts,
  type Facts,
  type FactSources,
} from './findings/facts.js';
import { SEVERITIES, type Finding } from './findings/finding.js';
import { findInLinks } from './findings/link-findings.js';
import { findFullLeases } from './findings/lease-findings.js';
import { findEvictions, findFullMemory, findFullPrefixes } from './findings/memory-findings.js';
import { withDnsFinding } from './findings/dns-findings.js';
import { findInEncryption, findInNodes } from './findings/node-findings.js';
import { findUnchecked } from './findings/unchecked-findings.js';
import {
  findAdvice,
  findFailingCommands,
  findHangingCommands,
  findIncompleteIndexes,
  findInAccess,
  findInArchive,
  findInBackups,
  findInFollowing,
  findLimitHits,
  findPausedClients,
  findReadOnly,
  findStuckTransactions,
} from './findings/usage-findings.js';
import { affectsRequests, verdictOf, type Verdict } from './verdict.js';
import { outageOf, outageOfCluster, type Outage } from './health.js';
import { metricsPageAt, parseStatus } from './node-status.js';

export type { FactSources } from './findings/facts.js';
export type { Finding } from './findings/finding.js';

export interface Examination extends Verdict {
  readonly facts: Facts;
  /** Null if every shard is available. */
  readonly outage: Outage | null;
  /** Most severe first. */
  readonly findings: readonly Finding[];
}

export async function examineCluster(sources: FactSources): Promise<Examination> {
  const facts = await collectFacts(sources);
  const [outage, findings] = [findOutage(facts), diagnose(facts)];
  return { ...verdictOf(findings, outage, Boolean(facts.cluster?.readOnly)), facts, outage, findings };
}

/** Returns sources that query each node at its own address. */
export function factSourcesOf(admin: AdminClient, timeouts?: CheckTimeouts): FactSources {
  return {
    timeouts,
    call: admin.call.bind(admin),
    callAt: (address) => {
      const client = admin.at(address);
      return client.call.bind(client);
    },
    statusOf: ({ grpc }, timeoutMs) => admin.at(grpc).call('status', {}, timeoutMs),
    metricsPageOf: ({ grpc }, timeoutMs) => metricsPageAt(admin, grpc, timeoutMs),
  };
}

/** Pure: the same facts give the same findings. */
export function diagnose(facts: Facts): Finding[] {
  const others = [
    ...findStuckTransactions(facts),
    ...findReadOnly(facts),
    ...findInBackups(facts),
    ...findInArchive(facts),
    ...findInFollowing(facts),
    ...findInAccess(facts),
    ...findInEncryption(facts),
    ...findInNodes(facts),
    ...findInLinks(facts),
    ...findThrottledNodes(facts),
    ...findIdleCores(facts),
    ...findFullMemory(facts),
    ...findFullPrefixes(facts),
    ...findFullLeases(facts),
    ...findEvictions(facts),
    ...findIncompleteIndexes(facts),
    ...findLimitHits(facts),
    ...findPausedClients(facts),
    ...findAdvice(facts),
  ];
  // The first finding has the next step. Nothing can be repaired without nodes and quorums, so they come first.
  const found = withDnsFinding(facts, [
    ...findInCluster(facts),
    ...findCoordinators(facts),
    ...others.filter(affectsRequests),
    ...others.filter((finding) => !affectsRequests(finding)),
  ]);
  found.push(...findFailingCommands(facts, found), ...findHangingCommands(facts, found));
  found.push(...findUnchecked(facts, found));
  return SEVERITIES.flatMap((severity) => found.filter((finding) => finding.severity === severity));
}

/** The problems that the coordinator's response shows by itself. They are too few for a verdict. */
export function problemsKnownTo(cluster: ClusterResponse): Finding[] {
  const nodes = cluster.nodes
    .filter(({ state, isAlive }) => state !== 'removed' && !isAlive)
    .map(({ id, addresses }) => ({ id, address: addresses.grpc, status: null, metrics: null }));
  const { clusterId } = cluster;
  const facts = { clusterId, cluster, nodes, settings: new Map(), advice: [], stuck: [], unchecked: [] };
  return diagnose(facts).filter(({ severity }) => severity === 'problem');
}

function findOutage({ cluster, clusterId, nodes }: Facts): Outage | null {
  const running = nodes.filter((node) => isExpectedNode(node, clusterId));
  const status = (running.find(({ id }) => id === cluster?.coordinator) ?? running[0])?.status ?? null;
  if (cluster !== null) return outageOfCluster(cluster, [], status === null ? {} : parseStatus(status));
  const down = nodes.filter((node) => !running.includes(node)).map(({ id }) => id);
  return status === null ? null : outageOf(parseStatus(status), down);
}
