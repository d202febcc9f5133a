/** `POST /v1/call` runs any Redis data command, and returns the reply as a tree of typed JSON objects. */
import * as z from 'zod';

import { QuorateError } from '../../../base/index.js';
import { LIST_ITEMS_MAX } from '../../../base/protobuf/index.js';
import {
  CALL_OPERATION,
  decodeReplyLazily,
  errorOfReply,
  type LazyReply,
} from '../../../codec/cache/index.js';
import { DATABASE_COUNT } from '../../../kv/index.js';
import { runCall } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { SlicedBody } from '../responses.js';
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
import { RESPONSE_RATIO_MAX } from './key-routes.js';

const UTF8 = new TextEncoder();
/** How many of a reply's items are encoded before yielding to the event loop. */
const ITEMS_PER_TURN = 2048;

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
      'Atomically runs `EVAL`, `EVAL_RO` or any data command that has keys. A blocking command, such as `BLPOP`, waits until its timeout. An error reply is returned as an HTTP error, with the Redis error text as its message.',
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
      const operation = CALL_OPERATION.encode({ command, args: bytes, database });
      const { value, applied, onWritten } = await runCall(call, operation);
      try {
        const reply = decodeReplyLazily(value);
        if (reply.type === 'error') throw errorOfReply(reply.text);
        return {
          status: 200,
          contentType: 'application/json',
          body: await toJson(call, reply, applied),
          onWritten,
        };
      } catch (error) {
        onWritten?.(false);
        throw error;
      }
    },
  });

/** Encodes the reply over several turns of the event loop. A write's reply is returned whatever its size. */
async function toJson(
  { deps, nextTurn }: RouteCall,
  reply: LazyReply,
  isApplied: boolean,
): Promise<Uint8Array> {
  const body = new SlicedBody(
    nextTurn,
    isApplied ? Infinity : RESPONSE_RATIO_MAX * deps.limits.outputBytesMax,
  );
  let count = 0;
  const add = async (item: LazyReply): Promise<void> => {
    const { type } = item;
    let fits = true;
    if (++count % ITEMS_PER_TURN === 0) await nextTurn();
    if ('items' in item) {
      body.add(`{"type":"${type}","items":[`);
      let added = 0;
      for (const inner of item.items) {
        if (added++ > 0) body.add(',');
        await add(inner);
      }
      body.add(']}');
    } else if (type === 'string') fits = await body.addWithValue({ type }, item.bytes);
    else body.add(JSON.stringify({ type, value: scalarTextOf(item) }));
    if (!fits || body.isFull) throw new QuorateError('TOO_LARGE', 'the reply is too large to return as JSON');
  };
  await add(reply);
  body.add('\n');
  return body.finish();
}

function scalarTextOf(reply: LazyReply): string | undefined {
  if ('number' in reply) return String(reply.number).replace('Infinity', 'inf').toLowerCase();
  return 'text' in reply ? reply.text : undefined;
}
