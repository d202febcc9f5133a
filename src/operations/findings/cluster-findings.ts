/** What is wrong with the cluster as a whole: members, shards, plans, versions and settings. */
import { META_GROUP, type NodeId } from '../../base/index.js';
import type { ClusterResponse } from '../../ports/index.js';
import { count } from '../text.js';
import { parseStatus } from '../node-status.js';
import { findWeakShards } from '../problems.js';
import type { Facts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';
import { findInMembers } from './member-findings.js';
import { withoutCoordinator } from './coordinator-findings.js';
import { findInShards } from './shard-findings.js';
import { nodesText } from './node-reports.js';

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

function judgeSettings({ nodes, replicas }: ClusterResponse, settings: Facts['settings']): Finding[] {
  const members = nodes.filter(({ state }) => state === 'up').length;
  const found: Finding[] = [];
  if (members < replicas) {
    const next = 'start more nodes with --join';
    const what = `${count(replicas, 'replica')} of each shard are wanted, on ${count(members, 'node')}`;
    found.push(notice('nodes_few', what, next));
  }
  if (replicas < SAFE_REPLICAS) {
    const next =
      members < SAFE_REPLICAS ? 'start more nodes with --join; with three' : 'there are nodes enough';
    const what = `${count(replicas, 'replica')} of each shard: no failure of a node is survived`;
    found.push(notice('replicas_few', what, next, `quorate config set replicas ${SAFE_REPLICAS}`));
  }
  if (settings.get('repair.afterMs') === 'off') {
    const what = 'replicas of a node that stays down are not rebuilt elsewhere';
    found.push(notice('repair_off', what, 'unless that is intended', 'quorate config reset repair.afterMs'));
  }
  if (settings.get('rebalance') === 'manual') {
    const next = 'after nodes were added or removed';
    found.push(
      notice(
        'rebalance_manual',
        'replicas are not moved by themselves to even out the nodes',
        next,
        'quorate rebalance',
      ),
    );
  }
  return found;
}

type Settings = Readonly<Record<string, string | number>>;

/**
 * Settings of the nodes themselves that differ although they must not: with leases on, a leader may then answer
 * reads from an outdated state (docs/decisions/0007-reads.md). Nodes of older builds don't report theirs.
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
