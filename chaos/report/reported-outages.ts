/** Faults and the outages of shards as a report tells them. */
import type { Span } from './outages.js';
import type { Reign } from './story.js';

export interface ReportedFault extends Span {
  readonly kind: string;
  /** 0: of the whole cluster. */
  readonly node: number;
}

/** A time in which a shard took no write. */
export interface Outage extends Span {
  readonly replicas: number;
  /** Replicas on nodes that were hurt at the same moment of it: with half of them nobody can write. */
  readonly hurt: number;
}

export interface ShardReport {
  readonly shard: number;
  readonly longest: Outage;
  /** Those that are long enough to be told. */
  readonly outages: readonly Outage[];
  readonly leaders: readonly Reign[];
}

/** A shard's outage during which just one fault was on, and that fault. */
export interface OneFaultOutage {
  readonly shard: number;
  readonly longest: Outage;
  readonly fault: ReportedFault;
}
