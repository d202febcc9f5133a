/**
 * Detects outages. If the meta group has no leader, the `cluster` request fails or returns stale data, so this also
 * uses the connected node's own status and the list of nodes that don't respond.
 */
import { outageOf, outageOfCluster, type KnownCluster, type Outage } from '../../src/operations/health.js';
import { may, type ResponseOf } from './api.js';
import { useFollowed, type Load } from './live.js';

export function useOutage(): Outage | null {
  const { data: cluster, error } = useFollowed<ResponseOf<'cluster'>>(may('quorate|status') ? 'cluster' : null);
  const { data: load } = useFollowed<Load>(may('quorate|metrics') ? 'load' : null);
  const silent = load?.silent.map(({ id }) => id) ?? [];
  const needsStatus = error !== undefined || (cluster !== undefined && outageOfCluster(cluster, silent) !== null);
  const { data: status } = useFollowed<{ json: KnownCluster }>(needsStatus ? 'status' : null);
  if (error !== undefined && status !== undefined) return outageOf(status.json, silent);
  return cluster === undefined ? null : outageOfCluster(cluster, silent, status?.json);
}
