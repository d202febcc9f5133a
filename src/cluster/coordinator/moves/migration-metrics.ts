/** Metrics for moves and rebalances. Only the coordinator records them. */
import {
  JANITOR_HELP,
  type Counter,
  type Histogram,
  type MetricsRegistry,
} from '../../../foundation/base/index.js';
import type { Plan } from '../../meta/index.js';

export interface MigrationMetrics {
  readonly begun: Counter;
  readonly succeeded: Counter;
  readonly failed: (reason: 'aborted' | 'target_lost') => Counter;
  readonly duration: Histogram;
  /** Counts a leadership transfer, and how long it paused writes. */
  readonly countPause: (pausedMs: number) => void;
  readonly rebalances: Counter;
  readonly rebalancesDone: (isWhole: boolean) => Counter;
  readonly rebalanceDuration: Histogram;
  readonly janitorRemoved: Counter;
}

const MOVE_SECONDS = [0.1, 0.5, 1, 5, 10, 60, 300, 1800, 7200];
const PAUSE_SECONDS = [0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1];

export function createMigrationMetrics(
  registry: MetricsRegistry,
  plans: () => readonly Plan[],
  lagOf: (plan: Plan, move: number) => number,
): MigrationMetrics {
  const isActive = ({ phase }: Plan['moves'][number]): boolean =>
    phase !== 'planned' && phase !== 'done' && phase !== 'aborted';
  registry.gaugeValue('migration_active', 'Replica moves in progress', () =>
    plans().reduce((sum, plan) => sum + plan.moves.filter(isActive).length, 0),
  );
  registry.gauge(
    'migration_lag_entries',
    "Log entries by which a plan's learners lag behind their leaders",
    () =>
      plans()
        .filter((plan) => plan.moves.some(isActive))
        .map((plan) => {
          const lags = plan.moves.map((move, index) => (isActive(move) ? lagOf(plan, index) : 0));
          return { labels: { plan: String(plan.id) }, value: Math.max(...lags) };
        }),
  );
  const blocked = registry.counter(
    'write_blocked_during_migration_total',
    "Leadership transfers for replica moves that paused a shard's writes, including canceled transfers",
  );
  const blockedSeconds = registry.histogram(
    'write_blocked_during_migration_seconds',
    'How long writes paused during a leadership transfer for a replica move',
    {},
    PAUSE_SECONDS,
  );
  return {
    begun: registry.counter('migration_total', 'Replica moves started'),
    succeeded: registry.counter('migration_success_total', 'Replica moves completed'),
    failed: (reason) =>
      registry.counter('migration_failures_total', 'Replica moves that were rolled back', { reason }),
    duration: registry.histogram('migration_duration_seconds', 'Duration of replica moves', {}, MOVE_SECONDS),
    countPause: (pausedMs) => {
      blocked.inc();
      blockedSeconds.observe(pausedMs / 1000);
    },
    rebalances: registry.counter('rebalance_total', 'Rebalance plans started'),
    rebalancesDone: (isWhole) =>
      isWhole
        ? registry.counter('rebalance_success_total', 'Rebalance plans completed')
        : registry.counter('rebalance_failures_total', 'Rebalance plans aborted'),
    rebalanceDuration: registry.histogram(
      'rebalance_duration_seconds',
      'Duration of rebalance plans',
      {},
      MOVE_SECONDS,
    ),
    janitorRemoved: registry.counter('janitor_removed_total', JANITOR_HELP, { kind: 'learner' }),
  };
}
