/**
 * Whether exactly one node coordinates the cluster, by leading the meta group. If two nodes both lead it, each
 * acknowledges settings and plans of which the other never learns. That happens when the meta group was
 * recovered on both (docs/decisions/0027-one-cluster-state.md).
 */
import { META_GROUP, type NodeId } from '../../base/index.js';
import { parseStatus } from '../node-status.js';
import type { Facts, NodeFacts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';
import { nodesText, replicasOn, unservedBy } from './node-reports.js';

/** Compares which node each node takes for the coordinator. */
export function findCoordinators({ clusterId, nodes }: Facts): Finding[] {
  const reportedBy = new Map<NodeId, NodeId[]>();
  for (const { id, status } of nodes) {
    if (status?.clusterId !== clusterId) continue;
    // Older builds don't report it, and a node that has just started doesn't know yet.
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
export function withoutCoordinator({ nodes }: Facts): Finding {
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
