/**
 * Runs the balancing policy on the coordinator. It queries all nodes for the usage of the shards that they lead,
 * proposes the policy's decision to the meta group, and records it as an event. A new coordinator starts with no
 * history, so it measures before it acts.
 */
import type { MetricsRegistry, MonoMs, NodeId } from '../../../foundation/base/index.js';
import {
  encodeBeginSlotMigration,
  encodeBeginPlan,
  encodePrefer,
  encodeSetting,
  LEADERS_BY_LOAD_ENTRY,
  type MetaState,
  type MetaShard,
} from '../../meta/index.js';
import type { EventRecorder } from '../../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../../foundation/settings/index.js';
import { areLeadersByLoad, type PlanningFacts } from '../planning/planner.js';
import type { CoordinatorPorts, KeyPlacer } from '../ports.js';
import { BalancePolicy, type BalanceDecision, type WhyCopyDoesNotFit } from './policy.js';
import { STEPS_PER_WINDOW, type LeaderReport } from './shard-history.js';

export interface BalancerDeps extends Pick<CoordinatorPorts, 'state' | 'propose' | 'isAlive' | 'logger'> {
  readonly facts: (nowMs: MonoMs) => PlanningFacts;
  /** `done` gets null if the node doesn't respond. */
  readonly askUsage: (node: NodeId, done: (report: LeaderReport | null) => void) => void;
  readonly whyCopyDoesNotFit: WhyCopyDoesNotFit;
  readonly mayBecomeFull: (shard: MetaShard) => boolean;
  readonly placer: KeyPlacer;
  readonly events: EventRecorder;
  readonly metrics: MetricsRegistry;
}

const DECISIONS_HELP = 'Changes that this node made as the coordinator to balance load or size';
const ACTIONS = ['leader', 'replica', 'split', 'merge'] as const;

export class Balancer {
  /** Null while this node isn't balancing. */
  private policy: BalancePolicy | null = null;
  private askedAtMs: MonoMs = 0;
  /** The responses so far in the current round of usage queries. Null between rounds. */
  private round: { readonly reports: LeaderReport[]; left: number } | null = null;
  private isProposing = false;
  private readonly decisions;

  constructor(private readonly deps: BalancerDeps) {
    this.decisions = new Map(
      ACTIONS.map((action) => [
        action,
        deps.metrics.counter('balance_decisions_total', DECISIONS_HELP, { action }),
      ]),
    );
  }

  poll(nowMs: MonoMs): void {
    const state = this.deps.state();
    if (state === null) return this.forget();
    if (this.isProposing) return;
    const { balancesLoad, splitsAutomatically, loadWindowMs } = clusterSettingsOf(state);
    const hasChoices = balancesLoad && state.nodes.length > 1 && state.shards.length > 1;
    if (!hasChoices && !splitsAutomatically) return this.forget();
    if (this.policy === null) {
      this.policy = new BalancePolicy(
        this.deps.whyCopyDoesNotFit,
        this.deps.mayBecomeFull,
        (link) => this.deps.placer.whyNot(link) === null,
      );
      this.askedAtMs = nowMs;
    }
    if (this.round?.left === 0) {
      const decision = this.policy.decide(state, this.round.reports, this.deps.facts(nowMs), nowMs);
      this.round = null;
      if (decision !== null) this.execute(state, decision);
    } else if (this.round === null && nowMs - this.askedAtMs >= loadWindowMs / STEPS_PER_WINDOW) {
      this.askedAtMs = nowMs;
      this.askAll(state);
    }
  }

  private forget(): void {
    this.policy = this.round = null;
  }

  private askAll({ nodes }: MetaState): void {
    const asked = nodes.filter(({ id, state }) => state !== 'removed' && this.deps.isAlive(id));
    const round = (this.round = { reports: [] as LeaderReport[], left: asked.length });
    for (const { id } of asked) {
      this.deps.askUsage(id, (report) => {
        if (report !== null) round.reports.push(report);
        round.left--;
      });
    }
  }

  private execute(state: MetaState, decision: BalanceDecision): void {
    const { propose, events, logger } = this.deps;
    if (decision.kind === 'place') for (const link of decision.links) this.deps.placer.place(link);
    const commands = commandsOf(state, decision);
    const proposeNext = (): void => {
      const command = commands.shift();
      this.isProposing = command !== undefined;
      if (command !== undefined) {
        return propose(command, (rejection) => {
          this.isProposing = false;
          if (rejection === null) proposeNext();
          else
            logger.warn('balancing decision rejected', {
              decision: decision.text,
              reason: rejection.message,
            });
        });
      }
      const action = actionOf(decision);
      if (action !== null) this.decisions.get(action)?.inc();
      events.record('balance', decision.text, { node: 0, shard: decision.shard });
    };
    proposeNext();
  }
}

/** The meta group commands for a decision, in order. */
function commandsOf(state: MetaState, decision: BalanceDecision): Uint8Array[] {
  // First record that leaders are chosen by load. Otherwise, the planner would spread them by count again and undo the
  // change.
  const claim = areLeadersByLoad(state) ? [] : [encodeSetting(LEADERS_BY_LOAD_ENTRY, 'on')];
  switch (decision.kind) {
    case 'leaders':
      return [...claim, encodePrefer(decision.moves.map(({ group, to }) => ({ group, node: to })))];
    case 'replicas':
      return [...claim, encodeBeginPlan(decision.plan)];
    case 'slotMigration':
      return [encodeBeginSlotMigration(decision.slotMigration)];
    case 'release':
      return [encodeSetting(LEADERS_BY_LOAD_ENTRY, '')];
    case 'place':
    case 'blocked':
      return [];
  }
}

function actionOf(decision: BalanceDecision): (typeof ACTIONS)[number] | null {
  if (decision.kind === 'slotMigration') return decision.slotMigration.kind === 'merge' ? 'merge' : 'split';
  return decision.kind === 'leaders' ? 'leader' : decision.kind === 'replicas' ? 'replica' : null;
}
