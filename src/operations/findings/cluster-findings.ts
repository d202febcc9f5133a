/** Findings about the cluster as a whole: its coordinator, members, plans, versions and settings. */
import {
  countMachines,
  machineOf,
  META_GROUP,
  numbered,
  zoneOf,
  type NodeId,
} from '../../foundation/base/index.js';
import type { ClusterResponse, NodeInfo } from '../../foundation/ports/index.js';
import { describeUnknownZones, leaderZonesOf } from '../../foundation/settings/index.js';
import { findWeakShards, namesOf, WAIT_FOR_LOADING, withoutWaitingShards } from '../health.js';
import { diskFailuresOf, loadingOf, parseStatus } from '../node-status.js';
import { STUCK_MS } from '../plans.js';
import { count, durationText, shellWord } from '../text.js';
import {
  isExpectedNode,
  nodesText,
  replicasOn,
  reportOf,
  unservedBy,
  type Facts,
  type NodeFacts,
} from './facts.js';
import { notice, problem, type Finding } from './finding.js';
import { findBrokenLinks } from './link-findings.js';
import { hasMemoryFor } from './memory-findings.js';
import { findInShards } from './shard-findings.js';

/** With fewer replicas than this, a shard can't survive a node failure. */
const SAFE_REPLICAS = 3;

export function findInCluster(facts: Facts): Finding[] {
  const { cluster, settings } = facts;
  const loading = facts.nodes.flatMap(({ id, status }) => {
    const what = loadingOf(id, status);
    return what === null ? [] : [problem('node_not_ready', what, WAIT_FOR_LOADING, 'quorate status')];
  });
  // Without a coordinator, nothing else can be repaired, so report only that. A coordinator may still respond for a
  // while after the meta group has lost its quorum, so a lost quorum also counts as having no coordinator.
  if (cluster === null || findWeakShards(cluster).lost.some(({ id }) => id === META_GROUP)) {
    const isOnlyLoading = loading.length > 0 && facts.nodes.every(({ status }) => status !== null);
    return isOnlyLoading ? loading : [...loading, withoutCoordinator(facts)];
  }
  const coordinator = facts.nodes.find(({ id }) => id === cluster.coordinator)?.status ?? null;
  return [
    ...loading,
    ...findInMembers(cluster, facts),
    ...findInShards(
      withoutWaitingShards(cluster, coordinator === null ? {} : parseStatus(coordinator)),
      facts,
    ),
    ...checkPlans(cluster),
    ...findStuckSlotMigration(cluster),
    ...checkVersions(cluster),
    ...checkReplicas(cluster, facts),
    ...checkSettings(settings),
    ...checkLeaderZones(cluster, settings),
  ];
}

function checkPlans({ plans }: ClusterResponse): Finding[] {
  return plans
    .filter(({ state }) => state === 'paused')
    .map(({ id, kind }) =>
      problem(
        'plan_paused',
        `plan ${id} (${kind}) is paused and waiting for an administrator`,
        'resume or abort the plan',
        `quorate plan resume ${id}`,
      ),
    );
}

/** By this attempt at one slice, the slice has usually been made as small as possible. */
const STUCK_ATTEMPTS = 6;

function findStuckSlotMigration({ plans }: ClusterResponse): Finding[] {
  return plans.flatMap(({ id, kind, slotMigration }) => {
    if (slotMigration === undefined) return [];
    const { phase, stalledMs, attempts, note, isCommitted } = slotMigration;
    const isStalled = stalledMs >= STUCK_MS;
    if (!isStalled && (phase !== 'copying' || attempts < STUCK_ATTEMPTS)) return [];
    const how = isStalled
      ? `has made no progress for ${durationText(stalledMs)} in the ${phase} phase`
      : `has started to copy the same keys ${attempts} times`;
    const what = `plan ${id} (${kind}) ${how}${note && `: ${note}`}`;
    if (phase === 'cleaning' || isCommitted)
      return problem(
        'slot_migration_stuck',
        what,
        'it will finish once both shards have a leader',
        'quorate shard list',
      );
    const next =
      'it will continue once the cause is fixed. To cancel it and leave the remaining keys where they are';
    return problem('slot_migration_stuck', what, next, `quorate plan abort ${id}`);
  });
}

function checkVersions({ nodes, clusterVersion }: ClusterResponse): Finding[] {
  const members = nodes.filter(({ state }) => state !== 'removed');
  const newest = Math.max(clusterVersion, ...members.map(({ versions }) => versions.max));
  if (newest === clusterVersion) return [];
  const old = members.filter(({ versions }) => versions.max < newest).map(({ id }) => id);
  const what = `the cluster is at version ${clusterVersion}, but some nodes support version ${newest}`;
  if (old.length === 0)
    return [
      notice(
        'upgrade_unfinished',
        what,
        "finish the upgrade; this can't be undone",
        'quorate upgrade finish',
      ),
    ];
  const next = `continue the upgrade by restarting ${nodesText(old)} with the newer build`;
  return [notice('upgrade_unfinished', what, next, 'quorate upgrade status')];
}

function* checkLeaderZones(
  { nodes, shards }: ClusterResponse,
  settings: Facts['settings'],
): Iterable<Finding> {
  const leaderZones = leaderZonesOf(settings.get('leader.zones') ?? '');
  const members = nodes.filter(({ state }) => state !== 'removed');
  const zones = new Map(members.map(({ id, labels }) => [id, zoneOf(labels)]));
  const known = leaderZones.filter((zone) => [...zones.values()].includes(zone));
  const unknown = describeUnknownZones(leaderZones, zones.values());
  if (unknown !== null)
    yield notice(
      'leader_zone_unknown',
      `leader.zones ${known.length === 0 ? 'has no effect' : 'names an unknown zone'}: ${unknown}`,
      'start nodes with that zone in their --label, or correct the setting',
      known.length === 0
        ? 'quorate config reset leader.zones'
        : `quorate config set leader.zones ${shellWord(known.join())}`,
    );
  const outside = shards.filter(
    ({ id, replicas }) =>
      id !== META_GROUP && !replicas.some(({ node }) => known.includes(zones.get(node) ?? '')),
  );
  if (known.length > 0 && outside.length > 0)
    yield notice(
      'leaders_outside_zones',
      `${namesOf(outside)}: no replica is in leader.zones, so the leader runs elsewhere`,
      'add zones to leader.zones, or raise the replicas setting to the number of zones',
    );
}

function* checkReplicas({ nodes, replicas }: ClusterResponse, facts: Facts): Iterable<Finding> {
  const { isReplicasDefault } = facts;
  const members = nodes.filter(({ state }) => state === 'up');
  const machines = countMachines(members);
  // The nodes of a server with `--processes` can hold only one replica of a shard between them.
  const unit = machines < members.length ? 'server' : 'node';
  const startMore = `start more ${unit}s with --join`;
  if (machines < replicas) {
    const what = `each shard should have ${count(replicas, 'replica')}, but the cluster has only ${count(machines, unit)}`;
    yield notice('too_few_nodes', what, startMore);
  }
  if (replicas >= SAFE_REPLICAS) return;
  const what = `with ${count(replicas, 'replica')} per shard, the cluster can't survive a node failure`;
  const raise = `quorate config set replicas ${SAFE_REPLICAS}`;
  const enough = 'there are enough nodes, so raise the number of replicas';
  // A cluster that began small adds the replicas by itself. Any other gets the next finding once it has grown.
  if (machines < SAFE_REPLICAS && isReplicasDefault === true)
    yield notice('too_few_replicas', what, `${startMore}, until there are three`);
  else if (machines < SAFE_REPLICAS)
    yield notice(
      'too_few_replicas',
      what,
      `${startMore}. Once there are three, raise the number of replicas`,
      raise,
    );
  else if (!hasMemoryFor(facts, (dataBytes) => (dataBytes * SAFE_REPLICAS) / replicas)) {
    const next = `the nodes lack the memory for more copies. Add memory or nodes, and then run \`${raise}\``;
    yield (replicas === 1 && isReplicasDefault === true ? problem : notice)('too_few_replicas', what, next);
  } else if (replicas === 1 && isReplicasDefault === true) {
    // Before cluster version 8, it wasn't recorded whether the operator chose one replica.
    const next = `${enough}. If one copy is intended, confirm that with \`quorate config set replicas 1\``;
    yield problem('too_few_replicas', what, next, raise);
  } else yield notice('too_few_replicas', what, enough, raise);
}

function* checkSettings(settings: Facts['settings']): Iterable<Finding> {
  if (settings.get('repair.afterMs') === 'off') {
    const what =
      'automatic repair is off, so the replicas of a node that stays down are not rebuilt elsewhere';
    yield notice(
      'repair_off',
      what,
      'unless this is intended, turn it back on',
      'quorate config reset repair.afterMs',
    );
  }
  if (settings.get('rebalance') === 'manual') {
    const next = 'rebalance manually after you add or remove nodes';
    yield notice(
      'rebalance_manual',
      'automatic rebalancing is off, so replicas are not moved to even out the load',
      next,
      'quorate rebalance',
    );
  }
}

/**
 * Checks that the nodes agree on one coordinator. If two nodes both lead the meta group, each acknowledges settings
 * and plans that the other never sees. That happens when `quorate recover-meta` was run on both
 * (docs/design/cluster.md#lost-majorities).
 */
export function findCoordinators({ clusterId, nodes }: Facts): Finding[] {
  const reportedBy = new Map<NodeId, NodeId[]>();
  for (const { id, status } of nodes) {
    if (status?.clusterId !== clusterId) continue;
    // A node that has just started doesn't know the coordinator yet.
    const { coordinator } = parseStatus(status);
    if (typeof coordinator !== 'number' || coordinator === 0) continue;
    reportedBy.set(coordinator, [...(reportedBy.get(coordinator) ?? []), id]);
  }
  if (reportedBy.size < 2) return [];
  const reports = [...reportedBy].map(
    ([coordinator, ids]) => `node ${coordinator} according to ${numbered('node', ids)}`,
  );
  const leading = [...reportedBy].filter(([coordinator, ids]) => ids.includes(coordinator)).map(([id]) => id);
  if (leading.length < 2) {
    const what = `nodes disagree about which node is the coordinator: ${reports.join('; ')}`;
    return [
      notice(
        'coordinators_differ',
        what,
        'this is normal for a moment after an election, so check again',
        'quorate doctor',
      ),
    ];
  }
  const names = leading.map((id) => `node ${id}`).join(' and ');
  return [
    problem(
      'two_coordinators',
      `${names} are both acting as coordinator, and each accepts changes that the other never sees (${reports.join('; ')})`,
      'restore connectivity between them. One steps down within seconds, and logs what was lost. If neither does, stop the node whose ' +
        'changes you can afford to lose, and restart it with an empty data directory',
      'quorate doctor',
    ),
  ];
}

/** Either an election is in progress, or most nodes with a meta group replica are down or can't reach each other. */
function withoutCoordinator(facts: Facts): Finding {
  const { nodes } = facts;
  const copies = nodes.flatMap(replicasOn).filter(({ group }) => group === META_GROUP);
  const homes = copies[0]?.configuration.homes ?? [];
  const voters = homes.filter(({ replica }) => copies[0]?.configuration.voters.includes(replica));
  const silent = nodes.filter(({ status }) => status === null).map(({ id }) => id);
  const away = voters.map(({ node }) => node).filter((id) => silent.includes(id));
  const hasMajority = copies.length > 0 && (voters.length - away.length) * 2 > voters.length;
  if (hasMajority || nodes.some(hasLeader)) {
    return (
      findBrokenLinks(facts) ??
      problem(
        'no_coordinator',
        'the cluster has no coordinator at the moment',
        'check again in a few seconds',
        'quorate doctor',
      )
    );
  }
  const named = away.length === 0 ? silent : away;
  const best = [...copies].sort((a, b) => b.lastIndex - a.lastIndex)[0];
  const home = homes.find(({ replica }) => replica === best?.replica)?.node;
  const last = home === undefined ? 'a node that has a replica' : `node ${home}`;
  return problem(
    'meta_group_lost',
    `most replicas of the meta group are down: no response from ${nodesText(named)}`,
    `restart ${nodesText(named)} with the same data directories${joinHint(nodes)}, which loses no data. ` +
      `Only if they are permanently lost, stop ${last} and run this on its data directory`,
    'quorate recover-meta --data DIR',
  );
}

/**
 * Whether the node knows a meta group leader, or knew one a few seconds ago. If so, it is too early to recover the
 * group.
 */
function hasLeader(node: NodeFacts): boolean {
  return unservedBy(node)?.includes(META_GROUP) === false;
}

function joinHint(nodes: readonly NodeFacts[]): string {
  const replying = nodes.find(({ status }) => status !== null);
  return replying === undefined ? '' : ` (if addresses have changed, add --join ${replying.address})`;
}

/** Finds members that are down, partitioned, replaced by another node or not in use. */
function findInMembers(cluster: ClusterResponse, { nodes, clusterId }: Facts): Finding[] {
  const links = nodes.flatMap((node) => reportOf(node).links ?? []);
  return cluster.nodes
    .filter(({ state }) => state !== 'removed')
    .flatMap((member) => {
      const facts = nodes.find(({ id }) => id === member.id);
      const isRunning = facts !== undefined && isExpectedNode(facts, clusterId);
      if (isRunning && loadingOf(member.id, facts.status) !== null) return [];
      if (isRunning) return checkConnections(member, cluster) ?? checkState(member, cluster, facts);
      if (member.isAlive) return checkState(member, cluster, facts);
      if (facts?.status) return [addressTaken(member, cluster, facts.status.clusterId, facts.status.nodeId)];
      const wasLowOnDisk = links.some(({ node, isLowOnDisk }) => node === member.id && isLowOnDisk);
      return [nodeAway(member, cluster, facts?.isLate === true ? FROZEN : wasLowOnDisk ? DISK_FULL : EXITED)];
    });
}

/** Returns the finding for a running member that other nodes can't reach, or null if they can reach it. */
function checkConnections(member: NodeInfo, cluster: ClusterResponse): Finding[] | null {
  const missing = ({ isAlive, unreachableFrom }: NodeInfo): readonly NodeId[] =>
    isAlive ? unreachableFrom : [...new Set([cluster.coordinator, ...unreachableFrom])];
  const { id, addresses } = member;
  const all = missing(member);
  // A connection that is broken in both directions is reported for the end with more broken connections.
  const isReportedFor = (other: NodeInfo): boolean =>
    missing(other).includes(id) && (missing(other).length - all.length || other.id - id) > 0;
  const cutOff = all.filter(
    (node) => !cluster.nodes.some((other) => other.id === node && isReportedFor(other)),
  );
  if (cutOff.length === 0) return null;
  return [
    problem(
      'connection_broken',
      `node ${id} is running, but ${nodesText(cutOff)} can't reach it`,
      `make sure that ${addresses.peer} and the other nodes' peer addresses are reachable in both directions; check routes and firewalls`,
    ),
  ];
}

/** What is known about why a node is down, and how to bring it back. */
type Absence = readonly [why: string, again: string];
const RESTART = 'restart it with the same data directory';
const EXITED: Absence = ['', `${RESTART}, unless it is just starting (its log shows that, or why it exited)`];
const DISK_FULL: Absence = [
  ', and was low on disk space before that',
  `free up or add disk space, and ${RESTART}`,
];
const FROZEN: Absence = [
  ': calls to it time out, so its process is frozen or its machine is unreachable',
  `check its machine and its network, and resume the process or ${RESTART}`,
];

function nodeAway(member: NodeInfo, cluster: ClusterResponse, [why, again]: Absence): Finding {
  const { id, addresses, replicas } = member;
  const what = `node ${id} (${addresses.grpc}) is not responding${why}; it has ${count(replicas, 'replica')}`;
  const needing = shardsThatNeed(member, cluster);
  if (needing !== null)
    return problem('node_down', what, `${again}; ${needing} can't regain quorum without it`);
  return problem(
    'node_down',
    what,
    `${again}. If it is permanently lost, ${replacementFirst(member, cluster)}remove node ${member.id}`,
    removal(member),
  );
}

/**
 * A different node responds at the address of a member that is down. This usually means that the member's data
 * directory was lost.
 */
export function addressTaken(
  member: NodeInfo,
  cluster: ClusterResponse,
  otherCluster: string,
  otherNode: number,
): Finding {
  const { id, addresses } = member;
  const owner = otherCluster === '' ? 'no cluster' : `cluster ${otherCluster}`;
  const what =
    otherCluster === cluster.clusterId
      ? `node ${otherNode} is running at node ${id}'s address`
      : `node ${id} should be at ${addresses.grpc}, but the node there belongs to ${owner}`;
  const again = `if you still have node ${id}'s data directory, start the node with it`;
  const needing = shardsThatNeed(member, cluster);
  if (needing !== null)
    return problem('address_taken', what, `${again}; ${needing} can't regain quorum without it`);
  const automatic =
    otherCluster === cluster.clusterId
      ? ', unless the cluster is already replacing it (quorate plan list)'
      : '';
  return problem(
    'address_taken',
    what,
    `${again}. Otherwise, ${replacementFirst(member, cluster)}remove node ${id}${automatic}`,
    removal(member),
  );
}

/**
 * Names the shards that have lost their quorum and have a replica on the node. That replica may be the only copy, so
 * the node must not be removed.
 */
function shardsThatNeed({ id }: NodeInfo, cluster: ClusterResponse): string | null {
  return namesOf(
    findWeakShards(cluster).lost.filter(({ replicas }) => replicas.some(({ node }) => node === id)),
  );
}

/** The advice to add a node first, if `node remove` would be rejected because too few nodes would remain. */
function replacementFirst({ id, labels }: NodeInfo, cluster: ClusterResponse): string {
  const canTakeOver = (other: NodeInfo): boolean =>
    other.state === 'up' &&
    other.isAlive &&
    other.id !== id &&
    machineOf(other.labels, other.id) === machineOf(labels, id);
  return isNeeded(cluster, id) && !cluster.nodes.some(canTakeOver)
    ? 'start a replacement with --join and then '
    : '';
}

/** Whether too few machines would remain if the node left, together with the other processes of its server. */
export function isNeeded({ nodes, replicas }: ClusterResponse, id: NodeId): boolean {
  const own = machineOf(nodes.find((node) => node.id === id)?.labels, id);
  const others = nodes.filter((node) => node.state === 'up' && machineOf(node.labels, node.id) !== own);
  return countMachines(others) < replicas;
}

function removal({ id }: NodeInfo): string {
  return `quorate node remove ${id}`;
}

function checkState(
  { id, state, isFlapping }: NodeInfo,
  { plans }: ClusterResponse,
  facts: NodeFacts | undefined,
): Finding[] {
  if (state === 'joining')
    return [
      problem(
        'node_joining',
        `node ${id} is waiting to be admitted`,
        'if it belongs in this cluster, admit it',
        `quorate node add ${id}`,
      ),
    ];
  if (isFlapping) {
    const what = `node ${id} has been down so often that rebalancing won't move replicas to it for an hour`;
    return [
      notice('node_flapping', what, 'once it is stable again, rebalance the cluster', 'quorate rebalance'),
    ];
  }
  const isLeaving = plans.some((plan) => plan.kind === 'remove' && plan.node === id && plan.endedMs === 0);
  if (state !== 'drained' || isLeaving) return [];
  const [what, remove] = [`node ${id} is drained`, `remove it with \`quorate node remove ${id}\``];
  if (facts?.status && diskFailuresOf(facts.status) > 0)
    return [notice('node_drained', what, `its disk has failed a check, so replace the disk, or ${remove}`)];
  const next = `if you no longer need it, ${remove}. To put it back into service`;
  return [notice('node_drained', what, next, `quorate node undrain ${id}`)];
}
