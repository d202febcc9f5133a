/**
 * Requests a plan from the coordinator, confirms dangerous plans, and waits for the plan to finish. A plan is a change
 * to the cluster, such as draining a node. It runs independently of the command. If the wait stops early, the error
 * explains how to find the plan again.
 */
import { Backoff } from '../../foundation/base/index.js';
import { QuorateError } from '../../foundation/base/errors/index.js';
import { Interrupt } from '../../operations/cluster.js';
import { dangerOf, isMoveFinished, isOver, planName, sentShare } from '../../operations/plans.js';
import { mayRetry } from '../../operations/retries.js';
import type { AdminRequest, ManageResponse, PlanInfo } from '../../foundation/ports/index.js';
import { describePlan, outcomeLine, planData, progressLine } from '../output/cluster-text.js';
import type { CommandRun } from './command-run.js';
import { EXIT } from './exit-codes.js';

export interface PlanRequestOptions {
  /** Whether to wait for the plan if neither `--wait` nor `--no-wait` is given. */
  readonly follows: boolean;
  readonly dryRun?: boolean | undefined;
  /** The message to print if nothing needs to be moved. */
  readonly nothingToMove?: string;
}

/** Resolves to the exit code. */
export async function requestPlan(
  run: CommandRun,
  request: AdminRequest,
  options: PlanRequestOptions,
): Promise<number> {
  const danger = dangerOf(request);
  const { follows, dryRun = false, nothingToMove = 'nothing needs to be moved' } = options;
  const ask = (isDry: boolean): Promise<ManageResponse> =>
    run.call('manage', { ...request, dryRun: isDry, forwarded: false });
  if (danger !== undefined && !dryRun) {
    await run.confirm(danger, async () => describeReply(await ask(true), nothingToMove));
  }
  const reply = await ask(dryRun);
  const { plan, problems, losses } = reply;
  if (plan === null || dryRun || !(run.options.wait ?? follows)) {
    const data = { plan: plan === null ? null : planData(plan), problems, losses };
    run.print(data, describeReply(reply, nothingToMove));
    return EXIT.done;
  }
  problems.forEach((problem) => run.printNote(notPossible(problem)));
  return waitForPlan(run, plan, problems);
}

/** Waits for the plan to finish, and prints the outcome. Resolves to the exit code. */
export async function waitForPlan(
  run: CommandRun,
  plan: PlanInfo,
  problems: readonly string[] = [],
): Promise<number> {
  const ended = await followPlan(run, plan);
  run.print({ plan: planData(ended), problems }, [outcomeLine(ended)]);
  return ended.state === 'done' ? EXIT.done : EXIT.failed;
}

function describeReply(
  { plan, problems, losses = [] }: ManageResponse,
  nothingToMove: string,
): readonly string[] {
  const moves = plan === null ? [nothingToMove] : describePlan(plan);
  return [...moves, ...problems.map(notPossible), ...losses];
}

function notPossible(problem: string): string {
  return `not possible: ${problem}`;
}

/** The polling interval starts short, because some plans finish immediately. */
const POLL_BACKOFF = new Backoff(100, 1_000);
/** How long to tolerate a missing coordinator. The cluster normally elects a new one quickly. */
export const SILENCE_MS_MAX = 60_000;

/** Resolves to the finished plan. */
export async function followPlan(run: CommandRun, plan: PlanInfo): Promise<PlanInfo> {
  const { tty } = run.deps;
  const beganMs = tty.monoMs();
  const timeoutMs = run.options.timeout ?? Infinity;
  const progress = new PlanProgress(run);
  let repliedMs = beganMs;
  let polls = 0;
  let latest = plan;
  const interrupt = new Interrupt(tty);
  try {
    while (!isOver(latest)) {
      if (latest.begunMs !== 0) progress.show(latest);
      await Promise.race([tty.sleep(POLL_BACKOFF.delayMs(++polls)), interrupt.fired]);
      if (interrupt.hasFired) throw stoppedWaiting(plan, 'interrupted');
      if (tty.monoMs() - beganMs > timeoutMs)
        throw stoppedWaiting(plan, `not finished within ${timeoutMs / 1000} s`);
      const found = await findPlan(run, plan.id);
      if (found !== null) {
        repliedMs = tty.monoMs();
        latest = found;
      } else if (tty.monoMs() - repliedMs > SILENCE_MS_MAX)
        throw stoppedWaiting(plan, 'the coordinator is not responding');
    }
    return latest;
  } finally {
    interrupt.dispose();
    progress.end();
  }
}

/** Like `followPlan`, for a plan that has just started and is known only by its id and kind. */
export function followPlanWithId(run: CommandRun, id: number, kind: string): Promise<PlanInfo> {
  return followPlan(run, {
    id,
    kind,
    state: 'running',
    node: 0,
    note: '',
    begunMs: 0,
    endedMs: 0,
    moves: [],
  });
}

/** Fetches the plan's current state. Returns null while the coordinator is unavailable. */
async function findPlan(run: CommandRun, id: number): Promise<PlanInfo | null> {
  try {
    const { plans } = await run.describe({ forwarded: false });
    const plan = plans.find((other) => other.id === id);
    if (plan !== undefined) return plan;
  } catch (error) {
    if (QuorateError.is(error) && mayRetry(error)) return null;
    throw error;
  }
  throw new QuorateError(
    'OUTCOME_UNKNOWN',
    `plan ${id} has finished, but its outcome is no longer in the plan history`,
    {
      next: '`quorate status` shows the state of the cluster',
    },
  );
}

function stoppedWaiting(plan: PlanInfo, why: string): QuorateError {
  return new QuorateError('OUTCOME_UNKNOWN', `${why}: ${planName(plan)} continues in the background`, {
    next: `check its progress with \`quorate plan show ${plan.id}\`, or cancel it with \`quorate plan abort ${plan.id}\``,
  });
}

/** Without a terminal, how often to print a line even if no phase has changed. */
const LINE_MS = 10_000;
/** The fraction of the plan that must be done before its pace gives a useful estimate. */
const ESTIMATE_SHARE_MIN = 0.05;
/**
 * A plan normally finishes within a second of its last move. If a node's drain or removal is still running after this
 * long, the CLI reports that no other node can take the remaining replicas.
 */
const ENDING_MS = 3_000;

/**
 * Shows a plan's progress on standard error. On a terminal, one line is redrawn. Otherwise, a new line is printed
 * periodically and whenever a move enters a new phase.
 */
class PlanProgress {
  private phases = '';
  private shownMs = -Infinity;
  private first: { readonly atMs: number; readonly share: number } | null = null;
  /** When the plan's last move finished. Null while some moves are unfinished. */
  private overSinceMs: number | null = null;

  constructor(private readonly run: CommandRun) {}

  show(plan: PlanInfo): void {
    const { tty } = this.run.deps;
    const nowMs = tty.monoMs();
    const progress = progressLine(plan, { columns: tty.columns, leftMs: this.leftMsOf(plan, nowMs) });
    const line = this.isStuck(plan, nowMs)
      ? `${progress}, no node can take the remaining replicas of node ${plan.node} yet`
      : progress;
    if (tty.columns > 0) {
      tty.showProgress(line.slice(0, tty.columns - 1));
      return;
    }
    const { moves, slotMigration } = plan;
    const phases = slotMigration
      ? `${slotMigration.phase} ${slotMigration.attempts}`
      : moves.map(({ phase }) => phase).join();
    if (phases === this.phases && nowMs - this.shownMs < LINE_MS) return;
    this.phases = phases;
    this.shownMs = nowMs;
    this.run.printNote(line);
  }

  end(): void {
    const { tty } = this.run.deps;
    if (tty.columns > 0) tty.showProgress('');
  }

  /** Estimates the remaining time from the progress since the first call. Returns 0 until there is enough progress. */
  private leftMsOf(plan: PlanInfo, nowMs: number): number {
    const share = sentShare(plan);
    this.first ??= { atMs: nowMs, share };
    const gained = share - this.first.share;
    return gained < ESTIMATE_SHARE_MIN ? 0 : ((nowMs - this.first.atMs) * (1 - share)) / gained;
  }

  private isStuck(plan: PlanInfo, nowMs: number): boolean {
    const isOver =
      plan.state === 'running' && plan.node !== 0 && plan.moves.every(({ phase }) => isMoveFinished(phase));
    this.overSinceMs = isOver ? (this.overSinceMs ?? nowMs) : null;
    return this.overSinceMs !== null && nowMs - this.overSinceMs > ENDING_MS;
  }
}
