/** Routes for many keys: scans and batches. */
import type * as z from 'zod';

import {
  BUFFERS,
  EMPTY_BYTES,
  QuorateError,
  type HeldBytes,
  SLOT_COUNT,
} from '../../../../foundation/base/index.js';
import {
  CacheExpiryKind,
  CacheSetCondition,
  KEY_INFO,
  OperationKind,
  PipelineRequestWriter,
  RangeScan,
  SCAN_OPERATION,
  SCAN_PAGE,
  type RangeQuery,
  type ScanOperation,
  type ScanPage,
} from '../../../../foundation/cache-codec/index.js';
import { SCAN_COUNT_MAX } from '../../../../shard/kv/index.js';
import type { HttpResponse } from '../../../../foundation/ports/index.js';
import { BATCH_OPERATIONS_MAX } from '../../grpc/limits.js';
import { bytesField, fromBase64 } from '../bytes-text.js';
import { runOperations, shardMap, type Caller, type OperationResult } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { errorOf, errorSchema, jsonResponse, SlicedBody } from '../responses.js';
import {
  base64,
  binary,
  defineRoute,
  flag,
  integer,
  list,
  object,
  oneOf,
  text,
  type Route,
  type RouteCall,
} from '../route.js';

export const keyEncodingField = () => ({
  keyEncoding: oneOf('Use `base64url` for keys that HTTP clients would rewrite in a path, such as `..`.', [
    'percent',
    'base64url',
  ]),
});

const keyFields = () => ({
  key: text('The key, if it is UTF-8.'),
  keyBase64: base64('Used instead of `key` for a key that is not UTF-8.'),
});

/** Only `runOne` uses it, and never across an `await`. */
const singleWriter = new PipelineRequestWriter(BUFFERS);

/** Runs the single operation that `write` adds to the writer. Rejects if the operation fails. */
export async function runOne(
  caller: Caller,
  write: (writer: PipelineRequestWriter) => void,
  held?: HeldBytes,
): Promise<OperationResult> {
  singleWriter.begin({});
  write(singleWriter);
  const result = (await runOperations(caller, singleWriter, held))[0] as OperationResult;
  if (result.error !== null) throw result.error;
  return result;
}

/** The maximum number of pages that one scan request reads from shards. */
const PAGES_MAX = 32;
/**
 * A scan stops once its keys reach this size, because encoding the response blocks the event loop. In JSON, a key may
 * take six times its size.
 */
const KEY_BYTES_ENOUGH = 256 * 1024;
const COUNT_DEFAULT = 100;
/** While the key placements are changing, a range scan retries this many times, at this interval. */
const RESTARTS_MAX = 50;
const RESTART_DELAY_MS = 100;
/** Marks the cursor of a range scan. */
const RANGE_CURSOR = 'k';

export const scanRoute = (): Route =>
  defineRoute({
    method: 'GET',
    path: '/v1/keys',
    id: 'scanKeys',
    tag: 'Keys',
    summary: 'List keys by prefix or range',
    description:
      "Repeat the request with each page's cursor until the cursor is null. Every key that exists for the whole scan " +
      'is returned. With `start`, `end` or `direction`, keys are returned once, in byte order, and each request examines all keys unless an `ordered` rule covers the range. ' +
      'Otherwise, they are in no particular order, and a key may be returned twice if it moves to another shard during the scan. A page may be empty even if more pages follow.',
    query: object(
      {},
      {
        prefix: binary('List only the keys with this prefix.'),
        start: binary('The lowest key to list, in either direction.'),
        end: binary('List only the keys that sort before this one, in either direction.'),
        direction: oneOf('The order of the keys. Default with `start` or `end`: `ascending`.', [
          'ascending',
          'descending',
        ]),
        cursor: text("The previous page's cursor."),
        count: integer(
          `The approximate number of keys per page. Default: ${COUNT_DEFAULT}.`,
          1,
          SCAN_COUNT_MAX,
        ),
      },
    ),
    responses: {
      200: {
        description: 'A page of keys.',
        body: object({
          keys: list('The keys.', object({}, keyFields())),
          cursor: text('The cursor for the next page, or null after the last page.').nullable(),
        }),
      },
    },
    async serve(call) {
      const { prefix = EMPTY_BYTES, cursor: from, count = COUNT_DEFAULT, start, end, direction } = call.query;
      if ((start ?? end ?? direction) !== undefined) {
        const cursor = from === undefined ? undefined : boundOf(from);
        return scanRange(call, {
          prefix,
          start,
          end,
          cursor,
          count,
          isDescending: direction === 'descending',
        });
      }
      let position = from === undefined ? SCAN_START : positionOf(from);
      const keys: object[] = [];
      let keyBytes = 0;
      let examinedPerPage = count;
      for (let pages = 0; pages < PAGES_MAX && keys.length < count && keyBytes < KEY_BYTES_ENOUGH; pages++) {
        if (position.firstSlot === SLOT_COUNT) break;
        const page = await readPage(call, { ...position, prefix, count: examinedPerPage });
        for (const key of page.keys) {
          keys.push(bytesField('key', key));
          keyBytes += key.length;
        }
        // If few keys match the prefix, examine more keys per page.
        if (!page.isLast && page.keys.length < count / 4)
          examinedPerPage = Math.min(examinedPerPage * 4, SCAN_COUNT_MAX);
        position = positionAfter(position, page);
      }
      const { firstSlot, endSlot, cursor, placementsDigest } = position;
      const next = firstSlot === SLOT_COUNT ? null : [firstSlot, endSlot, cursor, placementsDigest].join('.');
      return jsonResponse({ keys, cursor: next });
    },
  });

async function readPage(caller: Caller, operation: Partial<ScanOperation>): Promise<ScanPage> {
  const body = SCAN_OPERATION.encode(operation);
  const { value } = await runOne(caller, (w) => w.ofShard(0, EMPTY_BYTES, OperationKind.scan, body));
  return SCAN_PAGE.decode(value);
}

async function scanRange(
  call: RouteCall,
  query: Omit<RangeQuery, 'shards' | 'passBytes'>,
): Promise<HttpResponse> {
  let isAbandoned = false;
  call.request.onAbandoned(() => (isAbandoned = true));
  const { shards } = await shardMap(call);
  const scan = new RangeScan({ ...query, shards, passBytes: KEY_BYTES_ENOUGH });
  const keys: object[] = [];
  const counts = { advanced: 0, unchanged: 0, restarted: 0 };
  for (let keyBytes = 0; !scan.isDone && keys.length < query.count && keyBytes < KEY_BYTES_ENOUGH;) {
    const key = scan.take();
    if (key !== null) {
      keys.push(bytesField('key', key));
      keyBytes += key.length;
      continue;
    }
    if (counts.advanced === PAGES_MAX) break;
    if (isAbandoned) throw new QuorateError('UNAVAILABLE', 'the client has disconnected');
    if (counts.restarted === RESTARTS_MAX)
      throw new QuorateError('UNAVAILABLE', 'the key placements are changing');
    const outcome = scan.onPages(
      await Promise.all(scan.requests(1).map((request) => readPage(call, request))),
    );
    counts[outcome]++;
    if (outcome === 'restarted')
      await new Promise<void>((resolve) => call.deps.timers.after(RESTART_DELAY_MS, resolve));
  }
  return jsonResponse({ keys, cursor: scan.isDone ? null : cursorOf(scan.cursor) });
}

function cursorOf(bound: Uint8Array): string {
  return RANGE_CURSOR + bound.toBase64({ alphabet: 'base64url', omitPadding: true });
}

function boundOf(cursor: string): Uint8Array {
  const bound = cursor.startsWith(RANGE_CURSOR) ? fromBase64(cursor.slice(RANGE_CURSOR.length)) : null;
  if (bound === null) throw invalidArgument('cursor: expected the cursor from the previous page');
  return bound;
}

/**
 * The fields of the next `ScanOperation`. The slots below `firstSlot` have already been scanned. `placementsDigest`
 * identifies the key placements that were in effect then. A placement keeps all keys of a prefix or database in one
 * shard.
 */
interface ScanPosition {
  readonly firstSlot: number;
  readonly endSlot: number;
  readonly cursor: number;
  readonly placementsDigest: number;
}

const SCAN_START: ScanPosition = { firstSlot: 0, endSlot: SLOT_COUNT, cursor: 0, placementsDigest: 0 };

function positionOf(text: string): ScanPosition {
  const numbers = /^\d{1,5}\.\d{1,5}\.\d{1,10}\.\d{1,10}$/.test(text) ? text.split('.').map(Number) : [];
  const [firstSlot = NaN, endSlot = NaN, cursor = NaN, placementsDigest = NaN] = numbers;
  if (firstSlot < endSlot && endSlot <= SLOT_COUNT && cursor <= 0xffff_ffff)
    return { firstSlot, endSlot, cursor, placementsDigest };
  throw invalidArgument('cursor: expected the cursor from the previous page');
}

function positionAfter(position: ScanPosition, page: ScanPage): ScanPosition {
  const { endSlot, cursor, placementsDigest } = page;
  const hasBegun = position.firstSlot > 0 || position.cursor > 0;
  // Restart, because a new placement may have moved keys to slots that were already scanned.
  if (hasBegun && placementsDigest !== position.placementsDigest) return SCAN_START;
  if (page.isLast) return { ...SCAN_START, firstSlot: endSlot, placementsDigest };
  return { firstSlot: position.firstSlot, endSlot, cursor, placementsDigest };
}

/** The fields that each kind of operation accepts in addition to its key. */
const FIELDS = {
  get: [],
  info: [],
  set: ['value', 'valueBase64', 'ttlMs', 'keepTtl', 'ifVersion'],
  delete: ['ifVersion'],
  increment: ['delta'],
  touch: ['ttlMs'],
  persist: [],
} satisfies Record<string, string[]>;

/** The response may be this many times as large as `limits.outputBytesMax`, because JSON makes values longer. */
export const RESPONSE_RATIO_MAX = 2;
const RESPONSE_TOO_LARGE = {
  error: errorOf({
    code: 'TOO_LARGE',
    message: 'the values are too large to return as JSON: request fewer keys',
  }),
};

const valueFields = () => ({
  value: text('The value, if it is UTF-8.'),
  valueBase64: base64('Used instead of `value` for a value that is not UTF-8.'),
});

const operationSchema = () =>
  object(
    {
      op: oneOf(
        '`info` describes a key of any type without reading its value. `touch` sets the TTL, and `persist` removes it.',
        Object.keys(FIELDS) as (keyof typeof FIELDS)[],
      ),
    },
    {
      ...keyFields(),
      ...valueFields(),
      ttlMs: integer('For `set` and `touch`: the TTL in milliseconds.', 1),
      keepTtl: flag("For `set`: keep the key's current TTL."),
      ifVersion: integer(
        'For `set` and `delete`: the version that the key must have. Use 0 to require that the key does not exist.',
      ),
      delta: integer('For `increment`: the amount to add. Default: 1.', Number.MIN_SAFE_INTEGER),
    },
  );

type Operation = z.output<ReturnType<typeof operationSchema>>;

const resultSchema = () =>
  object(
    {},
    {
      error: errorSchema(),
      found: flag('For `get`, `info`, `delete`, `touch` and `persist`: whether the key existed.'),
      applied: flag('Whether the write took effect.'),
      ...valueFields(),
      type: text("For `info`: the key's data type, as Redis' TYPE returns it."),
      bytes: integer(
        "For `info`: a string's length, or the memory that a collection counts against the limit.",
      ),
      version: integer("The key's version after the operation, if known."),
      ttlMs: integer(
        'For `get` and `info`: the remaining TTL in milliseconds. Absent if the key does not expire.',
      ),
    },
  );

export const batchRoute = (): Route =>
  defineRoute({
    method: 'POST',
    path: '/v1/batch',
    id: 'batch',
    tag: 'Keys',
    summary: 'Read and write many keys',
    description:
      'Operations on the same shard are applied in order. A batch is not atomic. For an increment, `value` is the new number as decimal text.',
    body: object({ operations: list('The operations to run.', operationSchema()).max(BATCH_OPERATIONS_MAX) }),
    responses: {
      200: {
        description: 'Each operation has a result, or an error.',
        body: object({ results: list('One result per operation, in request order.', resultSchema()) }),
      },
    },
    async serve(call) {
      const { operations } = call.body;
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
        else if (!(await body.addWithValue(fields, result.value)))
          body.add(JSON.stringify(RESPONSE_TOO_LARGE));
      }
      body.add(']}\n');
      return { status: 200, contentType: 'application/json', body: await body.finish() };
    },
  });

function writeOperation(w: PipelineRequestWriter, id: number, operation: Operation): void {
  const { op, ttlMs = 0, keepTtl = false, ifVersion, delta = 1 } = operation;
  const taken: readonly string[] = ['op', 'key', 'keyBase64', ...FIELDS[op]];
  const surplus = Object.keys(operation).find((name) => !taken.includes(name));
  if (surplus !== undefined) throw invalidArgument(`operations[${id}]: ${op} does not accept ${surplus}`);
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
    case 'info':
      return w.get(id, key, true, true);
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

/** Builds an operation's result. The caller adds the value of a `get` separately. */
function resultOf(
  op: Operation['op'],
  { error, found, applied, version, number, ttlMs, value }: OperationResult,
): object {
  if (error !== null) return { error: errorOf(error) };
  if (op === 'get') return found ? { found, version, ...(ttlMs > 0 && { ttlMs }) } : { found };
  if (op === 'info') {
    if (!found) return { found };
    const { type, bytes } = KEY_INFO.decode(value);
    return { found, type, bytes, version, ...(ttlMs > 0 && { ttlMs }) };
  }
  if (op === 'increment') return { applied: true, value: String(number), version };
  return op === 'set' ? { applied, version } : { found, applied };
}
