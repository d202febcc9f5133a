/** Finds out whether the servers at a command's endpoints belong to a cluster. This needs no login and no quorum. */
import { DEFAULT_WEIGHT, KNOWN_VERSIONS, QuorateError } from '../../foundation/base/index.js';
import { callControl, mapConcurrently, orFailure } from '../../operations/cluster.js';
import type { HelloRequest } from '../../foundation/ports/index.js';
import type { CommandRun } from './command-run.js';

const CALL_MS = 5_000;
const NOWHERE = '0.0.0.0:1';

/**
 * The request that asks a server which cluster it belongs to. The request has a made-up cluster id, because with an
 * empty id the CLI would look like a server that is waiting for a cluster.
 */
const HELLO: HelloRequest = {
  clusterId: 'cli',
  from: {
    instanceId: 'cli',
    addresses: { grpc: NOWHERE, peer: NOWHERE, http: NOWHERE, resp: '', respMoved: '', respSentinel: '' },
    versions: KNOWN_VERSIONS,
    profile: { weight: DEFAULT_WEIGHT, labels: [], bootNumber: 0, nonce: '' },
  },
};

/**
 * Returns the id of the endpoints' cluster, or '' if all endpoints respond and none is a member.
 * Throws `WRONG_CLUSTER` if they belong to different clusters. Throws `UNAVAILABLE` if no member was found
 * and an endpoint didn't respond, because that server may be a member.
 */
export async function clusterIdAtEndpoints(run: CommandRun): Promise<string> {
  const addresses = run.options.endpoint ?? (await run.deps.defaultEndpoints());
  const responses = await mapConcurrently(addresses, (address) =>
    orFailure(callControl(run.deps.control, address, 'hello', HELLO, CALL_MS)),
  );
  const clusterIds = new Set<string>();
  const problems: string[] = [];
  for (const [i, response] of responses.entries()) {
    const address = addresses[i] ?? '';
    if (QuorateError.is(response))
      problems.push(
        response.message.includes(address) ? response.message : `${address}: ${response.message}`,
      );
    else if (response.clusterId !== '') clusterIds.add(response.clusterId);
  }
  if (clusterIds.size > 1) {
    const what = `the endpoints belong to different clusters: ${[...clusterIds].join(', ')}`;
    throw new QuorateError('WRONG_CLUSTER', what, {
      next: 'nothing was changed; specify nodes from only one cluster',
    });
  }
  const [clusterId = ''] = clusterIds;
  if (clusterId !== '' || problems.length === 0) return clusterId;
  throw new QuorateError('UNAVAILABLE', problems.join('; '), {
    next: 'nothing was changed, because a server that does not respond may belong to a cluster; start all servers, and try again',
  });
}
