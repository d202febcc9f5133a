/**
 * Watches this node's own wall clock. It is wrong when it is more than `CLOCK_OFFSET_MAX_MS` away from the
 * median of the peers' clocks (clock-offsets.ts). Steps are found by comparing it with the monotonic clock.
 *
 *   wrong                     other nodes campaign first, and this one accepts no leadership
 *   wrong for `PATIENCE_MS`   this node transfers its leaderships to nodes whose clocks are right
 *   a step                    is logged and counted, with its effect on the time of the shards led here
 *
 * A wrong clock never leaves a group without a leader: all replicas of a group may have wrong clocks, or the
 * others may be down. So a node with a wrong clock campaigns too, when no other node has done so for a while.
 *
 * The patience is needed because peers' clocks are read from frames: a frame that waited in a queue looks
 * like a clock that is behind. A step is judged after one second. By then new frames show whether the peers'
 * clocks stepped too.
 */
import type { MetricsRegistry, MonoMs, WallMs } from '../base/index.js';
import type { Clock, Logger } from '../ports/index.js';
import type { Raft } from '../raft/index.js';
import { CLOCK_OFFSET_MAX_MS, type ClockOffsets } from './clock-offsets.js';

export const PATIENCE_MS = 2000;
const STEP_JUDGED_AFTER_MS = 1000;
/**
 * How many election time-outs (without their random part) a wrong clock waits before it campaigns. Other
 * nodes do so within two.
 */
const CAMPAIGN_TIMEOUTS = 3;

export interface ClockWatchDeps {
  readonly clock: Clock;
  readonly offsets: ClockOffsets;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly electionTicks: number;
}

export class ClockWatch {
  /** Since when the clock has been wrong; null while it is right. */
  private wrongSinceMs: MonoMs | null = null;
  /** The clock has been wrong for so long that late frames can't be the reason. */
  mustNotLead = false;
  /** The wall clock minus the monotonic clock at the last tick. Only steps and drift change it. */
  private wallMinusMonoMs: number | null = null;
  /** The sum of the steps that were not judged yet. */
  private step = { ms: 0, sinceMs: 0 };

  constructor(private readonly deps: ClockWatchDeps) {}

  /** Whether the clock was wrong at the last tick. */
  get isWrong(): boolean {
    return this.wrongSinceMs !== null;
  }

  /** Whether a replica may start an election when its time-out is over. */
  mayCampaign({ silentTicks }: Raft): boolean {
    return !this.isWrong || silentTicks >= CAMPAIGN_TIMEOUTS * this.deps.electionTicks;
  }

  tick(): void {
    const { clock, offsets } = this.deps;
    const wallMs = clock.wallMs();
    const monoMs = clock.monoMs();
    this.noteStep(wallMs, monoMs);
    if (!offsets.isWrong(wallMs, monoMs)) {
      if (this.mustNotLead) this.deps.logger.warn('the clock agrees with the others again');
      this.wrongSinceMs = null;
      this.mustNotLead = false;
      return;
    }
    this.wrongSinceMs ??= monoMs;
    if (this.mustNotLead || monoMs - this.wrongSinceMs < PATIENCE_MS) return;
    this.mustNotLead = true;
    const aheadMs = Math.round(-(offsets.medianMs(wallMs, monoMs) ?? 0));
    this.deps.logger.error(
      "this node's clock differs from most others: it gives up every leadership that another node can take",
      { aheadMs },
    );
  }

  private noteStep(wallMs: WallMs, monoMs: MonoMs): void {
    const { step } = this;
    const wallMinusMonoMs = wallMs - (this.deps.clock.skippedMs ?? 0) - monoMs;
    const movedMs = this.wallMinusMonoMs === null ? 0 : wallMinusMonoMs - this.wallMinusMonoMs;
    this.wallMinusMonoMs = wallMinusMonoMs;
    if (Math.abs(movedMs) > CLOCK_OFFSET_MAX_MS) {
      step.ms += movedMs;
      step.sinceMs = monoMs;
      this.deps.offsets.onJump(monoMs);
    }
    if (step.ms !== 0 && monoMs - step.sinceMs >= STEP_JUDGED_AFTER_MS) {
      this.reportStep(Math.round(step.ms), wallMs, monoMs);
      step.ms = 0;
    }
  }

  private reportStep(stepMs: number, wallMs: WallMs, monoMs: MonoMs): void {
    const { logger, metrics, offsets } = this.deps;
    const [direction, outcome, words] = judgeStep(stepMs, offsets.timeMedianMs(wallMs, monoMs));
    logger.warn(`the wall clock stepped ${direction}: ${words}`, { stepMs });
    const help = 'Steps of this wall clock past 500 ms, and whether the time of shards led here followed';
    metrics.counter('clock_steps_total', help, { direction, followed: outcome }).inc();
  }
}

function judgeStep(
  stepMs: number,
  medianMs: number | null,
): [direction: 'forward' | 'back', followed: 'yes' | 'no', words: string] {
  if (stepMs < 0) return ['back', 'no', 'the time of shards goes on from where it was, more slowly'];
  if (medianMs === null) return ['forward', 'yes', 'followed, as fewer than three clocks are known'];
  if (Math.abs(medianMs) <= CLOCK_OFFSET_MAX_MS) return ['forward', 'yes', 'followed, as most clocks agree'];
  return ['forward', 'no', 'not followed, as most clocks disagree'];
}
