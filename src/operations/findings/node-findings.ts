/**
 * The checks that `quorate doctor` runs on individual nodes: their replicas, clocks, disks, memory and certificates.
 * Each problem or notice that it reports is a finding. The thresholds match the alerts
 * (docs/reference/metrics.md). Counters reset to zero when a node restarts.
 */
import type { NodeId } from '../../base/index.js';
import type { ClusterResponse, NodeInfo } from '../../ports/index.js';
import { findWeakShards } from '../health.js';
import type { MetricsPage } from '../metrics-page.js';
import { addressProblemsOf, diskFailuresOf, loadingOf, secretProblemsOf } from '../node-status.js';
import { bytesText, count, durationText } from '../text.js';
import { addressTaken } from './cluster-findings.js';
import type { Facts, NodeFacts } from './facts.js';
import { notice, problem, type Finding } from './finding.js';
import { describeEncryption, encryptionOf, hasKey } from '../encryption-status.js';

const CLOCK_OFFSET_MS_MAX = 250;
const REPLICATION_LAG_MS_MAX = 30_000;
const EVENT_LOOP_DELAY_MS_MAX = 200;
const LOG_WRITE_MS_MAX = 100;

const CORRECT_ADDRESS =
  'start the expected node at that address, or restart this node with the correct address';

export function findInNodes({ cluster, clusterId, nodes, settings }: Facts): Finding[] {
  const weak = cluster && findWeakShards(cluster);
  // A missing coordinator, quorum or leader already has a finding, and explains why nodes aren't ready.
  const isExplained = weak === null || weak.lost.length + weak.leaderless.length > 0;
  const dead = new Set(cluster?.nodes.filter(({ isAlive }) => !isAlive).map(({ id }) => id));
  return nodes.flatMap((node) => {
    const isSilent = dead.has(node.id) || (cluster === null && node.status === null);
    // A cluster finding already reports that this node isn't responding. Check only its cluster secret, which may be
    // the cause.
    if (isSilent) return checkSecret(node);
    const { id, metrics } = node;
    const failing = checkFailures(node, cluster);
    const found = [
      ...checkSecret(node),
      ...checkStatus(node, clusterId, cluster, isExplained),
      ...(failing === null ? [] : [failing]),
    ];
    if (metrics === null) return found;
    return [
      ...found,
      ...checkDisk(id, metrics, cluster, failing !== null),
      ...checkErasure(id, metrics),
      ...checkClients(id, metrics),
      ...checkClock(id, metrics),
      ...checkReplicas(id, metrics, dead.size > 0),
      ...checkMemory(id, metrics, settings),
      ...checkCertificates(id, metrics),
    ];
  });
}

/** A cluster in which no node has a master key has no findings, because its volumes may be encrypted. */
export function* findInEncryption({ nodes }: Facts): Iterable<Finding> {
  const all = nodes.map(({ id, status }) => encryptionOf(id, status));
  for (const encryption of all.some(hasKey) ? all : []) {
    const { node, state } = encryption;
    if (state === 'off') {
      yield problem(
        'encryption_off',
        `node ${node} doesn't encrypt its data, but other nodes do`,
        'restart it with encryption.keyFile or encryption.keyCommand',
      );
    } else if (state === 'encrypting' || state === 'rotating') {
      yield notice(
        'encryption_unfinished',
        `node ${node} has ${describeEncryption(encryption)}`,
        'it rewrites them in the background, which needs free disk space and healthy replicas',
        `quorate node show ${node}`,
      );
    }
  }
}

function checkSecret({ id, status }: NodeFacts): Finding[] {
  const next =
    'the nodes connect automatically once this is fixed; a join token file is picked up without a restart';
  const problems = status === null ? [] : secretProblemsOf(status);
  return problems.map((text) => problem('secret_missing', `node ${id}: ${text}`, next));
}

function checkStatus(
  { id, address, status, metrics }: NodeFacts,
  clusterId: string,
  cluster: ClusterResponse | null,
  isExplained: boolean,
): Finding[] {
  if (status === null) {
    const next = 'the other nodes can reach it, so check the network between it and this machine';
    return [
      notice(
        'node_unreachable',
        `node ${id} (${address}) is not reachable from this machine`,
        next,
        `quorate node show --endpoint ${address}`,
      ),
    ];
  }
  const member = cluster?.nodes.find((node) => node.id === id);
  if (status.clusterId !== clusterId && cluster !== null && member !== undefined)
    return [addressTaken(member, cluster, status.clusterId, status.nodeId)];
  const problems = addressProblemsOf(status);
  const report = status.ready ? notice : problem;
  const found = problems.map((text) => report('wrong_address', `node ${id}: ${text}`, CORRECT_ADDRESS));
  const missing = status.missing.filter((what) => ![...problems, ...secretProblemsOf(status)].includes(what));
  if (missing.length > 0 && !isExplained && loadingOf(id, status) === null) {
    const next = 'it becomes ready automatically once this is resolved';
    found.push(
      problem(
        'node_not_ready',
        `node ${id} is not ready: ${missing.join(', ')}`,
        next,
        `quorate node show ${id}`,
      ),
    );
  }
  if (metrics === null) {
    const next = "its disk and clock can't be checked; make its HTTP listener reachable from this machine";
    found.push(notice('metrics_missing', `node ${id}'s metrics are not available from this machine`, next));
  }
  return found;
}

function checkErasure(id: number, metrics: MetricsPage): Finding[] {
  const seconds = metrics.max('erasure_overdue_seconds');
  if (seconds === 0) return [];
  return [
    problem(
      'erasure_overdue',
      `node ${id}: its files may still hold deleted values, ${durationText(1000 * seconds)} after erase.withinMs`,
      'erase now, which shows what the node is waiting for; if it is merely too slow, raise erase.withinMs',
      'quorate erase',
    ),
  ];
}

function checkClients(id: number, metrics: MetricsPage): Finding[] {
  const rejected = metrics.sum('connections_rejected_total', 'reason="open_files"');
  if (rejected === 0) return [];
  return [
    notice(
      'open_file_limit_low',
      `node ${id}: ${count(rejected, 'client connection')} rejected since startup because of the open file limit`,
      'raise its open file limit (`ulimit -n`), or look for clients that leak connections',
    ),
  ];
}

/**
 * Compares the node's clock with the median of all clocks, including its own. If one of three nodes has a wrong clock,
 * only that node is reported.
 */
function checkClock(id: number, metrics: MetricsPage): Finding[] {
  const offsets = [0, ...metrics.values('clock_offset_seconds')].sort((a, b) => a - b);
  const median = offsets[offsets.length >> 1] ?? 0;
  if (Math.abs(median) <= CLOCK_OFFSET_MS_MAX / 1000) return [];
  const off = `${Math.round(Math.abs(median) * 1000)} ms ${median > 0 ? 'behind' : 'ahead of'} the other nodes`;
  return [
    problem(
      'clock_skew',
      `node ${id}: its clock is ${off}; a node whose clock is off by more than 500 ms can't be a leader`,
      'fix time synchronization on its machine',
      'chronyc tracking',
    ),
  ];
}

/** Findings from the consistency checks that replicas run on each other. */
function* checkConsistency(id: number, metrics: MetricsPage): Iterable<Finding> {
  const inconsistent = metrics.sum('shard_inconsistent');
  if (inconsistent > 0) {
    yield problem(
      'shards_inconsistent',
      `node ${id} found a corrupt or diverged replica in ${count(inconsistent, 'shard')}`,
      'the replica is rebuilt automatically if the other replicas form a majority. If this persists, start any nodes that are down, ' +
        "and restart the affected replica's node so that it reloads its state from disk",
      'quorate shard verify all',
    );
  }
  const stopped = metrics.sum('shard_fencing_stopped');
  if (stopped > 0) {
    yield problem(
      'fencing_stopped',
      `node ${id}: ${count(stopped, 'replica')} failed again after repeated rebuilds, so rebuilding has stopped`,
      'run a memory test on its machine, check that it runs the same build as the other nodes, and restart it',
    );
  }
  const fenced = metrics.sum('replicas_fenced_total');
  if (fenced > 0) {
    yield notice(
      'replicas_fenced',
      `node ${id}: ${count(fenced, 'replica')} had to be rebuilt since startup because of corrupt or diverged state`,
      'run a memory test on its machine; if that passes, report a bug with the log lines that contain "suspect"',
    );
  }
}

/**
 * `isNodeDown` means that some node in the cluster is down. Replication lag then isn't reported, because that node's
 * replicas are bound to lag and it already has its own finding.
 */
function* checkReplicas(id: number, metrics: MetricsPage, isNodeDown: boolean): Iterable<Finding> {
  yield* checkConsistency(id, metrics);
  const suspect = metrics.sum('suspect_replicas');
  if (suspect > 0) {
    const next = 'they are replaced automatically as long as their shards have quorum';
    yield problem(
      'replicas_suspect',
      `node ${id}: ${count(suspect, 'replica')} may have lost acknowledged writes`,
      next,
      'quorate shard list',
    );
  }
  if (!isNodeDown && metrics.max('replication_lag_seconds') > REPLICATION_LAG_MS_MAX / 1000) {
    const next = 'check the disk and the load on the nodes with the lagging replicas';
    yield problem(
      'replicas_behind',
      `node ${id} leads shards with a replica that is more than ${REPLICATION_LAG_MS_MAX / 1000} s behind`,
      next,
      `quorate node show ${id}`,
    );
  }
  if (metrics.max('event_loop_delay_seconds', 'quantile="0.99"') > EVENT_LOOP_DELAY_MS_MAX / 1000) {
    yield notice(
      'loop_slow',
      `node ${id}: its event loop is delayed by more than ${EVENT_LOOP_DELAY_MS_MAX} ms`,
      'give it more CPU, or add nodes to the cluster',
    );
  }
}

/** A disk is reported after this many failures. The first failure is repaired in place, and may never recur. */
const FAILURES_MIN = 2;

/**
 * Reports a disk that has failed its checks repeatedly. Such a node asks to be drained automatically, so the finding
 * shows the drain's progress and the remaining steps. Returns null if the disk appears healthy.
 */
function checkFailures({ id, status }: NodeFacts, cluster: ClusterResponse | null): Finding | null {
  const failures = status === null ? 0 : diskFailuresOf(status);
  if (failures < FAILURES_MIN) return null;
  const what = `node ${id}: its disk failed its checks ${count(failures, 'time')} within a week`;
  const own = cluster?.nodes.find((node) => node.id === id);
  if (own?.state === 'draining')
    return problem(
      'disk_failing',
      what,
      'its replicas are moving to other nodes; replace the disk afterward',
      'quorate plan list',
    );
  if (own?.state === 'drained') {
    const next =
      'it has been drained. Remove it from the cluster, replace the disk, and start it with an empty data directory and --join';
    return problem('disk_failing', what, next, `quorate node remove ${id}`);
  }
  return problem('disk_failing', what, drainAdvice(id, cluster), `quorate node drain ${id}`);
}

/** Advises draining the node. If there are too few other nodes to allow that, it advises adding one first. */
function drainAdvice(id: NodeInfo['id'], cluster: ClusterResponse | null): string {
  const first = cluster !== null && isNeeded(cluster, id) ? 'start another node with --join, then ' : '';
  return `${first}drain the node and replace the disk`;
}

function isNeeded({ nodes, replicas }: ClusterResponse, id: NodeInfo['id']): boolean {
  return nodes.filter((node) => node.state === 'up' && node.id !== id).length < replicas;
}

/** `isFailing` means that `checkFailures` has already reported this disk. */
function* checkDisk(
  id: number,
  metrics: MetricsPage,
  cluster: ClusterResponse | null,
  isFailing: boolean,
): Iterable<Finding> {
  const look = 'check what else is using the disk; if the disk is failing, drain the node';
  const drain = `quorate node drain ${id}`;
  const free = metrics.sum('disk_free_bytes');
  const reserve = metrics.sum('disk_reserve_bytes');
  const space = `only ${bytesText(free)} of disk space is free`;
  const more = 'free up or add disk space; the node then accepts writes again automatically';
  if (free < reserve)
    yield problem(
      'disk_full',
      `node ${id} is rejecting writes: ${space}, which is less than its reserve of ${bytesText(reserve)}`,
      more,
    );
  else if (free < 2 * reserve) {
    yield problem(
      'disk_nearly_full',
      `node ${id}: ${space}; it will reject writes when less than ${bytesText(reserve)} is free`,
      'free up or add disk space',
    );
  }
  if (metrics.sum('log_corrupt_records_total') > 0 && !isFailing) {
    yield problem(
      'log_corrupt',
      `node ${id}: its disk returned corrupt data`,
      `its replicas are replaced automatically. If it happens again, ${drainAdvice(id, cluster)}`,
      drain,
    );
  }
  if (metrics.sum('log_write_stalled') > 0)
    yield problem('log_stalled', `node ${id}: its disk is not responding`, look, drain);
  else if (metrics.quantile('log_fsync_seconds', 0.99) > LOG_WRITE_MS_MAX / 1000) {
    yield notice(
      'log_slow',
      `node ${id}: more than 1% of its log writes since startup took longer than ${LOG_WRITE_MS_MAX} ms`,
      'check what else is using its disk, and whether writes are still slow',
      'quorate top',
    );
  }
  if (metrics.sum('snapshots_failed_total') > 0) {
    yield notice(
      'checkpoints_failed',
      `node ${id}: some checkpoints have failed since startup`,
      'check its log for the cause, then try again',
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
      `node ${id}: \`log.sync\` is false, so a power failure can lose acknowledged writes`,
      'restart it with --log-sync true',
    );
  }
}

/** Cluster settings that lower the nodes' own memory limits. If one is set to `node`, each node's own limit applies. */
const LIMITS = ['memory.max', 'memory.maxItems'] as const;

/** When memory is full, either writes are rejected or keys are evicted, depending on the eviction policy. */
function* checkMemory(id: NodeId, metrics: MetricsPage, settings: Facts['settings']): Iterable<Finding> {
  const full = metrics.sum('shards_out_of_memory');
  const evicted = metrics.sum('cache_evicted_total');
  const resets = LIMITS.filter((name) => (settings.get(name) ?? 'node') !== 'node').map(
    (name) => `quorate config reset ${name}`,
  );
  const more =
    resets.length > 0
      ? "raise or reset the cluster's memory limits"
      : 'restart the nodes with a higher --memory-max, or add nodes with --join';
  if (metrics.sum('memory_pressure') > 0) {
    const left = bytesText(Math.max(0, metrics.sum('memory_available_bytes')));
    yield problem(
      'memory_low',
      `node ${id}: only ${left} of its container's memory is left, so its shards can't grow`,
      "delete keys, raise the container's memory limit, or restart the node with a lower --memory-max",
      'quorate top --keys',
    );
  }
  if (full > 0) {
    const what = `node ${id} is rejecting writes: memory is full in ${count(full, 'shard')} that it leads`;
    if (resets.length > 0) yield problem('memory_full', what, more, ...resets);
    else {
      const next = `${more}. If it is acceptable to evict keys, you can turn on eviction instead`;
      yield problem('memory_full', what, next, 'quorate config set eviction.policy lru');
    }
  }
  if (evicted > 0) {
    const what = `node ${id}: ${count(evicted, 'key')} evicted since startup to free memory`;
    const next = `if you need to keep every key, ${more}. To reject writes instead of evicting keys`;
    yield notice('keys_evicted', what, next, 'quorate config set eviction.policy none');
  }
}

const DAY_SECONDS = 86_400;
const NOTICE_DAYS = 30;
const PROBLEM_DAYS = 7;
const RENEW =
  'renew its certificate (`quorate cert node`), or the CA if that expires first (`quorate cert show FILE`); the node reloads the files';

/** Checks a node's certificates. A node without TLS doesn't have these metrics. */
function checkCertificates(id: number, metrics: MetricsPage): Finding[] {
  const found: Finding[] = [];
  if (metrics.sum('tls_files_unusable') > 0) {
    const next =
      'its log shows which files and why. It is still using the old certificates but would fail to start, so fix the files before you restart it';
    found.push(problem('certificates_unusable', `node ${id} can't use its new certificates`, next));
  }
  const seconds = Math.min(...metrics.values('tls_certificate_seconds_left'));
  if (seconds >= NOTICE_DAYS * DAY_SECONDS) return found;
  const days = Math.floor(seconds / DAY_SECONDS);
  const what =
    days < 0
      ? `node ${id}: its certificate or CA has expired, so new connections fail`
      : `node ${id}: its certificate or CA expires in ${count(days, 'day')}`;
  const report = days < PROBLEM_DAYS ? problem : notice;
  return [...found, report('certificate_expires', what, RENEW)];
}
