/** The number of replicas that WAIT, INFO and Sentinel report. No reply lists them (docs/decisions/0143-sentinel.md). */
import type { ClusterDirectory } from '../../topology/index.js';

/**
 * The number of replicas besides the leader that are guaranteed to have an acknowledged write. It is the minimum over
 * all shards.
 */
export function certainReplicas(directory: ClusterDirectory): number {
  const { shards } = directory.map();
  return shards.length === 0 ? 0 : Math.min(...shards.map(({ replicas }) => Math.floor(replicas.length / 2)));
}
