/** Faults and slot range outages in the report's format. */
import type { SlotRange } from '../../src/foundation/base/index.js';
import type { Span } from './outages.js';
import type { Leadership } from './run-events.js';

export interface ReportedFault extends Span {
  readonly kind: string;
  /** The affected node's 1-based position in the run's list of servers, or 0 for a cluster-wide fault. */
  readonly node: number;
}

/** Faults that are routine operations of a healthy cluster. */
const ROUTINE: readonly string[] = [
  'migrate',
  'membership',
  'split',
  'merge',
  'move-slots',
  'transfer',
  'checkpoint',
];
/** Clients must not notice these faults, so they excuse no errors. */
const EXCUSES_NO_ERROR: readonly string[] = [...ROUTINE, 'clock'];
/** Faults that don't take out any node. */
const AFFECTS_NO_NODE: readonly string[] = [...ROUTINE, 'slow-net', 'disconnect'];

export function mayCauseErrors({ kind }: Pick<ReportedFault, 'kind'>): boolean {
  return !EXCUSES_NO_ERROR.includes(kind);
}

export function affectsNode({ kind }: Pick<ReportedFault, 'kind'>): boolean {
  return !AFFECTS_NO_NODE.includes(kind);
}

/**
 * A period in which a range accepted no writes. If its shard lost its majority for only a part of that time, each part is
 * a separate outage.
 */
export interface Outage extends Span {
  /**
   * The shard that owned the range. While the range moves between shards, its writes depend on the source shard, the
   * target shard and the meta group (0). This is then the one with the largest share of faulty replicas.
   */
  readonly shard: number;
  readonly replicas: number;
  /**
   * The largest number of the shard's replicas whose nodes had a fault at the same time during the outage. Writes are
   * impossible once this reaches half of the replicas.
   */
  readonly faulty: number;
}

export interface RangeReport extends SlotRange {
  readonly longest: Outage;
  /** The outages that are long enough to report. */
  readonly outages: readonly Outage[];
  readonly leaders: readonly Leadership[];
}

/** An outage during which exactly one fault was active, and that fault. */
export interface OneFaultOutage {
  readonly longest: Outage;
  readonly fault: ReportedFault;
}
