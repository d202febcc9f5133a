/**
 * Runs the coordinator (docs/decisions/0016-coordinator.md) on this node: gives it the state of the meta group, takes its commands to
 * that group, and its orders to the nodes that lead the other groups. While another node leads the meta group, the coordinator here
 * rests.
 */
import { FENCED_HELP, META_GROUP, type GroupId, type NodeId, type Term } from '../../base/index.js';
import {
  Balancer,
  Coordinator,
  type CoordinatorPorts,
  type CoordinatorSettings,
  type CopyMemory,
  type Refusal,
  type WhyCopyDoesNotFit,
} from '../../coordinator/index.js';
import type { Gateway } from '../../gateway/index.js';
import type { Host } from '../../host/index.js';
import { isPlanOver, MetaMachine, type MetaState } from '../../meta/index.js';
import type { EventRecorder, OrderRequest, ReportedMembers, ShardUsage } from '../../ports/index.js';
import { clusterSettingsOf } from '../../settings/index.js';
import type { LogStore } from '../../storage/index.js';
import type { NodePorts } from '../api.js';
import type { ClusterView, MemberLiveness } from '../cluster/cluster-view.js';
import { leadingMetaReplica, proposeToMeta } from '../cluster/meta-client.js';
import type { NodeCalls } from '../cluster/node-calls.js';
import { settingsOfShard } from '../replicas/shard-settings.js';
import { Orders, type OrdersDeps } from './orders.js';

/** Longer than the leader of a group takes to execute an order. */
const ORDER_MS = 5_000;
/** How long a learner may take to apply what its leader has applied. The change that follows must still fit into `ORDER_MS`. */
const APPLY_MS = 1_000;
const APPLY_CALL_MS = 1_500;
const USAGE_MS = 3_000;
/** Answers that come within this time cause one poll together. */
const WAKE_MS = 5;

export const NOT_COORDINATOR: Refusal = {
  code: 'NOT_LEADER',
  message: 'another node leads the meta group, and coordinates the cluster',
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
  readonly gateway: Pick<Gateway, 'askShard'>;
  readonly copyMemory: CopyMemory;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  /** The node that leads a group, as far as this node knows; 0 when it doesn't. */
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly succeed: OrdersDeps['succeed'];
  readonly isStopping: OrdersDeps['isStopping'];
}

export class Coordination {
  /** Executes the orders that come to this node. */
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
      whyCopyDoesNotFit: deps.whyCopyDoesNotFit,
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
   * The state of the meta group; null while this node does not coordinate. It takes an applied entry of this node's own term: until
   * then, plans of earlier leaders may be in the log and not in the state.
   */
  state(): MetaState | null {
    const replica = leadingMetaReplica(this.deps.host, this.deps.view);
    if (replica === null || !(replica.machine instanceof MetaMachine)) return null;
    if (replica.raft.termAt(replica.appliedIndex) !== replica.raft.term) return null;
    const { state } = replica.machine;
    return state.clusterId === '' ? null : state;
  }

  /** The number of plans that are not over; null while this node does not coordinate. */
  get openPlans(): number | null {
    return this.state()?.plans.filter((plan) => !isPlanOver(plan)).length ?? null;
  }

  /** Proposes a command to the meta group. `planId`: the plan that the command was about. */
  propose(command: Uint8Array, done: (refusal: Refusal | null, planId: number) => void): void {
    const replica = leadingMetaReplica(this.deps.host, this.deps.view);
    if (replica === null) done(NOT_COORDINATOR, 0);
    else proposeToMeta(replica, command, (failure, result) => done(failure, result?.id ?? 0));
  }

  /** Asks the other node that leads a group for the group's members; null when it does not answer. */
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
    const { view, ports, liveness, leaderOf, gateway } = this.deps;
    const { clock, timers, logger } = ports;
    return {
      state: () => this.state(),
      settings: () => settingsOf(this.state() ?? view.state),
      propose: (command, done) => this.propose(command, done),
      order: (node, order, done) => this.order(node, order, done),
      isAlive: (node) => liveness.isAlive(node),
      hears: (witness, node) => view.reachability.hears(witness, node),
      leaderOf,
      wallMs: () => clock.wallMs(),
      monoMs: () => clock.monoMs(),
      after: (delayMs, run) => {
        const runUnlessStopped = (): void => (this.isStopped ? undefined : run());
        if (delayMs < 1) timers.soon(runUnlessStopped);
        else timers.after(Math.round(delayMs), runUnlessStopped);
      },
      askShard: (shard, command, done, waitMs) => gateway.askShard(shard, command, done, waitMs),
      settingsOfShard,
      copyMemory: this.deps.copyMemory,
      wake: () => this.wake(),
      logger,
    };
  }

  /** The highest term of the meta group that this node has heard of. */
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

  /** Has the coordinator look at the state soon. */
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
    movesPerNodeMax: settings.movesPerNodeMax,
    pauseMsMax: settings.movesPauseMsMax,
    isRebalancing: settings.rebalance === 'auto',
    repairAfterMs: settings.repairAfterMs,
    copyBytesPerSecondMax: settings.shardsCopyBytesPerSecondMax,
    retireAfterMs: settings.shardsRetireAfterMs,
  };
}
