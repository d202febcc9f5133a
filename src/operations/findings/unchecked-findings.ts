/** Findings about what couldn't be checked. Without them, missing facts would look like a healthy cluster. */
import { dnsProblemIn } from '../cluster.js';
import { isExpectedNode, nodesText, type Facts, type NodeFacts } from './facts.js';
import { unknown, type Finding } from './finding.js';

const ADDRESSES_NAMED_MAX = 5;

/** `others` are the findings of all other checks. */
export function findUnchecked(facts: Facts, others: readonly Finding[]): Finding[] {
  const found = [...findUnreachableNodes(facts), ...findMissingMetrics(facts)];
  // A node that is down or a missing permission also fails the checks of the whole cluster.
  const isExplained = found.length > 0 || others.some(({ severity }) => severity === 'problem');
  if (isExplained || facts.unchecked.length === 0) return found;
  const what = `some checks didn't finish: ${facts.unchecked.join('; ')}`;
  return [unknown('checks_incomplete', what, 'check again', 'quorate doctor')];
}

/** A node that is down, or whose address belongs to another cluster, has a problem finding instead. */
function findUnreachableNodes({ cluster, clusterId, nodes }: Facts): Finding[] {
  const alive = new Set(cluster?.nodes.filter(({ isAlive }) => isAlive).map(({ id }) => id));
  const missed = nodes.filter(
    ({ id, status }) =>
      alive.has(id) && (status === null || (status.clusterId === clusterId && status.nodeId !== id)),
  );
  const [first] = missed;
  if (first === undefined) return [];
  const addresses = missed.slice(0, ADDRESSES_NAMED_MAX).map(({ address }) => address);
  if (missed.length > addresses.length) addresses.push('...');
  const [they, were] = missed.length === 1 ? ['it', "wasn't"] : ['they', "weren't"];
  const dns = missed.map(({ failure = '' }) => dnsProblemIn(failure)).find((problem) => problem !== '');
  return [
    unknown(
      'node_unreachable',
      `${namesOf(missed)} (${addresses.join(', ')}) didn't respond to this machine, so ${they} ${were} checked${dns ? `; ${dns}` : ''}`,
      'the other nodes had contact a few seconds ago. If this persists, run the command on a machine that can reach ' +
        'the advertised addresses, or open the console, which checks through a node. To try an address',
      `quorate node show --endpoint ${first.address}`,
    ),
  ];
}

function findMissingMetrics({ clusterId, nodes }: Facts): Finding[] {
  const missed = nodes.filter((node) => isExpectedNode(node, clusterId) && node.metrics === null);
  if (missed.length === 0) return [];
  return [
    unknown(
      'metrics_missing',
      `${namesOf(missed)} returned no metrics, so disk space, memory and clocks weren't checked`,
      'check again, as a user with the monitor or admin role',
    ),
  ];
}

function namesOf(nodes: readonly NodeFacts[]): string {
  return nodesText(nodes.map(({ id }) => id));
}
