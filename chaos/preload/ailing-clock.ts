/** The wall clock that a server sees: `Date`, ahead or behind, fast or slow. The monotonic clock stays what it is. */
import type { Ailments } from '../cluster/ailments.js';

/** What the wall clock shows when the true one shows `trueMs`. */
export function ailingTime(trueMs: number, ailments: Ailments): number {
  const { clockAheadMs, clockRate, clockSinceMs } = ailments;
  return Math.floor(trueMs + clockAheadMs + (clockRate - 1) * (trueMs - clockSinceMs));
}

/** A `Date` for everybody in this process: libraries reckon with `new Date()` what the server asked `Date.now` for. */
export function ailingDate(date: DateConstructor, ailments: () => Ailments): DateConstructor {
  const trueNow = date.now.bind(date);
  const now = (): number => ailingTime(trueNow(), ailments());
  return new Proxy(date, {
    construct: (target, args: unknown[], newTarget) =>
      Reflect.construct(target, args.length === 0 ? [now()] : args, newTarget) as object,
    apply: () => new date(now()).toString(),
    get: (target, name, receiver): unknown => (name === 'now' ? now : Reflect.get(target, name, receiver)),
  });
}
