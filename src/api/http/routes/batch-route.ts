/** Many operations in one request. Each has a result of its own, and a failure does not stop the others. */
import { CacheExpiryKind, CacheSetCondition, PipelineRequestWriter } from '../../../codec/cache/index.js';
import { BATCH_OPERATIONS_MAX } from '../../grpc/limits.js';
import { runOperations, type OperationResult } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { ERROR_SCHEMA, errorOf } from '../responses.js';
import { base64, flag, integer, list, object, oneOf, text, type Route } from '../route.js';
import { SlicedBody } from '../sliced-body.js';

/** The fields that each kind of operation takes, besides its key. */
const FIELDS = {
  get: [],
  set: ['value', 'valueBase64', 'ttlMs', 'keepTtl', 'ifVersion'],
  delete: ['ifVersion'],
  increment: ['delta'],
  touch: ['ttlMs'],
  persist: [],
} satisfies Record<string, string[]>;

/** The response may be this many times `limits.outputBytesMax`, since JSON makes values longer. */
const RESPONSE_RATIO_MAX = 2;
const RESPONSE_TOO_LARGE = {
  error: errorOf({ code: 'TOO_LARGE', message: 'the values are too large as JSON: ask for fewer' }),
};

interface Operation {
  readonly op: keyof typeof FIELDS;
  readonly key?: string;
  readonly keyBase64?: Uint8Array;
  readonly value?: string;
  readonly valueBase64?: Uint8Array;
  readonly ttlMs?: number;
  readonly keepTtl?: boolean;
  readonly ifVersion?: number;
  readonly delta?: number;
}

export const KEY_FIELDS = {
  key: text('The key, if it is UTF-8.'),
  keyBase64: base64('In the place of `key`, for any bytes.'),
};
const VALUE_FIELDS = {
  value: text('The value, if it is UTF-8.'),
  valueBase64: base64('In the place of `value`, for any bytes.'),
};

const OPERATION = object(
  { op: oneOf('`touch` sets the time to live, and `persist` takes it away.', Object.keys(FIELDS)) },
  {
    ...KEY_FIELDS,
    ...VALUE_FIELDS,
    ttlMs: integer('The time to live, for `set` and `touch`.', 1),
    keepTtl: flag('For `set`: keep the time to live that the key has.'),
    ifVersion: integer('For `set` and `delete`: the version that the key must have; 0: it must be absent.'),
    delta: integer('For `increment`; 1 if it is left out.', Number.MIN_SAFE_INTEGER),
  },
);

const RESULT = object(
  {},
  {
    error: ERROR_SCHEMA,
    found: flag('The key was there. For `get`, `delete`, `touch` and `persist`.'),
    applied: flag('The write took effect.'),
    ...VALUE_FIELDS,
    version: integer('The version of the key after the operation, where it is known.'),
    ttlMs: integer('For `get`: the time to live that is left. Absent if the key does not expire.'),
  },
);

export const BATCH_ROUTE: Route = {
  method: 'POST',
  path: '/v1/batch',
  id: 'batch',
  tag: 'Keys',
  summary: 'Read and write many keys',
  description:
    'Operations take effect in their order for each shard. A batch is not atomic. The `value` of an increment is the new number, in decimal digits.',
  body: object({ operations: { ...list('What is to be done.', OPERATION), maxItems: BATCH_OPERATIONS_MAX } }),
  responses: {
    200: {
      description: 'Each operation has a result, or an error.',
      body: object({ results: list('In the order of the operations.', RESULT) }),
    },
  },
  async serve(call) {
    const { operations } = call.body as { operations: readonly Operation[] };
    const writer = new PipelineRequestWriter();
    writer.begin({});
    operations.forEach((operation, id) => writeOperation(writer, id, operation));
    const results = await runOperations(call, writer);
    const body = new SlicedBody(call.nextTurn, RESPONSE_RATIO_MAX * call.deps.limits.outputBytesMax);
    body.add('{"results":[');
    for (const [id, { op }] of operations.entries()) {
      const result = results[id] as OperationResult;
      const fields = resultOf(op, result);
      if (id > 0) body.add(',');
      if (op !== 'get' || result.error !== null || !result.found) body.add(JSON.stringify(fields));
      else if (!(await body.addWithValue(fields, result.value))) body.add(JSON.stringify(RESPONSE_TOO_LARGE));
    }
    body.add(']}\n');
    return { status: 200, contentType: 'application/json', body: await body.finish() };
  },
};

function writeOperation(w: PipelineRequestWriter, id: number, operation: Operation): void {
  const { op, ttlMs = 0, keepTtl = false, ifVersion, delta = 1 } = operation;
  const taken: readonly string[] = ['op', 'key', 'keyBase64', ...FIELDS[op]];
  const surplus = Object.keys(operation).find((name) => !taken.includes(name));
  if (surplus !== undefined) throw invalidArgument(`operations[${id}]: ${op} takes no ${surplus}`);
  const bytesOf = (name: 'key' | 'value'): Uint8Array => {
    const [asText, asBytes] = [operation[name], operation[`${name}Base64`]];
    if ((asText === undefined) === (asBytes === undefined))
      throw invalidArgument(`operations[${id}]: expected either ${name} or ${name}Base64`);
    return asBytes ?? new TextEncoder().encode(asText);
  };
  const key = bytesOf('key');
  const expiry = ttlMs === 0 ? CacheExpiryKind.none : CacheExpiryKind.ttl;
  switch (op) {
    case 'get':
      return w.get(id, key, true);
    case 'set':
      if (ifVersion !== undefined)
        return w.compareAndSet(id, key, ifVersion, bytesOf('value'), expiry, ttlMs, keepTtl);
      return w.set(id, key, bytesOf('value'), expiry, ttlMs, CacheSetCondition.none, keepTtl);
    case 'delete':
      return ifVersion === undefined ? w.delete(id, key) : w.compareAndDelete(id, key, ifVersion);
    case 'increment':
      return w.increment(id, key, delta);
    case 'touch':
      if (ttlMs === 0) throw invalidArgument(`operations[${id}].ttlMs is missing`);
      return w.touch(id, key, expiry, ttlMs);
    case 'persist':
      return w.persist(id, key);
  }
}

/** Without the value of a `get`. */
function resultOf(
  op: Operation['op'],
  { error, found, applied, version, number, ttlMs }: OperationResult,
): object {
  if (error !== null) return { error: errorOf(error) };
  if (op === 'get') return found ? { found, version, ...(ttlMs > 0 && { ttlMs }) } : { found };
  if (op === 'increment') return { applied: true, value: String(number), version };
  return op === 'set' ? { applied, version } : { found, applied };
}
