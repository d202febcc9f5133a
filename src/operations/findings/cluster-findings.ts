/** Findings about the cluster as a whole: its coordinator, members, plans, versions and settings. */
import { META_GROUP, type NodeId } from '../../base/index.js';
import type { ClusterResponse, NodeInfo } from '../../ports/index.js';
import { findWeakShards, namesOf } from '../health.js';
import { parseStatus } from '../node-status.js';
import { STUCK_MS } from '../plans.js';
import { count, durationText } from '../text.js';
import { isItself, nodesText, replicasOn, unservedBy, type Facts, type NodeFacts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';
import { findInShards } from './shard-findings.js';

/** With fewer replicas no failure of a node is survived. */
const SAFE_REPLICAS = 3;

export function findInCluster(facts: Facts): Finding[] {
  const { cluster, settings } = facts;
  // A coordinator that lost its majority may still answer for a while. Without one, nothing else can be repaired.
  if (cluster === null || findWeakShards(cluster).lost.some(({ id }) => id === META_GROUP))
    return [withoutCoordinator(facts)];
  return [
    ...findInMembers(cluster, facts),
    ...findInShards(cluster, facts),
    ...judgePlans(cluster),
    ...findStuckHandOver(cluster),
    ...judgeVersions(cluster),
    ...judgeSettings(cluster, settings),
  ];
}

function judgePlans({ plans }: ClusterResponse): Finding[] {
  return plans
    .filter(({ state }) => state === 'paused')
    .map(({ id, kind }) =>
      wrong(
        'plan_paused',
        `plan ${id} (${kind}) is paused, and waits for an administrator`,
        'resume it, or abort it',
        `quorate plan resume ${id}`,
      ),
    );
}

function findStuckHandOver({ plans }: ClusterResponse): Finding[] {
  return plans.flatMap(({ id, kind, handOver }) => {
    if (handOver === undefined || handOver.stalledMs < STUCK_MS) return [];
    const { phase, stalledMs, note, isCommitted } = handOver;
    const what = `plan ${id} (${kind}) has made no progress for ${durationText(stalledMs)} in the phase ${phase}${note && `: ${note}`}`;
    if (phase === 'cleaning' || isCommitted)
      return wrong('hand_over_stuck', what, 'it ends once both shards have a leader', 'quorate shard list');
    const next = 'it continues once the cause is fixed; to give it up, and leave the keys where they are';
    return wrong('hand_over_stuck', what, next, `quorate plan abort ${id}`);
  });
}

function judgeVersions({ nodes, clusterVersion }: ClusterResponse): Finding[] {
  const members = nodes.filter(({ state }) => state !== 'removed');
  const newest = Math.max(clusterVersion, ...members.map(({ versions }) => versions.max));
  if (newest === clusterVersion) return [];
  const old = members.filter(({ versions }) => versions.max < newest).map(({ id }) => id);
  const what = `version ${clusterVersion} is in force, and some nodes know ${newest}`;
  if (old.length === 0)
    return [
      notice(
        'upgrade_unfinished',
        what,
        'finish the upgrade; there is no way back',
        'quorate upgrade finish',
      ),
    ];
  const next = `go on with the upgrade: start ${nodesText(old)} with the newer build`;
  return [notice('upgrade_unfinished', what, next, 'quorate upgrade status')];
}

function* judgeSettings(
  { nodes, replicas }: ClusterResponse,
  settings: Facts['settings'],
): Iterable<Finding> {
  const members = nodes.filter(({ state }) => state === 'up').length;
  if (members < replicas) {
    const next = 'start more nodes with --join';
    const what = `${count(replicas, 'replica')} of each shard are wanted, on ${count(members, 'node')}`;
    yield notice('nodes_few', what, next);
  }
  if (replicas < SAFE_REPLICAS) {
    const next =
      members < SAFE_REPLICAS ? 'start more nodes with --join; with three' : 'there are nodes enough';
    const what = `${count(replicas, 'replica')} of each shard: no failure of a node is survived`;
    yield notice('replicas_few', what, next, `quorate config set replicas ${SAFE_REPLICAS}`);
  }
  if (settings.get('repair.afterMs') === 'off') {
    const what = 'replicas of a node that stays down are not rebuilt elsewhere';
    yield notice('repair_off', what, 'unless that is intended', 'quorate config reset repair.afterMs');
  }
  if (settings.get('rebalance') === 'manual') {
    const next = 'after nodes were added or removed';
    yield notice(
      'rebalance_manual',
      'replicas are not moved by themselves to even out the nodes',
      next,
      'quorate rebalance',
    );
  }
}

type Settings = Readonly<Record<string, string | number>>;

/**
 * Settings of the nodes themselves that differ although they must not: with leases on, a leader may then answer
 * reads from an outdated state (docs/decisions/0007-reads.md).
 */
export function findUnequalSettings({ clusterId, nodes }: Facts): Finding[] {
  const reports = nodes.flatMap(({ id, status }) => {
    if (status?.clusterId !== clusterId) return [];
    const { settings } = parseStatus(status) as { settings?: Settings };
    return settings === undefined ? [] : [{ id, settings }];
  });
  const names = new Set(reports.flatMap(({ settings }) => Object.keys(settings)));
  const unequal = [...names].flatMap((name) => {
    const nodesByValue = new Map<string | number, NodeId[]>();
    for (const { id, settings } of reports) {
      const value = settings[name];
      if (value !== undefined) nodesByValue.set(value, [...(nodesByValue.get(value) ?? []), id]);
    }
    if (nodesByValue.size < 2) return [];
    const values = [...nodesByValue].map(([value, ids]) => `${value} on node ${ids.join(', ')}`);
    return [`\`${name}\` is ${values.join(' and ')}`];
  });
  if (unequal.length === 0) return [];
  const what = unequal.join('; ');
  if (reports.every(({ settings }) => settings['reads'] !== 'lease')) {
    const next = 'start the nodes with the same value, one after the other, before any gets --reads lease';
    return [notice('settings_unequal', `nodes differ in settings that leases need equal: ${what}`, next)];
  }
  const next =
    'start all nodes with --reads quorum, one after the other; then, if leases are wanted, make the others equal, and last start all with --reads lease';
  return [
    wrong('settings_unequal', `reads under leases may be out of date, since nodes differ: ${what}`, next),
  ];
}

/**
 * Checks that the nodes agree on one coordinator. If two nodes both lead the meta group, each acknowledges settings
 * and plans that the other never sees. That happens when the meta group was recovered on both
 * (docs/decisions/0027-one-cluster-state.md).
 */
export function findCoordinators({ clusterId, nodes }: Facts): Finding[] {
  const reportedBy = new Map<NodeId, NodeId[]>();
  for (const { id, status } of nodes) {
    if (status?.clusterId !== clusterId) continue;
    // A node that has just started doesn't know yet.
    const { coordinator } = parseStatus(status);
    if (typeof coordinator !== 'number' || coordinator === 0) continue;
    reportedBy.set(coordinator, [...(reportedBy.get(coordinator) ?? []), id]);
  }
  if (reportedBy.size < 2) return [];
  const reports = [...reportedBy].map(
    ([coordinator, ids]) => `node ${coordinator} according to node ${ids.join(', ')}`,
  );
  const leading = [...reportedBy].filter(([coordinator, ids]) => ids.includes(coordinator)).map(([id]) => id);
  if (leading.length < 2) {
    const what = `nodes differ about which node coordinates the cluster: ${reports.join('; ')}`;
    return [
      notice(
        'coordinators_differ',
        what,
        'after an election this lasts for a moment: look again',
        'quorate doctor',
      ),
    ];
  }
  const names = leading.map((id) => `node ${id}`).join(' and ');
  return [
    wrong(
      'coordinators_two',
      `${names} both coordinate the cluster, and acknowledge changes of which the other one never learns (${reports.join('; ')})`,
      'let them reach each other: within seconds one gives way, and its log names what is lost. If none does, stop the one whose ' +
        'changes you can do without, and start it with an empty data directory',
      'quorate doctor',
    ),
  ];
}

/** An election is under way, or most nodes with a replica of the meta group are down. */
function withoutCoordinator({ nodes }: Facts): Finding {
  const copies = nodes.flatMap(replicasOn).filter(({ group }) => group === META_GROUP);
  const homes = copies[0]?.configuration.homes ?? [];
  const voters = homes.filter(({ replica }) => copies[0]?.configuration.voters.includes(replica));
  const silent = nodes.filter(({ status }) => status === null).map(({ id }) => id);
  const away = voters.map(({ node }) => node).filter((id) => silent.includes(id));
  const hasMajority = copies.length > 0 && (voters.length - away.length) * 2 > voters.length;
  if (hasMajority || nodes.some(hasLeader)) {
    return wrong(
      'no_coordinator',
      'no node coordinates at the moment',
      'look again in some seconds',
      'quorate doctor',
    );
  }
  const named = away.length === 0 ? silent : away;
  const best = [...copies].sort((a, b) => b.lastIndex - a.lastIndex)[0];
  const home = homes.find(({ replica }) => replica === best?.replica)?.node;
  const last = home === undefined ? 'a node that has a replica' : `node ${home}`;
  return wrong(
    'meta_group_lost',
    `most replicas of the meta group are down: no answer from ${nodesText(named)}`,
    `start ${nodesText(named)} again on the same data directories, which loses nothing${joinHint(nodes)}. ` +
      `Only if they are gone for good: stop ${last}, and run there, on its data directory`,
    'quorate recover-meta --data DIR',
  );
}

/** The node knows a leader of the meta group, or did some seconds ago: then it is too early to recover it. */
function hasLeader(node: NodeFacts): boolean {
  return unservedBy(node)?.includes(META_GROUP) === false;
}

function joinHint(nodes: readonly NodeFacts[]): string {
  const answering = nodes.find(({ status }) => status !== null);
  return answering === undefined ? '' : ` (where addresses changed, with --join ${answering.address})`;
}

/** What is wrong with single members of the cluster: down, cut off, replaced by another node, or not in use. */
function findInMembers(cluster: ClusterResponse, { nodes, clusterId }: Facts): Finding[] {
  return cluster.nodes
    .filter(({ state }) => state !== 'removed')
    .flatMap((member) => {
      const facts = nodes.find(({ id }) => id === member.id);
      const isRunning = facts !== undefined && isItself(facts, clusterId);
      return judgeReachability(member, cluster, isRunning, facts ?? null) ?? judgeState(member);
    });
}

/** Returns the finding for a member that other nodes can't reach; null when they reach it. */
function judgeReachability(
  member: NodeInfo,
  cluster: ClusterResponse,
  isRunning: boolean,
  facts: NodeFacts | null,
): Finding[] | null {
  const { id, isAlive, unheardBy, addresses } = member;
  const deafNodes = isAlive ? unheardBy : [...new Set([cluster.coordinator, ...unheardBy])];
  if (deafNodes.length > 0 && isRunning) {
    return [
      wrong(
        'connection_broken',
        `node ${id} runs, and ${nodesText(deafNodes)} hears nothing of it`,
        `let ${addresses.peer} be reached from there, and theirs from it: look for a broken route or a firewall`,
      ),
    ];
  }
  if (isAlive) return null;
  const status = facts?.status ?? null;
  if (status === null) return [nodeAway(member, cluster)];
  return [addressTaken(member, cluster, status.clusterId, status.nodeId)];
}

function nodeAway(member: NodeInfo, cluster: ClusterResponse): Finding {
  const { id, addresses, replicas } = member;
  const what = `node ${id} (${addresses.grpc}) does not answer; it has ${count(replicas, 'replica')}`;
  const again = 'start it again on its data directory';
  const needing = shardsThatNeed(member, cluster);
  if (needing !== null) return wrong('node_away', what, `${again}: ${needing} can't go on without it`);
  return wrong(
    'node_away',
    what,
    `${again}; if it is gone for good${replacementFirst(member, cluster)}`,
    removal(member),
  );
}

/**
 * Another node answers at the address of a member that is down. Most often the member's data directory was
 * lost.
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
      ? `node ${otherNode} runs where node ${id} was`
      : `at ${addresses.grpc}, where node ${id} should be, is a node of ${owner}`;
  const again = `if node ${id} still has its data directory, start it on that`;
  const needing = shardsThatNeed(member, cluster);
  if (needing !== null) return wrong('address_taken', what, `${again}: ${needing} can't go on without it`);
  return wrong(
    'address_taken',
    what,
    `${again}; if not${replacementFirst(member, cluster)}`,
    removal(member),
  );
}

/**
 * Shards without a majority that have a replica on the node. Its copy may be the only one, so it must not be
 * removed.
 */
function shardsThatNeed({ id }: NodeInfo, cluster: ClusterResponse): string | null {
  return namesOf(
    findWeakShards(cluster).lost.filter(({ replicas }) => replicas.some(({ node }) => node === id)),
  );
}

/** `node remove` is refused when too few nodes would be left. */
function replacementFirst({ id }: NodeInfo, { nodes, replicas }: ClusterResponse): string {
  const others = nodes.filter((other) => other.state === 'up' && other.id !== id).length;
  return others < replicas ? ', start another one with --join, and then' : '';
}

function removal({ id }: NodeInfo): string {
  return `quorate node remove ${id}`;
}

function judgeState({ id, state, isUnsteady }: NodeInfo): Finding[] {
  if (state === 'joining')
    return [
      wrong(
        'node_joining',
        `node ${id} waits to be admitted`,
        'if it belongs here',
        `quorate node add ${id}`,
      ),
    ];
  if (isUnsteady) {
    const what = `node ${id} was down so often that for an hour it gets no replicas that only even out the nodes`;
    return [notice('node_unsteady', what, 'once it is stable again', 'quorate rebalance')];
  }
  if (state !== 'drained') return [];
  const next = 'take it back, or end its membership';
  const commands = [`quorate node undrain ${id}`, `quorate node remove ${id}`];
  return [notice('node_drained', `node ${id} is drained`, next, ...commands)];
}
