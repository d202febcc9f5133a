/** One key as a resource. The body is its value, and the ETag its version. */
import { EMPTY_BYTES } from '../../../base/index.js';
import { CacheExpiryKind, CacheSetCondition, PipelineRequestWriter } from '../../../codec/cache/index.js';
import type { HttpRequest, HttpResponse } from '../../../ports/index.js';
import { runOperation, type Caller, type OperationResult } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { FAILURE_SCHEMA, failureResponse, jsonResponse } from '../responses.js';
import { flag, integer, nullable, object, oneOf, type Route, type RouteCall } from '../route.js';

export const KEY_ENCODING = {
  keyEncoding: oneOf('`base64url` is for keys that clients would change in a path, such as `..`.', [
    'percent',
    'base64url',
  ]),
};

const PATH = '/v1/keys/{key}';
const ABSENT = failureResponse({ code: 'NOT_FOUND', message: 'there is no such key' });
const DONE: HttpResponse = { status: 204, contentType: '', body: EMPTY_BYTES };
const IS_ABSENT = { description: 'There is no such key.', body: FAILURE_SCHEMA };
const HAS_FAILED = {
  description: 'The condition does not hold, and nothing was changed.',
  body: FAILURE_SCHEMA,
};
const ETAG = { ETag: 'The version of the key, in double quotes.' };
const OF_VALUE = {
  ...ETAG,
  'Quorate-Ttl-Ms': 'The time to live that is left. Absent if the key does not expire.',
};

export const KEY_ROUTES: readonly Route[] = [
  {
    method: 'GET',
    path: PATH,
    id: 'getKey',
    tag: 'Keys',
    summary: 'Read the value of a key',
    description: 'The read is linearizable. HEAD returns the headers alone.',
    query: object({}, KEY_ENCODING),
    headers: {
      'If-None-Match': 'An ETag: the answer is 304 if the key still has it.',
      Range: 'One range of the value, such as `bytes=0-1023`.',
    },
    responses: {
      200: { description: 'The value.', body: 'bytes', headers: OF_VALUE },
      206: {
        description: 'A part of the value.',
        body: 'bytes',
        headers: { ...OF_VALUE, 'Content-Range': 'The part, and the whole size.' },
      },
      304: { description: 'The key has not changed.', headers: OF_VALUE },
      404: IS_ABSENT,
    },
    serve: getKey,
  },
  {
    method: 'PUT',
    path: PATH,
    id: 'putKey',
    tag: 'Keys',
    summary: 'Write a key',
    query: object(
      {},
      {
        ttlMs: integer('The time to live. Without it the key does not expire.', 1),
        keepTtl: flag('Keep the time to live that the key has.'),
        ...KEY_ENCODING,
      },
    ),
    headers: {
      'If-Match': 'Write only if the key has this ETag; `*`: only if it exists.',
      'If-None-Match': '`*`: write only if the key is absent.',
    },
    body: 'bytes',
    responses: {
      200: {
        description: 'The write is committed.',
        body: object({ version: integer('The new version.') }),
        headers: ETAG,
      },
      412: HAS_FAILED,
    },
    serve: putKey,
  },
  {
    method: 'PATCH',
    path: PATH,
    id: 'setTtl',
    tag: 'Keys',
    summary: 'Change the time to live of a key',
    query: object({}, KEY_ENCODING),
    body: object({ ttlMs: nullable(integer('From now on; null: the key does not expire.', 1)) }),
    responses: { 204: { description: 'The change is committed.' }, 404: IS_ABSENT },
    serve: setTtl,
  },
  {
    method: 'DELETE',
    path: PATH,
    id: 'deleteKey',
    tag: 'Keys',
    summary: 'Delete a key',
    query: object({}, KEY_ENCODING),
    headers: { 'If-Match': 'Delete only if the key has this ETag.' },
    responses: { 204: { description: 'The key is deleted.' }, 404: IS_ABSENT, 412: HAS_FAILED },
    serve: deleteKey,
  },
];

/** Runs the one operation that `write` gives to the writer. */
export function runOne(
  caller: Caller,
  write: (writer: PipelineRequestWriter) => void,
): Promise<OperationResult> {
  const writer = new PipelineRequestWriter();
  writer.begin({});
  write(writer);
  return runOperation(caller, writer);
}

async function getKey(call: RouteCall): Promise<HttpResponse> {
  const { request, key } = call;
  const { found, value, version, ttlMs } = await runOne(call, (w) => w.get(0, key, true));
  if (!found) return ABSENT;
  const etag = etagOf(version);
  const headers = { etag, 'accept-ranges': 'bytes', ...(ttlMs > 0 && { 'quorate-ttl-ms': String(ttlMs) }) };
  const whole = { status: 200, contentType: 'application/octet-stream', body: value, headers };
  const known = request.header('if-none-match').split(/\s*,\s*/);
  if (known.some((tag) => tag === '*' || tag === etag || tag === `W/${etag}`))
    return { ...whole, status: 304 };
  // A server may answer any range with the whole value. That is done for all but the simple form.
  const [, from, to] = /^bytes=(\d+)-(\d*)$/.exec(request.header('range')) ?? [];
  const [first, last] = [Number(from), Math.min(Number(to || Infinity), value.length - 1)];
  if (!(first <= last) || !['', etag].includes(request.header('if-range'))) return whole;
  const range = { 'content-range': `bytes ${first}-${last}/${value.length}` };
  return { ...whole, status: 206, body: value.subarray(first, last + 1), headers: { ...headers, ...range } };
}

async function putKey(call: RouteCall): Promise<HttpResponse> {
  const { key } = call;
  const { ttlMs = 0, keepTtl = false } = call.query as { ttlMs?: number; keepTtl?: boolean };
  const value = call.body as Uint8Array;
  const expiry = ttlMs === 0 ? CacheExpiryKind.none : CacheExpiryKind.ttl;
  const condition = conditionOf(call.request);
  const { applied, version } = await runOne(call, (w) => {
    if (typeof condition === 'number') w.compareAndSet(0, key, condition, value, expiry, ttlMs, keepTtl);
    else w.set(0, key, value, expiry, ttlMs, CacheSetCondition[condition], keepTtl);
  });
  return applied ? jsonResponse({ version }, { etag: etagOf(version) }) : conditionFailed(condition);
}

async function setTtl(call: RouteCall): Promise<HttpResponse> {
  const { key } = call;
  const { ttlMs } = call.body as { ttlMs: number | null };
  if (conditionOf(call.request) !== 'none')
    throw invalidArgument('a change of the time to live takes no condition');
  const { found } = await runOne(call, (w) =>
    ttlMs === null ? w.persist(0, key) : w.touch(0, key, CacheExpiryKind.ttl, ttlMs),
  );
  return found ? DONE : ABSENT;
}

async function deleteKey(call: RouteCall): Promise<HttpResponse> {
  const { key } = call;
  const condition = conditionOf(call.request);
  if (condition === 'ifAbsent') throw invalidArgument('a delete takes no If-None-Match');
  const { applied } = await runOne(call, (w) =>
    typeof condition === 'number' ? w.compareAndDelete(0, key, condition) : w.delete(0, key),
  );
  if (applied) return DONE;
  return condition === 'none' ? ABSENT : conditionFailed(condition);
}

/** A number is the version that the key must have. */
type Condition = keyof typeof CacheSetCondition | number;

/** A condition that can't be checked is refused, since the write would else happen without it. */
function conditionOf(request: HttpRequest): Condition {
  const [match, noneMatch] = [request.header('if-match'), request.header('if-none-match')];
  if (noneMatch !== '') {
    if (noneMatch === '*' && match === '') return 'ifAbsent';
    throw invalidArgument('If-None-Match: a write takes only *, and not together with If-Match');
  }
  if (match === '' || match === '*') return match === '' ? 'none' : 'ifPresent';
  const version = Number(/^"([1-9]\d*)"$/.exec(match)?.[1]);
  if (Number.isSafeInteger(version)) return version;
  throw invalidArgument('If-Match: expected *, or one ETag with its double quotes, such as "17"');
}

function conditionFailed(condition: Condition): HttpResponse {
  const state =
    typeof condition === 'number'
      ? `does not have version ${condition}`
      : condition === 'ifAbsent'
        ? 'exists'
        : 'is absent';
  return failureResponse({ code: 'CONDITION_FAILED', message: `the key ${state}` });
}

function etagOf(version: number): string {
  return `"${version}"`;
}
