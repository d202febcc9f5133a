/**
 * Compares the linearizability search with brute force on thousands of small histories. Each history records a store's
 * operations with overlapping calls and unknown outcomes, and often has one wrong reply, so that violations are near
 * misses.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../src/foundation/base/index.js';
import { expectEqual } from '../support/expect-equal.js';
import {
  ABSENT,
  fade,
  NO_EXPIRY_SLACK,
  stepKey,
  type ExpiryBounds,
  type KeyState,
} from '../../chaos/history/check-key-model.js';
import { checkKey } from '../../chaos/history/check-linearizability.js';
import { KeyFacts } from '../../chaos/history/linearization-facts.js';
import { toOperation } from '../../chaos/history/evictions.js';
import {
  toHistoryLine,
  type HistoryLine,
  type HistoryOp,
  type HistoryValue,
} from '../../chaos/history/history-record.js';

const MS = 1e6;
const ROUNDS = 2_000;
/** For each operation, the operation that must take effect before it, or -1 if there is none. */
type Before = ArrayLike<number>;

/**
 * Tries every order that respects real time and every choice of unknown operations. Exponential, but obviously correct.
 */
function anyOrder(lines: readonly HistoryLine[], before: Before, bounds: ExpiryBounds): boolean {
  const seen = new Set<string>();
  const go = (left: readonly number[], state: KeyState): boolean => {
    const certain = left.filter((i) => lines[i]?.status === 'ok');
    if (certain.length === 0) return true;
    const at = `${left.join()} ${Object.values(state).join()}`;
    if (seen.has(at)) return false;
    seen.add(at);
    const untilNs = Math.min(...certain.map((i) => lines[i]?.return_ns as number));
    const gone = fade(state, untilNs);
    return left.some((i) => {
      const line = lines[i] as HistoryLine;
      const binds = line.status === 'ok' && certain.includes(before[i] as number);
      if (untilNs < line.call_ns || binds) return false;
      const rest = left.filter((j) => j !== i);
      return [state, gone].some((from) => {
        const next = from === null ? null : stepKey(from, line, bounds);
        return next !== null && go(rest, next);
      });
    });
  };
  return go([...lines.keys()], ABSENT);
}

interface Flavour {
  readonly ops: readonly HistoryOp[];
  readonly expires: boolean;
  /** How often a reply includes a version, and how often an outcome is unknown. */
  readonly tells: number;
  readonly unknown: number;
  /** Values are written once each. */
  readonly unique: boolean;
  /** Occasionally evicts the value, and records the eviction in the history. */
  readonly evicts?: boolean;
}

/** The operation mixes that the simulator's keys get, plus one that combines everything. */
const FLAVOURS: Record<string, Flavour> = {
  registers: {
    ops: ['get', 'get', 'put', 'put', 'cas', 'cas', 'put_if_absent', 'put_if_present', 'del', 'cad'],
    expires: false,
    tells: 0.6,
    unknown: 0.4,
    unique: true,
  },
  'registers without versions': {
    ops: ['get', 'get', 'put', 'put', 'put_if_absent', 'del'],
    expires: false,
    tells: 0,
    unknown: 0.5,
    unique: true,
  },
  counters: {
    ops: ['get', 'incr', 'incr', 'incr', 'del'],
    expires: false,
    tells: 0.3,
    unknown: 0.5,
    unique: true,
  },
  'counters under a budget': {
    ops: ['get', 'incr', 'incr', 'incr', 'del'],
    expires: false,
    tells: 0.3,
    unknown: 0.5,
    unique: true,
    evicts: true,
  },
  'registers under a budget': {
    ops: ['get', 'get', 'put', 'put', 'cas', 'put_if_absent', 'put_if_present', 'del'],
    expires: false,
    tells: 0.4,
    unknown: 0.4,
    unique: true,
    evicts: true,
  },
  'values that expire': {
    ops: ['get', 'get', 'put', 'put', 'put_if_absent', 'put_if_present', 'touch', 'persist'],
    expires: true,
    tells: 0.4,
    unknown: 0.4,
    unique: true,
  },
  everything: {
    ops: [
      'get',
      'get',
      'put',
      'cas',
      'put_if_absent',
      'put_if_present',
      'del',
      'cad',
      'incr',
      'touch',
      'persist',
    ],
    expires: true,
    tells: 0.4,
    unknown: 0.4,
    unique: false,
  },
};

/** A store that runs operations one at a time, each at a distinct moment. */
class Store {
  private value: string | null = null;
  private version = 0;
  private last = 0;
  private endMs = Infinity;

  constructor(private readonly prng: Prng) {}

  /** Returns the output and the resulting version. */
  do(line: HistoryLine, atMs: number): { output: HistoryValue; version: number } {
    if (this.value !== null && atMs >= this.endMs) this.set(null, Infinity);
    const was = this.value;
    const ends = line.ttl_ms === undefined ? Infinity : atMs + line.ttl_ms;
    const tell = (output: HistoryValue): { output: HistoryValue; version: number } => ({
      output,
      version: this.version,
    });
    const write = (
      isDone: boolean,
      to: string | null,
      endMs: number,
    ): { output: HistoryValue; version: number } => {
      if (isDone) this.set(to, endMs);
      return tell(isDone ? 1 : 0);
    };
    switch (line.op) {
      case 'get':
        return tell(was);
      case 'put':
        this.set(String(line.value), ends);
        return tell(null);
      case 'put_if_absent':
        return write(was === null, String(line.value), ends);
      case 'put_if_present':
        return write(was !== null, String(line.value), ends);
      case 'del':
        return write(was !== null, null, Infinity);
      case 'cas':
      case 'cad': {
        const wanted = line.expected_version;
        const holds = wanted === undefined ? was === line.expected : wanted === this.version;
        return write(holds, line.op === 'cad' ? null : String(line.value), ends);
      }
      case 'touch':
        return write(was !== null, was, ends);
      case 'persist':
        return was === null ? tell(null) : write(this.endMs !== Infinity, was, Infinity);
      case 'incr': {
        const sum = Number(was ?? '0') + Number(line.value);
        if (!Number.isSafeInteger(sum)) return tell(null);
        this.set(String(sum), this.endMs);
        return tell(sum);
      }
    }
  }

  /** The current value. */
  get present(): string | null {
    return this.value;
  }

  guess(): { version: number; value: string | null } {
    return {
      version: this.prng.chance(0.7) ? this.version : this.prng.below(this.last + 2),
      value: this.value,
    };
  }

  private set(value: string | null, endMs: number): void {
    this.last += this.prng.between(1, 2);
    this.value = value;
    this.version = value === null ? 0 : this.last;
    this.endMs = value === null ? Infinity : endMs;
  }
}

interface Drawn {
  readonly lines: readonly HistoryLine[];
  readonly before: readonly number[];
  /** Whether the history is exactly what the store did. */
  readonly isTrue: boolean;
}

function draw(prng: Prng, count: number, flavour: Flavour): Drawn {
  const store = new Store(prng);
  const lines = Array.from({ length: count }, (_, i) => oneLine(prng, store, flavour, i));
  if (prng.chance(0.3)) return { lines, before: lines.map(() => -1), isTrue: true };
  const wrong = prng.below(count);
  const told = lines.map((line, i) => (i === wrong && prng.chance(0.8) ? wronged(prng, line, count) : line));
  const before = told.map((line, i) => {
    const earlier = prng.below(Math.max(1, i));
    const isPossible = i > 0 && (told[earlier] as HistoryLine).call_ns <= line.call_ns;
    return isPossible && prng.chance(0.25) ? earlier : -1;
  });
  return { lines: told, before, isTrue: false };
}

function oneLine(prng: Prng, store: Store, flavour: Flavour, i: number): HistoryLine {
  if (flavour.evicts === true && store.present !== null && prng.chance(0.2)) return evicted(store, i);
  const op = prng.pick(flavour.ops);
  const isUnknown = prng.chance(flavour.unknown);
  const atMs = 4 * i + 2;
  const call = Math.max(0, atMs - prng.below(12));
  const guess = store.guess();
  const isCompared = op === 'cas' || op === 'cad';
  const byValue = isCompared && !flavour.unique && prng.chance(0.4);
  const canEnd =
    op === 'touch' || op === 'put' || op === 'put_if_absent' || op === 'put_if_present' || op === 'cas';
  const ends = flavour.expires && (op === 'touch' || (canEnd && prng.chance(0.6)));
  const writesValue = canEnd && op !== 'touch';
  const line: HistoryLine = {
    client: i + 1,
    op,
    key: 'k',
    value:
      op === 'incr'
        ? prng.between(1, 2)
        : writesValue
          ? flavour.unique
            ? `v${i}`
            : `${prng.below(3)}`
          : null,
    expected: byValue ? guess.value : null,
    output: null,
    status: isUnknown ? 'unknown' : 'ok',
    call_ns: call * MS,
    return_ns: isUnknown ? null : (atMs + prng.below(10)) * MS,
    ...(ends ? { ttl_ms: prng.between(1, 14) } : {}),
    ...(isCompared && !byValue ? { expected_version: guess.version } : {}),
  };
  if (isUnknown && prng.chance(0.5)) return line;
  const { output, version } = store.do(line, atMs);
  if (isUnknown || (line.op === 'incr' && output === null))
    return { ...line, status: 'unknown', return_ns: null };
  const tellsNone = op === 'del' || (op === 'get' && output === null);
  return { ...line, output, ...(!tellsNone && prng.chance(flavour.tells) ? { version } : {}) };
}

function evicted(store: Store, i: number): HistoryLine {
  const atMs = 4 * i + 2;
  const eviction = { key: 'k', value: store.present, atNs: atMs * MS };
  const line = toHistoryLine(toOperation(eviction, { freshClient: () => i + 1 }));
  store.do(line, atMs);
  return line;
}

/** Falsifies an operation's output, version or time. */
function wronged(prng: Prng, line: HistoryLine, count: number): HistoryLine {
  if (line.status === 'unknown') return line;
  if (line.version !== undefined && prng.chance(0.5)) {
    return { ...line, version: Math.max(0, line.version + prng.pick([-2, -1, 1, 2])) };
  }
  if (line.op === 'get') return { ...line, output: prng.chance(0.3) ? null : `v${prng.below(count)}` };
  if (typeof line.output === 'number')
    return { ...line, output: line.op === 'incr' ? line.output + 1 : 1 - line.output };
  return line;
}

for (const [name, flavour] of Object.entries(FLAVOURS)) {
  test(`random histories of ${name} get the same verdict as a brute-force search`, () => {
    const prng = new Prng(name.length);
    const bounds = NO_EXPIRY_SLACK;
    const verdicts = { linearizable: 0, violation: 0, undecided: 0 };
    for (let round = 0; round < ROUNDS; round++) {
      const { lines, before, isTrue } = draw(prng, prng.between(2, 8), flavour);
      const bound = before.map((i) => (i < 0 ? null : i));
      const verdict = checkKey(lines, { before: bound, bounds }).kind;
      verdicts[verdict]++;
      const isExplained = verdict === 'linearizable';
      const words = `${JSON.stringify(lines)} ${JSON.stringify(before)}`;
      // Facts about versions are derived from the whole history before any order is tried. They only add constraints.
      const facts = new KeyFacts(lines, bound);
      expectEqual(isExplained, anyOrder(facts.ops, facts.before, bounds), words);
      if (isTrue) expectEqual(isExplained, true, words);
      else if (isExplained) expectEqual(anyOrder(lines, before, bounds), true, words);
    }
    // Both verdicts must be common, or the comparison proves little.
    expect(verdicts.linearizable).toBeGreaterThan(100);
    expect(verdicts.violation).toBeGreaterThan(100);
  });
}
