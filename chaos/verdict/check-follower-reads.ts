/**
 * Checks that followers answered linearizable reads in the run's mode. If they had sent all reads to their leaders,
 * `linearizable` would say nothing about them. So this is part of the verdict on safety, and its minimum is low enough
 * for any machine: chaos/clients/impatient-reader.ts alone sends each node 10 reads per second that wait for no other shard.
 */
import type { ReadsMode } from '../evidence.js';
import { totalOf, type FollowerReadCounts } from '../follower-reads.js';
import type { Check } from './check.js';

const PER_SECOND_MIN = 1;

export function checkFollowerReads(
  nodes: readonly FollowerReadCounts[],
  mode: ReadsMode,
  durationMs: number,
): Check {
  const { byReadIndex, byLease } = totalOf(nodes);
  const countsInMode = nodes.map((node) => (mode === 'lease' ? node.byLease : node.byReadIndex));
  const [count, how] = mode === 'lease' ? [byLease, 'under a lease'] : [byReadIndex, 'by read index'];
  const countMin = Math.ceil((PER_SECOND_MIN * durationMs) / 1000);
  const problems: string[] = [];
  if (count < countMin)
    problems.push(
      `followers answered only ${count} reads ${how}; a meaningful run needs at least ${countMin}`,
    );
  if (mode === 'quorum' && byLease > 0)
    problems.push(`followers answered ${byLease} reads under a lease, although leases were off`);
  return {
    name: 'followers',
    holds:
      `with reads: ${mode}, followers answered ${byReadIndex} linearizable reads by read index and ${byLease} under a lease ` +
      `(${how}, by node: ${countsInMode.join(', ')})`,
    problems,
  };
}
