/**
 * Metrics for slot migrations, which move keys between shards. They include how long the active slot migration has been
 * stalled. Only the coordinator records them.
 */
import type { Counter, Histogram, MetricsRegistry, MonoMs } from '../../../foundation/base/index.js';
import {
  isPlanFinished,
  openSlotMigration,
  type SlotMigrationPhase,
  type MetaState,
} from '../../meta/index.js';
import type { SlotMigrationProgress } from './attempt.js';

const PAUSE_SECONDS = [0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];
const PHASES = ['waiting', 'creating', 'copying', 'cleaning'] as const;

interface Watched {
  readonly plan: number;
  phase: SlotMigrationPhase;
  /**
   * The most bytes that any attempt at the current slice has copied. Copying counts as progress only beyond this mark, so
   * a slot migration whose attempts keep failing shows up as stalled.
   */
  bytesMax: number;
  progressedAtMs: MonoMs;
}

export class SlotMigrationMetrics {
  /** How long the active slot migration had made no progress as of the last poll. A paused plan isn't stalled. */
  stalledMs = 0;
  private watched: Watched | null = null;
  /** The last attempt's copied bytes and pause time that have already been added to the metrics. */
  private counted: { readonly progress: SlotMigrationProgress; bytes: number; pausedMs: number } | null =
    null;
  private readonly copiedBytes: Counter;
  private readonly pauses: Histogram;

  constructor(private readonly registry: MetricsRegistry) {
    this.copiedBytes = registry.counter(
      'slot_migration_copied_bytes_total',
      'Bytes copied between shards by slot migrations',
    );
    this.pauses = registry.histogram(
      'slot_migration_pause_seconds',
      'How long commands on the moving keys were paused while a slot migration committed',
      {},
      PAUSE_SECONDS,
    );
    registry.gauge(
      'slot_migration_phase',
      "1 for the running slot migration's current phase, otherwise 0",
      () => PHASES.map((phase) => ({ labels: { phase }, value: Number(phase === this.watched?.phase) })),
    );
    registry.gaugeValue(
      'slot_migration_stalled_seconds',
      'Time since the running slot migration last made progress',
      () => this.stalledMs / 1000,
    );
    for (const outcome of ['done', 'aborted']) this.ended('split', outcome);
  }

  /** Called when this node is no longer the coordinator. */
  forget(): void {
    this.watched = null;
    this.stalledMs = 0;
  }

  poll(state: MetaState, progress: SlotMigrationProgress | null, nowMs: MonoMs): void {
    if (progress !== null) this.count(progress);
    const former = state.plans.find(({ id }) => id === this.watched?.plan);
    if (former !== undefined && isPlanFinished(former)) this.ended(former.kind, former.state).inc();
    const plan = openSlotMigration(state);
    if (plan === undefined) return this.forget();
    const { phase } = plan.slotMigration;
    if (this.watched?.plan !== plan.id)
      this.watched = { plan: plan.id, phase, bytesMax: 0, progressedAtMs: nowMs };
    const { watched } = this;
    const bytes = progress?.plan === plan.id ? progress.bytes : 0;
    if (phase !== watched.phase || bytes > watched.bytesMax || plan.state === 'paused')
      watched.progressedAtMs = nowMs;
    watched.bytesMax = phase === 'copying' && watched.phase !== phase ? 0 : Math.max(watched.bytesMax, bytes);
    watched.phase = phase;
    this.stalledMs = Math.floor(nowMs - watched.progressedAtMs);
  }

  private count(progress: SlotMigrationProgress): void {
    if (this.counted?.progress !== progress) this.counted = { progress, bytes: 0, pausedMs: 0 };
    const { counted } = this;
    this.copiedBytes.inc(progress.bytes - counted.bytes);
    if (progress.pausedMs !== counted.pausedMs) this.pauses.observe(progress.pausedMs / 1000);
    counted.bytes = progress.bytes;
    counted.pausedMs = progress.pausedMs;
  }

  private ended(kind: string, outcome: string): Counter {
    return this.registry.counter(
      'slot_migrations_total',
      'Finished splits, merges, slot moves and placements',
      {
        kind,
        outcome,
      },
    );
  }
}
