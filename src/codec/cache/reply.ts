/** Decodes the `Reply` of a generic call. The message contains itself, so it has no generated decoder. */
import { QuorateError, type ErrorReason } from '../../base/index.js';
import { MalformedMessage, WireReader } from '../../base/protobuf/index.js';
import { ReplyEntryTag, ReplyListTag, ReplyMapTag, ReplyTag } from './generated/cache.js';

/** Far deeper than any command's reply. */
const DEPTH_MAX = 32;

export type DecodedReply =
  | { readonly type: 'nil' }
  | { readonly type: 'status' | 'error'; readonly text: string }
  | { readonly type: 'integer'; readonly number: number | bigint }
  | { readonly type: 'double'; readonly number: number }
  | { readonly type: 'string'; readonly bytes: Uint8Array }
  /** A map has its keys and values in turn. */
  | { readonly type: 'array' | 'set' | 'map'; readonly items: readonly DecodedReply[] };

/** Strings are views of `bytes`. Throws `MalformedMessage`. */
export function decodeReply(bytes: Uint8Array): DecodedReply {
  return readReply(new WireReader().reset(bytes), 0);
}

function readReply(r: WireReader, depth: number): DecodedReply {
  if (depth > DEPTH_MAX) throw new MalformedMessage(`a reply is nested more than ${DEPTH_MAX} levels deep`);
  let reply: DecodedReply | null = null;
  while (!r.atEnd) reply = readKind(r, r.tag(), depth) ?? reply;
  if (reply === null) throw new MalformedMessage('a reply has no type that this client knows');
  return reply;
}

function readKind(r: WireReader, tag: number, depth: number): DecodedReply | null {
  const readItem = (): DecodedReply => {
    const outerEnd = r.enter();
    const item = readReply(r, depth + 1);
    r.leave(outerEnd);
    return item;
  };
  const items: DecodedReply[] = [];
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
      readFields(r, [ReplyListTag.items], () => items.push(readItem()));
      return { type: tag === ReplyTag.array ? 'array' : 'set', items };
    case ReplyTag.map:
      readFields(r, [ReplyMapTag.entries], () => {
        const entry = new Map<number, DecodedReply>();
        readFields(r, [ReplyEntryTag.key, ReplyEntryTag.value], (field) => entry.set(field, readItem()));
        const [key, value] = [entry.get(ReplyEntryTag.key), entry.get(ReplyEntryTag.value)];
        if (key === undefined || value === undefined) throw new MalformedMessage('a map entry is incomplete');
        items.push(key, value);
      });
      return { type: 'map', items };
    default:
      r.skipUnknown(tag, ReplyTag.fieldMax);
      return null;
  }
}

/** Reads a nested message. `read` gets the fields with these tags, and the others are skipped. */
function readFields(r: WireReader, tags: readonly number[], read: (tag: number) => unknown): void {
  const outerEnd = r.enter();
  while (!r.atEnd) {
    const tag = r.tag();
    if (tags.includes(tag)) read(tag);
    else r.skip(tag);
  }
  r.leave(outerEnd);
}

/** The reason that the SDK, the HTTP API and the audit trail give for an error reply. */
export function reasonOfErrorReply(text: string): ErrorReason {
  if (text.startsWith('OUTCOMEUNKNOWN ')) return 'OUTCOME_UNKNOWN';
  return text.startsWith('WRONGTYPE ') ? 'WRONG_TYPE' : 'INVALID_ARGUMENT';
}

export function errorOfReply(text: string): QuorateError {
  return new QuorateError(reasonOfErrorReply(text), text);
}
