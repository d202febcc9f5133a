/**
 * Incrementally parses commands from a client's bytes. A command's arguments are positions in the parser's copy of
 * those bytes.
 *
 *   bytes:   [ done ... | base: command being read ... | position: next byte to parse ... | filled )
 *
 * Invariants:
 * - The commands depend only on the bytes, never on how they were split into chunks.
 * - The work per byte is constant, however small the chunks are, because an incomplete command is resumed rather than
 *   reparsed.
 * - Resident memory grows with the bytes received, never with an announced length.
 * - After an error, nothing more is parsed, and the connection is closed.
 * - A well-formed command that exceeds a limit doesn't close the connection, because unrelated requests may be
 *   sharing it. The command's bytes are discarded as they arrive.
 */
import {
  assert,
  BUFFERS,
  ByteWriter,
  copyBytes,
  noteAllocation,
  Slab,
} from '../../../../foundation/base/index.js';
import { ARGUMENTS_MAX, parseInteger, type Arguments } from '../../../../shard/protocol/index.js';
import { argumentBytesMaxOf } from '../../command-checks.js';
import {
  IDLE_BUFFER_BYTES_MAX,
  LINE_BYTES_MAX,
  REDIS_ARGUMENTS_MAX,
  REDIS_BULK_BYTES_MAX,
} from '../limits.js';

export const Parsed = { command: 0, more: 1, error: 2, oversized: 3 } as const;
export type Parsed = (typeof Parsed)[keyof typeof Parsed];

export interface ParserLimits {
  readonly valueBytesMax: number;
  readonly commandBytesMax: number;
}

const CR = 13;
const LF = 10;
const DOLLAR = 36;
const STAR = 42;
const POSITIONS_INITIAL = 32;
/** A positions array that grows beyond this length is released after the command. */
const POSITIONS_KEPT_MAX = 2048;
/** How much of a skipped command's name is kept. No real command has a name this long. */
const NAME_BYTES_KEPT = 64;
/**
 * A buffer doubles up to this size. It then grows once more, to the largest size that the command can have, because
 * further copies would block the event loop. The OS maps only the part that is written.
 */
const DOUBLED_BYTES_MAX = 4 * 1024 * 1024;
/** The most bytes around an argument: `$LENGTH` and two CRLFs. */
const ARGUMENT_OVERHEAD_BYTES = 16;
/** Room for the input that arrives with the end of a large command, or while that command waits. */
const NEXT_INPUT_BYTES = 4 * LINE_BYTES_MAX;
/** An idle connection keeps the bytes around its last command only up to this size. */
const LAST_COMMAND_BYTES_KEPT_MAX = 2048;
const NO_BYTES = new Uint8Array(0);
/** For short chunks. Each connection may keep one copy alive, which keeps that copy's whole slab in memory. */
const slab = new Slab();

export class RespParser implements Arguments, WordSink {
  /** The bytes that contain the current command's arguments. They have a hold of their own, so they outlast `buffer`. */
  bytes: Uint8Array = NO_BYTES;
  count = 0;
  /** The error text after `next` returns `error`, without the leading '-'. */
  error = '';
  /** The error text after `next` returns `oversized`. The command's name is then its only argument. */
  excess = '';

  private holdsBytes = false;
  private buffer: Uint8Array = NO_BYTES;
  /** Whether the parser may write to `buffer`. Otherwise it is a short chunk in the slab. */
  private owned = false;
  /**
   * The start of the command that is being read. The offsets in `positions` are relative to this, so they stay valid
   * when the command's bytes are moved.
   */
  private base = 0;
  private position = 0;
  private filled = 0;
  /** The highest value of `filled` for this buffer, if it is owned. */
  private filledMax = 0;
  /** The offset that is added to positions. It is `base`, or 0 for an inline command. */
  private origin = 0;
  private positions = new Int32Array(POSITIONS_INITIAL);
  /** The number of arguments still expected, or 0 between commands. */
  private missing = 0;
  /** The length of the argument that is being read, or -1 until its header is complete. */
  private bulkLength = -1;
  /** The total announced length of this command's arguments so far. */
  private commandBytes = 0;
  /** How far the current line has been searched for its end, so that each byte is searched only once. */
  private searched = 0;
  private inline: ByteWriter | null = null;
  /** The last parsed command's argument count, or 0 once its positions have been overwritten. */
  private lastCount = 0;
  /** The name of the command that is being skipped, or null. */
  private skippedName: Uint8Array | null = null;
  /** The remaining bytes of the argument that is being skipped, including its CRLF. */
  private bytesToSkip = 0;
  /** The limits as of the start of the current command. They also apply if it is requeued. */
  private readonly limits = { valueBytesMax: 0, commandBytesMax: 0 };
  private bulkBytesMax = 0;
  private isRequeued = false;

  constructor(private readonly latestLimits: ParserLimits) {}

  /** The number of bytes after the last complete command. */
  get buffered(): number {
    return this.filled - this.base;
  }

  /** Bytes that haven't been parsed. */
  get unparsedBytes(): number {
    return this.filled - this.position;
  }

  get isSkipping(): boolean {
    return this.skippedName !== null;
  }

  /** The memory that the incomplete command uses. */
  get heldBytes(): number {
    if (!this.owned) return this.buffered;
    const { length } = this.buffer;
    return length > DOUBLED_BYTES_MAX ? Math.min(length, roundUp(this.filledMax)) : length;
  }

  /** The current command's size, from its first argument to its last. */
  get argumentBytes(): number {
    return this.end(this.count - 1) - this.start(0);
  }

  /** The last parsed command, or null if its arguments are no longer available. */
  get lastCommand(): Arguments | null {
    if (this.lastCount === 0) return null;
    return {
      bytes: this.bytes,
      count: this.lastCount,
      start: (index) => this.start(index),
      end: (index) => this.end(index),
    };
  }

  start(index: number): number {
    return this.origin + (this.positions[2 * index] as number);
  }

  end(index: number): number {
    return this.origin + (this.positions[2 * index + 1] as number);
  }

  /** Adds a copy of the chunk. */
  push(chunk: Uint8Array): void {
    if (this.missing === 0) this.base = this.position;
    const rest = this.filled - this.base;
    if (this.owned || rest > 0) this.lastCount = 0;
    if (rest === 0 && !BUFFERS.hasSize(chunk.length)) {
      this.replaceBuffer(slab.copy(chunk), false);
      this.base = this.position = this.searched = 0;
      this.filled = chunk.length;
      return;
    }
    // A pipeline reuses the start of a large buffer, so that the rest is never mapped.
    const isFarIn = this.base > Math.max(rest, DOUBLED_BYTES_MAX);
    if (!this.owned || isFarIn || this.filled + chunk.length > this.buffer.length)
      this.makeRoom(rest, chunk.length);
    noteAllocation(chunk.length);
    this.buffer.set(chunk, this.filled);
    this.filled += chunk.length;
    if (this.filled > this.filledMax) this.filledMax = this.filled;
  }

  /**
   * Parses the next command. If it returns `command`, this object holds the arguments. As in Redis, empty commands are
   * skipped.
   */
  next(): Parsed {
    if (this.error !== '') return Parsed.error;
    const parsed = this.readCommand();
    if (parsed === Parsed.more) {
      if (this.base === this.filled) this.dropConsumed();
      else this.keepRest();
    }
    return parsed;
  }

  private readCommand(): Parsed {
    for (;;) {
      if (this.missing === 0) {
        this.beginCommand();
        if (this.position >= this.filled) return Parsed.more;
        const begun = this.buffer[this.position] === STAR ? this.readCount() : this.readInline();
        if (begun !== Parsed.command) return begun;
        if (this.missing === 0) {
          this.lastCount = this.count;
          if (this.count > 0) return Parsed.command; // inline
          continue;
        }
      }
      const read = this.skippedName === null ? this.readArguments() : this.skipArguments(this.skippedName);
      if (read === Parsed.command) {
        this.setBytes(this.buffer);
        this.origin = this.base;
        this.lastCount = this.count;
      }
      return read;
    }
  }

  /** Call this once the last command has its reply, so that an idle connection doesn't keep a large command. */
  forgetLargeCommand(): void {
    if (this.bytes.length <= LAST_COMMAND_BYTES_KEPT_MAX || this.bytes === this.buffer) return;
    this.setBytes(NO_BYTES);
    this.lastCount = 0;
  }

  /** Appends the command that `next` has just returned, exactly as it was received. */
  copyCommandTo(w: ByteWriter): void {
    w.bytes(this.buffer, this.base, this.position);
  }

  /** Makes `next` return the last command again. */
  requeue(): void {
    this.isRequeued = true;
    this.position = this.searched = this.base;
    this.count = 0;
  }

  /** Releases all memory when the connection closes. */
  release(): void {
    this.replaceBuffer(NO_BYTES, false);
    this.setBytes(NO_BYTES);
    this.base = this.position = this.filled = 0;
    this.missing = this.count = this.lastCount = 0;
    this.positions = new Int32Array(0);
    this.inline = null;
  }

  word(start: number, end: number): void {
    this.addArgument(start, end);
  }

  private beginCommand(): void {
    const { valueBytesMax, commandBytesMax } = this.latestLimits;
    if (this.isRequeued) this.isRequeued = false;
    else {
      this.limits.valueBytesMax = valueBytesMax;
      this.limits.commandBytesMax = commandBytesMax;
      this.bulkBytesMax = argumentBytesMaxOf(valueBytesMax);
    }
    this.base = this.position;
    if (this.searched < this.base) this.searched = this.base;
    this.count = 0;
    this.commandBytes = 0;
    if (this.positions.length > POSITIONS_KEPT_MAX) {
      this.positions = new Int32Array(POSITIONS_INITIAL);
      this.lastCount = 0;
    }
  }

  /** Parses `*COUNT\r\n`. */
  private readCount(): Parsed {
    const cr = this.findLineEnd(CR, 'too big mbulk count string');
    if (cr < 0) return this.error === '' ? Parsed.more : Parsed.error;
    const count = parseInteger(this.buffer, this.base + 1, cr);
    if (!(count <= REDIS_ARGUMENTS_MAX)) return this.fail('invalid multibulk length');
    this.position = cr + 2;
    this.lastCount = 0;
    this.missing = Math.max(0, count);
    this.bulkLength = -1;
    return Parsed.command;
  }

  private readArguments(): Parsed {
    while (this.missing > 0) {
      if (this.bulkLength < 0) {
        const length = this.readBulkLength();
        if (length < 0) return this.error === '' ? Parsed.more : Parsed.error;
        this.commandBytes += length;
        const excess = this.excessOf(length);
        if (excess !== '') return this.beginSkipping(excess, length);
        this.bulkLength = length;
      }
      // As in Redis, the two bytes after an argument are skipped without being checked.
      if (this.filled - this.position < this.bulkLength + 2) return Parsed.more;
      const start = this.position - this.base;
      this.addArgument(start, start + this.bulkLength);
      this.position += this.bulkLength + 2;
      this.bulkLength = -1;
      this.missing--;
    }
    return Parsed.command;
  }

  /** Parses `$LENGTH\r\n`. Returns -1 if it is incomplete, or if it is malformed, in which case `error` is set. */
  private readBulkLength(): number {
    if (this.searched < this.position) this.searched = this.position;
    const cr = this.findLineEnd(CR, 'too big bulk count string');
    if (cr < 0) return -1;
    const kind = this.buffer[this.position] as number;
    if (kind !== DOLLAR) {
      const shown = kind === CR || kind === LF ? ' ' : String.fromCharCode(kind);
      this.fail(`expected '$', got '${shown}'`);
      return -1;
    }
    const length = parseInteger(this.buffer, this.position + 1, cr);
    if (!(length >= 0 && length <= REDIS_BULK_BYTES_MAX)) {
      this.fail('invalid bulk length');
      return -1;
    }
    this.position = cr + 2;
    return length;
  }

  /** Returns an error if the next argument makes the command exceed a limit, and otherwise ''. */
  private excessOf(length: number): string {
    const { valueBytesMax, commandBytesMax } = this.limits;
    if (length > this.bulkBytesMax) return `ERR value is longer than ${valueBytesMax} bytes`;
    if (this.commandBytes > commandBytesMax) return `ERR command is longer than ${commandBytesMax} bytes`;
    const hasTooMany = this.count > 0 && this.count + this.missing > ARGUMENTS_MAX;
    return hasTooMany ? `ERR command has more than ${ARGUMENTS_MAX} arguments` : '';
  }

  private beginSkipping(excess: string, length: number): Parsed {
    const start = this.base + (this.positions[0] as number);
    const end = Math.min(this.base + (this.positions[1] as number), start + NAME_BYTES_KEPT);
    this.skippedName = this.count === 0 ? NO_BYTES : copyBytes(this.buffer, start, end);
    this.excess = excess;
    this.bytesToSkip = length + 2;
    return this.skipArguments(this.skippedName);
  }

  private skipArguments(name: Uint8Array): Parsed {
    while (this.missing > 0) {
      if (this.bytesToSkip === 0) {
        const length = this.readBulkLength();
        if (length < 0) return this.error === '' ? Parsed.more : Parsed.error;
        this.bytesToSkip = length + 2;
      }
      const skipped = Math.min(this.bytesToSkip, this.filled - this.position);
      this.base = this.position += skipped;
      this.bytesToSkip -= skipped;
      if (this.bytesToSkip > 0) return Parsed.more;
      this.missing--;
    }
    this.skippedName = null;
    this.setBytes(name);
    this.origin = this.count = 0;
    this.addArgument(0, name.length);
    return Parsed.oversized;
  }

  private readInline(): Parsed {
    const lf = this.findLineEnd(LF, 'too big inline request');
    if (lf < 0) return this.error === '' ? Parsed.more : Parsed.error;
    this.lastCount = 0;
    this.inline ??= new ByteWriter(256);
    this.inline.reset();
    const lineEnd = lf > this.base && this.buffer[lf - 1] === CR ? lf - 1 : lf;
    if (!splitInline(this.buffer, this.base, lineEnd, this.inline, this)) {
      return this.fail('unbalanced quotes in request');
    }
    this.position = lf + 1;
    this.setBytes(this.inline.buffer);
    this.origin = 0;
    return Parsed.command;
  }

  /**
   * Returns the end of the line that starts at `position`. Returns -1 if the line is incomplete or too long. If it is
   * too long, `error` is also set. The length is checked whether or not the line's end has arrived, so chunking makes
   * no difference. A CR ends a line only once the byte after it has arrived. As in Redis, that byte is skipped without
   * being checked.
   */
  private findLineEnd(terminator: number, tooLong: string): number {
    const buffer = this.buffer;
    const limit = Math.min(this.filled, this.position + LINE_BYTES_MAX + 1);
    let i = this.searched;
    while (i < limit && buffer[i] !== terminator) i++;
    this.searched = i;
    if (i < limit) return terminator === CR && i + 1 >= this.filled ? -1 : i;
    if (limit - this.position > LINE_BYTES_MAX) this.fail(tooLong);
    return -1;
  }

  private addArgument(start: number, end: number): void {
    const at = 2 * this.count++;
    if (at + 2 > this.positions.length) {
      const grown = new Int32Array(this.positions.length * 2);
      grown.set(this.positions);
      this.positions = grown;
    }
    this.positions[at] = start;
    this.positions[at + 1] = end;
  }

  private fail(what: string): Parsed {
    assert(this.error === '', `a second protocol error: ${what}`);
    this.error = `ERR Protocol error: ${what}`;
    return Parsed.error;
  }

  /** Once all bytes have been parsed, drops the chunk and any buffers that have grown large. */
  private dropConsumed(): void {
    const { length } = this.buffer;
    if (!this.owned || length > IDLE_BUFFER_BYTES_MAX || BUFFERS.hasSize(length))
      this.replaceBuffer(NO_BYTES, false);
    this.base = this.position = this.searched = this.filled = 0;
    if (this.inline && this.inline.buffer.length > IDLE_BUFFER_BYTES_MAX) this.inline = null;
  }

  /**
   * Copies a short remainder out of a longer buffer, which would otherwise stay in memory until a slow client has sent the
   * whole command. This happens at most once per chunk.
   */
  private keepRest(): void {
    const rest = this.filled - this.base;
    const { length } = this.buffer;
    if (this.base === 0 || roundUp(rest) >= length || (this.owned && !BUFFERS.hasSize(length))) return;
    this.moveTo(bufferFor(roundUp(rest)), rest);
  }

  /** Moves the incomplete command to the start of a parser-owned buffer with space for `more` bytes. */
  private makeRoom(rest: number, more: number): void {
    const fits = this.owned && rest + more <= this.buffer.length;
    this.moveTo(fits ? this.buffer : bufferFor(this.capacityFor(rest + more)), rest);
  }

  /**
   * Returns the new buffer size for `bytes` bytes. It is normally the next power of two. But if the size that reaches
   * `LINE_BYTES_MAX` past the end of the current argument is smaller, or only slightly larger, that size is used
   * instead. Without this, a 2 MiB value would be copied once more just because of the few bytes before it.
   */
  private capacityFor(bytes: number): number {
    if (bytes > DOUBLED_BYTES_MAX && this.missing > 0)
      return Math.max(bytes, this.commandBytesMax) + NEXT_INPUT_BYTES;
    if (this.bulkLength < 0) return roundUp(bytes);
    const wanted = this.position - this.base + this.bulkLength + LINE_BYTES_MAX;
    const capacity = roundUp(bytes);
    return Math.max(bytes, wanted <= capacity + capacity / 8 ? wanted : capacity);
  }

  /** An upper bound on the size of the incomplete command. */
  private get commandBytesMax(): number {
    const missing = Math.min(this.missing, ARGUMENTS_MAX);
    const unannounced = this.bulkLength < 0 ? missing : missing - 1;
    const unannouncedBytes = Math.min(
      unannounced * this.bulkBytesMax,
      this.limits.commandBytesMax - this.commandBytes,
    );
    return (
      this.position -
      this.base +
      Math.max(0, this.bulkLength) +
      unannouncedBytes +
      missing * ARGUMENT_OVERHEAD_BYTES
    );
  }

  private moveTo(target: Uint8Array, rest: number): void {
    if (target === this.buffer) target.copyWithin(0, this.base, this.filled);
    else {
      noteAllocation(rest);
      target.set(this.buffer.subarray(this.base, this.filled));
      this.filledMax = rest;
      this.replaceBuffer(target, true);
    }
    this.position -= this.base;
    this.searched -= this.base;
    this.base = 0;
    this.filled = rest;
  }

  private replaceBuffer(buffer: Uint8Array, owned: boolean): void {
    if (this.owned) BUFFERS.give(this.buffer);
    this.buffer = buffer;
    this.owned = owned;
  }

  private setBytes(bytes: Uint8Array): void {
    if (bytes === this.bytes) return;
    const isHeld = this.owned && bytes === this.buffer;
    if (isHeld) BUFFERS.hold(bytes);
    if (this.holdsBytes) BUFFERS.give(this.bytes);
    this.holdsBytes = isHeld;
    this.bytes = bytes;
  }
}

/** A buffer that is too large for the pool counts as allocated only when it is written. */
function bufferFor(bytes: number): Uint8Array {
  return BUFFERS.hasSize(bytes) ? BUFFERS.take(bytes) : new Uint8Array(bytes);
}

/** Rounds up to a power of two, so that a command that arrives in many small chunks is copied only a few times. */
function roundUp(bytes: number): number {
  let capacity = 256;
  while (capacity < bytes) capacity *= 2;
  return capacity;
}

// Parses inline commands, which are lines of whitespace-separated words as typed into telnet. Inside double quotes,
// \xHH, \n, \r, \t, \b and \a are escapes, and a backslash before any other character yields that character. Inside
// single quotes, only \' is an escape. A closing quote must be followed by whitespace.

const TAB = 9;
const SPACE = 32;
const DOUBLE_QUOTE = 34;
const SINGLE_QUOTE = 39;
const BACKSLASH = 92;
const LOWER_X = 120;

/** Receives the words in order. */
export interface WordSink {
  /** A word was written to `bytes[start, end)` of the writer. */
  word(start: number, end: number): void;
}

/**
 * Splits `line[start, end)` into words, and writes them to `out` without their quotes. Returns false if a quote isn't
 * closed, or if a closing quote isn't followed by whitespace.
 */
function splitInline(
  line: Uint8Array,
  start: number,
  end: number,
  out: ByteWriter,
  words: WordSink,
): boolean {
  let i = start;
  for (;;) {
    while (i < end && isBlank(line[i] as number)) i++;
    if (i >= end) return true;
    const wordStart = out.length;
    let quote = 0;
    for (; i < end; i++) {
      const c = line[i] as number;
      if (quote === 0) {
        if (endsWord(c)) break;
        if (c === DOUBLE_QUOTE || c === SINGLE_QUOTE) quote = c;
        else out.u8(c);
      } else if (c === quote) {
        if (i + 1 < end && !isBlank(line[i + 1] as number)) return false;
        quote = 0;
      } else if (c === BACKSLASH && quote === DOUBLE_QUOTE && i + 1 < end) {
        i = unescape(line, i + 1, end, out);
      } else if (c === BACKSLASH && quote === SINGLE_QUOTE && line[i + 1] === SINGLE_QUOTE && i + 1 < end) {
        out.u8(SINGLE_QUOTE);
        i++;
      } else {
        out.u8(c);
      }
    }
    if (quote !== 0) return false;
    words.word(wordStart, out.length);
  }
}

/** Writes the escaped character at `at`, which follows a backslash. Returns the escape's last position. */
function unescape(line: Uint8Array, at: number, end: number, out: ByteWriter): number {
  const c = line[at] as number;
  if (c === LOWER_X && at + 2 < end) {
    const high = hexDigit(line[at + 1] as number);
    const low = hexDigit(line[at + 2] as number);
    if (high >= 0 && low >= 0) {
      out.u8(high * 16 + low);
      return at + 2;
    }
  }
  out.u8(ESCAPES.get(c) ?? c);
  return at;
}

/** The escapes \n, \r, \t, \b and \a. */
const ESCAPES: ReadonlyMap<number, number> = new Map([
  [110, 10],
  [114, 13],
  [116, 9],
  [98, 8],
  [97, 7],
]);

/** Matches fewer characters than `isBlank`. As in Redis, a vertical tab or form feed doesn't end a word. */
function endsWord(c: number): boolean {
  return c === SPACE || c === TAB || c === LF || c === CR;
}

/** Matches C's isspace, which covers TAB through CR and the space. */
function isBlank(c: number): boolean {
  return c === SPACE || (c >= TAB && c <= CR);
}

function hexDigit(c: number): number {
  if (c >= 48 && c <= 57) return c - 48;
  const lower = c | 32;
  return lower >= 97 && lower <= 102 ? lower - 87 : -1;
}
