/** Composition root of the package's entry `quorate/testing`: a real cluster inside the process of a test (docs/guides/embedding.md). */
import { LocalCluster } from './in-process/local-cluster.js';
import type { TestCluster, TestClusterOptions } from './in-process/test-cluster.js';

export type { ClientOptions, LogEntry, Settings } from './in-process/options.js';
export type { TestClock, TestCluster, TestClusterOptions, TestNode } from './in-process/test-cluster.js';

/**
 * Starts a cluster on free ports of 127.0.0.1, and resolves when all its shards serve. Rejects with a `QuorateError`:
 * INVALID_ARGUMENT for wrong options or settings, UNAVAILABLE when the cluster is not ready by the deadline. Nothing is left
 * behind then.
 */
export function testCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  return LocalCluster.start(options);
}
