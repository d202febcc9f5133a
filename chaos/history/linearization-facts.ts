/**
 * Facts derived from a key's history before the search: the relevant operations, their call order, the writers and
 * readers of each value, and the versions that replies have yet to report. Some facts change as the search advances
 * through time, which it signals by calling `onCall` and `onReturn`.
 *
 * - Reads with an unknown outcome carry no information and are omitted, as are operations that definitely failed.
 * - If a key's version only changes with its value, a value with a single writer has a single version. A version that a
 *   read reports then also applies to the writer, even if the write's outcome is unknown.
 * - Values that will never be read or compared again are interchangeable and become JUNK, except on counter keys.
 */
import type { HistoryLine, HistoryOp } from './history-record.js';
import type { KeyState } from './check-key-model.js';

const COUNTER_OPS: ReadonlySet<HistoryOp> = new Set<HistoryOp>(['get', 'put', 'incr', 'del']);
/** No client writes this value. */
export const JUNK = '\u0000';

export class KeyFacts {
  /** The relevant operations, sorted by call time. */
  readonly ops: readonly HistoryLine[];
  /** For each operation, the operation on the same connection that must take effect before it, or -1. */
  readonly before: Int32Array;
  /** For each operation, 1 if its outcome is known and it didn't write. */
  readonly observes: Uint8Array;
  /**
   * For each operation, 1 if it is a successful, unconditional write with no TTL, version or connection order. Once
   * their values are junk, such writes are interchangeable, so the search can order them by return time.
   */
  readonly isPlain: Uint8Array;
  /** Whether the key is a counter. Its values can recur, so none of them is junk. */
  readonly counts: boolean;
  /**
   * Whether the key is a counter whose only operations are `get`, `put`, `incr`, `del` and evictions. The search then
   * only has to reach the numbers that the replies show.
   */
  readonly onlyCounts: boolean;
  readonly expires: boolean;
  /**
   * Each operation's cap. The operation can't take effect once the key's highest known version (`floor`) exceeds its
   * cap.
   */
  private readonly caps: Float64Array;
  /** For each operation, the lowest cap of that operation and all operations that were called later. */
  private readonly capsFrom: Float64Array;
  /** For each value, the number of successful reads and comparisons that still have to see it. */
  private readonly mentions = new Map<string, number>();
  private readonly writers = new Map<string, number>();
  /** For each value, the number of successful reads that haven't been called yet. */
  private readonly readsAhead = new Map<string, number>();
  private called = 0;

  constructor(lines: readonly HistoryLine[], before: readonly (number | null)[]) {
    const order = lines
      .map((line, i) => ({ line, i }))
      .filter(({ line }) => line.status !== 'fail' && !(line.status === 'unknown' && line.op === 'get'))
      .sort((a, b) => a.line.call_ns - b.line.call_ns || a.i - b.i);
    const place = new Map(order.map(({ i }, at) => [i, at]));
    const ops = order.map(({ line }) => line);
    this.before = Int32Array.from(order, ({ line, i }) => {
      const earlier = before[i] ?? null;
      if (earlier === null || line.status !== 'ok' || lines[earlier]?.status !== 'ok') return -1;
      // Operations that don't overlap are already ordered by time.
      return (lines[earlier].return_ns as number) < line.call_ns ? -1 : (place.get(earlier) ?? -1);
    });
    this.counts = ops.some((op) => op.op === 'incr');
    this.onlyCounts = this.counts && ops.every((op) => COUNTER_OPS.has(op.op) || isEviction(op));
    this.expires = ops.some((op) => op.ttl_ms !== undefined);
    for (const op of ops) this.noteValues(op);
    this.ops = this.withVersions(ops);
    this.observes = Uint8Array.from(this.ops, (op) => (op.status === 'ok' && !writes(op) ? 1 : 0));
    const bound = new Set(this.before);
    this.isPlain = Uint8Array.from(this.ops, (op, i) => (!bound.has(i) && this.isPlainWrite(op, i) ? 1 : 0));
    this.caps = Float64Array.from(this.ops, capOf);
    this.capsFrom = new Float64Array(this.ops.length + 1).fill(Infinity);
    for (let i = this.ops.length - 1; i >= 0; i--) {
      this.capsFrom[i] = Math.min(this.caps[i] as number, this.capsFrom[i + 1] as number);
    }
  }

  onCall(i: number): void {
    this.called = i + 1;
    const value = valueRead(this.ops[i] as HistoryLine);
    if (value !== null) add(this.readsAhead, value, -1);
  }

  isCalled(i: number): boolean {
    return i < this.called;
  }

  /** Called when operation `i` returns. By then, every candidate order in the search includes it. */
  onReturn(i: number): void {
    const value = valueMentioned(this.ops[i] as HistoryLine);
    if (value !== null) add(this.mentions, value, -1);
  }

  isJunk(value: string): boolean {
    return !this.counts && (this.mentions.get(value) ?? 0) === 0;
  }

  /** Whether the key's version has passed a version that some operation has yet to report or match. */
  isTooLate(state: KeyState, open: readonly number[]): boolean {
    if (state.floor > (this.capsFrom[this.called] as number)) return true;
    for (const i of open) if (state.floor > (this.caps[i] as number)) return true;
    return false;
  }

  /** Whether the step from `from` to `to` would permanently lose a value that successful reads have yet to return. */
  leavesReaders(from: KeyState, to: KeyState, open: readonly number[]): boolean {
    const { value } = from;
    if (this.counts || value === null || value === to.value || this.writers.get(value) !== 1) return false;
    if ((this.readsAhead.get(value) ?? 0) > 0) return true;
    for (const i of open) if (valueRead(this.ops[i] as HistoryLine) === value) return true;
    return false;
  }

  private noteValues(op: HistoryLine): void {
    const mentioned = valueMentioned(op);
    if (mentioned !== null) add(this.mentions, mentioned, 1);
    const read = valueRead(op);
    if (read !== null) add(this.readsAhead, read, 1);
    if (op.value !== null && op.op !== 'incr') add(this.writers, String(op.value), 1);
  }

  private withVersions(ops: HistoryLine[]): HistoryLine[] {
    const versions = new Map<string, number>();
    if (this.counts || ops.some((op) => op.op === 'touch' || op.op === 'persist')) return ops;
    for (const op of ops) {
      const value = valueRead(op);
      if (value !== null && op.version !== undefined) versions.set(value, op.version);
    }
    return ops.map((op) => {
      const version = op.value === null ? undefined : versions.get(String(op.value));
      const isOnly = this.writers.get(String(op.value)) === 1;
      if (version === undefined || op.version !== undefined || !isOnly) return op;
      return op.status === 'unknown' || writes(op) ? { ...op, version } : op;
    });
  }

  private isPlainWrite(op: HistoryLine, i: number): boolean {
    const isBlind = op.op === 'put' && op.ttl_ms === undefined && op.version === undefined;
    return op.status === 'ok' && this.before[i] === -1 && isBlind && !this.counts;
  }
}

/** An eviction compares by value, so it doesn't report a version. */
function isEviction({ op, expected, output }: HistoryLine): boolean {
  return op === 'cad' && expected !== null && output === 1;
}

function add(counts: Map<string, number>, value: string, by: number): void {
  counts.set(value, (counts.get(value) ?? 0) + by);
}

function valueRead(op: HistoryLine): string | null {
  return op.op === 'get' && op.status === 'ok' && op.output !== null ? String(op.output) : null;
}

function valueMentioned(op: HistoryLine): string | null {
  const compared = op.op === 'cas' || op.op === 'cad' ? op.expected : null;
  return compared === null ? valueRead(op) : String(compared);
}

/** Whether an operation with a known outcome changed the key. */
function writes(op: HistoryLine): boolean {
  return op.op === 'put' || op.op === 'incr' || (op.op !== 'get' && op.output === 1);
}

/**
 * Returns the highest `floor` that the key may have just before the operation. For a write, that is one less than the
 * version in its reply. For any other operation, it is that version itself.
 */
function capOf(op: HistoryLine): number {
  if (op.status !== 'ok') return Infinity;
  const { op: kind, output, version, expected_version: wanted } = op;
  const isWanted = output === 1 && wanted !== undefined && wanted > 0;
  const cap = isWanted ? wanted : Infinity;
  const isAbsent = output === null ? kind !== 'put' : output === 0 && kind === 'put_if_present';
  if (version === undefined || version === 0 || isAbsent || kind === 'cad' || kind === 'del') return cap;
  if ((kind === 'touch' || kind === 'cas') && output === 0) return kind === 'cas' ? version : cap;
  return Math.min(cap, writes(op) ? version - 1 : version);
}
