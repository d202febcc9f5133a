/** Conditions, ranges and other headers that change what an HTTP request means. */
import { beforeAll, expect, test } from 'vitest';

import { HttpWorld, type HttpCall } from '../worlds/http-world.js';

const KEY = '/v1/keys/report';
/** The stored value, which is the JSON that `HttpWorld` sends. */
const VALUE = '{"n":1234}';
const BODIES: Record<string, object> = { PUT: { n: 5 }, PATCH: { ttlMs: 3_600_000 } };

let world: HttpWorld;
beforeAll(() => void (world = new HttpWorld(2, 12)));

const send = (line: string, headers: Record<string, string> = {}, body = {}): Promise<HttpCall> =>
  world.request(line, body, undefined, headers);
const write = async (): Promise<string> =>
  (await send(`PUT ${KEY}`, {}, { n: 1234 })).headers?.['etag'] ?? '';
const state = (): string => [world.ask(['GET', 'report']), world.ask(['PEXPIRETIME', 'report'])].join();

/** Writes the key twice. In the headers, OLD and NOW stand for its two ETags. */
async function withTags(headers: Record<string, string>): Promise<Record<string, string>> {
  const [old, now] = [await write(), await write()];
  return Object.fromEntries(
    Object.entries(headers).map(([name, value]) => [name, value.replace('OLD', old).replace('NOW', now)]),
  );
}

test.each<[Record<string, string>, read: number, change: number]>([
  [{ 'if-match': 'NOW' }, 200, 200],
  [{ 'if-match': 'OLD' }, 412, 412],
  [{ 'if-match': '*' }, 200, 200],
  [{ 'if-match': 'OLD, "a,b" ,, NOW' }, 200, 200],
  [{ 'if-match': 'W/NOW' }, 412, 412],
  [{ 'if-match': '"0", "other"' }, 412, 412],
  [{ 'if-match': ',' }, 412, 412],
  [{ 'if-match': '17' }, 400, 400],
  [{ 'if-match': '*, NOW' }, 400, 400],
  [{ 'if-none-match': '*' }, 304, 412],
  [{ 'if-none-match': 'OLD, W/NOW' }, 304, 412],
  [{ 'if-none-match': 'OLD' }, 200, 200],
  [{ 'if-none-match': '"a,*,b"' }, 200, 200],
  [{ 'if-none-match': '17' }, 200, 400],
  [{ 'if-match': 'OLD', 'if-none-match': 'NOW' }, 412, 412],
  [{ 'if-match': 'NOW', 'if-none-match': 'NOW' }, 304, 412],
  [{ 'if-match': '*', 'if-none-match': 'OLD' }, 200, 200],
  [{ 'if-unmodified-since': 'Thu, 01 Jan 1970 00:00:00 GMT' }, 200, 200],
])('G5 with %j, a read of a key gets %d, and a change %d', async (headers, read, change) => {
  const statuses = { GET: read, HEAD: read, PUT: change, PATCH: change, DELETE: change };
  for (const [method, status] of Object.entries(statuses)) {
    const given = await withTags(headers);
    const before = state();
    const call = await send(`${method} ${KEY}`, given, BODIES[method]);
    expect([method, call.status === 204 ? 200 : call.status]).toEqual([method, status]);
    expect(state() !== before, method).toBe(status === 200 && method !== 'GET' && method !== 'HEAD');
  }
});

test.each<[Record<string, string>, number[]]>([
  [{}, [404, 404, 404, 200]],
  [{ 'if-match': '*' }, [404, 412, 412, 412]],
  [{ 'if-match': 'NOW' }, [404, 412, 412, 412]],
  [{ 'if-match': '"0"' }, [404, 412, 412, 412]],
  [{ 'if-none-match': '*' }, [404, 404, 404, 200]],
  [{ 'if-none-match': 'NOW' }, [404, 404, 404, 200]],
])('G5 with %j, GET, PATCH, DELETE and PUT of a missing key get %j', async (headers, statuses) => {
  const given = await withTags(headers);
  await send(`DELETE ${KEY}`);
  const seen: number[] = [];
  for (const method of ['GET', 'PATCH', 'DELETE', 'PUT'])
    seen.push((await send(`${method} ${KEY}`, given, BODIES[method])).status);
  expect(seen).toEqual(statuses);
});

test.each(['PUT', 'PATCH', 'DELETE'])(
  'G5 only one of several %s requests for one ETag succeeds',
  async (method) => {
    const headers = await withTags({ 'if-match': 'OLD, NOW' });
    const calls = world.three.map((machine) =>
      world.begin(`${method} ${KEY}`, BODIES[method], machine, headers),
    );
    await world.runUntil(() => calls.every(({ status }) => status !== 0));
    expect(calls.filter(({ status }) => status === 412)).toHaveLength(2);
  },
);

test('G5 a route without ETags does not ignore a condition', async () => {
  const headers = await withTags({ 'if-match': 'NOW' });
  const operations = [{ op: 'delete', key: 'report' }];
  expect((await send('DELETE /v1/keys?prefix=rep', headers)).status).toBe(412);
  expect((await send('POST /v1/batch', headers, { operations })).status).toBe(412);
  expect((await send('POST /v1/batch', { 'if-none-match': '*' }, { operations })).status).toBe(412);
  expect((await send(`GET ${KEY}`)).text).toBe(VALUE);
  expect((await send('POST /v1/batch', { 'if-match': '*' }, { operations })).status).toBe(200);
});

test.each<[Record<string, string>, number, (string | undefined)?, string?]>([
  [{ range: 'bytes=5-8' }, 206, '1234', 'bytes 5-8/10'],
  [{ range: 'Bytes=5-99999999999999999999999' }, 206, '1234}', 'bytes 5-9/10'],
  [{ range: 'bytes=-3' }, 206, '34}', 'bytes 7-9/10'],
  [{ range: 'bytes=-30' }, 206, VALUE, 'bytes 0-9/10'],
  [{ range: 'bytes=10-' }, 416, undefined, 'bytes */10'],
  [{ range: 'bytes=-0' }, 416, undefined, 'bytes */10'],
  [{ range: 'bytes=8-5' }, 200, VALUE],
  [{ range: 'bytes=0-0,-1' }, 200, VALUE],
  [{ range: 'lines=0-1' }, 200, VALUE],
  [{ range: 'bytes=9-', 'if-range': 'NOW' }, 206, '}', 'bytes 9-9/10'],
  [{ range: 'bytes=9-', 'if-range': 'W/NOW' }, 200, VALUE],
  [{ range: 'bytes=10-', 'if-range': 'OLD' }, 200, VALUE],
  [{ range: 'bytes=9-', 'if-match': 'OLD' }, 412],
  [{ range: 'bytes=10-', 'if-none-match': 'NOW' }, 304],
])('a read with %j gets %d', async (headers, status, text, range) => {
  const call = await send(`GET ${KEY}`, await withTags(headers));
  expect([call.status, call.headers?.['content-range']]).toEqual([status, range]);
  if (text !== undefined) expect(call.text).toBe(text);
});

test('HEAD and an empty value ignore a range', async () => {
  await write();
  const range = { range: 'bytes=0-3' };
  expect(await send(`HEAD ${KEY}`, range)).toMatchObject({
    status: 200,
    headers: { 'content-length': '10' },
  });
  world.ask(['SET', 'report', '']);
  expect(await send(`GET ${KEY}`, range)).toMatchObject({ status: 200, text: '' });
});

test.each([
  { 'content-range': 'bytes 0-6/100' },
  { 'content-encoding': 'gzip' },
  { 'transfer-encoding': 'gzip, chunked' },
])('a body with %j is not stored as the value', async (headers) => {
  await write();
  expect((await send(`PUT ${KEY}`, headers)).status).toBe(400);
  expect((await send(`GET ${KEY}`)).text).toBe(VALUE);
});

test('Allow lists HEAD where it works', async () => {
  expect((await send(`POST ${KEY}`)).headers?.['allow']).toBe('GET, HEAD, PUT, PATCH, DELETE');
  expect((await send('HEAD /v1/watch')).headers?.['allow']).toBe('GET');
});

test("an EventSource that reconnects to a node that isn't ready is not told to give up", async () => {
  const starting = new HttpWorld(1, 13);
  let [machine] = starting.three;
  const resume = { accept: 'text/event-stream', 'last-event-id': 'position' };
  const watch = (headers = {}) => starting.request('GET /v1/watch', {}, machine, headers);
  expect((await watch(resume)).status).toBe(400);
  for (const other of starting.three) starting.cluster.crash(other, 'kill');
  machine = starting.cluster.add();
  starting.run(1_000);
  expect((await watch()).status).toBe(503);
  expect(await watch(resume)).toMatchObject({
    status: 200,
    text: expect.stringMatching(/^event: failure\nid: position\ndata: .*"retry":"backoff".*\n\n$/) as string,
  });
});
