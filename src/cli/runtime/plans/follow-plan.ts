/**
 * Waits until the coordinator has carried out a plan. The plan does not depend on that: when the waiting ends
 * early, by Ctrl-C, by `--timeout` or because no node answers, the error says how to look at the plan again.
 */
import { QuorateError, type ErrorReason } from '../../../base/errors/index.js';
import type { PlanInfo } from '../../../ports/index.js';
import { isOver, planName } from '../../output/plan-text.js';
import type { CommandRun } from '../command-run.js';
import { Interrupt } from '../../../operations/interrupt.js';
import { PlanProgress } from './plan-progress.js';

/** Between two polls: short at first, since some plans are done at once. */
const FIRST_POLL_MS = 100;
const POLL_MS_MAX = 1_000;
/** A cluster without a coordinator soon elects another one. */
const SILENCE_MS_MAX = 60_000;

const TRANSIENT: ReadonlySet<ErrorReason> = new Set([
  'UNAVAILABLE',
  'DEADLINE_EXCEEDED',
  'OUTCOME_UNKNOWN',
  'SHARD_LEADER_UNKNOWN',
  'NODE_REMOVED',
]);

/** Returns the plan as it ended. */
export async function followPlan(run: CommandRun, plan: PlanInfo): Promise<PlanInfo> {
  const { tty } = run.deps;
  const beganMs = tty.monoMs();
  const timeoutMs = run.options.timeout ?? Infinity;
  const progress = new PlanProgress(run);
  let answeredMs = beganMs;
  let pollMs = FIRST_POLL_MS;
  let latest = plan;
  const interrupt = new Interrupt(tty);
  try {
    while (!isOver(latest)) {
      progress.show(latest);
      await Promise.race([tty.sleep(pollMs), interrupt.came]);
      if (interrupt.hasCome) throw stoppedWaiting(plan, 'interrupted');
      if (tty.monoMs() - beganMs > timeoutMs)
        throw stoppedWaiting(plan, `not done within ${timeoutMs / 1000} s`);
      pollMs = Math.min(POLL_MS_MAX, pollMs * 2);
      const found = await findPlan(run, plan.id);
      if (found !== null) {
        answeredMs = tty.monoMs();
        latest = found;
      } else if (tty.monoMs() - answeredMs > SILENCE_MS_MAX)
        throw stoppedWaiting(plan, 'no coordinator answers');
    }
    return latest;
  } finally {
    interrupt.forget();
    progress.end();
  }
}

/** Null while no coordinator answers. */
async function findPlan(run: CommandRun, id: number): Promise<PlanInfo | null> {
  try {
    const { nodes, plans } = await run.call('cluster', { forwarded: false });
    // The node that was asked may be the one that the plan removes.
    run.addAddresses(nodes.filter(({ isAlive }) => isAlive).map(({ addresses }) => addresses.grpc));
    const plan = plans.find((other) => other.id === id);
    if (plan !== undefined) return plan;
  } catch (error) {
    if (QuorateError.is(error) && TRANSIENT.has(error.code)) return null;
    throw error;
  }
  throw new QuorateError('OUTCOME_UNKNOWN', `plan ${id} ended, and so many after it that it was forgotten`, {
    next: '`quorate status` shows the state of the cluster',
  });
}

function stoppedWaiting(plan: PlanInfo, why: string): QuorateError {
  return new QuorateError('OUTCOME_UNKNOWN', `${why}: the cluster goes on with ${planName(plan)} by itself`, {
    next: `\`quorate plan show ${plan.id}\` shows how far it is, \`quorate plan abort ${plan.id}\` ends it`,
  });
}
