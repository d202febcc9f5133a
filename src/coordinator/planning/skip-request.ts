/**
 * Decides whether a request that made apply throw may be turned into an error (docs/decisions/0073-apply-failures.md).
 * A pure function of what the replicas report.
 *
 * Invariant: every member is either halted at or before the request, or is abandoned by the operator.
 */
import { META_GROUP, type GroupId, type LogIndex, type NodeId } from '../../base/index.js';
import { membersOf, type MetaState, type SkippedRequest } from '../../meta/index.js';
import type { Refusal } from '../ports.js';
import type { ReplicaReport, ReportOf } from './lost-majority.js';

export interface SkipOrder {
  readonly group: GroupId;
  readonly index: LogIndex;
  readonly position: number;
  /** Nodes whose replicas the operator gives up. */
  readonly withoutNodes: readonly NodeId[];
}

export type SkipDecision =
  | { readonly refusal: Refusal }
  /** `request` is null if it was skipped before. */
  | { readonly request: SkippedRequest | null; readonly losses: readonly string[] };

export function decideSkip(state: MetaState, order: SkipOrder, reportOf: ReportOf): SkipDecision {
  const { group, index, position, withoutNodes } = order;
  const members = group === META_GROUP ? null : membersOf(state, group);
  if (members === null) return refuse(`there is no shard ${group}`);
  const what = `request ${position} of entry ${index} in shard ${group}`;
  const all = members.replicas.map((member) => ({
    ...member,
    name: `replica ${member.replica} on node ${member.node}`,
    report: reportOf(member.node, member.replica),
  }));
  const target = all
    .map(({ report }) => report?.halt)
    .find((halt) => halt?.index === index && halt.position === position);
  const earlier = state.skipped?.findLast(
    (one) => one.group === group && one.index === index && one.position === position,
  );
  if (earlier !== undefined && earlier.term === (target ?? earlier).term)
    return { request: null, losses: [] };
  if (target === undefined) return refuse(`no replica is halted at ${what}: see quorate doctor`);

  const past = all.find(({ report }) => report !== null && isPast(report, order));
  if (past !== undefined) return refuse(`${past.name} has applied ${what}, so it can't be skipped`);
  if (all.some(({ report }) => report !== null && report.version > members.configurationVersion))
    return refuse(`the members of shard ${group} are changing: try again`);
  const unknown = all.filter(({ report }) => !isHalted(report));
  const blocking = unknown.find(({ node }) => !withoutNodes.includes(node));
  if (blocking !== undefined) {
    return refuse(
      `${blocking.name} ${whyUnknown(blocking.report)}. Try again when it has halted too. ` +
        `If it never will, give it up with --without-node ${blocking.node}`,
    );
  }
  const voters = all.filter(({ isLearner }) => !isLearner);
  if (2 * voters.filter(({ report }) => isHalted(report)).length <= voters.length)
    return refuse(
      `a majority of the voters of shard ${group} must be halted: see quorate shard recover --help`,
    );
  return {
    request: { group, index, term: target.term, position, abandoned: unknown.map(({ replica }) => replica) },
    losses: [
      `${what} has no effect; the other requests in the entry run normally`,
      ...unknown.map(({ name }) => `${name} is rebuilt; if it applied the request, that write is lost`),
    ],
  };
}

function isPast({ halt, applied, suspect }: ReplicaReport, { index, position }: SkipOrder): boolean {
  if (halt === undefined) return suspect === null && applied >= index;
  return halt.index > index || (halt.index === index && halt.position > position);
}

function isHalted(report: ReplicaReport | null): boolean {
  return report?.halt !== undefined && report.halt.state !== 'retrying' && report.suspect === null;
}

function whyUnknown(report: ReplicaReport | null): string {
  if (report === null) return 'does not answer and may have applied the request';
  return report.suspect === null
    ? 'has not tried the request yet'
    : 'is suspect and may have applied the request';
}

function refuse(message: string): SkipDecision {
  return { refusal: { code: 'REFUSED', message } };
}
