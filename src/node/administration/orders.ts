/**
 * Executes orders of the coordinator (docs/decisions/0016-coordinator.md) for the groups that this node leads.
 *
 * Orders bear the term of the coordinator. Before this node executes the first order of a term, it makes that term durable. It
 * refuses orders of lower terms, so a coordinator that was replaced can't change anything.
 */
import {
  ByteWriter,
  type Counter,
  type GroupId,
  type NodeId,
  type ReplicaId,
  type Term,
  isImplausibleId,
  isImplausible,
  META_GROUP,
} from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { encodeRecovered } from '../../kv/index.js';
import type {
  CatchUp,
  Clock,
  ControlFailure,
  Logger,
  OrderRequest,
  OrderResponse,
  Timers,
} from '../../ports/index.js';
import { isJoint, type ChangeRefusal, type MembershipChange, type Configuration } from '../../raft/index.js';
import type { LogStore, Successor } from '../../storage/index.js';
import { nameOf } from '../cluster/node-calls.js';
import { asMembers } from '../replicas/lifecycle.js';
import { decodeNumber, encodeNumber, VALUE_FENCE } from '../cluster/node-identity.js';
import { successorOf } from '../replicas/replica-replacement.js';

/** How often it is checked whether a change is in force. */
const POLL_MS = 5;
/** A change needs a quorum and a few writes to disk. After this time the coordinator gets an answer anyway, and asks again. */
const CHANGE_MS = 3_000;

type Reply = (failure: ControlFailure | null, response: OrderResponse | null) => void;

export interface OrdersDeps {
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly host: Host;
  readonly store: LogStore;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  /** The highest term of the meta group that this node has heard of. */
  readonly metaTerm: () => Term;
  /** Whether a node said that it is stopping, and has not come back. */
  readonly isStopping: (node: NodeId) => boolean;
  /** Waits briefly until a learner has applied what its leader has applied now. `problem` is null if it has. */
  readonly awaitApplied: (
    leader: Replica,
    learner: ReplicaId,
    done: (problem: string | null) => void,
  ) => void;
  /** See `Lifecycle.succeed`. */
  readonly succeed: (replica: Replica, successor: Successor, done: (isMade: boolean) => void) => void;
  /** Counts orders that were refused because of the cluster, the term or the configuration version in them. */
  readonly fenced: (kind: 'wrong_cluster' | 'stale_coordinator' | 'wrong_configuration_version') => Counter;
}

export class Orders {
  private highestTerm: Term;
  private durableTerm: Term;

  constructor(private readonly deps: OrdersDeps) {
    const stored = deps.store.recovered.values.get(VALUE_FENCE);
    this.highestTerm = stored === undefined ? 0 : decodeNumber(stored);
    this.durableTerm = this.highestTerm;
  }

  execute(order: OrderRequest, reply: Reply): void {
    const { clusterId, host, store, fenced, metaTerm } = this.deps;
    if (order.clusterId !== clusterId) {
      fenced('wrong_cluster').inc();
      reply({ code: 'WRONG_CLUSTER', message: `this node belongs to cluster ${clusterId}` }, null);
      return;
    }
    if (order.coordinatorTerm < this.highestTerm) {
      fenced('stale_coordinator').inc();
      const message = `the order is of term ${order.coordinatorTerm}, a coordinator of term ${this.highestTerm} was heard`;
      reply({ code: 'STALE_COORDINATOR', message }, null);
      return;
    }
    const problem = problemOfTerm(order, Math.max(this.highestTerm, metaTerm()));
    if (problem !== null) return reply({ code: 'REFUSED', message: problem }, null);
    if (order.coordinatorTerm > this.highestTerm) {
      this.highestTerm = order.coordinatorTerm;
      store.putNodeValue(VALUE_FENCE, encodeNumber(this.highestTerm));
    }
    if (this.durableTerm === this.highestTerm) {
      this.dispatch(order, reply);
      return;
    }
    host.whenDurable(() => {
      this.durableTerm = Math.max(this.durableTerm, order.coordinatorTerm);
      this.dispatch(order, reply);
    });
  }

  private dispatch(order: OrderRequest, reply: Reply): void {
    const replica = this.deps.host.replica(order.group);
    const problem = replica === null ? null : problemOfNumbers(order, replica.configuration);
    if (problem !== null)
      return reply({ code: 'REFUSED', message: `${nameOf(order.group)}: ${problem}` }, null);
    if (order.action === 'gone') {
      const isHere = replica !== null && order.remove.includes(replica.id);
      reply(null, { ...NOTHING, leader: isHere ? this.deps.nodeId : 0 });
      return;
    }
    if (order.action === 'succeed') {
      this.succeed(replica, order, reply);
      return;
    }
    if (replica === null || !replica.serves) {
      const message = `node ${this.deps.nodeId} does not lead ${nameOf(order.group)}`;
      reply({ code: 'NOT_LEADER', message }, null);
      return;
    }
    switch (order.action) {
      case 'observe':
        this.answer(replica, 0, reply);
        return;
      case 'add':
        this.change(replica, order, { addLearners: order.add }, reply);
        return;
      case 'change': {
        const absent = order.promote.find((id) => this.isAbsent(replica, id));
        if (absent === undefined) this.exchange(replica, order, reply);
        else {
          // The replica that would be removed in exchange may be one of the last that answer.
          const message = `${nameOf(order.group)}: the node of replica ${absent} is stopping or down`;
          reply({ code: 'TARGET_TOO_SLOW', message }, null);
        }
        return;
      }
      case 'transfer_leader':
        this.transferLeader(replica, order, reply);
    }
  }

  /**
   * A learner that has halted still acknowledges entries (docs/decisions/0073-apply-failures.md). As a voter it can be rebuilt
   * only if this leader stays and the group can spare a voter. Otherwise it must first show that it applies the log.
   */
  private exchange(replica: Replica, order: OrderRequest, reply: Reply): void {
    const { promote, remove } = order;
    const { group, id, configuration } = replica;
    const change = (): void => this.change(replica, order, { promote, remove }, reply);
    const staying = configuration.voters.filter((voter) => !remove.includes(voter));
    const canRebuild = staying.includes(id) && staying.length + promote.length >= 3;
    if (group === META_GROUP || promote.length === 0 || remove.length === 0 || canRebuild) return change();
    let left = promote.length;
    let refusal: ControlFailure | null = null;
    for (const learner of promote) {
      this.deps.awaitApplied(replica, learner, (problem) => {
        if (problem !== null)
          refusal = { code: 'TARGET_TOO_SLOW', message: `${nameOf(group)}, replica ${learner}: ${problem}` };
        if (--left > 0) return;
        if (order.coordinatorTerm < this.highestTerm)
          refusal = { code: 'STALE_COORDINATOR', message: 'another coordinator has taken over' };
        if (refusal === null) change();
        else reply(refusal, null);
      });
    }
  }

  private isAbsent({ group }: Replica, id: ReplicaId): boolean {
    const { host, isStopping } = this.deps;
    const node = host.nodeOf(group, id);
    return isStopping(node) || host.isNodeDown(node);
  }

  /**
   * Replaces a replica whose group lost its majority. When the order is repeated, the successor exists, and only its election
   * is awaited.
   */
  private succeed(replica: Replica | null, order: OrderRequest, reply: Reply): void {
    const { deps } = this;
    const { group, add, remove, expectedVersion: version } = order;
    const successor = add[0]?.replica ?? 0;
    const refuse = (code: ControlFailure['code'], message: string): void => reply({ code, message }, null);
    if (replica?.id === successor) {
      this.awaitLeader(group, reply);
      return;
    }
    const problem = replica === null ? 'it has none' : this.whyNotSucceeded(replica, remove);
    if (replica === null || problem !== null)
      return refuse(
        'REFUSED',
        `${nameOf(group)} can't go on from its replica on node ${deps.nodeId}: ${problem}`,
      );
    const w = new ByteWriter(16);
    encodeRecovered(w);
    const replacement = successorOf({
      node: deps.nodeId,
      replica: successor,
      version: Math.max(version, replica.configuration.version + 1),
      term: replica.raft.term,
      command: w.take(),
      stampMs: Math.floor(deps.host.trustedWallMs()),
    });
    deps.succeed(replica, replacement, (isMade) => {
      if (isMade) this.awaitLeader(group, reply);
      else refuse('REFUSED', `${nameOf(group)}: the state of replica ${replica.id} is not whole`);
    });
  }

  private whyNotSucceeded(
    { id, group, serves, suspect, leaderNode }: Replica,
    remove: readonly ReplicaId[],
  ): string | null {
    if (!remove.includes(id)) return `that is replica ${id} by now`;
    if (serves) return 'it leads, so a quorum answers';
    if (leaderNode !== 0 && leaderNode !== this.deps.nodeId && !this.deps.host.isNodeDown(leaderNode))
      return `node ${leaderNode} leads it, and is heard`;
    const { groups } = this.deps.store.recovered;
    // Damaged records are cut off when the store is opened, so a replica that was suspect at the start can go on.
    const wasSuspect = groups.some((found) => found.group === group && found.suspect !== null);
    return suspect === null || wasSuspect ? null : 'it met a damaged record: start the node again first';
  }

  private awaitLeader(group: GroupId, reply: Reply): void {
    const { host } = this.deps;
    const leads = (): boolean => host.replica(group)?.serves === true;
    this.waitUntil(leads, CHANGE_MS, () => {
      const replica = host.replica(group);
      if (replica !== null && leads()) this.answer(replica, 0, reply);
      else reply({ code: 'UNAVAILABLE', message: `${nameOf(group)} loads its state` }, null);
    });
  }

  private change(
    replica: Replica,
    { expectedVersion, plan }: OrderRequest,
    change: Omit<MembershipChange, 'expectedVersion'>,
    reply: Reply,
  ): void {
    const result = replica.changeMembers({ expectedVersion, ...change });
    if (result.kind === 'refused') {
      if (result.reason === 'version_mismatch') this.deps.fenced('wrong_configuration_version').inc();
      const message = `${nameOf(replica.group)}: ${result.problem}`;
      reply({ code: codeOf(result.reason), message }, null);
      return;
    }
    this.deps.logger.info('members of a group change', { group: replica.group, plan, ...change });
    this.waitUntil(
      () => replica.configuration.version > expectedVersion || replica.raft.role !== 'leader',
      CHANGE_MS,
      () => this.answer(replica, 0, reply),
    );
  }

  /**
   * Transfers the leadership to a replica that stays in the group. Of the failures only `TARGET_TOO_SLOW` says that writes paused for
   * nothing. An order that arrives late, from a move that is over, must not cost a pause: it expects an earlier configuration.
   */
  private transferLeader(replica: Replica, order: OrderRequest, reply: Reply): void {
    const { remove, pauseMsMax, expectedVersion } = order;
    const { group, configuration } = replica;
    const { leaderTransfers: transfers } = this.deps.host;
    const refuse = (code: ControlFailure['code'], problem: string): void =>
      reply({ code, message: `${nameOf(group)} ${problem}` }, null);
    if (configuration.version !== expectedVersion) {
      this.deps.fenced('wrong_configuration_version').inc();
      refuse('REFUSED', `has version ${configuration.version} of its configuration, not ${expectedVersion}`);
      return;
    }
    const to = transfers.begin(replica, { reason: 'move', except: remove });
    if (to === 0) return refuse('UNAVAILABLE', 'has no other replica that can lead it now');
    transfers.watch(replica, pauseMsMax, ({ isDone, hasPaused, pausedMs }) => {
      if (isDone) this.answer(replica, pausedMs, reply);
      else if (hasPaused) refuse('TARGET_TOO_SLOW', `was not taken over by replica ${to} in time`);
      else refuse('UNAVAILABLE', `has no other leader: replica ${to} did not catch up in time`);
    });
  }

  private answer(replica: Replica, pausedMs: number, reply: Reply): void {
    const { raft, configuration, leaderNode, checkpoints } = replica;
    const { lastIndex, followers } = raft.status();
    const streams = checkpoints.streams.status();
    const learners = followers
      .filter(({ id }) => !configuration.voters.includes(id))
      .map(({ id, state, recentlyActive, match }): CatchUp => {
        const stream = streams.find(({ to }) => to === id);
        return {
          replica: id,
          isReplicating: recentlyActive && state === 'replicate',
          entriesBehind: lastIndex - match,
          sentBytes: stream?.sentBytes ?? 0,
          totalBytes: stream?.totalBytes ?? 0,
          refusal: stream?.refusal ?? '',
        };
      });
    // A group that sleeps would send nothing to learners that have yet to catch up.
    if (learners.some(({ isReplicating, entriesBehind }) => !isReplicating || entriesBehind > 0))
      replica.quiescence.wake(false);
    const members = asMembers(configuration);
    reply(null, { members, isJoint: isJoint(configuration), leader: leaderNode, learners, pausedMs });
  }

  private waitUntil(isOver: () => boolean, patienceMs: number, then: () => void): void {
    const { clock, timers } = this.deps;
    const sinceMs = clock.monoMs();
    const look = (): void => {
      if (isOver() || clock.monoMs() - sinceMs >= patienceMs) then();
      else timers.after(POLL_MS, look);
    };
    look();
  }
}

const NOTHING: OrderResponse = {
  members: { configurationVersion: 0, highestId: 0, replicas: [] },
  isJoint: false,
  leader: 0,
  learners: [],
  pausedMs: 0,
};

function codeOf(reason: ChangeRefusal): ControlFailure['code'] {
  if (reason === 'not_leader') return 'NOT_LEADER';
  return reason === 'learner_behind' ? 'TARGET_TOO_SLOW' : 'REFUSED';
}

/**
 * How many elections of the meta group this node may have missed. An order with a higher term is refused until the node heard
 * of them.
 */
const TERMS_AHEAD_MAX = 1_000;

/**
 * Returns null when a coordinator can have this term. No coordinator can have a term far above the known ones, and to accept
 * one would make this node refuse all real coordinators. `known`: the highest term of the meta group that this node has heard
 * of.
 */
export function problemOfTerm({ coordinatorTerm }: OrderRequest, known: Term): string | null {
  if (coordinatorTerm <= known + TERMS_AHEAD_MAX) return null;
  return `the order is of term ${coordinatorTerm}, and the meta group was last heard of in term ${known}`;
}

/**
 * Returns null when the ids and versions in the order can be the next ones of the group. To accept a number far above them
 * would use up all numbers in between. A recovery skips some, and no more than nodes accept of each other
 * (docs/decisions/0035-terms-that-leap.md).
 */
export function problemOfNumbers(
  { add, expectedVersion }: OrderRequest,
  { version, highestId }: Pick<Configuration, 'version' | 'highestId'>,
): string | null {
  const id = Math.max(0, ...add.map(({ replica }) => replica));
  if (isImplausibleId(highestId, id))
    return `replica id ${id} is too far above ${highestId}, the highest so far`;
  if (isImplausible(version, expectedVersion))
    return `version ${expectedVersion} is too far above ${version}, the one in force`;
  return null;
}
