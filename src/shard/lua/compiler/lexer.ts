/** Splits Lua source text into tokens. */
import type { WorkBudget } from '../../compute/index.js';
import { stringToNumber } from '../numbers.js';
import { StringBuilder } from '../strings.js';

// prettier-ignore
const KEYWORDS = [
  'and', 'break', 'do', 'else', 'elseif', 'end', 'false', 'for', 'function', 'if', 'in', 'local', 'nil', 'not', 'or',
  'repeat', 'return', 'then', 'true', 'until', 'while',
] as const;
// prettier-ignore
const SYMBOLS = [
  '+', '-', '*', '/', '%', '^', '#', '<', '>', '=', '(', ')', '{', '}', '[', ']', ';', ':', ',', '.',
] as const;

export type Token =
  | (typeof KEYWORDS)[number]
  | (typeof SYMBOLS)[number]
  | ('==' | '~=' | '<=' | '>=' | '..' | '...' | '<name>' | '<number>' | '<string>' | '<eof>' | '<unknown>');

const KEYWORD_TOKENS = new Map<string, Token>(KEYWORDS.map((keyword) => [keyword, keyword]));
const SYMBOL_TOKENS = Array.from(
  { length: 256 },
  (_, byte): Token => SYMBOLS.find((symbol) => symbol.charCodeAt(0) === byte) ?? '<unknown>',
);
const ESCAPES = new Map(Object.entries({ a: '\x07', b: '\b', f: '\f', n: '\n', r: '\r', t: '\t', v: '\v' }));

/**
 * Names are `Map` keys. V8 doesn't hash the contents of very long strings, so such names would collide and make lookups
 * slow.
 */
const NAME_BYTES_MAX = 4096;
export const NAME_TOO_LONG = `a name is longer than ${NAME_BYTES_MAX} bytes`;
/** How much of a token an error message shows. */
const QUOTED_BYTES_MAX = 256;
/** The cost of scanning and parsing one token. */
const TOKEN_STEPS = 6;
const NEW_NAME_STEPS = 40;
const NAME_BYTES = 48;

const END = -1;
const LF = 0x0a;
const CR = 0x0d;
const DOUBLE_QUOTE = 0x22;
const SINGLE_QUOTE = 0x27;
const PLUS = 0x2b;
const MINUS = 0x2d;
const DOT = 0x2e;
const ZERO = 0x30;
const LESS = 0x3c;
const EQUALS = 0x3d;
const GREATER = 0x3e;
const OPEN_BRACKET = 0x5b;
const BACKSLASH = 0x5c;
const CLOSE_BRACKET = 0x5d;
const UNDERSCORE = 0x5f;
const LOWER_E = 0x65;
const TILDE = 0x7e;

const isDigit = (byte: number): boolean => byte >= ZERO && byte <= ZERO + 9;
const isLetter = (byte: number): boolean =>
  ((byte | 0x20) >= 0x61 && (byte | 0x20) <= 0x7a) || byte === UNDERSCORE;
const isNewline = (byte: number): boolean => byte === LF || byte === CR;
const isSpace = (byte: number): boolean => byte === 0x20 || (byte >= 0x09 && byte <= CR);

/** The source isn't valid Lua, or exceeds a limit. Not an `Error`, since capturing V8's stack trace is slow. */
export class CompileError {
  constructor(
    readonly line: number,
    readonly message: string,
  ) {}
}

/** An identifier. All of its occurrences share one object, so that resolving it takes constant time. */
export class Name {
  /** Its index among the constants, or -1. */
  constant = -1;
  /** The position of the innermost variable with this name in the list of locals in scope, or -1 if there is none. */
  local = -1;

  constructor(
    readonly text: string,
    readonly token: Token,
  ) {}
}

export class Lexer {
  token: Token = '<eof>';
  /** The value of a `<name>`. */
  name = new Name('', '<name>');
  /** The value of a `<number>` or `<string>`. */
  literal: number | string = '';
  /** The lines on which this token and the one before it end. */
  line = 1;
  previousLine = 1;
  private tokenStart = 0;
  private at = 0;
  private scanLine = 1;
  private readonly names = new Map<string, Name>();

  constructor(
    private readonly source: string,
    private readonly budget: WorkBudget,
  ) {
    budget.charge(source.length >> 1);
  }

  next(): void {
    this.budget.charge(TOKEN_STEPS);
    this.previousLine = this.line;
    this.skipSpace();
    this.tokenStart = this.at;
    this.token = this.scan();
    this.line = this.scanLine;
  }

  /** Whether the token after this one is `=`. */
  isBeforeAssignment(): boolean {
    this.skipSpace();
    return this.peek() === EQUALS && this.peek(1) !== EQUALS;
  }

  intern(text: string): Name {
    let name = this.names.get(text);
    if (name === undefined) {
      this.budget.charge(NEW_NAME_STEPS);
      this.budget.allocate(NAME_BYTES);
      name = new Name(text, KEYWORD_TOKENS.get(text) ?? '<name>');
      this.names.set(text, name);
    }
    return name;
  }

  /** An error at the current token. */
  error(message: string): CompileError {
    if (this.token === '<eof>') return this.errorNear(message, '<eof>');
    if (this.token === '<name>') return this.errorNear(message, this.name.text);
    const byte = this.source.charCodeAt(this.tokenStart);
    return this.errorNear(message, byte < 0x20 || byte === 0x7f ? `char(${byte})` : undefined);
  }

  private errorNear(message: string, text = this.source.slice(this.tokenStart, this.at)): CompileError {
    return new CompileError(this.scanLine, `${message} near '${text.slice(0, QUOTED_BYTES_MAX)}'`);
  }

  private peek(offset = 0): number {
    const at = this.at + offset;
    return at < this.source.length ? this.source.charCodeAt(at) : END;
  }

  private accept(byte: number): boolean {
    if (this.peek() !== byte) return false;
    this.at++;
    return true;
  }

  /** Skips one line break: LF, CR, CRLF or LFCR. */
  private skipNewline(): void {
    const first = this.peek();
    this.at++;
    this.accept(first === LF ? CR : LF);
    this.scanLine++;
  }

  private skipSpace(): void {
    for (;;) {
      const byte = this.peek();
      if (isNewline(byte)) this.skipNewline();
      else if (isSpace(byte)) this.at++;
      else if (byte === MINUS && this.peek(1) === MINUS) this.skipComment();
      else return;
    }
  }

  private skipComment(): void {
    this.at += 2;
    const level = this.accept(OPEN_BRACKET) ? this.countEquals() : -1;
    if (level >= 0 && this.accept(OPEN_BRACKET)) this.scanLongText(level, 'comment');
    else while (this.peek() !== END && !isNewline(this.peek())) this.at++;
  }

  private countEquals(): number {
    let count = 0;
    while (this.accept(EQUALS)) count++;
    return count;
  }

  private scan(): Token {
    const byte = this.peek();
    if (byte === END) return '<eof>';
    if (isLetter(byte)) return this.scanName();
    if (isDigit(byte) || (byte === DOT && isDigit(this.peek(1)))) return this.scanNumber();
    this.at++;
    switch (byte) {
      case DOUBLE_QUOTE:
      case SINGLE_QUOTE:
        this.literal = this.scanString(byte);
        return '<string>';
      case OPEN_BRACKET: {
        const level = this.countEquals();
        if (this.accept(OPEN_BRACKET)) {
          this.literal = this.scanLongText(level, 'string');
          return '<string>';
        }
        if (level > 0) throw this.errorNear('invalid long string delimiter');
        return '[';
      }
      case DOT:
        if (!this.accept(DOT)) return '.';
        return this.accept(DOT) ? '...' : '..';
      case EQUALS:
        return this.accept(EQUALS) ? '==' : '=';
      case LESS:
        return this.accept(EQUALS) ? '<=' : '<';
      case GREATER:
        return this.accept(EQUALS) ? '>=' : '>';
      case TILDE:
        return this.accept(EQUALS) ? '~=' : '<unknown>';
      default:
        return SYMBOL_TOKENS[byte] as Token;
    }
  }

  private skipAlphanumeric(): void {
    for (let byte = this.peek(); isLetter(byte) || isDigit(byte); byte = this.peek()) this.at++;
  }

  private scanName(): Token {
    this.skipAlphanumeric();
    if (this.at - this.tokenStart > NAME_BYTES_MAX) throw new CompileError(this.scanLine, NAME_TOO_LONG);
    this.name = this.intern(this.source.slice(this.tokenStart, this.at));
    return this.name.token;
  }

  private scanNumber(): Token {
    while (isDigit(this.peek()) || this.peek() === DOT) this.at++;
    if ((this.peek() | 0x20) === LOWER_E) {
      this.at++;
      if (!this.accept(PLUS)) this.accept(MINUS);
    }
    this.skipAlphanumeric();
    const number = stringToNumber(this.source.slice(this.tokenStart, this.at), this.budget);
    if (number === undefined) throw this.errorNear('malformed number');
    this.literal = number;
    return '<number>';
  }

  private scanString(quote: number): string {
    let text: StringBuilder | undefined;
    let start = this.at;
    for (let byte = this.peek(); byte !== quote; byte = this.peek()) {
      if (byte === END) throw this.errorNear('unfinished string', '<eof>');
      if (isNewline(byte)) throw this.errorNear('unfinished string');
      this.at++;
      if (byte !== BACKSLASH || this.peek() === END) continue;
      text ??= new StringBuilder(this.budget);
      text.add(this.source.slice(start, this.at - 1));
      text.add(this.scanEscape());
      start = this.at;
    }
    return this.finishText(text, start, this.at++);
  }

  private scanEscape(): string {
    if (isNewline(this.peek())) {
      this.skipNewline();
      return '\n';
    }
    if (!isDigit(this.peek())) {
      const character = this.source.charAt(this.at++);
      return ESCAPES.get(character) ?? character;
    }
    const start = this.at;
    let byte = 0;
    for (; this.at < start + 3 && isDigit(this.peek()); this.at++) byte = 10 * byte + this.peek() - ZERO;
    if (byte <= 0xff) return String.fromCharCode(byte);
    throw this.errorNear('escape sequence too large', this.source.slice(this.tokenStart, start - 1));
  }

  /** Scans what follows an opening long bracket. Every kind of line break becomes LF. */
  private scanLongText(level: number, kind: 'string' | 'comment'): string {
    if (isNewline(this.peek())) this.skipNewline();
    let text: StringBuilder | undefined;
    let start = this.at;
    for (;;) {
      const end = this.at;
      const byte = this.peek();
      if (byte === END) throw this.errorNear(`unfinished long ${kind}`, '<eof>');
      if (isNewline(byte)) {
        this.skipNewline();
        if (kind === 'comment' || (byte === LF && this.at === end + 1)) continue;
        text ??= new StringBuilder(this.budget);
        text.add(this.source.slice(start, end));
        text.add('\n');
        start = this.at;
      } else {
        this.at++;
        if (byte === CLOSE_BRACKET && this.countEquals() === level && this.accept(CLOSE_BRACKET))
          return this.finishText(text, start, end);
      }
    }
  }

  private finishText(text: StringBuilder | undefined, start: number, end: number): string {
    const rest = this.source.slice(start, end);
    if (text === undefined) return rest;
    text.add(rest);
    return text.finish();
  }
}
