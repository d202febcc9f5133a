/**
 * Runs the coordinator (docs/design/cluster.md#the-coordinator) on this node. It provides the meta group's state, proposes
 * the coordinator's commands to the meta group, and delivers its orders to the other groups' leaders. The coordinator
 * is idle while another node leads the meta group.
 */
import {
  FENCED_HELP,
  META_GROUP,
  type GroupId,
  type NodeId,
  type Term,
} from '../../foundation/base/index.js';
import {
  Balancer,
  Coordinator,
  type CoordinatorPorts,
  type CoordinatorSettings,
  type CopyMemory,
  type KeyPlacer,
  type Rejection,
  type WhyCopyDoesNotFit,
} from '../../cluster/coordinator/index.js';
import type { Dispatcher } from '../gateway/index.js';
import { TRANSFER_PAUSE_MS_MAX, type Host } from '../../replication/host/index.js';
import {
  isPlanFinished,
  membersOf,
  MetaMachine,
  type MetaState,
  type MetaShard,
} from '../../cluster/meta/index.js';
import type {
  EventRecorder,
  NodePorts,
  OrderRequest,
  ReportedMembers,
  ShardUsage,
} from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import type { LogStore } from '../../replication/storage/index.js';
import {
  leadingMetaReplica,
  proposeToMeta,
  type ClusterView,
  type MemberLiveness,
  type NodeCalls,
} from '../../cluster/membership/index.js';
import { settingsOfShard } from '../../cluster/replicas/index.js';
import { Orders, type OrdersDeps } from './orders.js';

/** More moves at a time would only share the same `moves.bytesPerSecondMax`. */
const MOVES_PER_NODE_MAX = 2;

/** How long the coordinator waits for a group's leader to execute an order. This is longer than execution takes. */
const ORDER_MS = 5_000;
/**
 * How long a learner may take to catch up with its leader's applied index. This wait and the membership change that
 * follows it must together fit in `ORDER_MS`.
 */
const APPLY_MS = 1_000;
const APPLY_CALL_MS = 1_500;
const USAGE_MS = 3_000;
/** `wake` polls the coordinator after this delay, so that all calls during the delay cause only one poll. */
const WAKE_MS = 5;

export const NOT_COORDINATOR: Rejection = {
  code: 'NOT_LEADER',
  message: "another node is the meta group's leader and coordinates the cluster",
};

export interface CoordinationDeps {
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly host: Host;
  readonly store: LogStore;
  readonly view: ClusterView;
  readonly ports: Pick<NodePorts, 'clock' | 'timers' | 'logger' | 'metrics'>;
  readonly calls: NodeCalls;
  readonly events: EventRecorder;
  /** The shards that this node leads. */
  readonly shardUsage: () => readonly ShardUsage[];
  readonly whyCopyDoesNotFit: WhyCopyDoesNotFit;
  readonly mayBecomeFull: (shard: MetaShard) => boolean;
  readonly dispatcher: Pick<Dispatcher, 'askShard'>;
  readonly copyMemory: CopyMemory;
  readonly placer: KeyPlacer;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  /** The node that leads a group, or 0 if this node doesn't know. */
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly succeed: OrdersDeps['succeed'];
  readonly isStopping: OrdersDeps['isStopping'];
}

export class Coordination {
  /** Executes the orders sent to this node. */
  readonly orders: Orders;
  readonly coordinator: Coordinator;
  private readonly balancer: Balancer;
  private isWoken = false;
  private isStopped = false;

  constructor(private readonly deps: CoordinationDeps) {
    const { ports, ...rest } = deps;
    const { clock, timers, logger, metrics } = ports;
    this.orders = new Orders({
      ...rest,
      metaTerm: () => this.metaTerm,
      membersOf: (group) => membersOf(deps.view.state, group),
      awaitApplied: (leader, learner, done) => this.awaitApplied(leader, learner, done),
      clock,
      timers,
      logger,
      fenced: (kind) => metrics.counter('fenced_total', FENCED_HELP, { kind }),
    });
    const coordinatorPorts = this.createPorts();
    this.coordinator = new Coordinator(coordinatorPorts, metrics);
    this.balancer = new Balancer({
      ...coordinatorPorts,
      metrics,
      events: deps.events,
      placer: deps.placer,
      whyCopyDoesNotFit: deps.whyCopyDoesNotFit,
      mayBecomeFull: deps.mayBecomeFull,
      facts: (nowMs) => this.coordinator.planningFactsAt(nowMs),
      askUsage: (node, done) => {
        if (node === deps.nodeId) done({ node, shards: deps.shardUsage() });
        else deps.calls.ask(node, 'usage', { shardsOnly: true }, USAGE_MS, (_, usage) => done(usage));
      },
    });
  }

  stop(): void {
    this.isStopped = true;
  }

  poll(): void {
    const { clock } = this.deps.ports;
    this.coordinator.poll(clock.monoMs(), () => clock.monoMs());
    this.balancer.poll(clock.monoMs());
  }

  /**
   * The meta group's state, or null if this node isn't the coordinator. A new meta leader becomes the coordinator only
   * once it has applied an entry from its own term. Until then, the log may contain plans from earlier leaders that
   * aren't in the state yet.
   */
  state(): MetaState | null {
    const replica = leadingMetaReplica(this.deps.host, this.deps.view);
    if (replica === null || !(replica.machine instanceof MetaMachine)) return null;
    if (replica.raft.termAt(replica.appliedIndex) !== replica.raft.term) return null;
    const { state } = replica.machine;
    return state.clusterId === '' ? null : state;
  }

  /** The number of unfinished plans, or null if this node isn't the coordinator. */
  get openPlans(): number | null {
    return this.state()?.plans.filter((plan) => !isPlanFinished(plan)).length ?? null;
  }

  /** Proposes a command to the meta group. `planId` is the plan that the command affected. */
  propose(command: Uint8Array, done: (rejection: Rejection | null, planId: number) => void): void {
    const replica = leadingMetaReplica(this.deps.host, this.deps.view);
    if (replica === null) done(NOT_COORDINATOR, 0);
    else proposeToMeta(replica, command, (failure, result) => done(failure, result?.id ?? 0));
  }

  /** Queries a group's leader on another node for the group's members. `done` gets null if there is no response. */
  askMembers(group: GroupId, done: (members: ReportedMembers | null) => void): void {
    const { clusterId, calls } = this.deps;
    const request: OrderRequest = {
      clusterId,
      coordinatorTerm: this.metaTerm,
      plan: 0,
      group,
      action: 'observe',
      expectedVersion: 0,
      add: [],
      promote: [],
      remove: [],
      pauseMsMax: 0,
    };
    const call = { group, method: 'order', request, deadlineMs: ORDER_MS, here: null } as const;
    calls.askLeader(call, (_, response) => done(response?.members ?? null));
  }

  private createPorts(): CoordinatorPorts {
    const { view, ports, liveness, leaderOf, dispatcher } = this.deps;
    const { clock, timers, logger } = ports;
    return {
      state: () => this.state(),
      settings: () => settingsOf(this.state() ?? view.state),
      propose: (command, done) => this.propose(command, done),
      order: (node, order, done) => this.order(node, order, done),
      isAlive: (node) => liveness.isAlive(node),
      canReach: (witness, node) => view.reachability.canReach(witness, node),
      leaderOf,
      wallMs: () => this.deps.host.clusterClock.nowMs(),
      monoMs: () => clock.monoMs(),
      after: (delayMs, run) => {
        const runUnlessStopped = (): void => (this.isStopped ? undefined : run());
        if (delayMs < 1) timers.soon(runUnlessStopped);
        else timers.after(Math.round(delayMs), runUnlessStopped);
      },
      askShard: (shard, command, done, waitMs) => dispatcher.askShard(shard, command, done, waitMs),
      settingsOfShard,
      copyMemory: this.deps.copyMemory,
      wake: () => this.wake(),
      logger,
    };
  }

  /** The highest meta group term that this node has seen. */
  private get metaTerm(): Term {
    const { host, view } = this.deps;
    return Math.max(view.hints.get(META_GROUP)?.term ?? 0, host.replica(META_GROUP)?.raft.term ?? 0);
  }

  private order(...[node, order, done]: Parameters<CoordinatorPorts['order']>): void {
    const { nodeId, clusterId, calls, leaderOf, host } = this.deps;
    const { group } = order;
    const target = node === 0 ? leaderOf(group) : node;
    const coordinatorTerm = host.replica(META_GROUP)?.raft.term ?? 0;
    const request = { ...order, clusterId, coordinatorTerm };
    if (target === nodeId) this.orders.execute(request, done);
    else if (node === 0)
      calls.askLeader({ group, method: 'order', request, deadlineMs: ORDER_MS, here: null }, done);
    else calls.ask(node, 'order', request, ORDER_MS, done);
  }

  private awaitApplied(...[leader, learner, done]: Parameters<OrdersDeps['awaitApplied']>): void {
    const { calls, host } = this.deps;
    const { group, appliedIndex: index } = leader;
    const request = { group, replica: learner, index, waitMs: APPLY_MS, mode: 'hash' } as const;
    calls.ask(host.nodeOf(group, learner), 'audit', request, APPLY_CALL_MS, (failure) =>
      done(failure?.message ?? null),
    );
  }

  /** Schedules a coordinator poll. */
  wake(): void {
    if (this.isWoken) return;
    this.isWoken = true;
    this.deps.ports.timers.after(WAKE_MS, () => {
      this.isWoken = false;
      this.poll();
    });
  }
}

function settingsOf(state: MetaState): CoordinatorSettings {
  const settings = clusterSettingsOf(state);
  return {
    movesPerNodeMax: MOVES_PER_NODE_MAX,
    pauseMsMax: TRANSFER_PAUSE_MS_MAX,
    isRebalancing: settings.rebalance === 'auto',
    repairAfterMs: settings.repairAfterMs,
    copyBytesPerSecondMax: settings.shardsCopyBytesPerSecondMax,
    retireAfterMs: settings.shardsRetireAfterMs,
  };
}
