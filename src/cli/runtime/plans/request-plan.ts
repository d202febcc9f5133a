/**
 * Asks the coordinator for a plan, or to steer one; confirms what is dangerous, and follows the plan to its
 * end.
 */
import type { AdminRequest, ManageResponse, PlanInfo } from '../../../ports/index.js';
import { dangerOf } from '../../../operations/dangers.js';
import { describePlan, planData, planName } from '../../output/plan-text.js';
import type { CommandRun } from '../command-run.js';
import { EXIT } from '../exit-codes.js';
import { followPlan } from './follow-plan.js';

export interface PlanRequestOptions {
  /** Whether the plan is followed to its end, without `--wait` and `--no-wait`. */
  readonly follows: boolean;
  readonly dryRun?: boolean | undefined;
  /** What is printed when nothing has to be moved. */
  readonly nothingToMove?: string;
}

/** Resolves to the exit code. */
export async function requestPlan(
  run: CommandRun,
  request: AdminRequest,
  options: PlanRequestOptions,
): Promise<number> {
  const danger = dangerOf(request);
  const { follows, dryRun = false, nothingToMove = 'nothing has to be moved' } = options;
  const ask = (isDry: boolean): Promise<ManageResponse> =>
    run.call('manage', { ...request, dryRun: isDry, forwarded: false });
  if (danger !== undefined && !dryRun) {
    await run.confirm(danger, async () => describeAnswer(await ask(true), nothingToMove));
  }
  const answer = await ask(dryRun);
  const { plan, problems, losses } = answer;
  if (plan === null || dryRun || !(run.options.wait ?? follows)) {
    const data = { plan: plan === null ? null : planData(plan), problems, losses };
    run.print(data, describeAnswer(answer, nothingToMove));
    return EXIT.done;
  }
  problems.forEach((problem) => run.printNote(notPossible(problem)));
  return followToEnd(run, plan, problems);
}

/** Waits until the plan has ended, and prints how. Resolves to the exit code. */
export async function followToEnd(
  run: CommandRun,
  plan: PlanInfo,
  problems: readonly string[] = [],
): Promise<number> {
  const ended = await followPlan(run, plan);
  run.print({ plan: planData(ended), problems }, [`${planName(ended)}: ${ended.state}`]);
  return ended.state === 'done' ? EXIT.done : EXIT.failed;
}

function describeAnswer(
  { plan, problems, losses = [] }: ManageResponse,
  nothingToMove: string,
): readonly string[] {
  const moves = plan === null ? [nothingToMove] : describePlan(plan);
  return [...moves, ...problems.map(notPossible), ...losses];
}

function notPossible(problem: string): string {
  return `not possible: ${problem}`;
}
