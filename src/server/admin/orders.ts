/**
 * Executes the coordinator's orders (docs/design/cluster.md#moves) for the groups that this node leads.
 *
 * Each order carries the coordinator's term. This node persists a new term before it executes that term's first order,
 * and rejects orders with lower terms, so a deposed coordinator can't change anything.
 */
import {
  ByteWriter,
  gather,
  type Counter,
  type GroupId,
  type NodeId,
  type ReplicaId,
  type Term,
  isImplausibleId,
  isImplausible,
  META_GROUP,
} from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { encodeRecovered } from '../../shard/kv/index.js';
import type { GroupMembers } from '../../cluster/meta/index.js';
import type {
  CatchUp,
  Clock,
  ControlFailure,
  Logger,
  OrderRequest,
  OrderResponse,
  Timers,
} from '../../foundation/ports/index.js';
import {
  isJoint,
  type ChangeRejection,
  type MembershipChange,
  type Configuration,
} from '../../replication/raft/index.js';
import type { LogStore, Successor } from '../../replication/storage/index.js';
import { decodeNumber, encodeNumber, nameOf, VALUE_FENCE } from '../../cluster/membership/index.js';
import { asMembers, successorOf } from '../../cluster/replicas/index.js';

/** How often to check whether a change has taken effect. */
const POLL_MS = 5;
/**
 * Timeout for a membership change, which needs a quorum and a few disk writes. After this time, the coordinator gets a
 * response even if the change hasn't finished, and it then retries.
 */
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
  /** The highest meta group term that this node has seen. */
  readonly metaTerm: () => Term;
  /** The group's members in this node's copy of the cluster state. */
  readonly membersOf: (group: GroupId) => GroupMembers | null;
  /** Whether a node has announced that it is shutting down, and hasn't restarted since. */
  readonly isStopping: (node: NodeId) => boolean;
  /** Waits briefly for a learner to reach its leader's current applied index. `problem` is null on success. */
  readonly awaitApplied: (
    leader: Replica,
    learner: ReplicaId,
    done: (problem: string | null) => void,
  ) => void;
  /**
   * Recovers a group that has lost its quorum. This node's replica is replaced by a successor, which is the group's
   * only voter. See `Lifecycle.succeed`.
   */
  readonly succeed: (replica: Replica, successor: Successor, done: (isMade: boolean) => void) => void;
  /** Counts orders that were rejected because of their cluster id, term or configuration version. */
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
      const message = `the order has term ${order.coordinatorTerm}, but this node has seen a coordinator with term ${this.highestTerm}`;
      reply({ code: 'STALE_COORDINATOR', message }, null);
      return;
    }
    const problem = problemOfTerm(order, Math.max(this.highestTerm, metaTerm()));
    if (problem !== null) return reply({ code: 'REJECTED', message: problem }, null);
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
    const problem = replica === null ? null : problemOfNumbers(order, this.knownNumbersOf(replica, order));
    if (problem !== null)
      return reply({ code: 'REJECTED', message: `${nameOf(order.group)}: ${problem}` }, null);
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
        this.reply(replica, 0, reply);
        return;
      case 'add':
        this.change(replica, order, { addLearners: order.add }, reply);
        return;
      case 'change': {
        const absent = order.promote.find((id) => this.isAbsent(replica, id));
        if (absent === undefined) this.exchange(replica, order, reply);
        else {
          // Don't promote a learner whose node is absent. The voter that it would replace may be one of the last
          // available voters.
          const message = `${nameOf(order.group)}: replica ${absent}'s node is down or shutting down`;
          reply({ code: 'TARGET_TOO_SLOW', message }, null);
        }
        return;
      }
      case 'transfer_leader':
        this.transferLeader(replica, order, reply);
    }
  }

  /**
   * A successor's id and version grow with each recovery of the meta group, so they can be any distance ahead of the
   * replica's. The meta group records them before the order is sent.
   */
  private knownNumbersOf(
    { group, configuration }: Replica,
    { action }: OrderRequest,
  ): Pick<Configuration, 'version' | 'highestId'> {
    const recorded = action === 'succeed' ? this.deps.membersOf(group) : null;
    return {
      version: Math.max(configuration.version, recorded?.configurationVersion ?? 0),
      highestId: Math.max(configuration.highestId, recorded?.highestId ?? 0),
    };
  }

  /**
   * Promotes learners and removes replicas in one change.
   *
   * A learner that has halted (its state machine threw) still acknowledges entries, so it looks healthy
   * (docs/design/raft.md#apply-failures). Promoting it is harmless only if it can be rebuilt from a healthy replica
   * afterward. For that, this leader must stay in the group, and the group must have at least three voters. If a change
   * replaces some of a shard's replicas and doesn't meet both conditions, each learner must first prove that it applies
   * the log.
   */
  private exchange(replica: Replica, order: OrderRequest, reply: Reply): void {
    const { promote, remove } = order;
    const { group, id, configuration } = replica;
    const change = (): void => this.change(replica, order, { promote, remove }, reply);
    const staying = configuration.voters.filter((voter) => !remove.includes(voter));
    const canRebuild = staying.includes(id) && staying.length + promote.length >= 3;
    if (group === META_GROUP || promote.length === 0 || remove.length === 0 || canRebuild) return change();
    const awaitApplied = (learner: ReplicaId, done: (problem: string | null) => void): void =>
      this.deps.awaitApplied(replica, learner, (problem) =>
        done(problem === null ? null : `${nameOf(group)}, replica ${learner}: ${problem}`),
      );
    gather(promote, awaitApplied, (problems) => {
      const message = problems.find((problem) => problem !== null);
      if (order.coordinatorTerm < this.highestTerm)
        reply({ code: 'STALE_COORDINATOR', message: 'another coordinator has taken over' }, null);
      else if (message !== undefined) reply({ code: 'TARGET_TOO_SLOW', message }, null);
      else change();
    });
  }

  private isAbsent({ group }: Replica, id: ReplicaId): boolean {
    const { host, isStopping } = this.deps;
    const node = host.nodeOf(group, id);
    return isStopping(node) || host.isNodeDown(node);
  }

  /**
   * Replaces a replica whose group has lost its quorum. If the order is repeated, the successor already exists, and
   * this only waits for its election.
   */
  private succeed(replica: Replica | null, order: OrderRequest, reply: Reply): void {
    const { deps } = this;
    const { group, add, remove, expectedVersion: version } = order;
    const successor = add[0]?.replica ?? 0;
    const reject = (code: ControlFailure['code'], message: string): void => reply({ code, message }, null);
    if (replica?.id === successor) {
      this.awaitLeader(group, reply);
      return;
    }
    const problem = replica === null ? 'the node has no such replica' : this.whyNotSucceeded(replica, remove);
    if (replica === null || problem !== null)
      return reject(
        'REJECTED',
        `${nameOf(group)} can't be recovered from its replica on node ${deps.nodeId}: ${problem}`,
      );
    const w = new ByteWriter(16);
    encodeRecovered(w, deps.host.sessionClock.nowMs());
    const replacement = successorOf({
      node: deps.nodeId,
      replica: successor,
      version: Math.max(version, replica.configuration.version + 1),
      term: replica.raft.term,
      command: w.take(),
      stampMs: Math.floor(deps.host.clusterClock.nowMs()),
    });
    deps.succeed(replica, replacement, (isMade) => {
      if (isMade) this.awaitLeader(group, reply);
      else reject('REJECTED', `${nameOf(group)}: replica ${replica.id}'s state is incomplete`);
    });
  }

  private whyNotSucceeded(
    { id, group, serves, suspect, leaderNode }: Replica,
    remove: readonly ReplicaId[],
  ): string | null {
    if (!remove.includes(id)) return `the node now has replica ${id} instead`;
    if (serves) return 'the replica is the leader, so the group has a quorum';
    if (leaderNode !== 0 && leaderNode !== this.deps.nodeId && !this.deps.host.isNodeDown(leaderNode))
      return `node ${leaderNode} is the group's leader and is reachable`;
    const { groups } = this.deps.store.recovered;
    // A suspect replica may have lost or corrupted data. If it was already suspect at startup, its corrupt records were
    // truncated when the store was opened, so the group can be recovered from what remains.
    const wasSuspect = groups.some((found) => found.group === group && found.suspect !== null);
    return suspect === null || wasSuspect
      ? null
      : 'the replica found a corrupt record; restart the node first';
  }

  private awaitLeader(group: GroupId, reply: Reply): void {
    const { host } = this.deps;
    const leads = (): boolean => host.replica(group)?.serves === true;
    this.waitUntil(leads, CHANGE_MS, () => {
      const replica = host.replica(group);
      if (replica !== null && leads()) this.reply(replica, 0, reply);
      else reply({ code: 'UNAVAILABLE', message: `${nameOf(group)} is still loading its state` }, null);
    });
  }

  private change(
    replica: Replica,
    { expectedVersion, plan }: OrderRequest,
    change: Omit<MembershipChange, 'expectedVersion'>,
    reply: Reply,
  ): void {
    const result = replica.changeMembers({ expectedVersion, ...change });
    if (result.kind === 'rejected') {
      if (result.reason === 'version_mismatch') this.deps.fenced('wrong_configuration_version').inc();
      const message = `${nameOf(replica.group)}: ${result.problem}`;
      reply({ code: codeOf(result.reason), message }, null);
      return;
    }
    this.deps.logger.info('changing group membership', { group: replica.group, plan, ...change });
    this.waitUntil(
      () => replica.configuration.version > expectedVersion || replica.raft.role !== 'leader',
      CHANGE_MS,
      () => this.reply(replica, 0, reply),
    );
  }

  /**
   * Transfers leadership to a replica that stays in the group. If the transfer fails after it has paused writes, the
   * error is `TARGET_TOO_SLOW`. Any other error means that writes weren't paused.
   *
   * The order is one step in moving a replica to another node. If it arrives after that move has finished, it must not
   * pause writes. Such an order is recognized by its older configuration version.
   */
  private transferLeader(replica: Replica, order: OrderRequest, reply: Reply): void {
    const { remove, pauseMsMax, expectedVersion } = order;
    const { group, configuration } = replica;
    const { leaderTransfers: transfers } = this.deps.host;
    const reject = (code: ControlFailure['code'], problem: string): void =>
      reply({ code, message: `${nameOf(group)} ${problem}` }, null);
    if (configuration.version !== expectedVersion) {
      this.deps.fenced('wrong_configuration_version').inc();
      reject('REJECTED', `is at configuration version ${configuration.version}, not ${expectedVersion}`);
      return;
    }
    const to = transfers.begin(replica, { reason: 'move', except: remove });
    if (to === 0) return reject('UNAVAILABLE', 'has no other replica that can become leader right now');
    transfers.watch(replica, pauseMsMax, ({ isDone, hasPaused, pausedMs }) => {
      if (isDone) this.reply(replica, pausedMs, reply);
      else if (hasPaused)
        reject('TARGET_TOO_SLOW', `couldn't transfer its leadership to replica ${to} in time`);
      else reject('UNAVAILABLE', `keeps its leader because replica ${to} didn't catch up in time`);
    });
  }

  private reply(replica: Replica, pausedMs: number, reply: Reply): void {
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
          rejection: stream?.rejection ?? '',
        };
      });
    // An idle group stops its heartbeats (it quiesces), and would then send nothing to learners that still need to
    // catch up.
    if (learners.some(({ isReplicating, entriesBehind }) => !isReplicating || entriesBehind > 0))
      replica.quiescence.wake(false);
    const members = asMembers(configuration);
    reply(null, { members, isJoint: isJoint(configuration), leader: leaderNode, learners, pausedMs });
  }

  private waitUntil(isOver: () => boolean, timeoutMs: number, then: () => void): void {
    const { clock, timers } = this.deps;
    const sinceMs = clock.monoMs();
    const poll = (): void => {
      if (isOver() || clock.monoMs() - sinceMs >= timeoutMs) then();
      else timers.after(POLL_MS, poll);
    };
    poll();
  }
}

const NOTHING: OrderResponse = {
  members: { configurationVersion: 0, highestId: 0, replicas: [] },
  isJoint: false,
  leader: 0,
  learners: [],
  pausedMs: 0,
};

function codeOf(reason: ChangeRejection): ControlFailure['code'] {
  if (reason === 'not_leader') return 'NOT_LEADER';
  return reason === 'learner_behind' ? 'TARGET_TOO_SLOW' : 'REJECTED';
}

/**
 * How many meta group elections this node may have missed. An order that is further ahead is rejected until the node
 * learns of those elections.
 */
const TERMS_AHEAD_MAX = 1_000;

/**
 * Returns null if the order's term is plausible. Accepting a term far above the known ones would make this node reject
 * all real coordinators. `known` is the highest meta group term that this node has seen.
 */
export function problemOfTerm({ coordinatorTerm }: OrderRequest, known: Term): string | null {
  if (coordinatorTerm <= known + TERMS_AHEAD_MAX) return null;
  return `the order has term ${coordinatorTerm}, but the meta group's last known term is ${known}`;
}

/**
 * Returns null if the order's replica ids and configuration version are plausible next values for the group. These
 * numbers only increase, so accepting a huge one could make the group run out of them.
 * The limits are explained in docs/design/raft.md#implausible-numbers.
 */
export function problemOfNumbers(
  { add, expectedVersion }: OrderRequest,
  { version, highestId }: Pick<Configuration, 'version' | 'highestId'>,
): string | null {
  const id = Math.max(0, ...add.map(({ replica }) => replica));
  if (isImplausibleId(highestId, id))
    return `replica id ${id} is too far above ${highestId}, the highest so far`;
  if (isImplausible(version, expectedVersion))
    return `version ${expectedVersion} is too far above ${version}, the current version`;
  return null;
}
