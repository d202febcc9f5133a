/**
 * The coordinator (docs/design/cluster.md#the-coordinator). It runs on the meta group's leader, plans which nodes hold
 * which replicas, and executes the plans. Every node has an instance and calls `poll` a few times a second, but only
 * the meta leader's instance does anything or keeps any state.
 */
import { gather, type MetricsRegistry, type MonoMs } from '../../foundation/base/index.js';
import {
  encodeBeginPlan,
  encodePrefer,
  encodeSetting,
  SMALL_START_ENTRY,
  isPlanFinished,
  type MetaState,
  type NewPlan,
} from '../meta/index.js';
import { DeadNodes, flappingNodes, NodeForgetter } from './planning/absent-nodes.js';
import {
  hasOutgrownStart,
  neededLeaders,
  neededPlans,
  PAUSE_MS_MAX,
  type PlanningFacts,
} from './planning/planner.js';
import { Janitor } from './planning/janitor.js';
import { createMigrationMetrics, type MigrationMetrics } from './moves/migration-metrics.js';
import { openMoves, type NodeFacts } from './planning/placement-view.js';
import { SlotMigrationDriver } from './slot-migrations/slot-migration-driver.js';
import { SlotMigrationMetrics } from './slot-migrations/slot-migration-metrics.js';
import { WithheldLimits } from './slot-migrations/withheld-limits.js';
import { PlanDriver } from './moves/plan-driver.js';
import type { CoordinatorPorts, Rejection } from './ports.js';

/** Time between sweeps, which look for plans that are needed. The interval grows if sweeps are slow. */
const SWEEP_MS = 1000;
/** The fraction of time that sweeps may use. */
const SWEEP_RATIO = 1 / 20;
/** Nodes are rebalanced only after no node has joined, left or failed for this long. */
const STABLE_MEMBERSHIP_MS = 10_000;
/** A new coordinator plans nothing until it has had time to make contact with all nodes. */
const SETTLE_MS = 3_000;

export class Coordinator {
  readonly driver: PlanDriver;
  readonly slotMigrations: SlotMigrationDriver;
  readonly slotMigrationMetrics: SlotMigrationMetrics;
  private readonly withheldLimits: WithheldLimits;
  private readonly janitor: Janitor;
  private readonly metrics: MigrationMetrics;
  /** When this node became the coordinator, or null if it isn't. */
  private sinceMs: MonoMs | null = null;
  private sweepAtMs: MonoMs = 0;
  /** A fingerprint of the last sweep's inputs. If it hasn't changed, there is nothing new to plan. */
  private lastSweep = '';
  private nodeStates = '';
  private unchangedSinceMs: MonoMs = 0;
  private readonly deadNodes: DeadNodes;
  private readonly forgetting: NodeForgetter;
  private isPlanning = false;

  constructor(
    private readonly ports: CoordinatorPorts,
    registry: MetricsRegistry,
  ) {
    const plans = (): MetaState['plans'] =>
      this.ports.state()?.plans.filter((plan) => !isPlanFinished(plan)) ?? [];
    this.metrics = createMigrationMetrics(
      registry,
      plans,
      (plan, move) => this.driver.progressOf(plan.id, move)?.entriesBehind ?? 0,
    );
    this.driver = new PlanDriver(ports, this.metrics);
    this.slotMigrations = new SlotMigrationDriver(ports);
    this.slotMigrationMetrics = new SlotMigrationMetrics(registry);
    this.withheldLimits = new WithheldLimits(ports);
    this.janitor = new Janitor(ports, this.metrics);
    this.deadNodes = new DeadNodes(ports);
    this.forgetting = new NodeForgetter(ports, this.deadNodes);
  }

  /** Counts a leadership transfer that paused writes, whether or not it succeeded. */
  countPause(pausedMs: number): void {
    this.metrics.countPause(pausedMs);
  }

  /** The nodes' health, for placement. */
  factsAt(nowMs: MonoMs): NodeFacts {
    return {
      isAlive: (node) => this.ports.isAlive(node),
      isGivenUp: (node) => this.deadNodes.isGivenUp(node, nowMs),
      isAvoided: (node) => this.driver.snapshotRejections.isAvoided(node, nowMs),
    };
  }

  planningFactsAt(nowMs: MonoMs): PlanningFacts {
    return {
      ...this.factsAt(nowMs),
      isRebalancing: this.ports.settings().isRebalancing,
      areNodesStable: nowMs - this.unchangedSinceMs >= STABLE_MEMBERSHIP_MS,
      nowMs: this.ports.wallMs(),
    };
  }

  poll(nowMs: MonoMs, readClock: () => MonoMs): void {
    const state = this.ports.state();
    if (state === null) {
      if (this.sinceMs !== null) this.stopCoordinating();
      return;
    }
    if (this.sinceMs === null) {
      this.sinceMs = nowMs;
      this.unchangedSinceMs = nowMs;
    }
    this.deadNodes.poll(state, nowMs);
    this.noteNodeChanges(state, nowMs);
    this.driver.poll(state, nowMs);
    this.slotMigrationMetrics.poll(state, this.slotMigrations.progress, nowMs);
    this.slotMigrations.poll(state, nowMs);
    this.withheldLimits.poll(state, nowMs);
    this.janitor.poll(state, nowMs);
    this.forgetting.poll(state, nowMs);
    if (nowMs < this.sweepAtMs || nowMs - this.sinceMs < SETTLE_MS) return;
    this.sweep(state, nowMs);
    this.sweepAtMs = nowMs + Math.max(SWEEP_MS, (readClock() - nowMs) / SWEEP_RATIO);
  }

  /** Proposes a plan to the meta group. */
  begin(plan: NewPlan, done: (rejection: Rejection | null, planId: number) => void): void {
    this.ports.propose(encodeBeginPlan(plan), (rejection, planId) => {
      if (rejection === null && plan.kind === 'rebalance' && plan.id === 0) this.metrics.rebalances.inc();
      done(rejection, planId);
    });
  }

  private stopCoordinating(): void {
    this.sinceMs = null;
    this.lastSweep = '';
    this.deadNodes.forget();
    this.driver.forget();
    this.slotMigrations.forget();
    this.slotMigrationMetrics.forget();
    this.withheldLimits.forget();
    this.janitor.forget();
  }

  /** Records when a node last joined, left or changed state. */
  private noteNodeChanges(state: MetaState, nowMs: MonoMs): void {
    let presence = '';
    for (const { id, state: nodeState } of state.nodes)
      presence += `${id}${nodeState}${this.ports.isAlive(id) ? '+' : '-'}`;
    if (presence === this.nodeStates) return;
    this.nodeStates = presence;
    this.unchangedSinceMs = nowMs;
  }

  private sweep(state: MetaState, nowMs: MonoMs): void {
    const facts = this.planningFactsAt(nowMs);
    const open = state.plans.filter((plan) => !isPlanFinished(plan)).length;
    const seen = [
      state.mapVersion,
      open,
      // Count the moves too, because an aborted move frees its shard for another plan while its own plan is still open.
      openMoves(state).size,
      state.nextPlanId,
      this.nodeStates,
      facts.areNodesStable,
      this.deadNodes.describe(nowMs),
      this.driver.snapshotRejections.describe(nowMs),
      flappingNodes(state.plans, this.ports.wallMs()),
    ].join('/');
    // After a plan is aborted, the next one is delayed. No event marks the end of that delay, so every sweep has to
    // check.
    const sinceMs = this.ports.wallMs() - PAUSE_MS_MAX;
    const isPausing = state.plans.some((plan) => plan.state === 'aborted' && plan.endedMs > sinceMs);
    if ((seen === this.lastSweep && !isPausing) || this.isPlanning) return;
    this.lastSweep = seen;
    this.janitor.sweep(state, nowMs);
    this.preferLeaders(state, facts);
    if (hasOutgrownStart(state, facts)) return this.endSmallStart();
    const wanted = neededPlans(state, facts);
    const propose = (plan: NewPlan, done: () => void): void =>
      this.begin(plan, (rejection, planId) => {
        if (rejection !== null) {
          this.lastSweep = '';
          this.ports.logger.warn('plan rejected', { kind: plan.kind, reason: rejection.message });
        } else if (plan.id === 0) {
          const { kind, note, moves } = plan;
          this.ports.logger.info('plan started', { plan: planId, kind, note, moves: moves.length });
        }
        done();
      });
    this.isPlanning = true;
    gather(wanted, propose, () => (this.isPlanning = false));
  }

  /** The next sweep adds the replicas, or tries again. */
  private endSmallStart(): void {
    this.isPlanning = true;
    this.ports.propose(encodeSetting(SMALL_START_ENTRY, ''), () => {
      this.isPlanning = false;
      this.lastSweep = '';
    });
  }

  /**
   * Sets the preferred leaders so that they are spread evenly over the staying nodes in the leader zones. The current leaders
   * then transfer leadership on their own (leaders.ts).
   */
  private preferLeaders(state: MetaState, facts: NodeFacts): void {
    const changes = neededLeaders(state, facts);
    if (changes.length > 0) this.ports.propose(encodePrefer(changes), () => undefined);
  }
}
