/**
 * The one rule for what faults excuse: a fault excuses an error only while it lasts, and for a stated time afterward.
 * A check that tolerates something because of a fault must find that fault with `faultsExcusing`.
 */
import type { FaultName } from '../faults.js';
import type { Span } from '../report/outages.js';

/** How long a fault excuses errors after it has ended, unless a check states a shorter time. It is one request timeout. */
export const GRACE_MS = 5_000;

/** The faults that end a node's process, or may end it. */
export const PROCESS_ENDING_FAULTS: readonly string[] = [
  'kill',
  'power',
  'blackout',
  'disk-full',
  'corrupt',
  'restart',
  'rolling',
  'coordinator',
  'exchange',
] satisfies FaultName[];

/** Returns the faults that were active during the span, or that ended less than `graceMs` before it. */
export function faultsExcusing<T extends Span>(faults: readonly T[], span: Span, graceMs = GRACE_MS): T[] {
  return faults.filter(({ fromMs, untilMs }) => fromMs <= span.untilMs && span.fromMs < untilMs + graceMs);
}

/** Returns the parts of the span that the faults excuse, in order. They don't overlap. */
export function excusedParts(faults: readonly Span[], span: Span, graceMs = GRACE_MS): Span[] {
  const parts: Span[] = [];
  for (const fault of faultsExcusing(faults, span, graceMs).sort((a, b) => a.fromMs - b.fromMs)) {
    const fromMs = Math.max(fault.fromMs, span.fromMs);
    const untilMs = Math.min(fault.untilMs + graceMs, span.untilMs);
    const last = parts.at(-1);
    if (last === undefined || last.untilMs < fromMs) parts.push({ fromMs, untilMs });
    else parts[parts.length - 1] = { fromMs: last.fromMs, untilMs: Math.max(last.untilMs, untilMs) };
  }
  return parts;
}
