/**
 * Findings about single nodes: their replicas, clocks, disks, memory and certificates. The thresholds are those of the
 * alerts (docs/reference/metrics.md). Counters start at zero when a node restarts.
 */
import type { NodeId } from '../../base/index.js';
import type { ClusterResponse, NodeInfo } from '../../ports/index.js';
import { findWeakShards } from '../health.js';
import type { MetricsPage } from '../metrics-page.js';
import { addressProblemsOf, diskFailuresOf, secretProblemsOf } from '../node-status.js';
import { bytesText, count } from '../text.js';
import { addressTaken } from './cluster-findings.js';
import type { Facts, NodeFacts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';

const LAG_SECONDS_MAX = 30;
const LOOP_SECONDS_MAX = 0.2;
const CLOCK_SECONDS_MAX = 0.25;
const CORRECT_ADDRESS = 'start the node there, or start this one with the right address';

export function findInNodes({ cluster, clusterId, nodes, settings }: Facts): Finding[] {
  const weak = cluster && findWeakShards(cluster);
  // A node that is not ready then waits for something that has a finding already.
  const isExplained = weak === null || weak.lost.length + weak.leaderless.length > 0;
  const dead = new Set(cluster?.nodes.filter(({ isAlive }) => !isAlive).map(({ id }) => id));
  return nodes.flatMap((node) => {
    const isSilent = dead.has(node.id) || (cluster === null && node.status === null);
    // There is a finding about the cluster already, but the secret may be the reason.
    if (isSilent) return judgeSecret(node);
    const { id, metrics } = node;
    const failing = judgeFailures(node, cluster);
    const found = [
      ...judgeSecret(node),
      ...judgeStatus(node, clusterId, cluster, isExplained),
      ...(failing === null ? [] : [failing]),
    ];
    if (metrics === null) return found;
    return [
      ...found,
      ...judgeDisk(id, metrics, cluster, failing !== null),
      ...judgeClients(id, metrics),
      ...judgeClock(id, metrics),
      ...judgeReplicas(id, metrics, dead.size > 0),
      ...judgeMemory(id, metrics, settings),
      ...judgeCertificates(id, metrics),
    ];
  });
}

function judgeSecret({ id, status }: NodeFacts): Finding[] {
  const next =
    'the nodes connect by themselves once that is done; a file with a join token is read without a restart';
  const problems = status === null ? [] : secretProblemsOf(status);
  return problems.map((problem) => wrong('secret_missing', `node ${id}: ${problem}`, next));
}

function judgeStatus(
  { id, address, status, metrics }: NodeFacts,
  clusterId: string,
  cluster: ClusterResponse | null,
  isExplained: boolean,
): Finding[] {
  if (status === null) {
    const next = 'the other nodes reach it: check the network between it and this machine';
    return [
      notice(
        'node_unreachable',
        `node ${id} (${address}) does not answer here`,
        next,
        `quorate node show --endpoint ${address}`,
      ),
    ];
  }
  const member = cluster?.nodes.find((node) => node.id === id);
  if (status.clusterId !== clusterId && cluster !== null && member !== undefined)
    return [addressTaken(member, cluster, status.clusterId, status.nodeId)];
  const problems = addressProblemsOf(status);
  const judge = status.ready ? notice : wrong;
  const found = problems.map((problem) => judge('address_wrong', `node ${id}: ${problem}`, CORRECT_ADDRESS));
  const missing = status.missing.filter((what) => ![...problems, ...secretProblemsOf(status)].includes(what));
  if (missing.length > 0 && !isExplained) {
    const next = 'it gets ready by itself once that is done';
    found.push(
      wrong(
        'node_not_ready',
        `node ${id} is not ready: ${missing.join(', ')}`,
        next,
        `quorate node show ${id}`,
      ),
    );
  }
  if (metrics === null) {
    const next = 'nothing is known of its disk and its clock: open its HTTP listener to this machine';
    found.push(notice('metrics_missing', `node ${id} shows no metrics here`, next));
  }
  return found;
}

function judgeClients(id: number, metrics: MetricsPage): Finding[] {
  const refused = metrics.sum('connections_rejected_total', 'reason="open_files"');
  if (refused === 0) return [];
  return [
    notice(
      'open_files_few',
      `node ${id}: ${count(refused, 'client connection')} refused since its start, for lack of open files`,
      'raise its limit of open files (`ulimit -n`), or look for clients that leave connections open',
    ),
  ];
}

/** Compares with the median of all clocks, its own included: of three, only the one that is wrong is reported. */
function judgeClock(id: number, metrics: MetricsPage): Finding[] {
  const offsets = [0, ...metrics.values('clock_offset_seconds')].sort((a, b) => a - b);
  const median = offsets[offsets.length >> 1] ?? 0;
  if (Math.abs(median) <= CLOCK_SECONDS_MAX) return [];
  const off = `${Math.round(Math.abs(median) * 1000)} ms ${median > 0 ? 'behind' : 'ahead of'} the others`;
  return [
    wrong(
      'clock_off',
      `node ${id}: its clock is ${off}; past 500 ms it leads nothing`,
      'repair the time service of its machine',
      'chronyc tracking',
    ),
  ];
}

/** What the checks that replicas make of each other have found. */
function* judgeChecks(id: number, metrics: MetricsPage): Iterable<Finding> {
  const inconsistent = metrics.sum('shard_inconsistent');
  if (inconsistent > 0) {
    yield wrong(
      'shards_inconsistent',
      `node ${id} found a damaged or different replica in ${count(inconsistent, 'shard')}`,
      'it is rebuilt by itself if the other replicas are a majority. If this stays, start the nodes that are down, ' +
        'and restart the node of the odd replica, which then loads its state from disk again',
      'quorate shard verify all',
    );
  }
  const stopped = metrics.sum('shard_fencing_stopped');
  if (stopped > 0) {
    yield wrong(
      'fencing_stopped',
      `node ${id}: ${count(stopped, 'replica')} failed again after repeated rebuilds, so rebuilding has stopped`,
      'test the memory of its machine, check that it runs the same build as the others, and restart it',
    );
  }
  const fenced = metrics.sum('replicas_fenced_total');
  if (fenced > 0) {
    yield notice(
      'replicas_fenced',
      `node ${id}: ${count(fenced, 'replica')} had a damaged or different state since its start, and had to be rebuilt`,
      'test the memory of its machine; if that is sound, report the lines of its log that say "suspect"',
    );
  }
}

/** `isNodeDown`: a node is down. Its replicas are behind, too, but there is a finding about the node already. */
function* judgeReplicas(id: number, metrics: MetricsPage, isNodeDown: boolean): Iterable<Finding> {
  yield* judgeChecks(id, metrics);
  const suspect = metrics.sum('suspect_replicas');
  if (suspect > 0) {
    const next = 'they are replaced by themselves while their shards have a majority';
    yield wrong(
      'replicas_suspect',
      `node ${id}: ${count(suspect, 'replica')} may have lost what they acknowledged`,
      next,
      'quorate shard list',
    );
  }
  if (!isNodeDown && metrics.max('replication_lag_seconds') > LAG_SECONDS_MAX) {
    const next = 'look at the disk and the load of the nodes that have them';
    yield wrong(
      'replicas_behind',
      `node ${id} leads shards of which a replica is more than ${LAG_SECONDS_MAX} s behind`,
      next,
      `quorate node show ${id}`,
    );
  }
  if (metrics.max('event_loop_delay_seconds', 'quantile="0.99"') > LOOP_SECONDS_MAX) {
    yield notice(
      'loop_slow',
      `node ${id}: the process is late by more than 200 ms`,
      'give it more processor, or the cluster more nodes',
    );
  }
}

const LOG_WRITE_SECONDS_MAX = 0.1;
/** The first failure is repaired in place, and may stay the only one. */
const FAILURES_MIN = 2;

/**
 * A disk that failed its checks repeatedly. The node then asks by itself to be drained; the finding says how
 * far that is, and what is left to do. Returns null when the disk is sound, as far as is known.
 */
function judgeFailures({ id, status }: NodeFacts, cluster: ClusterResponse | null): Finding | null {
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
function howToEmpty(id: NodeInfo['id'], cluster: ClusterResponse | null): string {
  const first = cluster !== null && isNeeded(cluster, id) ? 'start another node with --join, then ' : '';
  return `${first}empty the node, and replace the disk`;
}

function isNeeded({ nodes, replicas }: ClusterResponse, id: NodeInfo['id']): boolean {
  return nodes.filter((node) => node.state === 'up' && node.id !== id).length < replicas;
}

/** `isFailing`: there is a finding of `judgeFailures` already. */
function* judgeDisk(
  id: number,
  metrics: MetricsPage,
  cluster: ClusterResponse | null,
  isFailing: boolean,
): Iterable<Finding> {
  const look = 'look for what else uses the disk; if it is going, empty the node';
  const drain = `quorate node drain ${id}`;
  const free = metrics.sum('disk_free_bytes');
  const reserve = metrics.sum('disk_reserve_bytes');
  const space = `${bytesText(free)} of its disk are free`;
  const more = 'free or add space; it takes writes again by itself';
  if (free < reserve)
    yield wrong(
      'disk_full',
      `node ${id} refuses writes: ${space}, and ${bytesText(reserve)} are its reserve`,
      more,
    );
  else if (free < 2 * reserve) {
    yield wrong(
      'disk_nearly_full',
      `node ${id}: ${space}; it refuses writes below ${bytesText(reserve)}`,
      'free or add space',
    );
  }
  if (metrics.sum('log_corrupt_records_total') > 0 && !isFailing) {
    yield wrong(
      'log_damaged',
      `node ${id}: its disk returned other data than was written`,
      `its replicas are replaced by themselves. If it happens again, ${howToEmpty(id, cluster)}`,
      drain,
    );
  }
  if (metrics.sum('log_write_stalled') > 0)
    yield wrong('log_stalled', `node ${id}: its disk does not respond`, look, drain);
  else if (metrics.quantile('log_fsync_seconds', 0.99) > LOG_WRITE_SECONDS_MAX) {
    yield notice(
      'log_slow',
      `node ${id}: since its start one log write in a hundred took longer than 100 ms`,
      'look for what else uses its disk, and whether it is still so',
      'quorate top',
    );
  }
  if (metrics.sum('snapshots_failed_total') > 0) {
    yield notice(
      'checkpoints_failed',
      `node ${id}: checkpoints failed since its start`,
      'its log names the reason; try again',
      'quorate shard checkpoint all',
    );
  }
  if (metrics.sum('storage_in_memory') > 0) {
    yield notice(
      'storage_in_memory',
      `node ${id}: \`storage\` is memory, so keys, users and settings are lost when most nodes restart`,
      'to keep them, start a new cluster without --storage memory',
    );
  } else if (metrics.sum('log_sync_disabled') > 0) {
    yield notice(
      'log_not_synced',
      `node ${id}: \`log.sync\` is false, and acknowledged writes die with the power`,
      'start it with --log-sync true',
    );
  }
}

/** Settings of the cluster that lower the limits of the nodes; the value `node` means that they don't. */
const LIMITS = ['memory.max', 'memory.maxItems'] as const;

/** Full memory: writes are refused, or keys evicted. The eviction policy decides which of the two. */
function* judgeMemory(id: NodeId, metrics: MetricsPage, settings: Facts['settings']): Iterable<Finding> {
  const full = metrics.sum('shards_out_of_memory');
  const evicted = metrics.sum('cache_evicted_total');
  const resets = LIMITS.filter((name) => (settings.get(name) ?? 'node') !== 'node').map(
    (name) => `quorate config reset ${name}`,
  );
  const more =
    resets.length > 0
      ? 'let the nodes give their tables more memory'
      : 'start the nodes with a higher --memory-max, or more nodes with --join';
  if (full > 0) {
    const what = `node ${id} refuses writes: memory is full for ${count(full, 'shard')} that it leads`;
    if (resets.length > 0) yield wrong('memory_full', what, more, ...resets);
    else {
      const next = `${more}. Only if keys may be evicted`;
      yield wrong('memory_full', what, next, 'quorate config set eviction.policy lru');
    }
  }
  if (evicted > 0) {
    const what = `node ${id}: ${count(evicted, 'key')} went before their time since its start, to make room`;
    const next = `if every key has to stay, ${more}. To refuse writes instead`;
    yield notice('keys_evicted', what, next, 'quorate config set eviction.policy none');
  }
}

const DAY_SECONDS = 86_400;
const NOTICE_DAYS = 30;
const WRONG_DAYS = 7;
const RENEW =
  'renew its certificate (`quorate cert node`), or the CA if that expires first (`quorate cert show FILE`); the node reloads the files';

/** What is wrong with the certificates of a node. A node without TLS has no such metrics. */
function judgeCertificates(id: number, metrics: MetricsPage): Finding[] {
  const found: Finding[] = [];
  if (metrics.sum('tls_files_unusable') > 0) {
    const next =
      'its log names the files and the reason. It uses the old ones, but would not start again: fix the files before any restart';
    found.push(wrong('certificates_unusable', `node ${id} can't use its new certificates`, next));
  }
  const days = Math.floor(Math.min(...metrics.values('tls_certificate_seconds_left')) / DAY_SECONDS);
  if (days >= NOTICE_DAYS) return found;
  const what =
    days < 0
      ? `node ${id}: its certificate or CA has expired, and new connections fail`
      : `node ${id}: its certificate or CA expires in ${count(days, 'day')}`;
  const judge = days < WRONG_DAYS ? wrong : notice;
  return [...found, judge('certificate_expires', what, RENEW)];
}
