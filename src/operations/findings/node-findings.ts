/**
 * What is wrong with single nodes: disks, clocks, replicas, their own settings. The limits are those of the
 * alerts (docs/metrics.md). Counters count since the node's last start.
 */
import type { ClusterResponse } from '../../ports/index.js';
import { count } from '../text.js';
import type { MetricsPage } from '../metrics-page.js';
import { addressProblemsOf, secretProblemsOf } from '../node-status.js';
import { findWeakShards } from '../problems.js';
import { judgeCertificates } from './certificate-findings.js';
import { judgeDisk, judgeFailures } from './disk-findings.js';
import type { Facts, NodeFacts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';
import { judgeMemory } from './memory-findings.js';
import { addressTaken } from './member-findings.js';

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
function judgeChecks(id: number, metrics: MetricsPage): Finding[] {
  const found: Finding[] = [];
  const inconsistent = metrics.sum('shard_inconsistent');
  if (inconsistent > 0) {
    found.push(
      wrong(
        'shards_inconsistent',
        `node ${id} found a damaged or different replica in ${count(inconsistent, 'shard')}`,
        'it is rebuilt by itself if the other replicas are a majority. If this stays, start the nodes that are down, ' +
          'and restart the node of the odd replica, which then loads its state from disk again',
        'quorate shard verify all',
      ),
    );
  }
  const stopped = metrics.sum('shard_fencing_stopped');
  if (stopped > 0) {
    found.push(
      wrong(
        'fencing_stopped',
        `node ${id}: ${count(stopped, 'replica')} failed again after repeated rebuilds, so rebuilding has stopped`,
        'test the memory of its machine, check that it runs the same build as the others, and restart it',
      ),
    );
  }
  const fenced = metrics.sum('replicas_fenced_total');
  if (fenced > 0) {
    found.push(
      notice(
        'replicas_fenced',
        `node ${id}: ${count(fenced, 'replica')} had a damaged or different state since its start, and had to be rebuilt`,
        'test the memory of its machine; if that is sound, report the lines of its log that say "suspect"',
      ),
    );
  }
  return found;
}

/** `isNodeDown`: a node is down. Its replicas are behind, too, but there is a finding about the node already. */
function judgeReplicas(id: number, metrics: MetricsPage, isNodeDown: boolean): Finding[] {
  const found = judgeChecks(id, metrics);
  const suspect = metrics.sum('suspect_replicas');
  if (suspect > 0) {
    const next = 'they are replaced by themselves while their shards have a majority';
    found.push(
      wrong(
        'replicas_suspect',
        `node ${id}: ${count(suspect, 'replica')} may have lost what they acknowledged`,
        next,
        'quorate shard list',
      ),
    );
  }
  if (!isNodeDown && metrics.max('replication_lag_seconds') > LAG_SECONDS_MAX) {
    const next = 'look at the disk and the load of the nodes that have them';
    found.push(
      wrong(
        'replicas_behind',
        `node ${id} leads shards of which a replica is more than ${LAG_SECONDS_MAX} s behind`,
        next,
        `quorate node show ${id}`,
      ),
    );
  }
  if (metrics.max('event_loop_delay_seconds', 'quantile="0.99"') > LOOP_SECONDS_MAX) {
    found.push(
      notice(
        'loop_slow',
        `node ${id}: the process is late by more than 200 ms`,
        'give it more processor, or the cluster more nodes',
      ),
    );
  }
  return found;
}
