/**
 * Validates an operator's requests to recover a shard. There are two cases: the shard lost its majority, or its
 * replicas halted because a log entry caused an exception.
 */
import {
  META_GROUP,
  type GroupId,
  type LogIndex,
  type NodeId,
  type ReplicaId,
} from '../../../foundation/base/index.js';
import type { Halt } from '../../../replication/group/index.js';
import { noSuchShard, membersOf, type MetaState, type SkippedRequest } from '../../meta/index.js';
import type { Rejection } from '../ports.js';
import { reject, type PlanDecision } from './admin-requests.js';

// ---- lost majority ----------------------------------------------------------------------------------------------
//
// Decides whether a shard can be recovered from one of its replicas (docs/design/cluster.md#lost-majorities), and
// describes what would be lost. This is a pure function of the reports from the replicas that respond.

/** A halted replica, as its node reports it (docs/design/raft.md#apply-failures). */
export interface HaltReport extends Halt {
  /**
   * - `halted`: The replica still takes part in Raft.
   * - `retrying`: Its node restarted, and it is about to retry the entry.
   * - `parked`: It has left Raft and won't be rebuilt, because this node has rebuilt the shard too often already.
   */
  readonly state: 'halted' | 'retrying' | 'parked';
}

/** A replica's report about itself. */
export interface ReplicaReport {
  readonly isLeading: boolean;
  readonly applied: LogIndex;
  readonly commit: LogIndex;
  readonly lastIndex: LogIndex;
  readonly suspect: string | null;
  /** Absent unless the replica threw while applying an entry. */
  readonly halt?: HaltReport | undefined;
  /** The number of cross-shard transactions that hold locks in its state. */
  readonly preparedParts?: number;
  /** The replica's current configuration version. */
  readonly version: number;
  readonly voters: readonly ReplicaId[];
  readonly outgoing: readonly ReplicaId[];
}

/** Returns null if the node doesn't respond or doesn't have the replica. */
export type ReportOf = (node: NodeId, replica: ReplicaId) => ReplicaReport | null;

export function planToRecover(
  state: MetaState,
  group: GroupId,
  replica: ReplicaId,
  reportOf: ReportOf,
): PlanDecision {
  if (group === META_GROUP)
    return reject('the meta group must be recovered on a stopped node; see quorate recover-meta --help');
  const members = membersOf(state, group);
  if (members === null) return reject(noSuchShard(state, group));
  const all = members.replicas.map((placement) => ({
    ...placement,
    name: `replica ${placement.replica} on node ${placement.node}`,
    report: reportOf(placement.node, placement.replica),
  }));
  const chosen = all.find((other) => other.replica === replica);
  const replying = all.filter(({ report }) => report !== null);
  const choice = replying.map(({ name }) => name).join(', ') || 'none';
  if (chosen === undefined)
    return reject(`shard ${group} has no replica ${replica}; responding replicas: ${choice}`);
  const quorum = quorumOf(all);
  if (quorum !== null)
    return reject(`shard ${group} has not lost its majority: ${quorum.map(({ name }) => name).join(', ')}`);
  const { report, node } = chosen;
  if (report === null) return reject(`${chosen.name} isn't responding; responding replicas: ${choice}`);
  const losses = lossesOf(`shard ${group}`, all, report.lastIndex);
  if (state.shards.length > 1) losses.push(...tornTransactionsOf(group, report));
  const note = `recover shard ${group} from ${chosen.name}`;
  const add = [{ node, replica: 0 }];
  const move = { group, add, drop: [{ node, replica }], staysLearner: false };
  return { plan: { id: 0, kind: 'recover', node: 0, note, moves: [move] }, losses };
}

/**
 * Returns warnings about cross-shard transactions that a recovery may leave partly applied. There is no way to know
 * whether the lost entries contained such transactions, so the warning about them is always included.
 */
function tornTransactionsOf(group: GroupId, { preparedParts = 0 }: ReplicaReport): string[] {
  const lost =
    `cross-shard transactions in the lost entries may be left partly applied, because shard ${group} loses its part while other shards keep theirs. ` +
    `If shard ${group} loses its decision to commit a transaction, shards that are still waiting for that decision will abort the transaction; run quorate doctor first to see the affected keys`;
  const prepared =
    `transactions that hold locks in this replica: ${preparedParts}. ` +
    'Each is applied only if the shard that recorded its commit still has that record. Otherwise it is dropped here, even if other shards have applied it';
  return preparedParts === 0 ? [lost] : [lost, prepared];
}

export interface Member {
  readonly replica: ReplicaId;
  /** For example: replica 2 on node 3 */
  readonly name: string;
  readonly report: ReplicaReport | null;
}

/** Describes the replicas, and what is lost if the group continues from a log that ends at this index. */
export function lossesOf(group: string, members: readonly Member[], lastIndex: LogIndex): string[] {
  return [
    ...members.map(({ name, report }) => `${name}: ${describe(report)}`),
    `writes acknowledged after entry ${lastIndex} of ${group} are lost`,
    ...members
      .filter(({ report }) => report !== null && report.commit > lastIndex)
      .map(({ name, report }) => `${name} has more entries, up to entry ${report?.commit ?? 0}`),
  ];
}

/**
 * Returns the leader if there is one, and otherwise the replicas that can elect a leader. Returns null if there is no
 * quorum. Uses the newest configuration that any replica has.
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
  if (report === null) return 'not responding';
  const { applied, commit, lastIndex, suspect } = report;
  const log = `entries up to ${lastIndex}, ${commit} known to be committed, ${applied} applied`;
  return suspect === null ? log : `${log}; its disk lost data: ${suspect}`;
}

export interface SkipOrder {
  readonly group: GroupId;
  readonly index: LogIndex;
  readonly position: number;
  /** Nodes whose replicas the operator abandons. */
  readonly withoutNodes: readonly NodeId[];
}

export type SkipDecision =
  | { readonly rejection: Rejection }
  /** `request` is null if the request was already skipped. */
  | { readonly request: SkippedRequest | null; readonly losses: readonly string[] };

/**
 * Decides whether a request that threw while being applied may be skipped (docs/design/raft.md#apply-failures). A
 * skipped request gets an error reply instead of running. This is a pure function of the replicas' reports.
 *
 * Invariant: a skip is allowed only if every replica has halted without getting past the request. The only exceptions
 * are replicas that the operator abandons.
 */
export function decideSkip(state: MetaState, order: SkipOrder, reportOf: ReportOf): SkipDecision {
  const { group, index, position, withoutNodes } = order;
  const members = group === META_GROUP ? null : membersOf(state, group);
  if (members === null) return reject(`there is no shard ${group}`);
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
  if (target === undefined) return reject(`no replica is halted at ${what}; see quorate doctor`);

  const past = all.find(({ report }) => report !== null && isPast(report, order));
  if (past !== undefined) return reject(`${past.name} has applied ${what}, so it can't be skipped`);
  if (all.some(({ report }) => report !== null && report.version > members.configurationVersion))
    return reject(`shard ${group}'s membership is changing; try again`);
  const unknown = all.filter(({ report }) => !isHalted(report));
  const blocking = unknown.find(({ node }) => !withoutNodes.includes(node));
  if (blocking !== undefined) {
    return reject(
      `${blocking.name} ${whyUnknown(blocking.report)}. Try again when this replica has halted too. ` +
        `If it never halts, abandon it with --without-node ${blocking.node}`,
    );
  }
  const voters = all.filter(({ isLearner }) => !isLearner);
  if (2 * voters.filter(({ report }) => isHalted(report)).length <= voters.length)
    return reject(`a majority of shard ${group}'s voters must be halted; see quorate shard recover --help`);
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
  if (report === null) return "isn't responding and may have applied the request";
  return report.suspect === null
    ? 'has not tried the request yet'
    : 'is suspect and may have applied the request';
}
