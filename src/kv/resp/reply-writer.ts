/**
 * Writes replies in RESP2 and RESP3. Every function appends one reply, or the header of one, to a writer. Only texts,
 * which errors and rare commands have, allocate memory.
 */
import type { ByteWriter } from '../../base/index.js';

/** The version of the protocol: 2 until `HELLO 3`. */
export type RespVersion = 2 | 3;

const PLUS = 43;
const MINUS = 45;
const COLON = 58;
const DOLLAR = 36;
const STAR = 42;
const PERCENT = 37;
const EQUALS = 61;
const GREATER = 62;
const UNDERSCORE = 95;
const TILDE = 126;
const COMMA = 44;
const CR = 13;
const LF = 10;
const DIGIT_0 = 48;
const DIGITS_MAX = 20;

function crlf(w: ByteWriter): void {
  w.u8(CR);
  w.u8(LF);
}

/** A safe integer in decimal. */
export function writeDecimal(w: ByteWriter, value: number): void {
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
  crlf(w);
}

/** `text` is ASCII without line ends. */
export function writeSimple(w: ByteWriter, text: string): void {
  w.u8(PLUS);
  writeLatin1(w, text);
  crlf(w);
}

/** `text` begins with the error's code word. Line ends in it are replaced by blanks, since they would end the reply. */
export function writeError(w: ByteWriter, text: string): void {
  w.u8(MINUS);
  w.utf8(oneLine(text));
  crlf(w);
}

/** Ends of lines at the end fall away, and others become blanks, as in Redis. */
function oneLine(text: string): string {
  return /[\r\n]/.test(text) ? text.replace(/[\r\n]+$/, '').replace(/[\r\n]/g, ' ') : text;
}

/** As `writeError`, for texts that quote a client's bytes: each character is one byte. */
export function writeErrorBytes(w: ByteWriter, text: string): void {
  w.u8(MINUS);
  writeLatin1(w, oneLine(text));
  crlf(w);
}

export function writeInt(w: ByteWriter, value: number): void {
  writeHeader(w, COLON, value);
}

export function writeBigInt(w: ByteWriter, value: bigint): void {
  w.u8(COLON);
  writeLatin1(w, value.toString());
  crlf(w);
}

export function writeBulk(w: ByteWriter, source: Uint8Array, start: number, end: number): void {
  writeHeader(w, DOLLAR, end - start);
  w.bytes(source, start, end);
  crlf(w);
}

export function writeBulkText(w: ByteWriter, text: string): void {
  writeBulkOf(w, DOLLAR, '', text);
}

/** A bulk string; each character of `text` is one byte. */
export function writeBulkBytes(w: ByteWriter, text: string): void {
  writeHeader(w, DOLLAR, text.length);
  writeLatin1(w, text);
  crlf(w);
}

/** A number with a fraction: a double in RESP3, and a bulk string in RESP2. */
export function writeDouble(w: ByteWriter, version: RespVersion, value: number | string): void {
  if (version === 2) return writeBulkText(w, String(value));
  w.u8(COMMA);
  writeLatin1(w, String(value));
  crlf(w);
}

/** Text for people to read: a bulk string in RESP2, a verbatim string in RESP3. */
export function writeVerbatim(w: ByteWriter, version: RespVersion, text: string): void {
  if (version === 3) writeBulkOf(w, EQUALS, 'txt:', text);
  else writeBulkOf(w, DOLLAR, '', text);
}

/** The same for a long text that is encoded already, in pieces. */
export function writeVerbatimPieces(
  w: ByteWriter,
  version: RespVersion,
  pieces: readonly Uint8Array[],
): void {
  const prefix = version === 3 ? 'txt:' : '';
  writeHeader(
    w,
    version === 3 ? EQUALS : DOLLAR,
    pieces.reduce((sum, { length }) => sum + length, prefix.length),
  );
  writeLatin1(w, prefix);
  for (const piece of pieces) w.bytes(piece);
  crlf(w);
}

function writeBulkOf(w: ByteWriter, kind: number, prefix: string, text: string): void {
  let bytes = prefix.length;
  if (!/[^\0-\x7f]/.test(text)) bytes += text.length;
  else for (const character of text) bytes += utf8Length(character.codePointAt(0) as number);
  writeHeader(w, kind, bytes);
  writeLatin1(w, prefix);
  w.utf8(text);
  crlf(w);
}

function utf8Length(codePoint: number): number {
  return codePoint < 0x80 ? 1 : codePoint < 0x800 ? 2 : codePoint < 0x10000 ? 3 : 4;
}

export function writeNull(w: ByteWriter, version: RespVersion): void {
  if (version === 3) {
    w.u8(UNDERSCORE);
  } else {
    w.u8(DOLLAR);
    w.u8(MINUS);
    w.u8(DIGIT_0 + 1);
  }
  crlf(w);
}

/** Stands for an array that isn't there, as the reply to an EXEC that was aborted because of a watched key. */
export function writeNullArray(w: ByteWriter, version: RespVersion): void {
  if (version === 3) return writeNull(w, version);
  w.u8(STAR);
  w.u8(MINUS);
  w.u8(DIGIT_0 + 1);
  crlf(w);
}

/** A message that answers no command: `bytes[0, end)`, encoded as an array. In RESP3 it has a type of its own. */
export function writePush(w: ByteWriter, version: RespVersion, bytes: Uint8Array, end: number): void {
  w.u8(version === 3 ? GREATER : STAR);
  w.bytes(bytes, 1, end);
}

/** Header of a push of `count` elements; an array in RESP2. */
export function writePushHeader(w: ByteWriter, version: RespVersion, count: number): void {
  writeHeader(w, version === 3 ? GREATER : STAR, count);
}

export function writeArray(w: ByteWriter, count: number): void {
  writeHeader(w, STAR, count);
}

/** Header of a map of `pairs` keys and values; an array of twice as many in RESP2. */
export function writeMap(w: ByteWriter, version: RespVersion, pairs: number): void {
  if (version === 3) writeHeader(w, PERCENT, pairs);
  else writeHeader(w, STAR, 2 * pairs);
}

/** Header of a set of `count` members; an array in RESP2. */
export function writeSet(w: ByteWriter, version: RespVersion, count: number): void {
  writeHeader(w, version === 3 ? TILDE : STAR, count);
}

function writeLatin1(w: ByteWriter, text: string): void {
  w.reserve(text.length);
  const out = w.buffer;
  let at = w.length;
  for (let i = 0; i < text.length; i++) out[at++] = text.charCodeAt(i);
  w.length = at;
}
