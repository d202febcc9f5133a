/**
 * A pool of operations with unknown outcomes, for the search in check-linearizability.ts. The search may use each
 * operation at most once, at any time after its call. Operations that have the same effect from now on form a kind, and
 * only the number of uses per kind matters. Two kinds merge when their difference stops mattering: their values have no
 * readers left, their TTLs have elapsed, or both were called before every remaining expiry deadline.
 *
 * Each candidate order ("configuration") records its uses as a sparse list sorted by kind: [kind, count, kind, count,
 * ...].
 */
import type { HistoryLine } from './history-record.js';
import { lifetime, type ExpiryBounds } from './check-key-model.js';
import { JUNK, type KeyFacts } from './linearization-facts.js';

export type Used = readonly number[];
export const NOTHING_USED: Used = [];

interface Kind {
  readonly number: number;
  readonly line: HistoryLine;
  left: number;
  effect: string;
  /** Whether this kind may later merge with another kind. */
  mayJoin: boolean;
}

export class UnknownKinds {
  private readonly kinds = new Map<number, Kind>();
  private readonly byEffect = new Map<string, Kind>();
  private nextNumber = 1;
  /** The search's current time. Any operation that the search uses from now on may take effect as late as this. */
  private nowNs = 0;
  private oldestLatestNs = Infinity;

  constructor(
    private readonly facts: KeyFacts,
    private readonly bounds: ExpiryBounds,
  ) {}

  add(line: HistoryLine): void {
    const effect = this.describe(line);
    const known = this.byEffect.get(effect);
    if (known) {
      known.left++;
      return;
    }
    const kind = { number: this.nextNumber++, line, left: 1, effect, mayJoin: true };
    this.kinds.set(kind.number, kind);
    this.byEffect.set(effect, kind);
  }

  all(): Iterable<Kind> {
    return this.kinds.values();
  }

  line(number: number): HistoryLine {
    return (this.kinds.get(number) as Kind).line;
  }

  /** Advances the time. Returns a map from merged kinds to their new kinds, or null if none merged. */
  advance(nowNs: number, oldestLatestNs: number): Map<number, number> | null {
    this.nowNs = nowNs;
    this.oldestLatestNs = oldestLatestNs;
    let joined: Map<number, number> | null = null;
    for (const kind of this.kinds.values()) {
      if (!kind.mayJoin) continue;
      const effect = this.describe(kind.line);
      kind.mayJoin = this.mayJoin(kind.line);
      if (effect === kind.effect) continue;
      this.byEffect.delete(kind.effect);
      kind.effect = effect;
      const other = this.byEffect.get(effect);
      if (other === undefined) {
        this.byEffect.set(effect, kind);
        continue;
      }
      other.left += kind.left;
      this.kinds.delete(kind.number);
      joined ??= new Map<number, number>();
      joined.set(kind.number, other.number);
    }
    return joined;
  }

  /** Shrinks the pool by `used`, which are the uses that all configurations have in common. */
  consume(used: Used): void {
    for (let i = 0; i < used.length; i += 2) {
      const kind = this.kinds.get(used[i] as number) as Kind;
      kind.left -= used[i + 1] as number;
      if (kind.left > 0) continue;
      this.kinds.delete(kind.number);
      this.byEffect.delete(kind.effect);
    }
  }

  /** Whether an operation in the pool was called early enough to find a value that expired by `latestNs`. */
  mayFind(latestNs: number): boolean {
    for (const { line } of this.kinds.values())
      if (needsPresence(line) && line.call_ns <= latestNs) return true;
    return false;
  }

  /** Describes an operation's effect. Two operations with the same description are interchangeable from now on. */
  private describe(line: HistoryLine): string {
    const { op, expected, expected_version: wanted, version } = line;
    const value = line.value !== null && this.facts.isJunk(String(line.value)) ? JUNK : line.value;
    const { earliestNs } = lifetime(line, this.bounds);
    const ends = earliestNs <= this.nowNs ? 0 : earliestNs;
    const isOld = !needsPresence(line) || line.call_ns <= this.oldestLatestNs;
    const calledNs = isOld ? 0 : line.call_ns;
    return `${op} ${value} ${expected} ${wanted} ${version} ${ends} ${calledNs}`;
  }

  private mayJoin(line: HistoryLine): boolean {
    const isNamed = line.value !== null && !this.facts.counts && !this.facts.isJunk(String(line.value));
    const { earliestNs } = lifetime(line, this.bounds);
    const ends = earliestNs !== Infinity && earliestNs > this.nowNs;
    return isNamed || ends || (this.facts.expires && needsPresence(line));
  }
}

function needsPresence({ op, expected_version: wanted, expected }: HistoryLine): boolean {
  switch (op) {
    case 'put':
    case 'put_if_absent':
    case 'get':
      return false;
    case 'cas':
    case 'cad':
      return wanted === undefined ? expected !== null : wanted !== 0;
    default:
      return true;
  }
}

export function usedOf(used: Used, kind: number): number {
  for (let i = 0; i < used.length; i += 2) if (used[i] === kind) return used[i + 1] as number;
  return 0;
}

export function use(used: Used, kind: number): Used {
  const next = [...used];
  for (let i = 0; i < next.length; i += 2) {
    if (next[i] === kind) {
      next[i + 1] = (next[i + 1] as number) + 1;
      return next;
    }
    if ((next[i] as number) > kind) {
      next.splice(i, 0, kind, 1);
      return next;
    }
  }
  next.push(kind, 1);
  return next;
}

/** Whether `a` used no more of any kind than `b`. */
export function usesNoMore(a: Used, b: Used): boolean {
  if (a.length > b.length) return false;
  let j = 0;
  for (let i = 0; i < a.length; i += 2) {
    while (j < b.length && (b[j] as number) < (a[i] as number)) j += 2;
    if (j >= b.length || b[j] !== a[i] || (b[j + 1] as number) < (a[i + 1] as number)) return false;
    j += 2;
  }
  return true;
}

export function joinKinds(used: Used, joined: ReadonlyMap<number, number>): Used {
  if (!used.some((kind, i) => i % 2 === 0 && joined.has(kind))) return used;
  const counts = new Map<number, number>();
  for (let i = 0; i < used.length; i += 2) {
    let kind = used[i] as number;
    for (let to = joined.get(kind); to !== undefined; to = joined.get(kind)) kind = to;
    counts.set(kind, (counts.get(kind) ?? 0) + (used[i + 1] as number));
  }
  return [...counts].sort((a, b) => a[0] - b[0]).flat();
}

/** The uses that two configurations have in common. */
export function commonUse(a: Used, b: Used): Used {
  const common: number[] = [];
  for (let i = 0; i < a.length; i += 2) {
    const count = Math.min(a[i + 1] as number, usedOf(b, a[i] as number));
    if (count > 0) common.push(a[i] as number, count);
  }
  return common;
}

/** The uses that are in `used` but not in `common`. */
export function withoutUse(used: Used, common: Used): Used {
  const left: number[] = [];
  for (let i = 0; i < used.length; i += 2) {
    const count = (used[i + 1] as number) - usedOf(common, used[i] as number);
    if (count > 0) left.push(used[i] as number, count);
  }
  return left;
}
