/**
 * Metrics for hand-overs, which move keys between shards. They include how long the active hand-over has been stalled.
 * Only the coordinator records them.
 */
import type { Counter, Histogram, MetricsRegistry, MonoMs } from '../../base/index.js';
import { isPlanFinished, openHandOver, type HandOverPhase, type MetaState } from '../../meta/index.js';
import type { HandOverProgress } from './attempt.js';

const PAUSE_SECONDS = [0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];
const PHASES = ['waiting', 'creating', 'copying', 'cleaning'] as const;

interface Watched {
  readonly plan: number;
  phase: HandOverPhase;
  /**
   * The most bytes that any attempt has copied. Copying counts as progress only beyond this mark, so a hand-over whose
   * attempts keep failing shows up as stalled.
   */
  bytesMax: number;
  progressedAtMs: MonoMs;
}

export class HandOverMetrics {
  /** How long the active hand-over had made no progress as of the last poll. A paused plan isn't stalled. */
  stalledMs = 0;
  private watched: Watched | null = null;
  /** The last attempt's copied bytes and pause time that have already been added to the metrics. */
  private counted: { readonly progress: HandOverProgress; bytes: number; pausedMs: number } | null = null;
  private readonly copiedBytes: Counter;
  private readonly pauses: Histogram;

  constructor(private readonly registry: MetricsRegistry) {
    this.copiedBytes = registry.counter(
      'hand_over_copied_bytes_total',
      'Bytes copied between shards by hand-overs',
    );
    this.pauses = registry.histogram(
      'hand_over_pause_seconds',
      'How long commands on the moving keys were paused while a hand-over committed',
      {},
      PAUSE_SECONDS,
    );
    registry.gauge('hand_over_phase', "1 for the running hand-over's current phase, otherwise 0", () =>
      PHASES.map((phase) => ({ labels: { phase }, value: Number(phase === this.watched?.phase) })),
    );
    registry.gaugeValue(
      'hand_over_stalled_seconds',
      'Time since the running hand-over last made progress',
      () => this.stalledMs / 1000,
    );
    for (const outcome of ['done', 'aborted']) this.ended('split', outcome);
  }

  /** Called when this node is no longer the coordinator. */
  forget(): void {
    this.watched = null;
    this.stalledMs = 0;
  }

  poll(state: MetaState, progress: HandOverProgress | null, nowMs: MonoMs): void {
    if (progress !== null) this.count(progress);
    const former = state.plans.find(({ id }) => id === this.watched?.plan);
    if (former !== undefined && isPlanFinished(former)) this.ended(former.kind, former.state).inc();
    const plan = openHandOver(state);
    if (plan === undefined) return this.forget();
    const { phase } = plan.handOver;
    if (this.watched?.plan !== plan.id)
      this.watched = { plan: plan.id, phase, bytesMax: 0, progressedAtMs: nowMs };
    const { watched } = this;
    const bytes = progress?.plan === plan.id ? progress.bytes : 0;
    if (phase !== watched.phase || bytes > watched.bytesMax || plan.state === 'paused')
      watched.progressedAtMs = nowMs;
    watched.phase = phase;
    watched.bytesMax = Math.max(watched.bytesMax, bytes);
    this.stalledMs = Math.floor(nowMs - watched.progressedAtMs);
  }

  private count(progress: HandOverProgress): void {
    if (this.counted?.progress !== progress) this.counted = { progress, bytes: 0, pausedMs: 0 };
    const { counted } = this;
    this.copiedBytes.inc(progress.bytes - counted.bytes);
    if (progress.pausedMs !== counted.pausedMs) this.pauses.observe(progress.pausedMs / 1000);
    counted.bytes = progress.bytes;
    counted.pausedMs = progress.pausedMs;
  }

  private ended(kind: string, outcome: string): Counter {
    return this.registry.counter('hand_overs_total', 'Finished splits, merges, slot moves and placements', {
      kind,
      outcome,
    });
  }
}
