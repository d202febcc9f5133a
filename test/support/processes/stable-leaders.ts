/**
 * For tests on real nodes that depend on which node leads, or on there being no election. On a busy machine, any replica
 * may win the first election, and leadership moves back to the preferred replica about ten seconds later.
 */
import { until } from '../../../chaos/processes/process-cluster.js';
import { RunningCluster } from '../../../chaos/running/running-cluster.js';

/** Server flags with which a leader survives waiting for the CPU for up to 2 s, or for the disk. */
export const STABLE_LEADER_FLAGS = ['--raft-election-ticks', '40', '--raft-disk-stall-ms', '60000'] as const;
/** The same, for `testCluster`. */
export const STABLE_LEADER_SETTINGS = { raft: { electionTicks: 40, diskStallMs: 60_000 } } as const;

/** Waits until no leadership is left to transfer, including the meta group's. `endpoint` is any node's gRPC address. */
export async function untilPreferredLeaders(endpoint: string): Promise<void> {
  const admin = new RunningCluster([endpoint], {});
  try {
    await until(async () => {
      const status = await admin.fetchStatus();
      return status?.shards.every(({ leader, replicas }) => leader === replicas[0]?.node) === true;
    }, 'every group has its preferred leader');
  } finally {
    admin.close();
  }
}
