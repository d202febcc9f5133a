/**
 * Implements `quorate doctor`: collects facts from all nodes, and reports every problem with the commands that fix it.
 * It changes nothing.
 */
import type { AdminClient } from './cluster.js';
import { findCoordinators, findInCluster, findUnequalSettings } from './findings/cluster-findings.js';
import { findIdleCores } from './findings/cpu-findings.js';
import { collectFacts, isExpectedNode, type Facts, type FactSources } from './findings/facts.js';
import type { Finding } from './findings/finding.js';
import { findInLinks } from './findings/link-findings.js';
import { findInEncryption, findInNodes } from './findings/node-findings.js';
import {
  findAdvice,
  findFailingCommands,
  findFullPrefixes,
  findIncompleteIndexes,
  findInAccess,
  findInArchive,
  findInBackups,
  findInFollowing,
  findLimitHits,
  findStuckTransactions,
} from './findings/usage-findings.js';
import { outageOf, outageOfCluster, type Outage } from './health.js';
import { metricsPageAt, parseStatus } from './node-status.js';

export type { FactSources } from './findings/facts.js';
export type { Finding } from './findings/finding.js';

export interface Examination {
  readonly clusterId: string;
  readonly nodeCount: number;
  /** Null if every shard is available. */
  readonly outage: Outage | null;
  /** Most severe first. */
  readonly findings: readonly Finding[];
}

export async function examineCluster(sources: FactSources): Promise<Examination> {
  const facts = await collectFacts(sources);
  return {
    clusterId: facts.clusterId,
    nodeCount: facts.nodes.length,
    outage: findOutage(facts),
    findings: diagnose(facts),
  };
}

/** Returns sources that query each node at its own address. */
export function factSourcesOf(admin: AdminClient): FactSources {
  return {
    call: admin.call.bind(admin),
    callAt: (address) => {
      const client = admin.at(address);
      return client.call.bind(client);
    },
    statusOf: ({ grpc }) => admin.at(grpc).call('status', {}),
    metricsPageOf: ({ grpc }) => metricsPageAt(admin, grpc),
  };
}

/** Pure: the same facts give the same findings. */
export function diagnose(facts: Facts): Finding[] {
  const found = [
    ...findInCluster(facts),
    ...findCoordinators(facts),
    ...findStuckTransactions(facts),
    ...findInBackups(facts),
    ...findInArchive(facts),
    ...findInFollowing(facts),
    ...findInAccess(facts),
    ...findInEncryption(facts),
    ...findUnequalSettings(facts),
    ...findInNodes(facts),
    ...findInLinks(facts),
    ...findIdleCores(facts),
    ...findFullPrefixes(facts),
    ...findIncompleteIndexes(facts),
    ...findLimitHits(facts),
    ...findAdvice(facts),
  ];
  found.push(...findFailingCommands(facts, found));
  return [
    ...found.filter(({ severity }) => severity === 'problem'),
    ...found.filter(({ severity }) => severity === 'notice'),
  ];
}

function findOutage({ cluster, clusterId, nodes }: Facts): Outage | null {
  const status = nodes.find((node) => isExpectedNode(node, clusterId))?.status ?? null;
  if (cluster !== null) return outageOfCluster(cluster, [], status === null ? {} : parseStatus(status));
  const down = nodes.filter((node) => !isExpectedNode(node, clusterId)).map(({ id }) => id);
  return status === null ? null : outageOf(parseStatus(status), down);
}
