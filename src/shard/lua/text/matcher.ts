/**
 * Searches a string for a Lua pattern, or for plain text.
 *
 * Backtracking can take exponential time, so the matcher is a state machine that does a bounded amount of work per
 * call. All work is charged to the request's work budget. The matcher reads the pattern as it goes: as in Lua, a
 * malformed part is an error only once it's reached.
 */
import type { WorkBudget } from '../../compute/index.js';
import { substring } from '../strings.js';
import { DepthCost, type LuaValue, type Runtime, type Task } from '../values.js';

/** Limits the work of matching one character set, which can't pause. The limit doesn't apply to plain text searches. */
export const PATTERN_BYTES_MAX = 256 * 1024;
/** The maximum number of captures, as in Lua. The limit also lets the bit mask `openCaptures` fit in 32 bits. */
const CAPTURES_MAX = 32;
/**
 * The number of steps after which `advance` returns. It is fixed, so that the steps charged for a search don't depend
 * on when the request pauses.
 */
const ADVANCE_STEPS = 4096;
const SETUP_STEPS = 10;
/** The number of plain text bytes that are compared one by one before the rest is compared in one operation. */
const PREFIX_BYTES = 32;
/** A special end value that marks a position capture, `()`. */
const POSITION = -1;

const DOLLAR = 0x24;
const OPEN_PARENTHESIS = 0x28;
const CLOSE_PARENTHESIS = 0x29;
const STAR = 0x2a;
const PLUS = 0x2b;
const QUESTION_MARK = 0x3f;

/** How the pattern is read. In `gmatch`, a leading `^` is an ordinary character. */
export type Syntax = 'pattern' | 'unanchored' | 'plain';

/** A backtracking point: a repeated item that could also match a different number of bytes. */
interface Choice {
  readonly previous: Choice | null;
  readonly depth: number;
  readonly item: number;
  /** The item's end, where its `*`, `+`, `?` or `-` is. */
  readonly suffix: number;
  /** Where the current repetition ends in the subject. */
  position: number;
  /** Where the shortest repetition ends. */
  readonly shortest: number;
  readonly captureCount: number;
  readonly openCaptures: number;
}

export class Matcher {
  /** The result of a finished search. */
  isFound = false;
  /** The match is `[start, position)`. During a search, that is the part that has matched so far. */
  start = 0;
  position = 0;
  readonly isAnchored: boolean;

  private readonly budget: WorkBudget;
  private readonly pattern: string;
  private isFinished = false;
  /** The position in the pattern. */
  private item = 0;
  /** If the current item is only partly matched: the number of bytes after `position` that it has consumed so far. */
  private progress = 0;
  /** The number of unclosed delimiters in those bytes, for `%b`. */
  private nesting = 0;
  /** The top of the backtracking stack. */
  private choice: Choice | null = null;
  /**
   * The number of levels that this search has added to the script's recursion depth counter. Each level of the
   * backtracking stack is counted there, so the depth limit also bounds that stack's memory.
   */
  private depth = 0;
  /**
   * The start and the end of each capture, alternating. Lua patterns have no alternation, so backtracking never needs
   * to restore these.
   */
  private readonly captures: number[] = [];
  private captureCount = 0;
  /** One bit for each capture whose `)` hasn't been reached. */
  private openCaptures = 0;

  constructor(
    private readonly runtime: Runtime,
    private readonly subject: string,
    pattern: string,
    private readonly syntax: Syntax,
  ) {
    this.budget = runtime.budget;
    this.budget.charge(SETUP_STEPS);
    this.pattern = pattern;
    if (syntax !== 'plain') {
      if (pattern.length > PATTERN_BYTES_MAX) throw runtime.limitError('pattern too long');
      // In Lua 5.1, a zero byte ends the pattern.
      this.budget.chargeBytes(pattern.length);
      const zero = pattern.indexOf('\0');
      if (zero >= 0) this.pattern = pattern.slice(0, zero);
    }
    this.isAnchored = syntax === 'pattern' && pattern !== '' && pattern.charCodeAt(0) === CARET;
  }

  /**
   * Starts a search at `start`, which is at most the subject's length. Returns whether the search is finished. If it
   * isn't, call `finish`.
   */
  search(start: number): boolean {
    this.isFinished = this.isFound = false;
    this.attemptAt(start);
    return this.advance();
  }

  *finish(): Task<void> {
    do if (this.budget.shouldPause) yield;
    while (!this.advance());
  }

  /** A capture of the match, counted from 0. If the pattern has none, capture 0 is the whole match. */
  capture(index: number): string | number {
    if (index === 0 && this.captureCount === 0) return this.matchedText();
    if (index >= this.captureCount) throw this.runtime.error('invalid capture index');
    if (this.openCaptures & (1 << index)) throw this.runtime.error('unfinished capture');
    const start = this.captures[2 * index] as number;
    const end = this.captures[2 * index + 1] as number;
    return end === POSITION ? start + 1 : substring(this.subject, start, end, this.budget);
  }

  matchedText(): string {
    return substring(this.subject, this.start, this.position, this.budget);
  }

  /** Appends the captures. If the pattern has none and `values` is empty, appends the whole match. */
  addCaptures(values: LuaValue[]): LuaValue[] {
    for (let i = 0; i < this.captureCount || values.length === 0; i++) values.push(this.capture(i));
    return values;
  }

  /** Continues the search, and returns whether it's finished. */
  private advance(): boolean {
    const { budget } = this;
    const stop = budget.stepsLeft - ADVANCE_STEPS;
    while (!this.isFinished && budget.stepsLeft > stop) {
      budget.charge(2);
      if (this.syntax === 'plain') this.tryPlainText();
      else if (this.item === this.pattern.length) this.end(true);
      else if (!this.matchItem()) this.backtrack();
    }
    return this.isFinished;
  }

  private attemptAt(start: number): void {
    this.start = this.position = start;
    this.item = this.isAnchored ? 1 : 0;
    this.captureCount = this.openCaptures = 0;
    this.choice = null;
  }

  private end(isFound: boolean): void {
    this.isFinished = true;
    this.isFound = isFound;
    this.runtime.leave(this.depth * DepthCost.data);
    this.depth = 0;
  }

  /**
   * In a plain text search, tries to match at the next occurrence of the text's first byte. `indexOf` gets only that
   * byte, because it isn't guaranteed to take linear time for a longer text.
   */
  private tryPlainText(): void {
    const { subject, pattern, budget } = this;
    if (pattern === '') return this.end(true);
    const start = subject.indexOf(pattern.charAt(0), this.start);
    budget.chargeBytes((start < 0 ? subject.length : start) - this.start);
    if (start < 0 || start + pattern.length > subject.length) return this.end(false);
    if (!this.hasTextAt(start, pattern)) return this.attemptAt(start + 1);
    this.start = start;
    this.position = start + pattern.length;
    this.end(true);
  }

  /** Whether the subject has `text` at `position`. The text must not extend past the end of the subject. */
  private hasTextAt(position: number, text: string): boolean {
    const prefix = Math.min(text.length, PREFIX_BYTES);
    let same = 0;
    while (same < prefix && this.subject.charCodeAt(position + same) === text.charCodeAt(same)) same++;
    this.budget.charge(1 + (same >> 1));
    if (same < PREFIX_BYTES) return same === text.length;
    this.budget.chargeBytes(text.length);
    return this.subject.slice(position, position + text.length) === text;
  }

  /** The pattern's byte at that position, or 0 after its end. */
  private patternByte(at: number): number {
    return at < this.pattern.length ? this.pattern.charCodeAt(at) : 0;
  }

  /** The subject's byte at that position, or 0 outside it. */
  private subjectByte(at: number): number {
    return at >= 0 && at < this.subject.length ? this.subject.charCodeAt(at) : 0;
  }

  /** Matches the current item, or a part of a long one. Returns false if it doesn't match. */
  private matchItem(): boolean {
    const next = this.patternByte(this.item + 1);
    switch (this.patternByte(this.item)) {
      case OPEN_PARENTHESIS:
        return this.openCapture(next === CLOSE_PARENTHESIS);
      case CLOSE_PARENTHESIS:
        return this.closeCapture();
      case DOLLAR:
        if (next !== 0) break;
        this.item++;
        return this.position === this.subject.length;
      case PERCENT:
        if (next === 0x62) return this.matchBalanced();
        if (next === 0x66) return this.matchFrontier();
        if (next >= 0x30 && next <= 0x39) return this.matchBackReference(next - 0x31);
    }
    return this.matchRepetition();
  }

  private openCapture(isPosition: boolean): boolean {
    if (this.captureCount === CAPTURES_MAX) throw this.runtime.error('too many captures');
    const index = this.captureCount++;
    this.captures[2 * index] = this.position;
    this.captures[2 * index + 1] = POSITION;
    if (!isPosition) this.openCaptures |= 1 << index;
    this.item += isPosition ? 2 : 1;
    return true;
  }

  private closeCapture(): boolean {
    if (this.openCaptures === 0) throw this.runtime.error('invalid pattern capture');
    const index = 31 - Math.clz32(this.openCaptures);
    this.openCaptures ^= 1 << index;
    this.captures[2 * index + 1] = this.position;
    this.item++;
    return true;
  }

  private matchBackReference(index: number): boolean {
    if (index < 0 || index >= this.captureCount || this.openCaptures & (1 << index))
      throw this.runtime.error('invalid capture index');
    const start = this.captures[2 * index] as number;
    const end = this.captures[2 * index + 1] as number;
    if (end === POSITION || this.position + end - start > this.subject.length) return false;
    this.budget.charge(2);
    if (!this.hasTextAt(this.position, this.subject.slice(start, end))) return false;
    this.position += end - start;
    this.item += 2;
    return true;
  }

  /** `%bxy`. */
  private matchBalanced(): boolean {
    const { subject } = this;
    const opener = this.patternByte(this.item + 2);
    const closer = this.patternByte(this.item + 3);
    if (closer === 0) throw this.runtime.error('unbalanced pattern');
    if (this.progress === 0) {
      if (this.subjectByte(this.position) !== opener) return false;
      this.progress = this.nesting = 1;
    }
    const from = this.position + this.progress;
    const stop = Math.min(subject.length, from + ADVANCE_STEPS);
    let at = from;
    for (; at < stop && this.nesting > 0; at++) {
      const byte = subject.charCodeAt(at);
      if (byte === closer) this.nesting--;
      else if (byte === opener) this.nesting++;
    }
    this.budget.charge(at - from);
    if (this.nesting > 0 && at < subject.length) {
      this.progress = at - this.position;
      return true;
    }
    this.progress = 0;
    this.position = at;
    this.item += 4;
    return this.nesting === 0;
  }

  /** `%f[set]`. */
  private matchFrontier(): boolean {
    const set = this.item + 2;
    if (this.patternByte(set) !== OPEN_BRACKET) throw this.runtime.error("missing '[' after '%f' in pattern");
    const end = (this.item = this.checkItemEnd(set));
    this.budget.charge(2 * stepsPerByte(set, end));
    return (
      !itemMatches(this.pattern, set, end, this.subjectByte(this.position - 1)) &&
      itemMatches(this.pattern, set, end, this.subjectByte(this.position))
    );
  }

  private checkItemEnd(item: number): number {
    const end = itemEnd(this.pattern, item);
    this.budget.charge(((end < 0 ? this.pattern.length : end) - item) >> 1);
    if (end >= 0) return end;
    throw this.runtime.error(
      `malformed pattern (${this.patternByte(item) === PERCENT ? "ends with '%'" : "missing ']'"})`,
    );
  }

  /** Matches a single-byte item, with or without a suffix that repeats it. */
  private matchRepetition(): boolean {
    const { item, position, subject } = this;
    const suffix = this.checkItemEnd(item);
    const kind = this.patternByte(suffix);
    if (kind === DASH) return this.choose(suffix, position, position);
    if (kind === QUESTION_MARK)
      return this.choose(suffix, position, position + (this.matchesAt(item, suffix, position) ? 1 : 0));
    if (kind !== STAR && this.progress === 0) {
      if (!this.matchesAt(item, suffix, position)) {
        // No attempt can succeed until the pattern's first item matches, so skip the start positions where it doesn't.
        if (item === 0 && position < subject.length) this.start = this.skip(suffix, position + 1, false) - 1;
        return false;
      }
      if (kind !== PLUS) {
        this.position++;
        this.item = suffix;
        return true;
      }
      this.progress = 1;
    }
    const from = position + this.progress;
    const end = this.patternByte(item) === DOT ? subject.length : this.skip(suffix, from, true);
    if (end < subject.length && (end - from) * stepsPerByte(item, suffix) >= ADVANCE_STEPS) {
      this.progress = end - position;
      return true;
    }
    this.progress = 0;
    return this.choose(suffix, kind === PLUS ? position + 1 : position, end);
  }

  private matchesAt(item: number, end: number, position: number): boolean {
    this.budget.charge(stepsPerByte(item, end) - 1);
    return (
      position < this.subject.length &&
      itemMatches(this.pattern, item, end, this.subject.charCodeAt(position))
    );
  }

  /**
   * Skips the bytes that the current item matches or, if `isMatching` is false, the bytes that it doesn't match. Stops
   * early after `ADVANCE_STEPS`.
   */
  private skip(end: number, from: number, isMatching: boolean): number {
    const { subject, pattern, item } = this;
    const steps = stepsPerByte(item, end);
    const stop = Math.min(subject.length, from + Math.ceil(ADVANCE_STEPS / steps));
    let at = from;
    while (at < stop && itemMatches(pattern, item, end, subject.charCodeAt(at)) === isMatching) at++;
    this.budget.charge((at - from + 1) * steps);
    return at;
  }

  /** Continues after a repetition that ends at `position`, and saves the alternatives for backtracking. */
  private choose(suffix: number, shortest: number, position: number): boolean {
    const { choice: previous, item, captureCount, openCaptures } = this;
    if (position > shortest || this.patternByte(suffix) === DASH) {
      const depth = (previous?.depth ?? 0) + 1;
      if (depth > this.depth) {
        this.runtime.enter(DepthCost.data);
        this.depth = depth;
      }
      this.budget.charge(2);
      this.choice = { previous, depth, item, suffix, position, shortest, captureCount, openCaptures };
    }
    this.position = position;
    this.item = suffix + 1;
    return true;
  }

  /** Resumes at the latest choice that has an untried alternative. If there is none, tries the next start position. */
  private backtrack(): void {
    for (let { choice } = this; choice !== null; choice = choice.previous) {
      const isLazy = this.patternByte(choice.suffix) === DASH;
      if (
        isLazy
          ? !this.matchesAt(choice.item, choice.suffix, choice.position)
          : choice.position === choice.shortest
      )
        continue;
      this.budget.charge(3);
      this.choice = choice;
      this.position = choice.position += isLazy ? 1 : -1;
      this.item = choice.suffix + 1;
      this.captureCount = choice.captureCount;
      this.openCaptures = choice.openCaptures;
      return;
    }
    if (this.isAnchored || this.start === this.subject.length) this.end(false);
    else this.attemptAt(this.start + 1);
  }
}

/** The cost of testing one byte against the item `[start, end)`. */
function stepsPerByte(start: number, end: number): number {
  return (end - start + 1) >> 1;
}

// The items of a pattern that match one byte: a literal, `.`, a class such as `%d`, and a set such as `[^a-f%s]`.

const PERCENT = 0x25;
const OPEN_BRACKET = 0x5b;
const CARET = 0x5e;
const DOT = 0x2e;
const DASH = 0x2d;
const CLOSE_BRACKET = 0x5d;

/** The byte ranges of each class in the "C" locale. Each pair of characters is a range's first and last byte. */
const CLASS_RANGES = {
  a: 'AZaz',
  c: '\x00\x1f\x7f\x7f',
  d: '09',
  l: 'az',
  p: '!/:@[`{~',
  s: '\t\r  ',
  u: 'AZ',
  w: '09AZaz',
  x: '09AFaf',
  z: '\x00\x00',
};

/**
 * The entry at `256 * code + byte` is 1 if `%` followed by the character `code` matches the byte. An uppercase class,
 * such as `%D`, is the complement of the lowercase one. A character that names no class matches only itself.
 */
const ESCAPES = new Uint8Array(256 * 256);
for (let code = 0; code < 256; code++) ESCAPES[256 * code + code] = 1;
for (const [letter, ranges] of Object.entries(CLASS_RANGES)) {
  const row = 256 * letter.charCodeAt(0);
  const complement = row - 256 * 0x20;
  ESCAPES.fill(0, row, row + 256).fill(1, complement, complement + 256);
  for (let at = 0; at < ranges.length; at += 2) {
    const first = ranges.charCodeAt(at);
    const end = ranges.charCodeAt(at + 1) + 1;
    ESCAPES.fill(1, row + first, row + end).fill(0, complement + first, complement + end);
  }
}

/** The end of the item that begins at `start`, or -1 if the pattern ends in the middle of it. */
function itemEnd(pattern: string, start: number): number {
  const first = pattern.charCodeAt(start);
  if (first === PERCENT) return start + 1 < pattern.length ? start + 2 : -1;
  if (first !== OPEN_BRACKET) return start + 1;
  // A `]` in the first position is a member of the set.
  const members = pattern[start + 1] === '^' ? start + 2 : start + 1;
  for (let at = members; at < pattern.length; at++) {
    const code = pattern.charCodeAt(at);
    if (code === CLOSE_BRACKET && at > members) return at + 1;
    if (code === PERCENT) at++;
  }
  return -1;
}

/** Whether the item `[start, end)` matches the byte. Takes time in proportion to the item's length. */
function itemMatches(pattern: string, start: number, end: number, byte: number): boolean {
  const first = pattern.charCodeAt(start);
  if (first === PERCENT) return ESCAPES[256 * pattern.charCodeAt(start + 1) + byte] === 1;
  if (first !== OPEN_BRACKET) return first === byte || first === DOT;
  const isComplement = pattern.charCodeAt(start + 1) === CARET;
  for (let at = start + (isComplement ? 2 : 1); at < end - 1; at++) {
    const code = pattern.charCodeAt(at);
    let isMember = code === byte;
    if (code === PERCENT) {
      isMember = ESCAPES[256 * pattern.charCodeAt(++at) + byte] === 1;
    } else if (at + 3 < end && pattern.charCodeAt(at + 1) === DASH) {
      at += 2;
      isMember = code <= byte && byte <= pattern.charCodeAt(at);
    }
    if (isMember) return !isComplement;
  }
  return isComplement;
}
