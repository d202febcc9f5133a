/** The generic call over HTTP: any data command, with its reply as a tree of typed JSON objects. */
import { EMPTY_BYTES, QuorateError } from '../../../base/index.js';
import { LIST_ITEMS_MAX } from '../../../base/protobuf/index.js';
import {
  CALL_OPERATION,
  decodeReply,
  errorOfReply,
  OperationKind,
  type DecodedReply,
} from '../../../codec/cache/index.js';
import { DATABASE_COUNT } from '../../../kv/index.js';
import { invalidArgument } from '../request-values.js';
import { SlicedBody } from '../responses.js';
import { base64, integer, list, object, oneOf, text, type Route } from '../route.js';
import { RESPONSE_RATIO_MAX, runOne } from './key-routes.js';

const UTF8 = new TextEncoder();
/** A reply's items are added to the response without a pause between them up to this number. */
const ITEMS_PER_TURN = 2048;

const REPLY = object(
  {
    type: oneOf('The type of RESP3.', [
      'nil',
      'status',
      'integer',
      'double',
      'string',
      'array',
      'set',
      'map',
      'error',
    ]),
  },
  {
    value: text(
      'A string that is UTF-8, a status, or an error inside a collection. Numbers are decimal text, so that no parser rounds ' +
        'them; a double may also be `inf`, `-inf` or `nan`.',
    ),
    valueBase64: base64('Instead of `value`, for a string that is not UTF-8.'),
    items: list('The replies in an array or a set. For a map: its keys and values in turn.', {
      type: 'object',
      description: 'Another reply.',
    }),
  },
);

interface CallBody {
  readonly command: string;
  readonly args?: readonly string[];
  readonly argsBase64?: readonly Uint8Array[];
  readonly database?: number;
}

export const CALL_ROUTE: Route = {
  method: 'POST',
  path: '/v1/call',
  id: 'call',
  tag: 'Keys',
  summary: 'Run a Redis command',
  description:
    "Runs any data command whose keys are in one shard. An error reply is a failure with Redis' text as its message.",
  body: object(
    { command: text('The name of the command, such as `SETRANGE`.') },
    {
      args: {
        ...list('Its arguments. Numbers are strings, too.', text('Sent as UTF-8.')),
        maxItems: LIST_ITEMS_MAX,
      },
      argsBase64: {
        ...list('Instead of `args`, for binary data.', base64('Any bytes.')),
        maxItems: LIST_ITEMS_MAX,
      },
      database: integer('Default: 0.', 0, DATABASE_COUNT - 1),
    },
  ),
  responses: { 200: { description: "The command's reply.", body: REPLY } },
  async serve(call) {
    const { command, args, argsBase64, database = 0 } = call.body as CallBody;
    if (args !== undefined && argsBase64 !== undefined)
      throw invalidArgument('expected either args or argsBase64');
    const bytes = argsBase64 ?? (args ?? []).map((argument) => UTF8.encode(argument));
    const operation = CALL_OPERATION.encode({ command, args: bytes, database });
    const { value, applied } = await runOne(call, (w) =>
      w.ofShard(0, EMPTY_BYTES, OperationKind.call, operation),
    );
    const reply = decodeReply(value);
    if (reply.type === 'error') throw errorOfReply(reply.text);

    const body = new SlicedBody(call.nextTurn, RESPONSE_RATIO_MAX * call.deps.limits.outputBytesMax);
    let count = 0;
    const add = async (item: DecodedReply): Promise<void> => {
      const { type } = item;
      if (++count % ITEMS_PER_TURN === 0) await call.nextTurn();
      if ('items' in item) {
        body.add(`{"type":"${type}","items":[`);
        for (const [at, inner] of item.items.entries()) {
          if (at > 0) body.add(',');
          await add(inner);
        }
        body.add(']}');
      } else if (type !== 'string') body.add(JSON.stringify({ type, value: scalarTextOf(item) }));
      if (type === 'string' ? await body.addWithValue({ type }, item.bytes) : !body.isFull) return;
      throw applied
        ? new QuorateError('OUTCOME_UNKNOWN', 'the command was applied, but its reply is too large as JSON')
        : new QuorateError('TOO_LARGE', 'the reply is too large as JSON');
    };
    await add(reply);
    body.add('\n');
    return { status: 200, contentType: 'application/json', body: await body.finish() };
  },
};

function scalarTextOf(reply: DecodedReply): string | undefined {
  if ('number' in reply) return String(reply.number).replace('Infinity', 'inf').toLowerCase();
  return 'text' in reply ? reply.text : undefined;
}
