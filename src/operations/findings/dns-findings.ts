/** The finding about slow or failing DNS (docs/design/cluster.md#host-names). */
import type { DnsProblem } from '../../foundation/ports/index.js';
import { dnsProblemIn } from '../cluster.js';
import { membersKnownTo } from '../node-status.js';
import { isExpectedNode, nodesText, reportOf, type Facts, type NodeFacts } from './facts.js';
import { notice, type Finding } from './finding.js';

const PROBLEMS_NAMED_MAX = 3;
const CHECK_DNS =
  'check the DNS servers in /etc/resolv.conf and their records. Until DNS works, running nodes use the last known addresses; ' +
  'see docs/operations/troubleshooting.md#slow-or-failing-dns';

/**
 * Adds the finding to `found`, and changes the advice of the findings that DNS explains. By itself, a DNS problem is
 * only a notice, because nodes stay connected.
 */
export function withDnsFinding(facts: Facts, found: readonly Finding[]): Finding[] {
  const running = facts.nodes.filter((node) => isExpectedNode(node, facts.clusterId));
  // The name of a stopped container or pod doesn't exist, which is no fault of DNS.
  const isFault = ({ kind, host }: DnsProblem): boolean => kind !== 'not_found' || isHostOf(running, host);
  const reports = running
    .map((node) => ({ id: node.id, problems: (reportOf(node).dns ?? []).filter(isFault) }))
    .filter(({ problems }) => problems.length > 0);
  const problems = reports.flatMap((report) => report.problems);
  const here = problemsOfThisMachine(facts);
  const parts = [
    ...describe(
      `on ${nodesText(reports.map(({ id }) => id))}`,
      problems.map(({ text }) => text),
    ),
    ...describe('on this machine', here),
  ];
  if (parts.length === 0) return [...found];

  const isExplained = ({ kind, what }: Finding): boolean =>
    (kind === 'connection_broken' && problems.some(({ host }) => isHostOf(running, host))) ||
    (kind === 'wrong_address' &&
      problems.some((each) => each.kind !== 'not_found' && what.includes(each.text)));
  return [
    ...found.map((finding) => (isExplained(finding) ? { ...finding, next: CHECK_DNS } : finding)),
    notice('dns_failing', `DNS lookups are slow or fail ${parts.join(', and ')}`, CHECK_DNS),
  ];
}

/** Why the calls to nodes that may be running failed, if DNS was the reason. */
function problemsOfThisMachine({ cluster, nodes }: Facts): string[] {
  const dead = new Set(cluster?.nodes.filter(({ isAlive }) => !isAlive).map(({ id }) => id));
  return nodes.flatMap(({ id, failure = '' }) => (dead.has(id) ? [] : dnsProblemIn(failure) || []));
}

function describe(where: string, texts: readonly string[]): string[] {
  const named = [...new Set(texts)].sort();
  if (named.length > PROBLEMS_NAMED_MAX) named.splice(PROBLEMS_NAMED_MAX, Infinity, '...');
  return named.length === 0 ? [] : [`${where} (${named.join('; ')})`];
}

/** Whether the host is in the gRPC or peer address of one of these nodes. */
function isHostOf(nodes: readonly NodeFacts[], host: string): boolean {
  const status = nodes[0]?.status;
  return (status ? membersKnownTo(status) : [])
    .filter(({ id }) => nodes.some((node) => node.id === id))
    .some(({ grpc, peer }) => grpc.startsWith(`${host}:`) || peer.startsWith(`${host}:`));
}
