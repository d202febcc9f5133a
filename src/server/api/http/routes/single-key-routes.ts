/**
 * Routes for single keys. Each key is a resource whose ETag is its version.
 *
 * Two statuses depart from RFC 9110, and clients rely on them. A PUT that creates a key returns 200 instead of 201, and
 * a change of a missing key with If-Match returns 412 instead of 404.
 */
import {
  concatBytes,
  EMPTY_BYTES,
  QuorateError,
  reasonFromNumber,
} from '../../../../foundation/base/index.js';
import {
  CacheExpiryKind,
  CacheSetCondition,
  KEY_INFO,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  TRANSACTION_COMPARISONS,
} from '../../../../foundation/cache-codec/index.js';
import type { HttpResponse } from '../../../../foundation/ports/index.js';
import { rangeOf } from '../byte-range.js';
import type { OperationResult } from '../node-calls.js';
import { NOT_MODIFIED, Preconditions } from '../preconditions.js';
import { failureResponse, failureSchema, jsonResponse } from '../responses.js';
import { flag, integer, object, type Route, type RouteCall } from '../route.js';
import { keyEncodingField, runOne } from './key-routes.js';

const PATH = '/v1/keys/{key}';
const ABSENT = failureResponse({ code: 'NOT_FOUND', message: 'the key does not exist' });
const DONE: HttpResponse = { status: 204, contentType: '', body: EMPTY_BYTES };
const absentResponse = () => ({ description: 'The key does not exist.', body: failureSchema() });
const failedResponse = () => ({
  description: 'The condition was not met, so nothing was changed.',
  body: failureSchema(),
});
const ETAG = { ETag: "The key's version, in double quotes." };
const VALUE_HEADERS = {
  ...ETAG,
  'Quorate-Ttl-Ms': 'The remaining TTL in milliseconds. Absent if the key does not expire.',
};
const WRITE_CONDITIONS = {
  'If-Match': 'Proceed only if the key has one of these ETags. With `*`, only if the key exists.',
  'If-None-Match':
    'Proceed only if the key has none of these ETags. With `*`, only if the key does not exist.',
};
const SUBJECT = 'the key';
/** No key ever has this version, so a comparison with it only finds out the key's version. */
const NO_VERSION = Number.MAX_SAFE_INTEGER;
/** How often a write starts over because the key has changed, but still meets the conditions. */
const ATTEMPTS_MAX = 16;

export const singleKeyRoutes = (): readonly Route[] => [
  {
    method: 'GET',
    path: PATH,
    id: 'getKey',
    tag: 'Keys',
    summary: "Read a key's value",
    description:
      'The read is linearizable. HEAD returns only the headers. A key that is not a string fails with WRONG_TYPE.',
    query: object({}, keyEncodingField()),
    headers: {
      'If-Match': 'Unless the key has one of these ETags, the response is 412.',
      'If-None-Match': 'If the key still has one of these ETags, the response is 304.',
      Range: 'A single byte range of the value, such as `bytes=0-1023`, `bytes=1024-` or `bytes=-100`.',
      'If-Range': 'Unless the key has this ETag, `Range` is ignored.',
    },
    responses: {
      200: { description: 'The value.', body: 'bytes', headers: VALUE_HEADERS },
      206: {
        description: 'A part of the value.',
        body: 'bytes',
        headers: { ...VALUE_HEADERS, 'Content-Range': "The returned range and the value's total size." },
      },
      304: { description: 'The key has not changed.', headers: VALUE_HEADERS },
      404: absentResponse(),
      412: failedResponse(),
      416: {
        description: 'The range starts after the end of the value.',
        body: failureSchema(),
        headers: { ...VALUE_HEADERS, 'Content-Range': "The value's total size." },
      },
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
        ttlMs: integer('The TTL in milliseconds. Without it, the key does not expire.', 1),
        keepTtl: flag("Keep the key's current TTL."),
        ...keyEncodingField(),
      },
    ),
    headers: WRITE_CONDITIONS,
    body: 'bytes',
    responses: {
      200: {
        description: 'The write is committed.',
        body: object({ version: integer('The new version.') }),
        headers: ETAG,
      },
      412: failedResponse(),
    },
    serve: putKey,
  },
  {
    method: 'PATCH',
    path: PATH,
    id: 'setTtl',
    tag: 'Keys',
    summary: "Change a key's TTL",
    query: object({}, keyEncodingField()),
    headers: WRITE_CONDITIONS,
    body: object({ ttlMs: integer('The new TTL in milliseconds, or null to remove the TTL.', 1).nullable() }),
    responses: {
      204: { description: 'The change is committed.' },
      404: absentResponse(),
      412: failedResponse(),
    },
    serve: setTtl,
  },
  {
    method: 'DELETE',
    path: PATH,
    id: 'deleteKey',
    tag: 'Keys',
    summary: 'Delete a key',
    query: object({}, keyEncodingField()),
    headers: WRITE_CONDITIONS,
    responses: { 204: { description: 'The key is deleted.' }, 404: absentResponse(), 412: failedResponse() },
    serve: deleteKey,
  },
];

/** Reads the value. For HEAD, it reads only the value's length, and leaves `value` empty. */
async function readKey(call: RouteCall): Promise<OperationResult & { readonly length: number }> {
  const isHead = call.request.method === 'HEAD';
  const result = await runOne(call, (w) => w.get(0, call.key, true, isHead), call.held);
  if (!isHead || !result.found) return { ...result, length: result.value.length };
  const { type, bytes } = KEY_INFO.decode(result.value);
  if (type !== 'string') throw new QuorateError('WRONG_TYPE', `the key holds a ${type}`);
  return { ...result, value: EMPTY_BYTES, length: bytes };
}

async function getKey(call: RouteCall): Promise<HttpResponse> {
  const { request } = call;
  const conditions = new Preconditions(request);
  const { found, value, length, version, ttlMs } = await readKey(call);
  if (!found) return ABSENT;
  const etag = etagOf(version);
  const headers = { etag, 'accept-ranges': 'bytes', ...(ttlMs > 0 && { 'quorate-ttl-ms': String(ttlMs) }) };
  const unmet = conditions.unmet(SUBJECT, etag);
  if (unmet !== null) return unmet === NOT_MODIFIED ? { ...unmet, headers } : unmet;
  const whole = { status: 200, contentType: 'application/octet-stream', body: value, headers };
  if (request.method === 'HEAD')
    return { ...whole, headers: { ...headers, 'content-length': String(length) } };
  return rangeOf(request, whole);
}

function putKey(call: RouteCall): Promise<HttpResponse> {
  const { key } = call;
  const { ttlMs = 0, keepTtl = false } = call.query as { ttlMs?: number; keepTtl?: boolean };
  const value = call.body as Uint8Array;
  const expiry = ttlMs === 0 ? CacheExpiryKind.none : CacheExpiryKind.ttl;
  return writeIfMet(call, async (expected) => {
    const { applied, version } = await runOne(call, (w) => {
      if (typeof expected === 'number') w.compareAndSet(0, key, expected, value, expiry, ttlMs, keepTtl);
      else w.set(0, key, value, expiry, ttlMs, CacheSetCondition[expected], keepTtl);
    });
    return applied ? jsonResponse({ version }, { etag: etagOf(version) }) : version;
  });
}

function setTtl(call: RouteCall): Promise<HttpResponse> {
  const { key } = call;
  const { ttlMs } = call.body as { ttlMs: number | null };
  const change = (w: PipelineRequestWriter): void =>
    ttlMs === null ? w.persist(0, key) : w.touch(0, key, CacheExpiryKind.ttl, ttlMs);
  return writeIfMet(call, async (expected) => {
    if (typeof expected !== 'number') return outcomeOf((await runOne(call, change)).found, expected);
    if (await runIfVersion(call, expected, change)) return expected === 0 ? ABSENT : DONE;
    return (await runOne(call, (w) => w.get(0, key, true, true))).version;
  });
}

function deleteKey(call: RouteCall): Promise<HttpResponse> {
  const { key } = call;
  return writeIfMet(call, async (expected) => {
    if (typeof expected !== 'number')
      return outcomeOf((await runOne(call, (w) => w.delete(0, key))).found, expected);
    const { applied, version } = await runOne(call, (w) => w.compareAndDelete(0, key, expected));
    if (!applied) return version;
    return expected === 0 ? ABSENT : DONE;
  });
}

/** What a shard checks before a write. A number is the version that the key must have, where 0 means no key. */
type Expected = keyof typeof CacheSetCondition | number;
/** A write's response, or the key's version if it wasn't the expected one. */
type Outcome = HttpResponse | number;

/** The outcome of a write that has no effect on a missing key. */
function outcomeOf(isFound: boolean, expected: Expected): Outcome {
  if (isFound) return DONE;
  return expected === 'none' ? ABSENT : 0;
}

/**
 * Runs a write if the key meets the request's conditions. A shard compares only one version, so this starts with a
 * likely one. If the key has another version that meets the conditions too, it tries again with that.
 */
async function writeIfMet(
  { request }: RouteCall,
  write: (expected: Expected) => Promise<Outcome>,
): Promise<HttpResponse> {
  const conditions = new Preconditions(request);
  let expected = firstExpected(conditions);
  for (let attempts = 0; attempts < ATTEMPTS_MAX; attempts++) {
    const outcome = await write(expected);
    if (typeof outcome !== 'number') return outcome;
    const unmet = conditions.unmet(SUBJECT, outcome === 0 ? null : etagOf(outcome));
    if (unmet !== null) return unmet;
    expected = outcome;
  }
  throw new QuorateError('UNAVAILABLE', 'the key changes too often to check the conditions');
}

function firstExpected(conditions: Preconditions): Expected {
  const { match, noneMatch } = conditions;
  if (match === null) return noneMatch === null ? 'none' : 0;
  if (match === '*') return noneMatch === null ? 'ifPresent' : NO_VERSION;
  const isMet = (version: number): boolean =>
    Number.isSafeInteger(version) && version > 0 && conditions.unmet(SUBJECT, etagOf(version)) === null;
  return match.map((tag) => Number(tag.slice(1, -1))).find(isMet) ?? NO_VERSION;
}

/** Runs the operation that `write` adds in a transaction, if the key has this version. Returns whether it has. */
async function runIfVersion(
  call: RouteCall,
  version: number,
  write: (writer: PipelineRequestWriter) => void,
): Promise<boolean> {
  const { key } = call;
  const steps = new PipelineRequestWriter();
  steps.begin({});
  write(steps);
  const body = concatBytes([
    steps.finish(),
    TRANSACTION_COMPARISONS.encode({ comparisons: [{ key, version }] }),
  ]);
  const { applied, value } = await runOne(call, (w) => w.ofShard(0, key, OperationKind.transaction, body));
  const step = new PipelineResponseReader().reset(value);
  if (step.nextResult() && step.errorReason !== 0)
    throw new QuorateError(reasonFromNumber(step.errorReason), step.error.message);
  return applied;
}

function etagOf(version: number): string {
  return `"${version}"`;
}
