/** Keeps this node from leading while its own wall clock is wrong (docs/design/time.md#the-clusters-time). */
import {
  CLOCK_OFFSET_MAX_MS,
  TimeSource,
  type MetricsRegistry,
  type MonoMs,
  type WallMs,
} from '../../foundation/base/index.js';
import type { Clock, Logger } from '../../foundation/ports/index.js';
import type { Raft } from '../raft/index.js';
import { AGREEMENT_LASTS_MS, type ClusterClock } from './cluster-clock.js';

export const WRONG_CLOCK_GRACE_MS = 2000;
const STEP_EVALUATED_AFTER_MS = 1000;
/**
 * How many base election timeouts a node with a wrong clock waits before campaigning. Other nodes campaign within two
 * timeouts, so they go first.
 */
const CAMPAIGN_TIMEOUTS = 3;

export interface ClockWatchDeps {
  readonly clock: Clock;
  readonly clusterClock: ClusterClock;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly electionTicks: number;
}

/**
 * Monitors this node's own wall clock, which is wrong if it differs by more than `CLOCK_OFFSET_MAX_MS` from
 * the time that a majority agrees on. Clock steps (jumps) are detected by comparing the wall clock with the monotonic clock.
 *
 *   wrong                              other nodes campaign first, and this node rejects leadership transfers
 *   wrong for `WRONG_CLOCK_GRACE_MS`   this node transfers leadership to nodes whose clocks are correct
 *   a step                             this node logs and counts the step, and its effect on the shards that it leads
 *
 * A wrong clock must never leave a group without a leader, even if all of the group's live replicas have wrong clocks.
 * A node with a wrong clock therefore still campaigns if no other node has done so for a while.
 *
 * The delay of `WRONG_CLOCK_GRACE_MS` is needed because peers' clocks are read from frames, and a frame that was
 * delayed in a queue looks like a slow clock. A step is evaluated after one second, when new frames have shown whether
 * the peers' clocks stepped too.
 */
export class ClockWatch {
  /** When the clock became wrong, or null while it is correct. */
  private wrongSinceMs: MonoMs | null = null;
  /** Set once the clock has been wrong for too long to be explained by delayed frames. */
  mustNotLead = false;
  /** The wall clock minus the monotonic clock at the last tick. Only steps and drift change it. */
  private wallMinusMonoMs: number | null = null;
  /** The sum of the steps that haven't been evaluated yet. */
  private step = { ms: 0, sinceMs: 0 };

  /** Set while no majority has agreed on the time for `AGREEMENT_LASTS_MS`, or since the start for that long. */
  lacksAgreement = false;
  private startedAtMs: MonoMs | null = null;

  constructor(private readonly deps: ClockWatchDeps) {}

  /** Whether the clock was wrong at the last tick. */
  get isWrong(): boolean {
    return this.wrongSinceMs !== null;
  }

  /** Whether a replica may start an election when its election timeout expires. */
  mayCampaign({ silentTicks }: Raft): boolean {
    return !this.isWrong || silentTicks >= CAMPAIGN_TIMEOUTS * this.deps.electionTicks;
  }

  tick(): void {
    const { clock, clusterClock } = this.deps;
    clusterClock.tick();
    const wallMs = clock.wallMs();
    const monoMs = clock.monoMs();
    this.noteStep(wallMs, monoMs);
    this.noteAgreement(monoMs);
    if (!clusterClock.isOwnClockWrong) {
      if (this.mustNotLead && Math.abs(clusterClock.aheadOfOwnMs) <= CLOCK_OFFSET_MAX_MS)
        this.deps.logger.warn("this node's clock agrees with the other nodes again");
      this.wrongSinceMs = null;
      this.mustNotLead = false;
      return;
    }
    this.wrongSinceMs ??= monoMs;
    if (this.mustNotLead || monoMs - this.wrongSinceMs < WRONG_CLOCK_GRACE_MS) return;
    this.mustNotLead = true;
    const aheadMs = -clusterClock.aheadOfOwnMs;
    this.deps.logger.error(
      "this node's clock differs from most other nodes; transferring leadership away where possible",
      { aheadMs },
    );
  }

  private noteAgreement(monoMs: MonoMs): void {
    const { clusterClock, logger } = this.deps;
    const isStarting = monoMs - (this.startedAtMs ??= monoMs) < AGREEMENT_LASTS_MS;
    const lacksAgreement = !isStarting && clusterClock.source !== TimeSource.majority;
    if (lacksAgreement === this.lacksAgreement) return;
    this.lacksAgreement = lacksAgreement;
    if (lacksAgreement)
      logger.warn("no majority of the machines' clocks agrees; the shards' time advances by elapsed time");
    else logger.info("a majority of the machines' clocks agrees again");
  }

  private noteStep(wallMs: WallMs, monoMs: MonoMs): void {
    const { step } = this;
    const wallMinusMonoMs = wallMs - (this.deps.clock.skippedMs ?? 0) - monoMs;
    const movedMs = this.wallMinusMonoMs === null ? 0 : wallMinusMonoMs - this.wallMinusMonoMs;
    this.wallMinusMonoMs = wallMinusMonoMs;
    if (Math.abs(movedMs) > CLOCK_OFFSET_MAX_MS) {
      step.ms += movedMs;
      step.sinceMs = monoMs;
    }
    if (step.ms !== 0 && monoMs - step.sinceMs >= STEP_EVALUATED_AFTER_MS) {
      this.reportStep(Math.round(step.ms));
      step.ms = 0;
    }
  }

  private reportStep(stepMs: number): void {
    const { logger, metrics, clusterClock } = this.deps;
    const [direction, outcome, effect] = classifyStep(stepMs, clusterClock.aheadOfOwnMs);
    logger.warn(`the wall clock stepped ${direction}: ${effect}`, { stepMs });
    const help =
      'Wall clock jumps of more than 500 ms, and whether the shards led by this node followed the jump';
    metrics.counter('clock_steps_total', help, { direction, followed: outcome }).inc();
  }
}

function classifyStep(
  stepMs: number,
  clusterAheadMs: number,
): [direction: 'forward' | 'back', followed: 'yes' | 'no', effect: string] {
  if (stepMs < 0) return ['back', 'no', "the shards' clocks keep advancing"];
  if (Math.abs(clusterAheadMs) <= CLOCK_OFFSET_MAX_MS)
    return [
      'forward',
      'yes',
      "the shards' clocks jump with it, because most machines agree with the new time",
    ];
  return [
    'forward',
    'no',
    "the shards' clocks ignore the jump, because no majority of the machines confirms it",
  ];
}
