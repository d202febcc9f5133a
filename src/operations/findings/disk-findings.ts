/** What is wrong with the disk of a node: it is full, slow, or damages data. */
import type { ClusterResponse, NodeInfo } from '../../ports/index.js';
import { diskFailuresOf } from '../node-status.js';
import { bytesText, count } from '../text.js';
import type { MetricsPage } from '../metrics-page.js';
import type { NodeFacts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';

const LOG_WRITE_SECONDS_MAX = 0.1;
/** The first failure is repaired in place, and may stay the only one. */
const FAILURES_MIN = 2;

/**
 * A disk that failed its checks repeatedly. The node then asks by itself to be drained; the finding says how
 * far that is, and what is left to do. Returns null when the disk is sound, as far as is known.
 */
export function judgeFailures({ id, status }: NodeFacts, cluster: ClusterResponse | null): Finding | null {
  const failures = status === null ? 0 : diskFailuresOf(status);
  if (failures < FAILURES_MIN) return null;
  const what = `node ${id}: its disk failed its checks ${count(failures, 'time')} within a week`;
  const own = cluster?.nodes.find((node) => node.id === id);
  if (own?.state === 'draining')
    return wrong(
      'disk_failing',
      what,
      'its replicas move to other nodes; then replace the disk',
      'quorate plan list',
    );
  if (own?.state === 'drained') {
    const next =
      'it is empty: end its membership, replace the disk, and start it with an empty directory and --join';
    return wrong('disk_failing', what, next, `quorate node remove ${id}`);
  }
  return wrong('disk_failing', what, howToEmpty(id, cluster), `quorate node drain ${id}`);
}

/** The advice that goes with `quorate node drain`, which is refused when there are too few other nodes. */
export function howToEmpty(id: NodeInfo['id'], cluster: ClusterResponse | null): string {
  const first = cluster !== null && isNeeded(cluster, id) ? 'start another node with --join, then ' : '';
  return `${first}empty the node, and replace the disk`;
}

function isNeeded({ nodes, replicas }: ClusterResponse, id: NodeInfo['id']): boolean {
  return nodes.filter((node) => node.state === 'up' && node.id !== id).length < replicas;
}

/** `isFailing`: there is a finding of `judgeFailures` already. */
export function judgeDisk(
  id: number,
  metrics: MetricsPage,
  cluster: ClusterResponse | null,
  isFailing: boolean,
): Finding[] {
  const found: Finding[] = [];
  const look = 'look for what else uses the disk; if it is going, empty the node';
  const drain = `quorate node drain ${id}`;
  const free = metrics.sum('disk_free_bytes');
  const reserve = metrics.sum('disk_reserve_bytes');
  const space = `${bytesText(free)} of its disk are free`;
  const more = 'free or add space; it takes writes again by itself';
  if (free < reserve)
    found.push(
      wrong(
        'disk_full',
        `node ${id} refuses writes: ${space}, and ${bytesText(reserve)} are its reserve`,
        more,
      ),
    );
  else if (free < 2 * reserve) {
    found.push(
      wrong(
        'disk_nearly_full',
        `node ${id}: ${space}; it refuses writes below ${bytesText(reserve)}`,
        'free or add space',
      ),
    );
  }
  if (metrics.sum('log_corrupt_records_total') > 0 && !isFailing) {
    found.push(
      wrong(
        'log_damaged',
        `node ${id}: its disk returned other data than was written`,
        `its replicas are replaced by themselves. If it happens again, ${howToEmpty(id, cluster)}`,
        drain,
      ),
    );
  }
  if (metrics.sum('log_write_stalled') > 0)
    found.push(wrong('log_stalled', `node ${id}: its disk does not respond`, look, drain));
  else if (metrics.quantile('log_fsync_seconds', 0.99) > LOG_WRITE_SECONDS_MAX) {
    found.push(
      notice(
        'log_slow',
        `node ${id}: since its start one log write in a hundred took longer than 100 ms`,
        'look for what else uses its disk, and whether it is still so',
        'quorate top',
      ),
    );
  }
  if (metrics.sum('snapshots_failed_total') > 0) {
    found.push(
      notice(
        'checkpoints_failed',
        `node ${id}: checkpoints failed since its start`,
        'its log names the reason; try again',
        'quorate shard checkpoint all',
      ),
    );
  }
  if (metrics.sum('storage_in_memory') > 0) {
    found.push(
      notice(
        'storage_in_memory',
        `node ${id}: \`storage\` is memory, so keys, users and settings are lost when most nodes restart`,
        'to keep them, start a new cluster without --storage memory',
      ),
    );
  } else if (metrics.sum('log_sync_disabled') > 0) {
    found.push(
      notice(
        'log_not_synced',
        `node ${id}: \`log.sync\` is false, and acknowledged writes die with the power`,
        'start it with --log-sync true',
      ),
    );
  }
  return found;
}
