/** Faults and the outages of slot ranges as a report tells them. */
import type { SlotRange } from '../../src/base/index.js';
import type { Span } from './outages.js';
import type { Reign } from './story.js';

export interface ReportedFault extends Span {
  readonly kind: string;
  /** 0: of the whole cluster. */
  readonly node: number;
}

/** Faults that leave every node at work: they move replicas or slots, or slow all nodes alike. */
const HURTS_NO_NODE: readonly string[] = [
  'migrate',
  'membership',
  'split',
  'merge',
  'move-slots',
  'slow-net',
  'transfer',
  'checkpoint',
  'disconnect',
];

export function hurtsNode({ kind }: Pick<ReportedFault, 'kind'>): boolean {
  return !HURTS_NO_NODE.includes(kind);
}

/** A time in which a range took no write. */
export interface Outage extends Span {
  /** The shard that had the range. During a hand-over: the worst hurt of the source, the target and the meta group (0). */
  readonly shard: number;
  readonly replicas: number;
  /** Replicas on nodes that were hurt at the same moment of it: with half of them nobody can write. */
  readonly hurt: number;
}

export interface RangeReport extends SlotRange {
  readonly longest: Outage;
  /** Those that are long enough to be told. */
  readonly outages: readonly Outage[];
  readonly leaders: readonly Reign[];
}

/** An outage during which just one fault was on, and that fault. */
export interface OneFaultOutage {
  readonly longest: Outage;
  readonly fault: ReportedFault;
}
