/** For each slot range, the times without an acknowledged write, and which faults were on meanwhile. */
import type { RecordedOperation } from '../history/history-record.js';

export interface Span {
  readonly fromMs: number;
  readonly untilMs: number;
}

export interface Availability {
  readonly longest: Span;
  /** Those that are long enough to be told. */
  readonly outages: readonly Span[];
}

/** A shard is to be back within this time. Shorter pauses are elections, and what else the machine has to do. */
export const OUTAGE_MS_MIN = 1_000;

/** One for each range. `rangeOf` returns the index of a key's range. */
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

/** How many of these nodes were hurt at one moment of the span. */
export function hurtAtOnce(
  nodes: readonly number[],
  faults: readonly (Span & { readonly node: number })[],
  span: Span,
): number {
  const on = during(faults, span).filter(({ node }) => nodes.includes(node));
  // The most are hurt when the last one of them begins.
  const counts = on.map(({ fromMs }) => {
    const atMs = Math.max(fromMs, span.fromMs);
    return new Set(on.filter((fault) => fault.fromMs <= atMs && fault.untilMs > atMs).map(({ node }) => node))
      .size;
  });
  return Math.max(0, ...counts);
}

/** What was on at any moment of the span. */
export function during<T extends Span>(faults: readonly T[], { fromMs, untilMs }: Span): T[] {
  return faults.filter((fault) => fault.fromMs < untilMs && fault.untilMs > fromMs);
}
