/**
 * Checks that no cross-shard transaction leaves anything behind once the cluster is healed and the clients have
 * stopped.
 */
import type { ReplicaStatus } from '../../src/cluster/membership/node-status.js';
import { firstFew, type Check } from './check.js';

interface Seen {
  readonly nodeId: number;
  readonly replicas: readonly Pick<ReplicaStatus, 'group' | 'transactions'>[];
}

/** Describes the leftovers. These include transactions that a leader is about to resolve, so callers should retry. */
export function findLocks(nodes: readonly Seen[]): string[] {
  return nodes.flatMap(({ nodeId, replicas }) =>
    replicas.flatMap(({ group, transactions: { prepared, commits } = { prepared: 0, commits: 0 } }) =>
      prepared + commits === 0
        ? []
        : [`shard ${group} on node ${nodeId} has ${prepared} prepared parts and ${commits} commit records`],
    ),
  );
}

export function checkLocks(locks: readonly string[]): Check {
  return {
    name: 'locks',
    holds: 'no replica has a lock or a commit record left',
    problems: firstFew(locks),
  };
}
