/**
 * Decodes the protobuf `Reply` message, which holds the reply to any Redis command sent through gRPC. The message is
 * recursive, so it has no generated decoder.
 */
import { QuorateError, type ErrorReason } from '../../base/index.js';
import { MalformedMessage, WireReader } from '../../base/protobuf/index.js';
import { ReplyEntryTag, ReplyListTag, ReplyMapTag, ReplyTag } from './generated/cache.js';

/** The maximum nesting depth, which is far deeper than any data command's reply. */
export const REPLY_DEPTH_MAX = 32;

type ScalarReply =
  | { readonly type: 'nil' }
  | { readonly type: 'status' | 'error'; readonly text: string }
  | { readonly type: 'integer'; readonly number: number | bigint }
  | { readonly type: 'double'; readonly number: number }
  | { readonly type: 'string'; readonly bytes: Uint8Array };

/** A map's `items` alternate between keys and values. */
export type DecodedReply =
  | ScalarReply
  | { readonly type: 'array' | 'set' | 'map'; readonly items: readonly DecodedReply[] };

/** A reply whose items are decoded during iteration. They can be iterated only once. */
export type LazyReply =
  | ScalarReply
  | { readonly type: 'array' | 'set' | 'map'; readonly items: Iterable<LazyReply> };

/** Strings in the result are views into `bytes`. Throws `MalformedMessage`. */
export function decodeReply(bytes: Uint8Array): DecodedReply {
  return decodeItems(decodeReplyLazily(bytes));
}

/**
 * Like `decodeReply`, but decodes items only as they are iterated. A node uses this, because decoding millions of items
 * at once would block its event loop. Iteration can throw `MalformedMessage` too.
 */
export function decodeReplyLazily(bytes: Uint8Array): LazyReply {
  return readReply(new WireReader().reset(bytes), 0);
}

function decodeItems(reply: LazyReply): DecodedReply {
  return 'items' in reply ? { type: reply.type, items: Array.from(reply.items, decodeItems) } : reply;
}

function readReply(r: WireReader, depth: number): LazyReply {
  if (depth > REPLY_DEPTH_MAX)
    throw new MalformedMessage(`a reply is nested more than ${REPLY_DEPTH_MAX} levels deep`);
  let reply: LazyReply | null = null;
  while (!r.atEnd) reply = readKind(r, r.tag(), depth) ?? reply;
  if (reply === null) throw new MalformedMessage('the reply has a type that this client does not support');
  return reply;
}

function readKind(r: WireReader, tag: number, depth: number): LazyReply | null {
  switch (tag) {
    case ReplyTag.nil:
      r.bool();
      return { type: 'nil' };
    case ReplyTag.status:
    case ReplyTag.error:
      return { type: tag === ReplyTag.status ? 'status' : 'error', text: r.text() };
    case ReplyTag.integer:
      return { type: 'integer', number: r.sint64() };
    case ReplyTag.real:
      return { type: 'double', number: r.double() };
    case ReplyTag.value:
      return { type: 'string', bytes: r.view() };
    case ReplyTag.array:
    case ReplyTag.set:
      return { type: tag === ReplyTag.array ? 'array' : 'set', items: itemsOfList(r.view(), depth + 1) };
    case ReplyTag.map:
      return { type: 'map', items: itemsOfMap(r.view(), depth + 1) };
    default:
      r.skipUnknown(tag, ReplyTag.fieldMax);
      return null;
  }
}

function readItem(r: WireReader, depth: number): LazyReply {
  const outerEnd = r.enter();
  const item = readReply(r, depth);
  r.leave(outerEnd);
  return item;
}

function* itemsOfList(bytes: Uint8Array, depth: number): Generator<LazyReply> {
  for (const r = new WireReader().reset(bytes); !r.atEnd;) {
    const tag = r.tag();
    if (tag === ReplyListTag.items) yield readItem(r, depth);
    else r.skip(tag);
  }
}

function* itemsOfMap(bytes: Uint8Array, depth: number): Generator<LazyReply> {
  for (const r = new WireReader().reset(bytes); !r.atEnd;) {
    const tag = r.tag();
    if (tag === ReplyMapTag.entries) yield* readEntry(r, depth);
    else r.skip(tag);
  }
}

function readEntry(r: WireReader, depth: number): [key: LazyReply, value: LazyReply] {
  const outerEnd = r.enter();
  let key: LazyReply | null = null;
  let value: LazyReply | null = null;
  while (!r.atEnd) {
    const tag = r.tag();
    if (tag === ReplyEntryTag.key) key = readItem(r, depth);
    else if (tag === ReplyEntryTag.value) value = readItem(r, depth);
    else r.skip(tag);
  }
  r.leave(outerEnd);
  if (key === null || value === null) throw new MalformedMessage('a map entry is incomplete');
  return [key, value];
}

/** Returns the error code that the SDK, the HTTP API and the audit trail report for an error reply. */
export function reasonOfErrorReply(text: string): ErrorReason {
  if (text.startsWith('OUTCOMEUNKNOWN ')) return 'OUTCOME_UNKNOWN';
  return text.startsWith('WRONGTYPE ') ? 'WRONG_TYPE' : 'INVALID_ARGUMENT';
}

export function errorOfReply(text: string): QuorateError {
  return new QuorateError(reasonOfErrorReply(text), text);
}
