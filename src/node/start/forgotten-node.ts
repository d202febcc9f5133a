/**
 * Handles a node that the cluster does not know any more. The cluster forgot it while it was away
 * (coordinator/planning/forgetting.ts), or the meta group was recovered from a replica that had not heard of it. If the node
 * holds no data that may still be needed, its directory becomes that of a new node, which joins at the next start.
 */
import type { Host } from '../../host/index.js';
import { membersOf, type MetaState } from '../../meta/index.js';
import type { Replica } from '../../group/index.js';
import type { LogStore } from '../../storage/index.js';
import { NO_MEMBERSHIP, VALUE_MEMBER } from './node-identity.js';

/** `done` is called once that is durable. Returns false, and changes nothing, when a replica on this node may still be needed. */
export function giveUpMembership(host: Host, store: LogStore, state: MetaState, done: () => void): boolean {
  const replicas = [...host.all()];
  // A replica that could not be loaded is missing in the host, and may be needed.
  const isWhole = store.recovered.groups.every(({ replica }) => replica !== 0);
  if (!isWhole || !replicas.every((replica) => isRemoved(replica, state))) return false;
  for (const { group } of replicas) {
    host.removeReplica(group);
    store.removeGroup(group);
  }
  store.forgetLostReplicas();
  store.putNodeValue(VALUE_MEMBER, NO_MEMBERSHIP);
  host.whenDurable(done);
  return true;
}

/**
 * The same condition as for other removals (replicas/lifecycle.ts): a configuration at least as new as the replica's own does
 * not have it.
 */
function isRemoved({ group, id, configuration }: Replica, state: MetaState): boolean {
  const known = membersOf(state, group);
  return (
    known !== null &&
    known.configurationVersion >= configuration.version &&
    known.highestId >= id &&
    !known.replicas.some(({ replica }) => replica === id)
  );
}
