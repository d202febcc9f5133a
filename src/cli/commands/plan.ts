/** `quorate plan` shows and controls the coordinator's plans. `quorate rebalance` requests a new plan. */
import type { Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { isOver, sentShare } from '../../operations/plans.js';
import { count } from '../../operations/text.js';
import type { PlanInfo } from '../../foundation/ports/index.js';
import { describePlan, planData } from '../output/cluster-text.js';
import { alignColumns } from '../output/tables.js';
import { idNumber } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { waitForPlan, requestPlan } from '../runtime/plans.js';

const PLAN_HELP = `
Every operation that moves replicas or keys is a plan: a drain, a removal, a repair, a split or a merge. The cluster runs
a plan in the background, even if no command is waiting for it, and remembers the last 32 finished plans.`;

export function definePlan(plan: Command, { cluster }: CommandSetup): void {
  plan.addHelpText('after', PLAN_HELP);
  cluster.define(
    plan.command('list').description('show running and recently finished plans'),
    async (run) => {
      const { plans } = await run.call('cluster', { forwarded: false });
      run.print({ plans: plans.map(planData) }, plans.length === 0 ? ['no plans'] : describePlans(plans));
    },
    { examples: ["quorate plan list --json | jq '.plans[].state'"], watches: true },
  );
  cluster
    .define(plan.command('show').description('show the progress of a plan'), showPlan, {
      examples: ['quorate plan show 7 --wait  # wait until the plan finishes'],
      waits: 'on request',
      watches: true,
    })
    .argument('<PLAN>', "the plan's id", idNumber);
  const steer = (action: 'pause' | 'resume' | 'abort', summary: string): Command =>
    cluster
      .define(
        plan.command(action).description(summary),
        (run, id: number) => requestPlan(run, { action, plan: id }, { follows: false }),
        { examples: [`quorate plan ${action} 7`], asks: action === 'abort', waits: 'on request' },
      )
      .argument('<PLAN>', "the plan's id", idNumber);
  steer(
    'pause',
    'pause a plan: no new moves start and no keys are copied, but replica moves in progress continue',
  );
  steer('resume', 'continue a paused plan');
  steer('abort', 'cancel a plan; moves that can no longer be rolled back are finished');
}

async function showPlan(run: CommandRun, id: number): Promise<number | void> {
  const { plans } = await run.call('cluster', { forwarded: false });
  const plan = plans.find((other) => other.id === id);
  if (plan === undefined) {
    const known = plans.map((other) => other.id).join(', ') || 'none';
    throw new QuorateError('INVALID_ARGUMENT', `there is no plan ${id}; known plans: ${known}`);
  }
  if (run.options.wait === true) return waitForPlan(run, plan);
  run.print(planData(plan), describePlan(plan));
}

function describePlans(plans: readonly PlanInfo[]): string[] {
  const rows = plans.map((plan) => [
    String(plan.id),
    plan.kind,
    plan.node === 0 ? '-' : String(plan.node),
    plan.state,
    doneText(plan),
    plan.note,
  ]);
  return alignColumns([['plan', 'kind', 'node', 'state', 'done', ''], ...rows]);
}

function doneText(plan: PlanInfo): string {
  const { moves, slotMigration } = plan;
  if (slotMigration === undefined)
    return `${moves.filter(({ phase }) => phase === 'done').length} of ${count(moves.length, 'move')}`;
  return `${Math.floor(100 * sentShare(plan))}%${isOver(plan) ? '' : ` (${slotMigration.phase})`}`;
}

/** `quorate rebalance`: requests a plan that spreads replicas and leaders evenly. */
export function defineRebalance(rebalance: Command, { cluster }: CommandSetup): void {
  cluster
    .define(
      rebalance,
      (run, { dryRun }: { readonly dryRun?: boolean }) =>
        requestPlan(run, { action: 'rebalance' }, { follows: true, dryRun }),
      { examples: ['quorate rebalance --dry-run', 'quorate rebalance'], waits: 'by default' },
    )
    .option('--dry-run', 'only show what would be moved');
}
