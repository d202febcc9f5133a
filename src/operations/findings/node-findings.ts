/**
 * The checks that `quorate doctor` runs on individual nodes: their replicas, clocks, disks, memory and certificates.
 * Each problem or notice that it reports is a finding. The thresholds match the alerts
 * (docs/reference/metrics.md). Counts cover only the recent past (foundation/base/recent-activity.ts).
 */
import {
  SLOW_LOG_WRITE_MS,
  CLOCK_AGREEMENT_MS,
  DEFAULT_WORK_LIMITS,
  type NodeId,
  type RecentCounts,
} from '../../foundation/base/index.js';
import type { ClusterResponse, NodeInfo } from '../../foundation/ports/index.js';
import { findWeakShards } from '../health.js';
import type { MetricsPage } from '../metrics-page.js';
import {
  addressProblemsOf,
  diskFailuresOf,
  loadingOf,
  membersKnownTo,
  secretProblemsOf,
} from '../node-status.js';
import { bytesText, count, durationText } from '../text.js';
import { addressTaken, isNeeded } from './cluster-findings.js';
import { isThrottled } from './cpu-findings.js';
import { nodesText, replicasOn, reportOf, type Facts, type NodeFacts } from './facts.js';
import { notice, problem, type Finding } from './finding.js';
import { linksOf, type Link } from './link-findings.js';
import { SHOW_PREFIXES } from './memory-findings.js';
import { describeEncryption, encryptionOf, hasKey } from '../encryption-status.js';

const CLOCK_OFFSET_MS_MAX = 250;
const REPLICATION_LAG_MS_MAX = 30_000;
const EVENT_LOOP_DELAY_MS_MAX = 200;
/** Slow log writes are reported if there are at least this many, and they are more than this fraction of all. */
const SLOW_WRITES_MIN = 3;
const SLOW_WRITES_RATIO = 0.01;

const CHECK_DISK = 'check what else is using the disk; if the disk is failing';
const CORRECT_ADDRESS = 'start the expected node at that address, or restart with the correct address';

export function findInNodes(facts: Facts): Finding[] {
  const { cluster, clusterId, nodes } = facts;
  const links = linksOf(facts);
  const weak = cluster && findWeakShards(cluster);
  // A missing coordinator, quorum or leader already has a finding, and explains why nodes aren't ready.
  const isExplained = weak === null || weak.lost.length + weak.leaderless.length > 0;
  const dead = new Set(cluster?.nodes.filter(({ isAlive }) => !isAlive).map(({ id }) => id));
  const own = nodes.flatMap((node) => {
    const isSilent = dead.has(node.id) || (cluster === null && node.status === null);
    // A cluster finding already reports that this node isn't responding. Check only its cluster secret, which may be
    // the cause.
    if (isSilent) return checkSecret(node);
    const { id, metrics } = node;
    const failing = checkFailures(node, cluster);
    const { recent } = reportOf(node);
    const found = [
      ...checkSecret(node),
      ...checkStatus(node, clusterId, cluster, isExplained),
      ...(failing === null ? [] : [failing]),
      ...(recent === undefined ? [] : checkRecent(node, recent, cluster, failing !== null)),
    ];
    if (metrics === null) return found;
    return [
      ...found,
      ...checkDisk(id, metrics, facts),
      ...checkErasure(id, metrics),
      ...checkClock(id, metrics, links),
      ...checkClockMajority(id, metrics),
      ...checkReplicas(node, metrics),
      ...checkMemory(id, metrics),
      ...checkCertificates(id, metrics),
    ];
  });
  return [
    ...own,
    ...findWrongAddresses(facts, dead),
    ...findLaggingReplicas(facts),
    ...findSmallNodes(facts),
  ];
}

/** Reports each address once. A `--join` address of a member is correct, even while that member doesn't respond. */
function findWrongAddresses({ nodes, clusterId }: Facts, dead: ReadonlySet<NodeId>): Finding[] {
  const known = nodes.flatMap(({ status }) => (status === null ? [] : membersKnownTo(status)));
  const addresses = new Set([...nodes.map(({ address }) => address), ...known.map(({ peer }) => peer)]);
  const isOfMember = (text: string): boolean =>
    text.startsWith('--join ') && text.split(/:? /).some((word) => addresses.has(word));
  const reporters = new Map<string, NodeFacts[]>();
  for (const node of nodes) {
    if (node.status?.clusterId !== clusterId || dead.has(node.id)) continue;
    for (const text of addressProblemsOf(node.status))
      if (!isOfMember(text)) reporters.set(text, [...(reporters.get(text) ?? []), node]);
  }
  return [...reporters].map(([text, all]) => {
    const report = all.every(({ status }) => status?.ready) ? notice : problem;
    return report('wrong_address', `${nodesText(all.map(({ id }) => id))}: ${text}`, CORRECT_ADDRESS);
  });
}

/**
 * Leaders measure the lag, but the finding names the node that lags. Learners are still being filled, and a node that is
 * down, cut off or loading has its own finding.
 */
function findLaggingReplicas({ cluster, nodes }: Facts): Finding[] {
  const shardCounts = new Map<NodeId, number>();
  for (const { id: leader, metrics } of nodes) {
    for (const labels of metrics?.labelsAbove('replication_lag_seconds', REPLICATION_LAG_MS_MAX / 1000) ??
      []) {
      const home = cluster?.shards
        .find(({ id }) => String(id) === labels['shard'])
        ?.replicas.find(({ replica }) => String(replica) === labels['replica']);
      const member = cluster?.nodes.find(({ id }) => id === home?.node);
      if (home?.isLearner !== false || member?.isAlive !== true || member.unreachableFrom.includes(leader))
        continue;
      if (nodes.some(({ id, status }) => id === member.id && loadingOf(id, status) !== null)) continue;
      shardCounts.set(member.id, (shardCounts.get(member.id) ?? 0) + 1);
    }
  }
  return [...shardCounts].map(([id, shardCount]) =>
    problem(
      'replicas_behind',
      `node ${id} is more than ${REPLICATION_LAG_MS_MAX / 1000} s behind the leader in ${count(shardCount, 'shard')}`,
      'check the disk, the load and the network of that node',
      `quorate node show ${id}`,
    ),
  );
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
  { id, status }: NodeFacts,
  clusterId: string,
  cluster: ClusterResponse | null,
  isExplained: boolean,
): Finding[] {
  if (status === null) return [];
  const member = cluster?.nodes.find((node) => node.id === id);
  if (status.clusterId !== clusterId && cluster !== null && member !== undefined)
    return [addressTaken(member, cluster, status.clusterId, status.nodeId)];
  const problems = addressProblemsOf(status);
  const missing = status.missing.filter((what) => ![...problems, ...secretProblemsOf(status)].includes(what));
  if (missing.length === 0 || isExplained || loadingOf(id, status) !== null) return [];
  const next = 'it becomes ready automatically once this is resolved';
  return [
    problem(
      'node_not_ready',
      `node ${id} is not ready: ${missing.join(', ')}`,
      next,
      `quorate node show ${id}`,
    ),
  ];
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

/** `isFailing` means that `checkFailures` has already reported this node's disk. */
function* checkRecent(
  node: NodeFacts,
  recent: RecentCounts,
  cluster: ClusterResponse | null,
  isFailing: boolean,
): Iterable<Finding> {
  const { id } = node;
  const { logWrites, slowLogWrites, failedCheckpoints, rejectedConnections, fencedReplicas } = recent;
  if (recent.corruptRecords > 0 && !isFailing) {
    yield notice(
      'log_corrupt',
      `node ${id}: its disk returned corrupt data in the last hour`,
      `its replicas are replaced automatically. If it happens again, ${drainAdvice(id, cluster)}`,
    );
  }
  if (fencedReplicas > 0) {
    yield notice(
      'replicas_fenced',
      `node ${id}: ${count(fencedReplicas, 'replica')} had to be rebuilt in the last hour because of corrupt or diverged state`,
      'run a memory test on its machine; if that passes, report a bug with the log lines that contain "suspect"',
    );
  }
  if (
    slowLogWrites >= SLOW_WRITES_MIN &&
    slowLogWrites > SLOW_WRITES_RATIO * logWrites &&
    !isThrottled(node)
  ) {
    yield notice(
      'log_slow',
      `node ${id}: its disk is slow: ${slowLogWrites} of its ${logWrites} log writes in the last minute took longer than ${SLOW_LOG_WRITE_MS} ms`,
      `${CHECK_DISK}, ${drainAdvice(id, cluster)}. To watch its log writes`,
      'quorate top',
    );
  }
  if (failedCheckpoints > 0) {
    yield notice(
      'checkpoints_failed',
      `node ${id}: ${count(failedCheckpoints, 'checkpoint')} could not be written or loaded in the last minute`,
      'check its log for the cause, then try again',
      'quorate shard checkpoint all',
    );
  }
  if (rejectedConnections > 0) {
    yield (reportOf(node).isRejectingConnections === false ? notice : problem)(
      'connections_rejected',
      `node ${id}: ${count(rejectedConnections, 'client connection')} rejected in the last minute because of a limit on connections, open files or memory`,
      'the metric quorate_connections_rejected_total says which. Look for clients that leak connections, or raise ' +
        "limits.connectionsMax, limits.grpcConnectionsMax, the open file limit (`ulimit -n`) or the container's memory limit",
    );
  }
}

/**
 * Compares the node's clock with the time that a majority of the machines agree on, or else with the median of the clocks
 * that it hears. With only two clocks, nobody knows which is wrong, and the slower one is reported.
 */
function checkClock(id: number, metrics: MetricsPage, links: readonly Link[]): Finding[] {
  const offsets = [0, ...metrics.values('clock_offset_seconds')].sort((a, b) => a - b);
  const [agreed] = metrics.values('clock_majority_offset_seconds');
  const medianMs = 1000 * (agreed ?? offsets[offsets.length >> 1] ?? 0);
  // The network's delay makes the other clocks seem to be behind.
  const delayMs = Math.max(
    0,
    ...links.filter(({ ends }) => ends.includes(id)).map((link) => link.roundTripMs),
  );
  if (medianMs <= CLOCK_OFFSET_MS_MAX && -medianMs <= CLOCK_OFFSET_MS_MAX + delayMs) return [];
  const [others, where] =
    agreed !== undefined || offsets.length > 2
      ? ['the other nodes', 'its machine']
      : ['the only other node that it hears', 'both machines'];
  const off = `${Math.round(Math.abs(medianMs))} ms ${medianMs > 0 ? 'behind' : 'ahead of'} ${others}`;
  return [
    problem(
      'clock_skew',
      `node ${id}: its clock is ${off}; a node whose clock is off by more than 500 ms can't be a leader`,
      `fix time synchronization on ${where}`,
      'chronyc tracking',
    ),
  ];
}

/** A node that hears no other node leads no shard, and already has a finding. */
function checkClockMajority(id: number, metrics: MetricsPage): Finding[] {
  if (metrics.sum('clock_majority_lost') === 0 || metrics.values('clock_offset_seconds').length === 0)
    return [];
  return [
    problem(
      'clock_majority_lost',
      `node ${id}: no majority of the machines' clocks agrees within ${CLOCK_AGREEMENT_MS} ms, so its shards' time advances by elapsed time`,
      'start the machines that are down, and fix time synchronization on the others; until then, keys may expire late',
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
}

function* checkReplicas(node: NodeFacts, metrics: MetricsPage): Iterable<Finding> {
  const { id } = node;
  yield* checkConsistency(id, metrics);
  const suspect = metrics.sum('suspect_replicas');
  if (suspect > 0) {
    const why = replicasOn(node).find((replica) => replica.suspect !== null)?.suspect;
    yield problem(
      'replicas_suspect',
      `node ${id}: ${count(suspect, 'replica')} may have lost acknowledged writes${why ? ` (${why})` : ''}`,
      'they are replaced automatically as long as their shards have quorum',
      'quorate shard list',
    );
  }
  if (
    metrics.max('event_loop_delay_seconds', 'quantile="0.99"') > EVENT_LOOP_DELAY_MS_MAX / 1000 &&
    !isThrottled(node)
  ) {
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

/** The reserve is lowered to this fraction of the free space. The rest is for the deletions and the checkpoints after them. */
const LOWERED_RESERVE_RATIO = 1 / 4;
const DEFAULT_RESERVE_MIB = 512;
const MIB = 1024 * 1024;

/** The settings apply to all nodes, so the value must suit the fullest disk. */
function lowerReserve(nodes: readonly NodeFacts[]): string[] {
  const freeBytes = Math.min(...nodes.flatMap(({ metrics }) => metrics?.values('disk_free_bytes') ?? []));
  const reserveMib = Math.floor((LOWERED_RESERVE_RATIO * Math.max(0, freeBytes)) / MIB);
  // Without any reserve, the next writes would fill the disk, and the node would exit.
  if (reserveMib === 0) return [];
  return [
    'quorate config set disk.reserveRatio 0',
    `quorate config set disk.reserveBytes ${Math.min(reserveMib, DEFAULT_RESERVE_MIB)}mb`,
  ];
}

function* checkDisk(id: number, metrics: MetricsPage, { cluster, nodes }: Facts): Iterable<Finding> {
  const free = metrics.sum('disk_free_bytes');
  const reserve = metrics.sum('disk_reserve_bytes');
  const space = `only ${bytesText(free)} of disk space is free`;
  if (free < reserve)
    yield problem(
      'disk_full',
      `node ${id} is rejecting writes: ${space}, which is less than its reserve of ${bytesText(reserve)}`,
      'free up or add disk space; the node then accepts writes again automatically. Deleting keys is a write too. ' +
        'To delete keys, or if disk.reserveBytes or disk.reserveRatio is too high for this disk, lower the reserve, ' +
        'and restore it afterward with `quorate config reset` (docs/operations/troubleshooting.md#disk-full)',
      ...lowerReserve(nodes),
    );
  else if (free < 2 * reserve) {
    yield problem(
      'disk_nearly_full',
      `node ${id}: ${space}; it will reject writes when less than ${bytesText(reserve)} is free`,
      'free up or add disk space, or delete keys. If the reserve is too high for this disk, lower disk.reserveBytes and disk.reserveRatio',
    );
  }
  if (metrics.sum('log_write_stalled') > 0)
    yield problem(
      'log_stalled',
      `node ${id}: its disk is not responding`,
      `${CHECK_DISK}, ${drainAdvice(id, cluster)}`,
      `quorate node drain ${id}`,
    );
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

function* checkMemory(id: NodeId, metrics: MetricsPage): Iterable<Finding> {
  if (metrics.sum('memory_pressure') === 0) return;
  const left = bytesText(Math.max(0, metrics.sum('memory_available_bytes')));
  yield problem(
    'memory_low',
    `node ${id}: only ${left} of its container's memory is left, so its shards can't grow`,
    "delete keys, raise the container's memory limit, or restart the node with a lower --memory-max, which needs eviction if its data exceeds that. To see what uses the memory",
    SHOW_PREFIXES,
  );
}

/** Names the nodes that lower the default `work.memoryMax`, or that have no room for the one that was set. */
function* findSmallNodes({ nodes }: Facts): Iterable<Finding> {
  const roomOf = ({ metrics }: NodeFacts): number => metrics?.values('work_memory_room_bytes')[0] ?? Infinity;
  const roomBytes = Math.min(...nodes.map(roomOf));
  if (roomBytes >= DEFAULT_WORK_LIMITS.requestMemoryBytesMax) return;
  const setBytes = Math.max(
    ...nodes.map(({ metrics }) => metrics?.max('work_memory_limit_bytes', 'source="operator"') ?? 0),
  );
  const smallest = nodesText(nodes.filter((node) => roomOf(node) === roomBytes).map(({ id }) => id));
  const what = `${smallest}: there is room for only ${bytesText(roomBytes)} per script or transaction`;
  const grow = 'give each process 1 GiB of memory';
  if (setBytes === 0)
    yield notice(
      'small_nodes',
      `${what}, which lowers the default work.memoryMax`,
      `if requests exceed their memory budget, ${grow}, or lower --memory-max`,
    );
  else if (setBytes > roomBytes)
    yield notice(
      'small_nodes',
      `${what}, but work.memoryMax is ${bytesText(setBytes)}, so a large request can halt replicas`,
      `${grow}, or return to the default`,
      'quorate config reset work.memoryMax',
    );
}

const DAY_SECONDS = 86_400;
const NOTICE_DAYS = 30;
const PROBLEM_DAYS = 7;
const RENEW =
  'renew its certificate (`quorate cert node HOST --overwrite`), or the CA if that expires first (`quorate cert show FILE`); the node reloads the files';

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
