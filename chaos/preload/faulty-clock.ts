/**
 * Replaces a server's wall clock (`Date`) with one that can be ahead, behind, fast or slow. The monotonic clock is
 * unaffected.
 */
import type { NodeFaults } from '../cluster/node-faults.js';

/** The faulty clock's time when the real time is `trueMs`. */
export function faultyTime(trueMs: number, faults: NodeFaults): number {
  const { clockAheadMs, clockRate, clockSinceMs } = faults;
  return Math.floor(trueMs + clockAheadMs + (clockRate - 1) * (trueMs - clockSinceMs));
}

/**
 * Replaces the whole `Date` class, because libraries combine `new Date()` with times that the server got from
 * `Date.now`.
 */
export function faultyDate(date: DateConstructor, faults: () => NodeFaults): DateConstructor {
  const trueNow = date.now.bind(date);
  const now = (): number => faultyTime(trueNow(), faults());
  return new Proxy(date, {
    construct: (target, args: unknown[], newTarget) =>
      Reflect.construct(target, args.length === 0 ? [now()] : args, newTarget) as object,
    apply: () => new date(now()).toString(),
    get: (target, name, receiver): unknown => (name === 'now' ? now : Reflect.get(target, name, receiver)),
  });
}
