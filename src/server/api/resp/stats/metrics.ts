/**
 * The RESP front end's metrics, which are those common to all front ends plus connection metrics. A command is counted
 * when it gets its reply.
 */
import type { MetricsRegistry } from '../../../../foundation/base/index.js';
import { FrontEndMetrics, type OperationTotals } from '../../front-end-metrics.js';
import type { Outcome, ResultEncoder } from '../../../../shard/protocol/index.js';
import type { CommandSpec } from '../command-context.js';

const PROTOCOL = 'resp';

export class RespMetrics extends FrontEndMetrics {
  // These counts are only for INFO (see `Totals`).
  reads = 0;
  writes = 0;
  evictedClients = 0;
  slowClients = 0;

  constructor(
    registry: MetricsRegistry,
    private readonly commands: readonly CommandSpec[],
    connections: () => number,
  ) {
    // The base class's indexes are one higher than those of `commands`, so that its index 0 can count unknown commands.
    super(registry, PROTOCOL, (commandIndex) => commands[commandIndex - 1]?.name ?? 'unknown');
    registry.gaugeRow('connections', 'Open client connections', { protocol: PROTOCOL }, connections);
    registry.gaugeValue(
      'cache_hit_ratio',
      'Fraction of key reads that were hits since the node started',
      () => {
        const looked = this.hits.value + this.misses.value;
        return looked === 0 ? 0 : this.hits.value / looked;
      },
    );
  }

  /** Counts a completed command. `commandIndex` is -1 for an unknown command, and `encoder` describes its result. */
  replied(
    commandIndex: number,
    outcome: Outcome,
    keys: number,
    durationMs: number,
    encoder: ResultEncoder,
  ): void {
    const use = this.commands[commandIndex]?.cache ?? 'none';
    this.count(
      commandIndex + 1,
      outcome,
      use,
      keys,
      encoder.values,
      encoder.nulls,
      encoder.reason,
      durationMs,
    );
  }

  /** Returns the totals for the command with this index, or null if it has never completed. */
  totalsOfCommand(commandIndex: number): OperationTotals | null {
    return this.totalsOf(commandIndex + 1);
  }

  rejected(reason: 'limit' | 'stopping'): void {
    this.registry.counter('connections_rejected_total', 'Client connections rejected', { reason }).inc();
  }

  /** Counts a connection that the node closed because of the client's behavior, or so that the client reconnects. */
  cutOff(
    reason:
      | 'protocol'
      | 'slow_input'
      | 'output_limit'
      | 'output_soft_limit'
      | 'half_reply'
      | 'client_memory'
      | 'missed_messages'
      | 'resumable'
      | 'revoked'
      | 'partition',
  ): void {
    if (reason === 'client_memory') this.evictedClients++;
    if (reason === 'output_limit' || reason === 'output_soft_limit') this.slowClients++;
    this.registry
      .counter('connections_cut_off_total', 'Client connections closed by the node', { reason })
      .inc();
  }
}
