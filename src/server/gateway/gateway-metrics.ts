/** Metrics of the gateway and the forwarder. */
import {
  countLimitHit,
  OVERLOADED_HELP,
  POPS_REQUEUED_HELP,
  type Counter,
  type Histogram,
  type MetricsRegistry,
} from '../../foundation/base/index.js';

/** The outcomes of a cross-shard transaction attempt. After `conflict` or `rerouted`, the node tries again. */
const ATTEMPT_OUTCOMES = ['committed', 'read', 'aborted', 'conflict', 'rerouted', 'unknown'] as const;
export type AttemptOutcome = (typeof ATTEMPT_OUTCOMES)[number];

export interface GatewayMetrics {
  readonly clientReads: Readonly<Record<'local' | 'neighbor' | 'forwarded' | 'crossShard', Counter>>;
  readonly forwards: Counter;
  readonly forwardSuccess: Counter;
  readonly forwardFailures: (reason: string) => Counter;
  readonly forwardTimeouts: Counter;
  readonly forwardsRepeated: Counter;
  readonly rerouted: Counter;
  readonly transactions: Readonly<Record<AttemptOutcome, Counter>>;
  readonly transactionsBatched: Counter;
  readonly transactionsResolved: (outcome: 'committed' | 'aborted') => Counter;
  readonly popsRequeued: Counter;
  readonly forwardsPassedOn: Counter;
  readonly forwardLatency: Histogram;
  readonly overloaded: (reason: string) => Counter;
  /** `limit` is a name from server/api/limit-table.ts. */
  readonly onLimitHit: (limit: string) => void;
  readonly registerForwardPending: (read: () => number) => void;
}

export function createGatewayMetrics(registry: MetricsRegistry): GatewayMetrics {
  const attempts = (outcome: AttemptOutcome): Counter =>
    registry.counter(
      'cross_shard_attempts_total',
      'Cross-shard transaction attempts coordinated by this node',
      { outcome },
    );
  const reads = (path: string): Counter =>
    registry.counter(
      'client_reads_total',
      "Reads of this node's clients, by what answered them: this node's replica (local), a follower on another node in its zone (neighbor), the leader on another node (forwarded), or several shards, on any nodes (cross_shard)",
      { path },
    );
  return {
    clientReads: {
      local: reads('local'),
      neighbor: reads('neighbor'),
      forwarded: reads('forwarded'),
      crossShard: reads('cross_shard'),
    },
    forwards: registry.counter('forward_total', 'Commands forwarded to the node that leads their shard'),
    forwardSuccess: registry.counter('forward_success_total', 'Forwarded commands that received a response'),
    forwardFailures: (reason) =>
      registry.counter('forward_failures_total', 'Forwarded commands that were rejected or lost', { reason }),
    forwardTimeouts: registry.counter('forward_timeouts_total', 'Forwarded commands that timed out'),
    forwardsRepeated: registry.counter(
      'forward_repeated_total',
      'Writes whose reply was lost, so this node had to look up their outcome in its session',
    ),
    rerouted: registry.counter(
      'commands_rerouted_total',
      'Commands that this node rerouted because a shard rejected them while keys were moving',
    ),
    transactions: Object.fromEntries(
      ATTEMPT_OUTCOMES.map((outcome) => [outcome, attempts(outcome)]),
    ) as GatewayMetrics['transactions'],
    transactionsBatched: registry.counter(
      'cross_shard_batched_total',
      'Cross-shard requests that completed in a batch with other requests',
    ),
    transactionsResolved: (outcome) =>
      registry.counter(
        'cross_shard_resolved_total',
        'Parts of cross-shard transactions that a shard leader resolved because the node that started them did not finish them',
        { outcome },
      ),
    popsRequeued: registry.counter('pops_requeued_total', POPS_REQUEUED_HELP),
    forwardsPassedOn: registry.counter(
      'forward_passed_on_total',
      'Frames of commands and responses that this node relayed between two nodes without a direct link',
    ),
    forwardLatency: registry.histogram(
      'forward_latency_seconds',
      'Time from forwarding a command to receiving its response',
    ),
    overloaded: (reason) => registry.counter('overloaded_total', OVERLOADED_HELP, { reason }),
    onLimitHit: (limit) => countLimitHit(registry, limit),
    registerForwardPending: (read) =>
      registry.gaugeValue('forward_pending', 'Forwarded commands waiting for a response', read),
  };
}
