/** Findings about the network between running nodes. Each kind is reported once, however many links it affects. */
import { INTERRUPTIONS_WINDOW_MS, LATE_FRAME_MS, type NodeId } from '../../foundation/base/index.js';
import { count } from '../text.js';
import { isThrottled } from './cpu-findings.js';
import { isExpectedNode, nodesText, reportOf, type Facts, type NodeFacts, type NodeReport } from './facts.js';
import { notice, problem, type Finding } from './finding.js';

/** A restart, a pause or a partition interrupts a link once or twice. */
const INTERRUPTIONS_MIN = 4;
/** A round trip is slow if it takes more than this fraction of the election timeout, which is 100 ms by default. */
const ELECTION_TIMEOUT_RATIO = 1 / 3;
const GROUPS_NAMED_MAX = 3;

export interface Link {
  readonly ends: readonly [NodeId, NodeId];
  /** Neither node hears from the other. */
  readonly isBroken: boolean;
  /** The shortest in the last few seconds, or 0 if it is unknown. */
  readonly roundTripMs: number;
  readonly isSlow: boolean;
  readonly interruptions: number;
}

/** Combines what the two ends of each link report. */
export function linksOf({ nodes, clusterId }: Facts): Link[] {
  const running = nodes.filter((node) => isExpectedNode(node, clusterId));
  const ends = running.map((node) => ({
    id: node.id,
    report: reportOf(node),
    hasStalled: hasStalled(node) || isThrottled(node),
  }));
  return ends.flatMap((a, at) =>
    ends.slice(at + 1).map((b): Link => {
      const there = a.report.links?.find(({ node }) => node === b.id);
      const back = b.report.links?.find(({ node }) => node === a.id);
      const roundTripMs = Math.max(0, (there?.delayMs ?? -Infinity) + (back?.delayMs ?? -Infinity));
      const interruptions = Math.max(there?.interruptions ?? 0, back?.interruptions ?? 0);
      return {
        ends: [a.id, b.id],
        isBroken: misses(a.report, b.id) && misses(b.report, a.id),
        roundTripMs,
        isSlow: roundTripMs > ELECTION_TIMEOUT_RATIO * (a.report.electionTimeoutMs ?? Infinity),
        interruptions: a.hasStalled || b.hasStalled ? 0 : interruptions,
      };
    }),
  );
}

function misses({ unreachable = [] }: NodeReport, node: NodeId): boolean {
  return unreachable.includes(node);
}

/** A blocked event loop delays frames just as the network does. */
function hasStalled({ metrics }: NodeFacts): boolean {
  return (metrics?.max('event_loop_delay_seconds') ?? 0) > LATE_FRAME_MS / 1000;
}

/** For a cluster without a coordinator, which would otherwise report the broken links. */
export function findBrokenLinks(facts: Facts): Finding | null {
  const broken = linksOf(facts).filter(({ isBroken }) => isBroken);
  if (broken.length === 0) return null;
  return problem(
    'connection_broken',
    `the cluster has no coordinator, and running nodes have no connection ${between(broken)}`,
    "make sure that the nodes' peer addresses are reachable in both directions; check routes and firewalls",
  );
}

export function* findInLinks(facts: Facts): Iterable<Finding> {
  const links = linksOf(facts).filter(({ isBroken }) => !isBroken);
  const unstable = links.filter(({ interruptions }) => interruptions >= INTERRUPTIONS_MIN);
  if (unstable.length > 0) {
    const most = Math.max(...unstable.map(({ interruptions }) => interruptions));
    yield notice(
      'network_unstable',
      `the network ${between(unstable)} was interrupted up to ${most} times in the last ${INTERRUPTIONS_WINDOW_MS / 1000} s`,
      'check it for packet loss, a saturated link, or a firewall that resets connections',
    );
  }
  const slow = links.filter((link) => link.isSlow && !unstable.includes(link));
  if (slow.length > 0) {
    const most = Math.round(Math.max(...slow.map(({ roundTripMs }) => roundTripMs)));
    yield notice(
      'network_slow',
      `the network ${between(slow)} is slow: a round trip takes up to ${most} ms, which delays commands and can cause elections`,
      'check it for congestion. If the nodes really are that far apart, restart them with a higher --raft-election-ticks',
    );
  }
}

/** Names the node with the most affected links first, because the fault is probably there. */
function between(links: readonly Link[]): string {
  const groups: string[] = [];
  let left = links.map(({ ends }) => ends);
  while (left.length > 0 && groups.length < GROUPS_NAMED_MAX) {
    const others = new Map<NodeId, NodeId[]>();
    for (const [a, b] of left) {
      others.set(a, [...(others.get(a) ?? []), b]);
      others.set(b, [...(others.get(b) ?? []), a]);
    }
    const [node, peers] = [...others].reduce((most, each) => (each[1].length > most[1].length ? each : most));
    groups.push(`between node ${node} and ${nodesText(peers)}`);
    left = left.filter((ends) => !ends.includes(node));
  }
  return [...groups, ...(left.length === 0 ? [] : [`on ${count(left.length, 'more link')}`])].join(' and ');
}
