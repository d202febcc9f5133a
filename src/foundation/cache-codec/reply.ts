/**
 * Decodes the protobuf `Reply` message, which holds the reply to any Redis command sent through gRPC. The message is
 * recursive, so it has no generated decoder.
 */
import { QuorateError, type ErrorReason } from '../base/index.js';
import { MalformedMessage, WireReader } from '../base/protobuf/index.js';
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

type CollectionType = 'array' | 'set' | 'map';

/** A reply whose items are decoded during iteration. They can be iterated only once. */
type LazyReply = ScalarReply | { readonly type: CollectionType; readonly items: Iterable<LazyReply> };

/** A reply without nesting is a series of these. A collection is its `begin`, its items and its `end`. */
export type ReplyEvent =
  | ScalarReply
  | { readonly type: 'begin'; readonly of: CollectionType }
  | { readonly type: 'end' };

export const NO_PARTS: readonly Uint8Array[] = [];
const END = { type: 'end' } as const;

/**
 * Decodes a whole reply, or a long reply's last part together with its earlier ones. Strings in the result are views into
 * them. Throws `MalformedMessage`.
 */
export function decodeReply(bytes: Uint8Array, earlierParts: readonly Uint8Array[] = NO_PARTS): DecodedReply {
  if ((earlierParts[0] ?? bytes)[0] !== ReplyTag.flat)
    return decodeItems(readReply(new WireReader().reset(bytes), 0));
  const outer: DecodedReply[] = [];
  const open = [outer];
  const events = new ReplyEvents();
  for (const part of [...earlierParts, bytes].filter(({ length }) => length > 0))
    for (const event of events.of(part)) {
      const items = open[open.length - 1] as DecodedReply[];
      if (event.type === 'end') open.pop();
      else if (event.type !== 'begin') items.push(event);
      else items.push({ type: event.of, items: open[open.push([]) - 1] as DecodedReply[] });
    }
  if (open.length > 1 || outer.length !== 1) throw new MalformedMessage('the parts are not one whole reply');
  return outer[0] as DecodedReply;
}

function decodeItems(reply: LazyReply): DecodedReply {
  if (!('items' in reply)) return reply;
  const items: DecodedReply[] = [];
  for (const item of reply.items) items.push(decodeItems(item));
  return { type: reply.type, items };
}

/**
 * Decodes one reply as it is iterated. A node uses this, because decoding millions of items at once would block its event
 * loop.
 */
export class ReplyEvents {
  /** For each collection that continues in a later part, how many items it still lacks. */
  private readonly missing: number[] = [];

  /** `bytes` is the whole reply or its next parts. Iteration throws `MalformedMessage`. */
  *of(bytes: Uint8Array): Generator<ReplyEvent, void> {
    const { missing } = this;
    const r = new WireReader().reset(bytes);
    if (bytes[0] !== ReplyTag.flat) return yield* eventsOf(readReply(r, 0));
    while (!r.atEnd) {
      expectTag(r, ReplyTag.flat);
      const partEnd = r.enter();
      while (!r.atEnd) {
        expectTag(r, ReplyListTag.items);
        const itemEnd = r.enter();
        const tag = r.tag();
        const of = COLLECTIONS_BY_SIZE_TAG.get(tag);
        if (missing.length > 0) (missing[missing.length - 1] as number)--;
        if (of !== undefined) missing.push(r.uint32() * (of === 'map' ? 2 : 1));
        const event = of === undefined ? readKind(r, tag, 0) : { type: 'begin' as const, of };
        if (event === null || 'items' in event || !r.atEnd)
          throw new MalformedMessage('a part has an invalid item');
        r.leave(itemEnd);
        yield event;
        for (; missing.length > 0 && missing[missing.length - 1] === 0; missing.pop()) yield END;
      }
      r.leave(partEnd);
    }
  }
}

const COLLECTIONS_BY_SIZE_TAG = new Map<number, CollectionType>([
  [ReplyTag.arraySize, 'array'],
  [ReplyTag.setSize, 'set'],
  [ReplyTag.mapSize, 'map'],
]);

function expectTag(r: WireReader, tag: number): void {
  if (r.tag() !== tag) throw new MalformedMessage('a part has an unexpected field');
}

function* eventsOf(reply: LazyReply): Generator<ReplyEvent, void> {
  if (!('items' in reply)) return yield reply;
  yield { type: 'begin', of: reply.type };
  for (const item of reply.items) yield* eventsOf(item);
  yield END;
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
    if (tag === ReplyMapTag.entries) {
      const [key, value] = readEntry(r, depth);
      yield key;
      yield value;
    } else r.skip(tag);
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
  return text.startsWith('WRONGTYPE ') ? 'WRONG_TYPE' : 'INVALID_ARGUMENT';
}

export function errorOfReply(text: string): QuorateError {
  return new QuorateError(reasonOfErrorReply(text), text);
}
