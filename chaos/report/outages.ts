/** Finds the periods in which a slot range had no acknowledged write, and the faults that were active during them. */
import type { RecordedOperation } from '../history/history-record.js';

export interface Span {
  readonly fromMs: number;
  readonly untilMs: number;
}

export interface Availability {
  readonly longest: Span;
  /** The outages that are long enough to report. */
  readonly outages: readonly Span[];
}

/** The shortest pause that counts as an outage. Shorter ones come from elections and other load on the machine. */
export const OUTAGE_MS_MIN = 1_000;

/** Returns one result per range. `rangeOf` returns the index of a key's range. */
export function availabilityOf(
  operations: readonly RecordedOperation[],
  rangeCount: number,
  rangeOf: (key: string) => number,
  durationMs: number,
): Availability[] {
  const writes = Array.from({ length: rangeCount }, () => [0]);
  for (const { asked, status, returnNs } of operations) {
    const atMs = (returnNs ?? Infinity) / 1e6;
    if (status === 'ok' && asked.op !== 'get' && atMs <= durationMs) writes[rangeOf(asked.key)]?.push(atMs);
  }
  return writes.map((acknowledged) => {
    const times = [...acknowledged, durationMs].sort((a, b) => a - b);
    const pauses = times.slice(1).map((untilMs, i): Span => ({ fromMs: times[i] as number, untilMs }));
    const longest = pauses.reduce((most, pause) => (lengthOf(pause) > lengthOf(most) ? pause : most));
    return { longest, outages: pauses.filter((pause) => lengthOf(pause) >= OUTAGE_MS_MIN) };
  });
}

export function lengthOf({ fromMs, untilMs }: Span): number {
  return untilMs - fromMs;
}

/** The largest number of these nodes that had a fault at the same time during the span. */
export function maxFaultyAtOnce(
  nodes: readonly number[],
  faults: readonly (Span & { readonly node: number })[],
  span: Span,
): number {
  const on = during(faults, span).filter(({ node }) => nodes.includes(node));
  // The maximum is always reached at the start of some fault.
  const counts = on.map(({ fromMs }) => {
    const atMs = Math.max(fromMs, span.fromMs);
    return new Set(on.filter((fault) => fault.fromMs <= atMs && fault.untilMs > atMs).map(({ node }) => node))
      .size;
  });
  return Math.max(0, ...counts);
}

/** The parts of the span in which at least half of these nodes had a fault. */
export function withoutMajority(
  nodes: readonly number[],
  faults: readonly (Span & { readonly node: number })[],
  span: Span,
): Span[] {
  const on = during(faults, span);
  return divide(span, on).filter((part) => maxFaultyAtOnce(nodes, on, part) * 2 >= nodes.length);
}

/** Divides the span wherever one of the others starts or ends. */
export function divide({ fromMs, untilMs }: Span, others: readonly Span[]): Span[] {
  const times = others.flatMap((other) => [other.fromMs, other.untilMs]);
  const inside = [...new Set(times)].filter((atMs) => atMs > fromMs && atMs < untilMs).sort((a, b) => a - b);
  return [fromMs, ...inside].map((atMs, i) => ({ fromMs: atMs, untilMs: inside[i] ?? untilMs }));
}

/** The faults that were active at any time during the span. */
export function during<T extends Span>(faults: readonly T[], { fromMs, untilMs }: Span): T[] {
  return faults.filter((fault) => fault.fromMs < untilMs && fault.untilMs > fromMs);
}
