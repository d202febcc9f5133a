/**
 * Decides whether a shard may continue from one of its replicas (docs/decisions/0018-lost-majority.md), and tells what is lost.
 * A pure function of the reports of the replicas that answer.
 */
import { META_GROUP, type GroupId, type LogIndex, type NodeId, type ReplicaId } from '../../base/index.js';
import type { Halt } from '../../group/index.js';
import { membersOf, type MetaState } from '../../meta/index.js';
import { refuse, type PlanDecision } from './admin-requests.js';

/** A halted replica, as its node reports it (docs/decisions/0073-apply-failures.md). */
export interface HaltReport extends Halt {
  /**
   * `halted`: it takes part in Raft. `retrying`: its node restarted, and it is about to try the entry again.
   * `parked`: it has left Raft too, because the shard was fenced too often.
   */
  readonly state: 'halted' | 'retrying' | 'parked';
}

/** What a replica reports of itself. */
export interface ReplicaReport {
  readonly isLeading: boolean;
  readonly applied: LogIndex;
  readonly commit: LogIndex;
  readonly lastIndex: LogIndex;
  readonly suspect: string | null;
  /** Absent unless apply threw. */
  readonly halt?: HaltReport | undefined;
  /** The version of the configuration in force at the replica. */
  readonly version: number;
  readonly voters: readonly ReplicaId[];
  readonly outgoing: readonly ReplicaId[];
}

/** Returns null when the node does not answer, or does not have the replica. */
export type ReportOf = (node: NodeId, replica: ReplicaId) => ReplicaReport | null;

export function planToRecover(
  state: MetaState,
  group: GroupId,
  replica: ReplicaId,
  reportOf: ReportOf,
): PlanDecision {
  if (group === META_GROUP)
    return refuse('the meta group is recovered on a stopped node: quorate recover-meta --help');
  const members = membersOf(state, group);
  if (members === null)
    return refuse(`there is no shard ${group}: there are 1 to ${state.shards.at(-1)?.id ?? 0}`);
  const all = members.replicas.map((placement) => ({
    ...placement,
    name: `replica ${placement.replica} on node ${placement.node}`,
    report: reportOf(placement.node, placement.replica),
  }));
  const chosen = all.find((other) => other.replica === replica);
  const answering = all.filter(({ report }) => report !== null);
  const choice = answering.map(({ name }) => name).join(', ') || 'none';
  if (chosen === undefined)
    return refuse(`shard ${group} has no replica ${replica}; those that answer: ${choice}`);
  const quorum = quorumOf(all);
  if (quorum !== null)
    return refuse(`shard ${group} has not lost its majority: ${quorum.map(({ name }) => name).join(', ')}`);
  const { report, node } = chosen;
  if (report === null) return refuse(`${chosen.name} does not answer; those that do: ${choice}`);
  const losses = lossesOf(`shard ${group}`, all, report.lastIndex);
  const note = `shard ${group} goes on from ${chosen.name}`;
  const add = [{ node, replica: 0 }];
  const move = { group, add, drop: [{ node, replica }], staysLearner: false };
  return { plan: { id: 0, kind: 'recover', node: 0, note, moves: [move] }, losses };
}

export interface Member {
  readonly replica: ReplicaId;
  /** For example: replica 2 on node 3 */
  readonly name: string;
  readonly report: ReplicaReport | null;
}

/** Describes the replicas, and what is lost when the group continues from a log that ends at this index. */
export function lossesOf(group: string, members: readonly Member[], lastIndex: LogIndex): string[] {
  return [
    ...members.map(({ name, report }) => `${name}: ${describe(report)}`),
    `what was acknowledged behind entry ${lastIndex} of ${group} is gone`,
    ...members
      .filter(({ report }) => report !== null && report.commit > lastIndex)
      .map(({ name, report }) => `${name} has more of it, up to entry ${report?.commit ?? 0}`),
  ];
}

/**
 * The replicas that can elect a leader, or the leader itself; null when there is no quorum. The newest configuration that any
 * replica has decides.
 */
export function quorumOf(members: readonly Member[]): readonly Member[] | null {
  const leading = members.filter(({ report }) => report?.isLeading === true);
  if (leading.length > 0) return leading;
  const healthy = members.filter(({ report }) => report !== null && report.suspect === null);
  const newest = healthy.reduce<ReplicaReport | null>(
    (best, { report }) => ((report?.version ?? 0) > (best?.version ?? 0) ? report : best),
    null,
  );
  if (newest === null) return null;
  const isMajority = (ids: readonly ReplicaId[]): boolean =>
    ids.filter((id) => healthy.some(({ replica }) => replica === id)).length > ids.length / 2;
  const isQuorum = isMajority(newest.voters) && (newest.outgoing.length === 0 || isMajority(newest.outgoing));
  return isQuorum ? healthy : null;
}

function describe(report: ReplicaReport | null): string {
  if (report === null) return 'does not answer';
  const { applied, commit, lastIndex, suspect } = report;
  const log = `entries up to ${lastIndex}, ${commit} known to be committed, ${applied} applied`;
  return suspect === null ? log : `${log}; its disk lost something: ${suspect}`;
}
