/**
 * Metrics of the RESP front end: the metrics that every front end has, and metrics of its connections. A command counts
 * when it is answered.
 */
import type { Counter, MetricsRegistry } from '../../base/index.js';
import { FrontEndMetrics, type OperationTotals } from '../front-end-metrics.js';
import type { Outcome } from '../../kv/index.js';
import { type ResultEncoder } from '../../kv/index.js';
import type { CommandSpec } from './command-context.js';

const PROTOCOL = 'resp';

export class RespMetrics extends FrontEndMetrics {
  readonly crossShardTransactions: Counter;

  constructor(
    registry: MetricsRegistry,
    private readonly rows: readonly CommandSpec[],
    connections: () => number,
  ) {
    // 0 stands for commands that are not in the table.
    super(registry, PROTOCOL, (row) => rows[row - 1]?.name ?? 'unknown');
    this.crossShardTransactions = registry.counter(
      'cross_shard_transactions_total',
      'MULTI transactions that spanned several shards on a listener with transactions=fast, and so were not atomic',
    );
    registry.gaugeRow('connections', 'Open client connections', { protocol: PROTOCOL }, connections);
    registry.gaugeValue('cache_hit_ratio', 'Share of the keys read that were there, since the start', () => {
      const looked = this.hits.value + this.misses.value;
      return looked === 0 ? 0 : this.hits.value / looked;
    });
  }

  /** A command was answered. `row` is -1 when it is not in the table; `encoder` describes its result. */
  answered(row: number, outcome: Outcome, keys: number, durationMs: number, encoder: ResultEncoder): void {
    const use = this.rows[row]?.cache ?? 'none';
    this.count(row + 1, outcome, use, keys, encoder.values, encoder.nulls, encoder.reason, durationMs);
  }

  /** What was counted for the command of a row of the table; null when it was never answered. */
  totalsOfCommand(row: number): OperationTotals | null {
    return this.totalsOf(row + 1);
  }

  rejected(reason: 'limit' | 'stopping'): void {
    this.registry.counter('connections_rejected_total', 'Connections refused', { reason }).inc();
  }

  /** The node closed a connection because of what its client did. */
  cutOff(reason: 'protocol' | 'slow_input' | 'output_limit' | 'output_soft_limit' | 'half_reply'): void {
    this.registry
      .counter('connections_cut_off_total', 'Client connections closed by the node', { reason })
      .inc();
  }
}
