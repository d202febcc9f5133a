/** Converts a script's reply, which a shard returns in RESP3, to a `Reply` message. */
import { decodeUtf8, type ByteReader } from '../../../foundation/base/index.js';
import type { WireWriter } from '../../../foundation/base/protobuf/index.js';
import {
  REPLY_DEPTH_MAX,
  ReplyEntryTag,
  ReplyListTag,
  ReplyMapTag,
  ReplyTag,
} from '../../../foundation/cache-codec/index.js';
import { CR, FORMAT_BYTES, RespType } from '../../../shard/lua/index.js';
import { parseDigits } from '../../../shard/protocol/index.js';

/** An integer with at most this many digits is exact as a double. */
export const EXACT_DIGITS_MAX = 15;
const LINE_END_BYTES = 2;
const TRUE = 0x74;
const TOO_DEEP = `ERR the reply is nested more than ${REPLY_DEPTH_MAX} levels deep`;

/** Returns the text of the error at the reader, or null if the reply isn't an error. */
export function scriptErrorOf({ buffer, position, end }: ByteReader): string | null {
  return buffer[position] === RespType.error ? decodeUtf8(buffer, position + 1, end - LINE_END_BYTES) : null;
}

/**
 * Appends the fields of a `Reply` for the element at the reader. As in RESP2, a boolean becomes 1 or 0, and a big number
 * or a verbatim string becomes a string. A collection that is nested too deeply becomes an error.
 */
export function putScriptReply(w: WireWriter, r: ByteReader, depth = 0): void {
  const { buffer } = r;
  const type = r.u8();
  const start = r.position;
  const end = skipLine(r);
  switch (type) {
    case RespType.null:
      w.u8(ReplyTag.nil);
      return w.u8(1);
    case RespType.status:
    case RespType.error:
      w.u8(type === RespType.status ? ReplyTag.status : ReplyTag.error);
      return w.text(decodeUtf8(buffer, start, end));
    case RespType.boolean:
      w.u8(ReplyTag.integer);
      return w.sint64(buffer[start] === TRUE ? 1 : 0);
    case RespType.integer: {
      const digits = end - start <= EXACT_DIGITS_MAX ? parseDigits(buffer, start, end) : -1;
      w.u8(ReplyTag.integer);
      return w.sint64(digits < 0 ? BigInt(decodeUtf8(buffer, start, end)) : digits);
    }
    case RespType.double:
      w.u8(ReplyTag.real);
      return w.double(Number(decodeUtf8(buffer, start, end).replace('inf', 'Infinity')));
    case RespType.bigNumber:
      return putString(w, buffer, start, end);
    case RespType.bulk:
    case RespType.verbatim: {
      const textAt = r.position + (type === RespType.verbatim ? FORMAT_BYTES + 1 : 0);
      r.skip(parseDigits(buffer, start, end) + LINE_END_BYTES);
      return putString(w, buffer, textAt, r.position - LINE_END_BYTES);
    }
    default:
      return putCollection(w, r, type, parseDigits(buffer, start, end), depth);
  }
}

/** Like `putScriptReply`, for a part of a long reply. A collection becomes its size, and its elements stay unread. */
export function putFlatScriptReply(w: WireWriter, r: ByteReader): void {
  const type = r.buffer[r.position];
  if (type !== RespType.array && type !== RespType.set && type !== RespType.map) return putScriptReply(w, r);
  const tag =
    type === RespType.map ? ReplyTag.mapSize : type === RespType.set ? ReplyTag.setSize : ReplyTag.arraySize;
  putSize(w, tag, parseDigits(r.buffer, r.position + 1, skipLine(r)));
}

/** Appends the field of a `Reply` that gives a collection's size. */
export function putSize(w: WireWriter, sizeTag: number, size: number): void {
  w.u8(sizeTag);
  w.uint32(size);
}

function putCollection(w: WireWriter, r: ByteReader, type: number, count: number, depth: number): void {
  const isMap = type === RespType.map;
  if (depth === REPLY_DEPTH_MAX) {
    skipElements(r, isMap ? 2 * count : count);
    w.u8(ReplyTag.error);
    return w.text(TOO_DEEP);
  }
  const collectionAt = open(w, isMap ? ReplyTag.map : type === RespType.set ? ReplyTag.set : ReplyTag.array);
  for (let left = count; left > 0; left--) {
    if (isMap) {
      const entryAt = open(w, ReplyMapTag.entries);
      putNested(w, ReplyEntryTag.key, r, depth + 1);
      putNested(w, ReplyEntryTag.value, r, depth + 1);
      w.closeNested(entryAt);
    } else putNested(w, ReplyListTag.items, r, depth + 1);
  }
  w.closeNested(collectionAt);
}

function putNested(w: WireWriter, fieldTag: number, r: ByteReader, depth: number): void {
  const at = open(w, fieldTag);
  putScriptReply(w, r, depth);
  w.closeNested(at);
}

/** Starts a nested message, and returns the position for `closeNested`. */
export function open(w: WireWriter, fieldTag: number): number {
  w.u8(fieldTag);
  return w.openNested();
}

function putString(w: WireWriter, bytes: Uint8Array, start: number, end: number): void {
  w.u8(ReplyTag.value);
  w.uint32(end - start);
  w.bytes(bytes, start, end);
}

/** Moves the reader to the next line, and returns where the current line's text ends. */
function skipLine(r: ByteReader): number {
  let end = r.position;
  while (end < r.end && r.buffer[end] !== CR) end++;
  r.skip(end + LINE_END_BYTES - r.position);
  return end;
}

function skipElements(r: ByteReader, count: number): void {
  for (let left = count; left > 0; left--) {
    const type = r.u8();
    const size = parseDigits(r.buffer, r.position, skipLine(r));
    if (type === RespType.bulk || type === RespType.verbatim) r.skip(size + LINE_END_BYTES);
    else if (type === RespType.array || type === RespType.set) left += size;
    else if (type === RespType.map) left += 2 * size;
  }
}
