/**
 * Writes RESP2 and RESP3 replies, and encodes the state machine's results as such replies. Every `write…` function
 * appends one reply, or a reply's header, to a writer. Only the functions that take strings allocate memory, and they
 * are used only for errors and rare commands.
 */
import { textBytes } from '../../../foundation/base/protobuf/index.js';
import {
  assert,
  ByteReader,
  EMPTY_BYTES,
  reasonFromNumber,
  type ByteWriter,
  type ErrorReason,
} from '../../../foundation/base/index.js';
import { KvError, Outcome, outcomeOf, readErrorText, resultsIn, Tag } from '../result.js';
import { failureText, kvErrorText } from './error-texts.js';

/** The version of the protocol: 2 until `HELLO 3`. */
export type RespVersion = 2 | 3;

const ARRAY = 42; // *
const BIG_NUMBER = 40; // (
const BULK = 36; // $
const DOUBLE = 44; // ,
const ERROR = 45; // -
const INTEGER = 58; // :
const MAP = 37; // %
const NULL = 95; // _
const PUSH = 62; // >
const SET = 126; // ~
const STATUS = 43; // +
const TRUE = 116; // t
const TRUTH = 35; // #
const VERBATIM = 61; // =
const MINUS = 45;
const CR = 13;
const LF = 10;
const DIGIT_0 = 48;
const DIGITS_MAX = 20;

export function writeLineEnd(w: ByteWriter): void {
  w.u8(CR);
  w.u8(LF);
}

/** A safe integer in decimal. */
function writeDecimal(w: ByteWriter, value: number): void {
  w.reserve(DIGITS_MAX);
  const out = w.buffer;
  let rest = value;
  if (rest < 0) {
    w.u8(MINUS);
    rest = -rest;
  }
  let digits = 1;
  for (let bound = 10; rest >= bound; bound *= 10) digits++;
  let at = w.length + digits;
  w.length = at;
  do {
    const next = Math.floor(rest / 10);
    out[--at] = DIGIT_0 + (rest - next * 10);
    rest = next;
  } while (rest > 0);
}

function writeHeader(w: ByteWriter, kind: number, value: number): void {
  w.u8(kind);
  writeDecimal(w, value);
  writeLineEnd(w);
}

/** `text` is ASCII without line breaks. */
export function writeSimple(w: ByteWriter, text: string): void {
  w.u8(STATUS);
  w.latin1(text);
  writeLineEnd(w);
}

/** `text` starts with the error code. Line breaks are replaced with spaces, since they would terminate the reply. */
export function writeError(w: ByteWriter, text: string): void {
  w.u8(ERROR);
  w.utf8(oneLine(text));
  writeLineEnd(w);
}

/** Removes trailing line breaks and replaces the others with spaces, as Redis does. */
export function oneLine(text: string): string {
  return /[\r\n]/.test(text) ? text.replace(/[\r\n]+$/, '').replace(/[\r\n]/g, ' ') : text;
}

/** Like `writeError`, for messages that quote a client's bytes. Each character is one byte. */
export function writeErrorBytes(w: ByteWriter, text: string): void {
  w.u8(ERROR);
  w.latin1(oneLine(text));
  writeLineEnd(w);
}

export function writeInt(w: ByteWriter, value: number): void {
  writeHeader(w, INTEGER, value);
}

function writeBigInt(w: ByteWriter, value: bigint): void {
  w.u8(INTEGER);
  w.latin1(value.toString());
  writeLineEnd(w);
}

/** Starts a bulk string. Its bytes and a line end must follow. */
export function writeBulkHeader(w: ByteWriter, length: number): void {
  writeHeader(w, BULK, length);
}

export function writeBulk(w: ByteWriter, source: Uint8Array, start: number, end: number): void {
  writeHeader(w, BULK, end - start);
  w.bytes(source, start, end);
  writeLineEnd(w);
}

export function writeBulkText(w: ByteWriter, text: string): void {
  writeBulkOf(w, BULK, '', text);
}

/** A bulk string; each character of `text` is one byte. */
export function writeBulkBytes(w: ByteWriter, text: string): void {
  writeHeader(w, BULK, text.length);
  w.latin1(text);
  writeLineEnd(w);
}

/** A floating-point number: a double in RESP3, and a bulk string in RESP2. */
export function writeDouble(w: ByteWriter, version: RespVersion, value: number | string): void {
  if (version === 2) return writeBulkText(w, String(value));
  w.u8(DOUBLE);
  w.latin1(String(value));
  writeLineEnd(w);
}

/** Human-readable text: a bulk string in RESP2, and a verbatim string in RESP3. */
export function writeVerbatim(w: ByteWriter, version: RespVersion, text: string): void {
  if (version === 3) writeBulkOf(w, VERBATIM, 'txt:', text);
  else writeBulkOf(w, BULK, '', text);
}

/** Like `writeVerbatim`, for a long text that is already encoded in pieces. */
export function writeVerbatimPieces(
  w: ByteWriter,
  version: RespVersion,
  pieces: readonly Uint8Array[],
): void {
  const prefix = version === 3 ? 'txt:' : '';
  writeHeader(
    w,
    version === 3 ? VERBATIM : BULK,
    pieces.reduce((sum, { length }) => sum + length, prefix.length),
  );
  w.latin1(prefix);
  for (const piece of pieces) w.bytes(piece);
  writeLineEnd(w);
}

function writeBulkOf(w: ByteWriter, kind: number, prefix: string, text: string): void {
  writeHeader(w, kind, prefix.length + textBytes(text));
  w.latin1(prefix);
  w.utf8(text);
  writeLineEnd(w);
}

export function writeNull(w: ByteWriter, version: RespVersion): void {
  if (version === 3) {
    w.u8(NULL);
  } else {
    w.u8(BULK);
    w.u8(MINUS);
    w.u8(DIGIT_0 + 1);
  }
  writeLineEnd(w);
}

/** A null array, such as the reply to an EXEC that was aborted because a watched key changed. */
export function writeNullArray(w: ByteWriter, version: RespVersion): void {
  if (version === 3) return writeNull(w, version);
  w.u8(ARRAY);
  w.u8(MINUS);
  w.u8(DIGIT_0 + 1);
  writeLineEnd(w);
}

/** Writes an out-of-band message. `bytes[0, end)` is encoded as an array, and gets the push type in RESP3. */
export function writePush(w: ByteWriter, version: RespVersion, bytes: Uint8Array, end: number): void {
  w.u8(version === 3 ? PUSH : ARRAY);
  w.bytes(bytes, 1, end);
}

/** Header of a push of `count` elements; an array in RESP2. */
export function writePushHeader(w: ByteWriter, version: RespVersion, count: number): void {
  writeHeader(w, version === 3 ? PUSH : ARRAY, count);
}

export function writeArray(w: ByteWriter, count: number): void {
  writeHeader(w, ARRAY, count);
}

/** Header of a map of `pairs` keys and values; an array of twice as many in RESP2. */
export function writeMap(w: ByteWriter, version: RespVersion, pairs: number): void {
  if (version === 3) writeHeader(w, MAP, pairs);
  else writeHeader(w, ARRAY, 2 * pairs);
}

/** Header of a set of `count` members; an array in RESP2. */
export function writeSet(w: ByteWriter, version: RespVersion, count: number): void {
  writeHeader(w, version === 3 ? SET : ARRAY, count);
}

// Encodes the state machine's results (shard/protocol/result.ts) as RESP replies.

/** Whether each pair of a collection with this tag is an array of its own. */
export function hasNestedPairs(tag: number, version: RespVersion): boolean {
  return tag === (version === 3 ? Tag.pairs : Tag.table);
}

/** Starts the reply for a collection of `count` items. */
export function writeCollectionHeader(w: ByteWriter, tag: number, count: number, version: RespVersion): void {
  if (tag === Tag.array || hasNestedPairs(tag, version)) writeArray(w, count);
  else if (tag === Tag.set) writeSet(w, version, count);
  else writeMap(w, version, count);
}

/** One encoder serves all connections of a server. Its fields describe the result that was encoded last. */
export class ResultEncoder {
  private readonly reader = new ByteReader(EMPTY_BYTES);
  /** Why the command failed; only valid after the outcomes `failed` and `unknown`. */
  reason: ErrorReason = 'INTERNAL';
  /** Called when a script was sent without its text, and the shard didn't have it. */
  onScriptMissing = (): void => undefined;
  /** The number of values and of nulls in the result. For a read, these are its hits and misses. */
  values = 0;
  nulls = 0;

  /** Appends the reply for the result `bytes[start, end)` of the command `name`. */
  encode(
    w: ByteWriter,
    bytes: Uint8Array,
    start: number,
    end: number,
    version: RespVersion,
    name: string,
  ): Outcome {
    const reader = this.reader.reset(bytes, start, end);
    this.values = this.nulls = 0;
    const outcome = this.encodeOne(w, reader, version, name);
    if (reader.remaining !== 0) assert(false, `result of ${name} has ${reader.remaining} bytes left over`);
    return outcome;
  }

  /** Appends the reply for the result at the reader, and moves the reader past it. */
  encodeOne(w: ByteWriter, reader: ByteReader, version: RespVersion, name: string): Outcome {
    const tag = reader.u8();
    switch (tag) {
      case Tag.ok:
        writeSimple(w, 'OK');
        return Outcome.ok;
      case Tag.nil:
        writeNull(w, version);
        this.nulls++;
        return Outcome.ok;
      case Tag.int: {
        const value = reader.safeI64();
        if (typeof value === 'bigint') writeBigInt(w, value);
        else writeInt(w, value);
        return Outcome.ok;
      }
      case Tag.bytes: {
        const length = reader.u32();
        reader.skip(length);
        writeBulk(w, reader.buffer, reader.position - length, reader.position);
        this.values++;
        return Outcome.ok;
      }
      case Tag.array:
      case Tag.set:
      case Tag.map:
      case Tag.pairs:
      case Tag.table: {
        const count = reader.u32();
        const isNested = hasNestedPairs(tag, version);
        writeCollectionHeader(w, tag, count, version);
        for (let left = count * resultsIn(tag); left > 0; left--) {
          if (isNested && left % 2 === 0) writeArray(w, 2);
          this.encodeOne(w, reader, version, name);
        }
        return Outcome.ok;
      }
      case Tag.nullArray:
        writeNullArray(w, version);
        return Outcome.ok;
      case Tag.text:
        writeSimple(w, reader.utf8(reader.u8()));
        return Outcome.ok;
      case Tag.double: {
        const length = reader.u8();
        reader.skip(length);
        if (version === 2) writeHeader(w, BULK, length);
        else w.u8(DOUBLE);
        w.bytes(reader.buffer, reader.position - length, reader.position);
        writeLineEnd(w);
        return Outcome.ok;
      }
      case Tag.reply: {
        const length = reader.u32();
        reader.skip(length);
        const isError = writeScriptReply(
          w,
          reader.buffer,
          reader.position - length,
          reader.position,
          version,
        );
        return isError ? Outcome.error : Outcome.ok;
      }
      case Tag.error: {
        const error = reader.u8();
        if (error !== KvError.other) return this.encodeError(w, error, name);
        writeErrorBytes(w, readErrorText(reader));
        return Outcome.error;
      }
      default:
        assert(tag === Tag.failed, `unknown result tag ${tag} for ${name}`);
        return this.encodeFailure(w, reader);
    }
  }

  /** Appends the reply for a `KvError` other than `KvError.other`, which carries its own text. */
  encodeError(w: ByteWriter, error: number, name: string): Outcome {
    if (error === KvError.scriptMissing) this.onScriptMissing();
    writeError(w, kvErrorText(error, name));
    return Outcome.error;
  }

  private encodeFailure(w: ByteWriter, reader: ByteReader): Outcome {
    this.reason = reasonFromNumber(reader.u8());
    const detail = reader.string16();
    reader.skip(4); // the leader's node id, which only gRPC clients use
    writeError(w, failureText(this.reason, detail));
    return outcomeOf(this.reason);
  }
}

// The state machine keeps a script's reply in RESP3. A RESP2 client gets it as Redis would send it: null as a null bulk
// string, maps and sets as arrays, booleans as 1 or 0, and the other RESP3 types as bulk strings.

/** The length of a verbatim string's format prefix: three characters and a colon. */
const FORMAT_BYTES = 4;

/** Appends the RESP3 reply `bytes[start, end)` in the client's version. Returns whether it is an error. */
function writeScriptReply(
  w: ByteWriter,
  bytes: Uint8Array,
  start: number,
  end: number,
  version: RespVersion,
): boolean {
  if (version === 3) w.bytes(bytes, start, end);
  else writeAsResp2(w, bytes, start, end, end);
  return isErrorReply(bytes, start);
}

export function isErrorReply(bytes: Uint8Array, start: number): boolean {
  return bytes[start] === ERROR;
}

/** The result of the last call of `writeAsResp2`. */
const progress = { convertedTo: 0, unchangedTo: 0 };

/**
 * Converts a RESP3 reply to RESP2 in one pass. Nested arrays, maps and sets need no stack, because their elements
 * simply follow their header. Consecutive elements that are the same in both versions are copied together, since a
 * reply may have millions of them.
 *
 * It stops at about `stopAt`, and returns how far it got. The caller must copy the bytes from `convertedTo` to
 * `unchangedTo`, which are the rest of a long element. The next element begins at `unchangedTo`.
 */
export function writeAsResp2(
  w: ByteWriter,
  bytes: Uint8Array,
  start: number,
  end: number,
  stopAt: number,
): Readonly<typeof progress> {
  let copiedTo = start;
  let at = start;
  while (at < end && at < stopAt) {
    const type = bytes[at];
    let lineEnd = at + 1;
    while (lineEnd < end && bytes[lineEnd] !== CR) lineEnd++;
    if (type === BULK) {
      at = lineEnd + 2 + lengthAt(bytes, at + 1, lineEnd) + 2;
    } else if (type === INTEGER || type === ARRAY || type === STATUS || type === ERROR) {
      at = lineEnd + 2;
    } else {
      w.bytes(bytes, copiedTo, at);
      at = copiedTo = writeConverted(w, bytes, at, lineEnd);
    }
  }
  progress.convertedTo = Math.max(copiedTo, Math.min(at, stopAt));
  progress.unchangedTo = at;
  w.bytes(bytes, copiedTo, progress.convertedTo);
  return progress;
}

/** Appends the element at `at`, whose type RESP2 doesn't have, and returns the position after it. */
function writeConverted(w: ByteWriter, bytes: Uint8Array, at: number, lineEnd: number): number {
  const next = lineEnd + 2;
  switch (bytes[at]) {
    case NULL:
      writeNull(w, 2);
      return next;
    case TRUTH:
      writeInt(w, bytes[at + 1] === TRUE ? 1 : 0);
      return next;
    case MAP:
      writeArray(w, 2 * lengthAt(bytes, at + 1, lineEnd));
      return next;
    case SET:
      writeArray(w, lengthAt(bytes, at + 1, lineEnd));
      return next;
    case DOUBLE:
    case BIG_NUMBER:
      writeBulk(w, bytes, at + 1, lineEnd);
      return next;
    case VERBATIM: {
      const stringEnd = next + lengthAt(bytes, at + 1, lineEnd);
      writeBulk(w, bytes, next + FORMAT_BYTES, stringEnd);
      return stringEnd + 2;
    }
    default:
      w.bytes(bytes, at, next);
      return next;
  }
}

function lengthAt(bytes: Uint8Array, from: number, to: number): number {
  let length = 0;
  for (let i = from; i < to; i++) length = length * 10 + (bytes[i] as number) - DIGIT_0;
  return length;
}
