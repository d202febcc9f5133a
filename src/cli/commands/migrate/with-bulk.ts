/** Gives a command that copies data a client for batches, and the addresses of all nodes, since it may outlive any of them. */
import { QuorateError } from '../../../base/errors/index.js';
import { BulkClient } from '../../../client/index.js';
import type { ClusterRun } from '../../runtime/command-run.js';
import { withCache } from '../keys/with-cache.js';

/** For one call of these commands. It outlasts the election of a leader, and the restart of a node. */
export const CALL_TIMEOUT = { timeoutMs: 30_000, timeoutHelp: 'how long to wait for each answer' };

export async function withBulk<T>(run: ClusterRun, work: (bulk: BulkClient) => Promise<T>): Promise<T> {
  const { nodes } = await run.call('cluster', { forwarded: false });
  run.addAddresses(nodes.filter(({ state }) => state !== 'removed').map(({ addresses }) => addresses.grpc));
  return withCache(run, (cache) => work(new BulkClient(cache)));
}
