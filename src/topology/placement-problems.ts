/** Describes what a placement can't achieve, with the names of nodes and values. */
import type { NodeId } from '../base/index.js';
import type { Domain } from './failure-domains.js';

/** The most names in a message: a cluster may have hundreds. */
const NAMES_MAX = 5;

export interface StuckNode {
  readonly id: NodeId;
  /** Number of replicas that no other node can take. */
  readonly count: number;
}

export function placementProblems(
  root: Domain,
  replicas: number,
  /** How many machines the nodes that accept replicas are on. */
  machines: number,
  stuck: readonly StuckNode[],
): readonly string[] {
  const problems: string[] = [];
  if (machines < replicas) {
    const takers = machines < root.acceptingNodes ? 'machines' : 'nodes';
    problems.push(
      `${replicas} replicas of each shard are wanted, and only ${machines} ${takers} take replicas`,
    );
  }
  for (const { id, count } of stuck) {
    problems.push(`node ${id} leaves, and no other node can take its replicas of ${count} shards`);
  }
  const domain = widestWithParts(root);
  if (domain.acceptingParts < Math.min(replicas, machines)) {
    const names = domain.subdomains
      .filter(({ acceptingNodes }) => acceptingNodes > 0)
      .map(({ name }) => name);
    const shown = names.length > NAMES_MAX ? [...names.slice(0, NAMES_MAX), '…'] : names;
    problems.push(
      `${replicas} replicas of each shard share ${domain.acceptingParts} failure domains (${shown.join(', ')})`,
    );
  }
  return problems;
}

/** Skips domains that contain all nodes. */
function widestWithParts(domain: Domain): Domain {
  const only = domain.subdomains.find(({ acceptingNodes }) => acceptingNodes > 0);
  return domain.acceptingParts === 1 && only !== undefined ? widestWithParts(only) : domain;
}
