/** Clusters in the test's own process, with the stable leaders that a `Sandbox` gives to clusters of real processes. */
import { settleLeaders, STABLE_RAFT } from '../../../chaos/processes/process-cluster.js';
import { testCluster, type TestCluster, type TestClusterOptions } from '../../../src/roots/testing.js';

/** A test of failovers calls `testCluster` instead, and so does a test with one node. */
export async function stableTestCluster(options: TestClusterOptions): Promise<TestCluster> {
  const cluster = await testCluster({ ...options, settings: { raft: STABLE_RAFT, ...options.settings } });
  try {
    await settleLeaders(cluster.endpoints[0] ?? '');
  } catch (error) {
    await cluster.close();
    throw error;
  }
  return cluster;
}
