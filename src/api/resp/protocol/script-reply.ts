/**
 * Writes the reply of a script for a client. The state machine keeps it in RESP3, which has more types. A client of RESP2
 * gets them as Redis gives them: null as a null bulk string, maps and sets as arrays, truth as 1 or 0, and the rest as bulk
 * strings.
 */
import type { ByteWriter } from '../../../base/index.js';
import { writeArray, writeBulk, writeInt, writeNull, type RespVersion } from './reply-writer.js';

const ARRAY = 42; // *
const BIG_NUMBER = 40; // (
const BULK = 36; // $
const CR = 13;
const DOUBLE = 44; // ,
const ERROR = 45; // -
const INTEGER = 58; // :
const MAP = 37; // %
const NULL = 95; // _
const SET = 126; // ~
const STATUS = 43; // +
const TRUE = 116; // t
const TRUTH = 35; // #
const VERBATIM = 61; // =
const DIGIT_0 = 48;
/** Of a verbatim string: three characters and a colon. */
const FORMAT_BYTES = 4;

/** Appends the reply `bytes[start, end)`. Returns whether it is an error. */
export function writeScriptReply(
  w: ByteWriter,
  bytes: Uint8Array,
  start: number,
  end: number,
  version: RespVersion,
): boolean {
  if (version === 3) w.bytes(bytes, start, end);
  else writeAsResp2(w, bytes, start, end);
  return bytes[start] === ERROR;
}

/**
 * The elements of an aggregate simply follow its header, so nesting needs no stack. Elements that are the same in both
 * versions are copied together, since a reply may have millions of them.
 */
function writeAsResp2(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  let copiedTo = start;
  for (let at = start; at < end;) {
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
  w.bytes(bytes, copiedTo, end);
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
