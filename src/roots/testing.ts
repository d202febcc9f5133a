/**
 * The composition root of `quorate/testing`, which runs a real cluster inside a test's process
 * (docs/guides/embedding.md).
 */
import { LocalCluster } from './in-process/local-cluster.js';
import type { TestCluster, TestClusterOptions } from './in-process/test-cluster.js';

export type { ClientOptions, LogEntry, Settings } from './in-process/options.js';
export type { TestClock, TestCluster, TestClusterOptions, TestNode } from './in-process/test-cluster.js';

/**
 * Starts a cluster on free ports on 127.0.0.1, and resolves when all its shards are available. On failure, it cleans up
 * and rejects with a `QuorateError`: INVALID_ARGUMENT for invalid options or settings, or UNAVAILABLE if the cluster
 * isn't ready by the deadline.
 */
export function testCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  return LocalCluster.start(options);
}
