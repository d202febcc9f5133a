/**
 * Searches for an order of a key's operations that explains every output, with each operation taking effect between its
 * call and its return. Keys are checked independently, because linearizability is a local property.
 *
 * To "place" an operation is to append it to a candidate order. An "unknown operation" is one whose outcome is unknown.
 * A configuration summarizes a candidate order: the key's state, the pending operations that aren't placed yet, and the
 * unknown operations that were used.
 *
 * The search makes one pass through time, and tracks all configurations that explain the history so far. Operations are
 * placed just in time: when they return, or when an operation that depends on them returns. If no configuration
 * remains, the operation that just returned can't be linearized.
 *
 * - An unknown operation may be placed anywhere after its call, or omitted (linearization-unknowns.ts). It is only
 *   placed directly before an operation that needs it, because in any valid order it can be moved past an operation
 *   that doesn't need it.
 * - An operation that definitely doesn't write is placed as soon as its output matches the state. Placing it later
 *   could only constrain the state further.
 * - A configuration that is subsumed by another is dropped (linearization-configurations.ts). Details that no longer
 *   matter, such as values without readers and times in the past, are normalized before the comparison.
 * - A value with a single writer isn't overwritten while successful reads are still waiting for it, because it could
 *   never reappear. Likewise, the search never skips a version that a reply has yet to report.
 * - `before[i]`, if given, is the index of the previous operation on this key from the same connection. The two take
 *   effect in that order. Unknown operations impose no order.
 * - The search stops after `stepsMax` placements and returns "undecided", which callers treat as a failure.
 */
import type { HistoryLine } from './history-record.js';
import {
  ABSENT,
  absent,
  fade,
  isSameState,
  NO_EXPIRY_SLACK,
  stepKey,
  type ExpiryBounds,
  type KeyState,
} from './check-key-model.js';
import { coversState, Frontier, type Configuration } from './linearization-configurations.js';
import { JUNK, KeyFacts } from './linearization-facts.js';
import {
  commonUse,
  joinKinds,
  NOTHING_USED,
  UnknownKinds,
  use,
  usedOf,
  withoutUse,
  type Used,
} from './linearization-unknowns.js';

export type Verdict =
  | { readonly kind: 'linearizable'; readonly steps: number }
  | { readonly kind: 'undecided'; readonly steps: number }
  /** `stuck` is the operation that no order could get past. Start debugging there. */
  | { readonly kind: 'violation'; readonly stuck: HistoryLine };

export interface SearchOptions {
  readonly stepsMax?: number;
  readonly bounds?: ExpiryBounds;
  readonly before?: readonly (number | null)[];
}

const STEPS_MAX = 10_000_000;

/** Checks the operations of one key. */
export function checkKey(lines: readonly HistoryLine[], options: SearchOptions = {}): Verdict {
  return new KeySearch(lines, options).run();
}

class OutOfSteps extends Error {}

class KeySearch {
  private readonly facts: KeyFacts;
  private readonly ops: readonly HistoryLine[];
  private readonly unknowns: UnknownKinds;
  private readonly bounds: ExpiryBounds;
  private readonly stepsMax: number;
  private stepCount = 0;
  private configurations: Configuration[];
  /** Operations with a known outcome that were called but haven't returned yet. */
  private readonly running = new Set<number>();
  /** The time of the current or most recently processed return. No operation placed from now on returned earlier. */
  private nowNs = -1;

  constructor(lines: readonly HistoryLine[], options: SearchOptions) {
    this.bounds = options.bounds ?? NO_EXPIRY_SLACK;
    this.stepsMax = options.stepsMax ?? STEPS_MAX;
    this.facts = new KeyFacts(lines, options.before ?? []);
    this.ops = this.facts.ops;
    this.unknowns = new UnknownKinds(this.facts, this.bounds);
    this.configurations = [{ state: ABSENT, open: [], used: NOTHING_USED, via: null, isCovered: false }];
  }

  run(): Verdict {
    try {
      const stuck = this.goThroughTime();
      if (stuck !== null) return { kind: 'violation', stuck };
      return { kind: 'linearizable', steps: this.stepCount };
    } catch (error) {
      if (error instanceof OutOfSteps) return { kind: 'undecided', steps: this.stepCount };
      throw error;
    }
  }

  /** Returns the operation that can't be linearized, or null if there is none. */
  private goThroughTime(): HistoryLine | null {
    const { ops } = this;
    const returns = ops.map((_, i) => i).filter((i) => ops[i]?.status === 'ok');
    const returnNs = (i: number): number => ops[i]?.return_ns as number;
    returns.sort((a, b) => returnNs(a) - returnNs(b));
    let called = 0;
    for (const i of returns) {
      // An operation called at the exact time of a return counts as concurrent.
      while (called < ops.length && (ops[called] as HistoryLine).call_ns <= returnNs(i)) this.call(called++);
      this.nowNs = returnNs(i);
      this.placeBeforeReturn(i);
      if (this.configurations.length === 0) return ops[i] as HistoryLine;
      this.running.delete(i);
      this.facts.onReturn(i);
      this.normalize();
    }
    return null;
  }

  private call(i: number): void {
    const op = this.ops[i] as HistoryLine;
    this.facts.onCall(i);
    if (op.status === 'unknown') {
      this.unknowns.add(op);
      return;
    }
    this.running.add(i);
    this.configurations = this.configurations.map(({ state, open, used }) =>
      this.settled(state, [...open, i], used, null),
    );
  }

  // Placing operations before a return.

  private placeBeforeReturn(i: number): void {
    const done = new Frontier(this.nowNs);
    const tried = new Frontier(this.nowNs);
    const queue: Configuration[] = [];
    for (const configuration of this.configurations) {
      if (!configuration.open.includes(i)) done.add(configuration);
      else if (tried.add(configuration)) queue.push(configuration);
    }
    if (queue.length === 0) return;
    const visit = (found: Configuration): void => {
      if (!found.open.includes(i)) done.add(found.via === null ? found : { ...found, via: null });
      else if (tried.add(found)) queue.push(found);
    };
    for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
      if (next.isCovered) continue;
      this.tryCertain(next, visit);
      this.tryUnknown(next, visit);
    }
    this.configurations = done.all();
  }

  private tryCertain(at: Configuration, visit: (found: Configuration) => void): void {
    let plain = -1;
    for (const i of at.open) {
      if (this.isBlocked(i, at.open)) continue;
      if (this.facts.isPlain[i] === 1 && this.facts.isJunk(String(this.ops[i]?.value))) {
        // Among equivalent writes, place the one that returns first.
        if (plain < 0 || this.returnsBefore(i, plain)) plain = i;
      } else this.placeCertain(at, i, visit);
    }
    if (plain >= 0) this.placeCertain(at, plain, visit);
  }

  private returnsBefore(i: number, j: number): boolean {
    return (this.ops[i]?.return_ns as number) < (this.ops[j]?.return_ns as number);
  }

  private placeCertain(at: Configuration, i: number, visit: (found: Configuration) => void): void {
    const op = this.ops[i] as HistoryLine;
    const open = at.open.filter((j) => j !== i);
    for (const next of this.steps(at.state, op, open)) {
      if (this.facts.isTooLate(next, open) || this.isIdle(at, op, open, next)) continue;
      visit(this.settled(next, open, at.used, null));
    }
  }

  /**
   * Whether the most recently placed unknown operation wasn't needed before `op`, because omitting it or placing it
   * after `op` explains just as much.
   */
  private isIdle(at: Configuration, op: HistoryLine, open: readonly number[], next: KeyState): boolean {
    if (at.via === null) return false;
    const { from, kind } = at.via;
    const isCovered = (state: KeyState): boolean => coversState(state, next, this.nowNs);
    return this.steps(from.state, op, open).some(
      (without) => isCovered(without) || this.steps(without, this.unknowns.line(kind), open).some(isCovered),
    );
  }

  private tryUnknown(at: Configuration, visit: (found: Configuration) => void): void {
    for (const { number: kind, line, left } of this.unknowns.all()) {
      if (usedOf(at.used, kind) >= left) continue;
      // An unconditional write can't depend on the unknown operation that was just placed, so don't place it next.
      if (at.via !== null && line.op === 'put') continue;
      for (const next of this.steps(at.state, line, at.open)) {
        if (coversState(at.state, next, this.nowNs) || this.facts.isTooLate(next, at.open)) continue;
        if (line.op === 'incr' && this.countsTooFar(next, at.open)) continue;
        visit(this.settled(next, at.open, use(at.used, kind), { from: at, kind }));
      }
    }
  }

  /**
   * Whether an increment with an unknown outcome is useless, because it takes the counter past every number that a
   * pending operation needs. A successful `del` can use any number. Always false unless `onlyCounts` is set.
   */
  private countsTooFar({ value }: KeyState, open: readonly number[]): boolean {
    if (!this.facts.onlyCounts) return false;
    const next = Number(value);
    for (const i of open) {
      const { op, output, value: amount, expected } = this.ops[i] as HistoryLine;
      if (op === 'incr' ? Number(output) - Number(amount) >= next : op === 'get' && Number(output) >= next)
        return false;
      if (op === 'del' && output === 1) return false;
      if (op === 'cad' && Number(expected) >= next) return false;
    }
    return true;
  }

  // Single steps.

  /**
   * Returns the states that the operation can produce. It is applied to the current state and, if the value may have
   * expired, to a missing key as well.
   */
  private steps(state: KeyState, op: HistoryLine, open: readonly number[]): KeyState[] {
    if (++this.stepCount > this.stepsMax) throw new OutOfSteps();
    const found: KeyState[] = [];
    const next = stepKey(state, op, this.bounds);
    if (next !== null && !this.facts.leavesReaders(state, next, open)) found.push(this.canonical(next));
    const gone = fade(state, this.nowNs);
    if (gone === null || this.facts.leavesReaders(state, gone, open)) return found;
    const behind = stepKey(gone, op, this.bounds);
    if (behind === null) return found;
    const after = this.canonical(behind);
    if (!found.some((other) => coversState(other, after, this.nowNs))) found.push(after);
    return found;
  }

  private isBlocked(i: number, open: readonly number[]): boolean {
    const before = this.facts.before[i] as number;
    return before >= 0 && (open.includes(before) || !this.facts.isCalled(before));
  }

  /** Returns the configuration after placing all read-only operations that match the state. */
  private settled(
    state: KeyState,
    open: readonly number[],
    used: Used,
    via: Configuration['via'],
  ): Configuration {
    let left = open;
    for (let moved = true; moved;) {
      moved = false;
      for (const i of left) {
        if (this.facts.observes[i] !== 1 || this.isBlocked(i, left)) continue;
        const next = stepKey(state, this.ops[i] as HistoryLine, this.bounds);
        // The first operation to report the current value's version determines that version. Placing it changes the
        // state, so it can't be placed eagerly.
        if (next === null || !isSameState(next, state)) continue;
        left = left.filter((j) => j !== i);
        moved = true;
        break;
      }
    }
    // If anything was placed, the unknown operation in `via` was needed.
    return { state, open: left, used, via: left.length < open.length ? null : via, isCovered: false };
  }

  // Advancing time.

  private canonical(state: KeyState): KeyState {
    if (state.value === null) return state;
    const value = this.facts.isJunk(state.value) ? JUNK : state.value;
    const earliestNs = state.earliestNs <= this.nowNs ? 0 : state.earliestNs;
    if (value === state.value && earliestNs === state.earliestNs) return state;
    return { ...state, value, earliestNs };
  }

  private normalize(): void {
    if (this.facts.expires) this.dropExpired();
    const joined = this.unknowns.advance(this.nowNs, this.oldestLatestNs());
    const frontier = new Frontier(this.nowNs);
    for (const configuration of this.configurations) {
      const used = joined === null ? configuration.used : joinKinds(configuration.used, joined);
      frontier.add({ ...configuration, state: this.canonical(configuration.state), used, via: null });
    }
    this.configurations = frontier.all();
    const common = this.configurations.map(({ used }) => used).reduce(commonUse);
    if (common.length === 0) return;
    this.unknowns.consume(common);
    this.configurations = this.configurations.map((c) => ({ ...c, used: withoutUse(c.used, common) }));
  }

  /** Treats a value as absent once no operation can find it anymore. */
  private dropExpired(): void {
    let firstCallNs = this.nowNs;
    for (const i of this.running) firstCallNs = Math.min(firstCallNs, (this.ops[i] as HistoryLine).call_ns);
    this.configurations = this.configurations.map((c) => {
      const { state } = c;
      if (state.value === null || state.latestNs >= firstCallNs || this.unknowns.mayFind(state.latestNs))
        return c;
      return { ...c, state: absent(state.floor) };
    });
  }

  /** The earliest expiry deadline of any current or future value. */
  private oldestLatestNs(): number {
    let oldest = Infinity;
    for (const { state } of this.configurations) oldest = Math.min(oldest, state.latestNs);
    for (const i of this.running) {
      const { ttl_ms: ttl, return_ns: end } = this.ops[i] as HistoryLine;
      if (ttl !== undefined) oldest = Math.min(oldest, end as number);
    }
    return oldest;
  }
}
