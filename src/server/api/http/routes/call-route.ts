/** `POST /v1/call` runs any Redis data command, and returns the reply as a tree of typed JSON objects. */
import * as z from 'zod';

import { WRITE_GRACE_MS } from '../../../../foundation/base/index.js';
import { LIST_ITEMS_MAX } from '../../../../foundation/base/protobuf/index.js';
import {
  CALL_OPERATION,
  errorOfReply,
  ReplyEvents,
  type ReplyEvent,
} from '../../../../foundation/cache-codec/index.js';
import { COMMANDS } from '../../../../shard/kv/index.js';
import { DATABASE_COUNT } from '../../../../shard/protocol/index.js';
import type { HttpResponse, HttpStream, WriteListener } from '../../../../foundation/ports/index.js';
import { bytesField } from '../bytes-text.js';
import { runCall, type CallPart } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { jsonWithValue, SLICE_LENGTH, SlicedBody } from '../responses.js';
import {
  base64,
  defineRoute,
  integer,
  list,
  object,
  oneOf,
  text,
  type Route,
  type RouteCall,
} from '../route.js';

const UTF8 = new TextEncoder();
const JSON_TYPE = 'application/json';

const REPLY_TYPES = ['nil', 'status', 'integer', 'double', 'string', 'array', 'set', 'map', 'error'];

/** The schema of a command's reply. It is recursive, so it is also a named component in the OpenAPI document. */
export const replySchema = () =>
  object(
    { type: oneOf('The type, as in RESP3.', REPLY_TYPES) },
    {
      value: text(
        'The text of a UTF-8 string, a status or a nested error. Numbers are decimal text, so that no parser ' +
          'rounds them. A double may also be `inf`, `-inf` or `nan`.',
      ),
      valueBase64: base64('Replaces `value` for a string that is not UTF-8.'),
      items: list(
        'The elements of an array or a set. For a map, keys and values alternate.',
        z.unknown().meta({ $ref: '#/components/schemas/Reply' }),
      ),
    },
  );

export const callRoute = (): Route =>
  defineRoute({
    method: 'POST',
    path: '/v1/call',
    id: 'call',
    tag: 'Keys',
    summary: 'Run a Redis command',
    description:
      "Atomically runs `EVAL`, `FCALL`, their `_RO` forms, or any data command that has keys. A blocking command, such as `BLPOP`, waits until its timeout. An error reply is returned as an HTTP error, with the Redis error text as its message. A long reply is streamed, and the connection is closed if it can't be completed.",
    body: object(
      { command: text("The command's name, such as `SETRANGE`.") },
      {
        args: list("The command's arguments. Pass numbers as strings.", z.string()).max(LIST_ITEMS_MAX),
        argsBase64: list('Use this instead of `args` for binary data.', base64()).max(LIST_ITEMS_MAX),
        database: integer('Default: 0.', 0, DATABASE_COUNT - 1),
      },
    ),
    responses: { 200: { description: "The command's reply.", body: replySchema() } },
    async serve(call) {
      const { command, args, argsBase64, database = 0 } = call.body;
      if (args !== undefined && argsBase64 !== undefined)
        throw invalidArgument('expected either args or argsBase64');
      const bytes = argsBase64 ?? (args ?? []).map((argument) => UTF8.encode(argument));
      const parts = runCall(
        call,
        CALL_OPERATION.encode({ command, args: bytes, database, acceptsParts: true }),
      );
      const first = (await parts.next()).value as CallPart;
      if (!first.isWhole) return respondInParts(call, first, parts, isPlainPop(command));
      try {
        return await respondWhole(call, first);
      } catch (error) {
        first.onWritten?.(false);
        throw error;
      } finally {
        void parts.return();
      }
    },
  });

async function respondWhole({ nextTurn }: RouteCall, { value, onWritten }: CallPart): Promise<HttpResponse> {
  const body = new SlicedBody(nextTurn, Infinity);
  let count = 0;
  for (const slice of new ReplyJson().slicesOf(value)) {
    if (count++ > 0) await nextTurn();
    body.add(slice);
  }
  body.add('\n');
  return { status: 200, contentType: JSON_TYPE, body: await body.finish(), onWritten };
}

function isPlainPop(name: string): boolean {
  const lowercase = name.toLowerCase();
  return COMMANDS.find((each) => each.name === lowercase)?.definition?.requeue !== undefined;
}

/**
 * Streams the response, at the pace of the client. If the client of a pop stops reading, it is disconnected, so
 * that other clients can get the elements.
 */
async function respondInParts(
  { deps, request, nextTurn }: RouteCall,
  first: CallPart,
  rest: AsyncGenerator<CallPart, void>,
  isPop: boolean,
): Promise<null> {
  const json = new ReplyJson();
  let stream: HttpStream | null = null;
  let isClosed = false;
  let isWritten = false;
  let onWritten: WriteListener | undefined;
  let wake = (): void => undefined;
  const onClose = (): void => {
    isClosed = true;
    wake();
  };
  const waitForClient = async (): Promise<void> => {
    const cancel = isPop ? deps.timers.after(WRITE_GRACE_MS, () => stream?.abort()) : null;
    await new Promise<void>((resolve) => (wake = resolve));
    cancel?.();
  };
  try {
    for (let part: CallPart | void = first; part !== undefined; part = (await rest.next()).value) {
      ({ onWritten } = part);
      for (const slice of json.slicesOf(part.value)) {
        if (isClosed) return null;
        stream ??= request.openStream(JSON_TYPE, { onDrain: () => wake(), onClose });
        if (!stream.write(slice)) await waitForClient();
        await nextTurn();
      }
    }
    stream?.write('\n');
    stream?.end((isComplete) => {
      isWritten = isComplete;
      onClose();
    });
    for (;;) {
      if (isClosed || onWritten === undefined) return null;
      await waitForClient();
    }
  } catch (error) {
    stream?.abort();
    throw error;
  } finally {
    onWritten?.(isWritten);
    void rest.return();
  }
}

/** Converts one reply to JSON, in slices that each take a short time. */
class ReplyJson {
  private readonly events = new ReplyEvents();
  private depth = 0;
  private needsComma = false;

  /** `bytes` is the whole reply or its next part. Throws the reply if it is an error. */
  *slicesOf(bytes: Uint8Array): Generator<string, void> {
    let slice = '';
    for (const event of this.events.of(bytes)) {
      if (event.type === 'error' && this.depth === 0) throw errorOfReply(event.text);
      if (this.needsComma && event.type !== 'end') slice += ',';
      this.needsComma = event.type !== 'begin';
      this.depth += event.type === 'begin' ? 1 : event.type === 'end' ? -1 : 0;
      const isLong = event.type === 'string' && event.bytes.length > SLICE_LENGTH;
      for (const piece of isLong ? jsonWithValue(STRING, event.bytes) : [jsonOf(event)]) {
        slice += piece;
        if (slice.length < SLICE_LENGTH) continue;
        yield slice;
        slice = '';
      }
    }
    if (slice !== '') yield slice;
  }
}

const STRING = { type: 'string' };

function jsonOf(event: ReplyEvent): string {
  const { type } = event;
  if (type === 'begin') return `{"type":"${event.of}","items":[`;
  if (type === 'end') return ']}';
  if (type === 'string') return JSON.stringify({ type, ...bytesField('value', event.bytes) });
  if ('number' in event)
    return JSON.stringify({ type, value: String(event.number).replace('Infinity', 'inf').toLowerCase() });
  return JSON.stringify({ type, value: 'text' in event ? event.text : undefined });
}
