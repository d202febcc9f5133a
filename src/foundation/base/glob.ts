/**
 * Matches bytes against Redis glob patterns: `*`, `?`, `[a-z]`, `[^…]`, and a backslash to escape the next byte. A
 * character class without a closing bracket extends to the end of the pattern. In a class, an escaped byte doesn't
 * start a range.
 *
 * Stars split a pattern into segments. A segment consists of elements (a literal, `?` or a class) that each match one
 * byte. The first and last segments are compared with the start and end of the text. Each segment in between is found
 * in a single pass over the text, without backtracking. A match therefore takes about one step per text byte for every
 * 32 elements of the longest segment, plus at most 256 steps per pattern byte. Callers that match many texts or
 * patterns limit their work with `steps`, which depends only on the pattern and the texts.
 */
const STAR = 0x2a;
const QUESTION = 0x3f;
const OPEN = 0x5b;
const BACKSLASH = 0x5c;
const CLOSE = 0x5d;
const CARET = 0x5e;
const DASH = 0x2d;

const BYTE_VALUES = 256;
const WORD_BITS = 32;
/** The cost, in steps, of setting up the search for a segment. */
const SEARCH_STEPS = 8;

// Scratch space for `Glob.find`, shared by all patterns. Nothing in it outlives a call.
/**
 * One row of bits per byte value, where bit i is set if the segment's element i matches that byte. An extra row holds
 * the state.
 */
let rows = new Int32Array(BYTE_VALUES + 1);
const hasRow = new Uint8Array(BYTE_VALUES);

export class Glob {
  /** The number of comparisons made by all calls to `matches` so far. */
  steps = 0;

  /** The pattern is `pattern[start, end)`, which must not change. `ignoreCase` applies only to ASCII letters. */
  constructor(
    private readonly pattern: Uint8Array,
    private readonly start = 0,
    private readonly end = pattern.length,
    private readonly ignoreCase = false,
  ) {}

  /** Whether all of `text[start, end)` matches. */
  matches(text: Uint8Array, start = 0, end = text.length): boolean {
    const { pattern: p, end: pEnd } = this;
    let pi = this.start;
    let ti = start;
    this.steps++;
    while (pi < pEnd && p[pi] !== STAR) {
      if (ti === end) return false;
      pi = this.matchOne(pi, text[ti++] as number);
      if (pi < 0) return false;
    }
    if (pi === pEnd) return ti === end;
    for (;;) {
      for (; pi < pEnd && p[pi] === STAR; pi++) this.steps++;
      if (pi === pEnd) return true;
      const segment = pi;
      let length = 0;
      for (; pi < pEnd && p[pi] !== STAR; pi = Math.abs(this.matchOne(pi, 0))) {
        if (++length > end - ti) return false;
      }
      if (pi === pEnd) return this.matchesAt(segment, text, end - length, end);
      ti = this.find(segment, length, text, ti, end);
      if (ti < 0) return false;
    }
  }

  /** Whether the elements starting at `segment` match `text[start, end)`, one byte each. */
  private matchesAt(segment: number, text: Uint8Array, start: number, end: number): boolean {
    let pi = segment;
    for (let ti = start; ti < end && pi >= 0; ti++) pi = this.matchOne(pi, text[ti] as number);
    return pi >= 0;
  }

  /**
   * The position after the first match of a segment of `length` elements in `text[start, end)`, or -1. This is the
   * shift-and algorithm: bit i of the state is set if the first i + 1 elements match the bytes just read.
   */
  private find(segment: number, length: number, text: Uint8Array, start: number, end: number): number {
    const words = Math.ceil(length / WORD_BITS);
    const state = BYTE_VALUES * words;
    if (rows.length < state + words) rows = new Int32Array(state + words);
    const bits = rows;
    const lastBit = 1 << ((length - 1) % WORD_BITS);
    for (let word = 0; word < words; word++) bits[state + word] = 0;
    hasRow.fill(0);
    this.steps += SEARCH_STEPS;
    for (let ti = start; ti < end; ti++) {
      const byte = text[ti] as number;
      const row = byte * words;
      if (hasRow[byte] === 0) this.fillRow(row, segment, length, byte);
      let after = 0;
      for (let word = 0, carry = 1; word < words; word++) {
        const before = bits[state + word] as number;
        bits[state + word] = after = ((before << 1) | carry) & (bits[row + word] as number);
        carry = before >>> (WORD_BITS - 1);
      }
      this.steps += words;
      if ((after & lastBit) !== 0) return ti + 1;
    }
    return -1;
  }

  private fillRow(row: number, segment: number, length: number, byte: number): void {
    hasRow[byte] = 1;
    for (let i = 0, pi = segment, word = 0; i < length; i++) {
      const next = this.matchOne(pi, byte);
      if (i % WORD_BITS === 0) word = 0;
      if (next > 0) word |= 1 << (i % WORD_BITS);
      rows[row + Math.floor(i / WORD_BITS)] = word;
      pi = Math.abs(next);
    }
  }

  /** The position after the pattern's element at `pi`, negated if the element doesn't match the byte. */
  private matchOne(pi: number, textByte: number): number {
    const { pattern: p, end } = this;
    const c = p[pi] as number;
    const byte = this.fold(textByte);
    this.steps++;
    if (c === QUESTION) return pi + 1;
    if (c === OPEN) return this.matchClass(pi + 1, byte);
    if (c === BACKSLASH && pi + 1 < end) return this.at(pi + 1) === byte ? pi + 2 : -(pi + 2);
    return this.fold(c) === byte ? pi + 1 : -(pi + 1);
  }

  /** Like `matchOne`, but for a character class. `from` is the position after the opening bracket. */
  private matchClass(from: number, byte: number): number {
    const { pattern: p, end } = this;
    const negated = from < end && p[from] === CARET;
    let found = false;
    let i = negated ? from + 1 : from;
    for (; i < end; i++) {
      this.steps++;
      if (p[i] === BACKSLASH && i + 1 < end) {
        if (this.at(++i) === byte) found = true;
      } else if (p[i] === CLOSE) {
        break;
      } else if (i + 2 < end && p[i + 1] === DASH) {
        const one = this.at(i);
        const other = this.at(i + 2);
        if (byte >= Math.min(one, other) && byte <= Math.max(one, other)) found = true;
        i += 2;
      } else if (this.at(i) === byte) {
        found = true;
      }
    }
    const next = Math.min(i + 1, end);
    return found !== negated ? next : -next;
  }

  private at(i: number): number {
    return this.fold(this.pattern[i] as number);
  }

  private fold(byte: number): number {
    return this.ignoreCase && byte >= 0x41 && byte <= 0x5a ? byte + 0x20 : byte;
  }
}

/**
 * The pattern matching budget of one request, in steps. This many steps take a few tens of milliseconds. The budget
 * affects the results of scripts, so it must be the same on all replicas.
 */
export const MATCH_STEPS_MAX = 4_000_000;

/** Limits the pattern matching work of one request that has many texts or many patterns. */
export class MatchBudget {
  /** Steps used since the last `reset`. */
  steps = 0;

  /**
   * Whether the budget is used up. If so, `matches` may have wrongly returned false, and the request must be rejected.
   */
  get isSpent(): boolean {
    return this.steps > MATCH_STEPS_MAX;
  }

  reset(): void {
    this.steps = 0;
  }

  /** Like `glob.matches`, but nothing matches once the budget is spent. */
  matches(glob: Glob, text: Uint8Array, start = 0, end = text.length): boolean {
    if (this.isSpent) return false;
    const before = glob.steps;
    const isMatch = glob.matches(text, start, end);
    this.steps += glob.steps - before;
    // Restore the pattern's counter. For a long-lived pattern, it would otherwise outgrow V8's small integer range.
    glob.steps = before;
    return isMatch;
  }
}
