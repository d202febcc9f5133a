/** Which requests reach the HTTP API, how it encodes bytes, and how it combines samples from many nodes. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import * as z from 'zod';

import type { Login } from '../../../../../src/server/access/index.js';
import { fromBase64, fromPercentEncoding } from '../../../../../src/server/api/http/bytes-text.js';
import { ClusterLoad } from '../../../../../src/server/api/http/cluster-load.js';
import type { ApiExposure, HttpApiDeps } from '../../../../../src/server/api/http/index.js';
import {
  clientRejection,
  hostRejection,
  originRejection,
} from '../../../../../src/server/api/http/request-guard.js';
import { readJson, readQuery } from '../../../../../src/server/api/http/request-values.js';
import { base64, binary, flag, integer, list, object } from '../../../../../src/server/api/http/route.js';
import { adminRoutes } from '../../../../../src/server/api/http/routes/admin-routes.js';
import {
  FINDINGS_KEPT_MS,
  RecentFindings,
} from '../../../../../src/server/api/http/routes/cluster-routes.js';
import type { Caller } from '../../../../../src/server/api/http/node-calls.js';
import { permissionFor } from '../../../../../src/server/admin/access/call-permissions.js';
import type { FactSources } from '../../../../../src/operations/doctor.js';
import type { HttpRequest, NodeLoadRequest } from '../../../../../src/foundation/ports/index.js';
import { FakeCaller } from '../../../../support/access.js';
import { fakeHttpRequest } from '../../../../support/clients/fake-http-request.js';

const LOCAL: ApiExposure = {
  mode: 'local',
  lacksCertificates: false,
  hosts: ['n1'],
  origins: ['cache.example'],
};
const from = (address: string, headers: Record<string, string> = {}): HttpRequest =>
  fakeHttpRequest({ path: '/', caller: new FakeCaller(address) }, headers);

it('a JSON body with an unpaired surrogate is rejected, and an escaped pair is not', () => {
  const read = (arg: string): object =>
    readJson(object({ args: list('', z.string()) }), Buffer.from(`{"args":["${arg}"]}`));
  for (const half of ['\\ud800', 'a\\uDC00', '\\ude00\\ud83d'])
    expect(() => read(half)).toThrow('unpaired surrogate');
  expect(read('\\ud83d\\ude00 \\\\ud800')).toEqual({ args: ['😀 \\ud800'] });
});

describe('the guard', () => {
  it.each<[string, Record<string, string>, Partial<ApiExposure>, boolean]>([
    ['127.0.0.1:5', {}, {}, true],
    ['[::ffff:127.0.0.1]:5', {}, {}, true],
    ['10.0.0.9:5', {}, {}, false],
    ['127.0.0.1:5', { 'x-forwarded-for': '10.0.0.9' }, {}, false],
    ['127.0.0.1:5', {}, { lacksCertificates: true }, false],
    ['127.0.0.1:5', {}, { mode: 'off' }, false],
    ['10.0.0.9:5', {}, { mode: 'on' }, true],
  ])('G2 a client at %s with %o and %o (served: %s)', (address, headers, exposure, isServed) => {
    expect(clientRejection(from(address, headers), { ...LOCAL, ...exposure }) === '').toBe(isServed);
  });

  it.each<[Record<string, string>, boolean]>([
    [{}, true],
    [{ origin: 'http://n1:7700' }, true],
    [{ origin: 'http://n1:8080' }, false],
    [{ origin: 'null' }, false],
    [{ origin: 'http://cache.example' }, true],
    [{ origin: 'http://cache.example:8080' }, false],
    [{ origin: 'http://cache.example', 'sec-fetch-site': 'cross-site' }, false],
    [{ 'sec-fetch-site': 'same-site' }, false],
    [{ 'sec-fetch-site': 'cross-site' }, false],
    [{ 'sec-fetch-site': 'same-origin', origin: 'https://proxy.example' }, true],
  ])('G3 a request with %o (served: %s)', (headers, isServed) => {
    expect(originRejection(from('127.0.0.1:5', { host: 'n1:7700', ...headers }), LOCAL) === '').toBe(
      isServed,
    );
  });

  it.each<[string, Login['proof']['kind'], boolean]>([
    ['localhost:7700', 'none', true],
    ['[::1]:7700', 'none', true],
    ['N1', 'none', true],
    ['127.0.0.1.evil.example:7700', 'none', false],
    ['evil.example', 'recovery', false],
    ['cache.example', 'token', true],
  ])('G3 the host %s with the credential %s (served: %s)', (host, kind, isServed) => {
    expect(hostRejection(from('127.0.0.1:5', { host }), { proof: { kind } } as Login, LOCAL) === '').toBe(
      isServed,
    );
  });
});

it('G3 changes log levels on POST, but not on GET', async () => {
  const deps = { permissionFor, timers: { soon: (run: () => void) => run() } } as unknown as HttpApiDeps;
  const asked: unknown[] = [];
  const control = (_method: string, request: object, reply: (...reply: unknown[]) => void): void => {
    asked.push(request);
    reply(null, { levels: [] });
  };
  const caller = { deps, session: { control: () => control } } as unknown as Caller;
  const change = { node: 2, levels: ['raft=debug'], forMs: 1000 };
  const [get, post] = adminRoutes(deps).filter(({ path }) => path === '/v1/admin/log-level');
  expect([get?.method, post?.method]).toEqual(['GET', 'POST']);
  await expect(get?.run(caller, change)).rejects.toThrow('a GET must not change anything');
  await post?.run(caller, change);
  expect(asked).toEqual([change]);
});

it('reads Base64 as Node.js does', async () => {
  await fc.assert(
    fc.property(fc.uint8Array(), (bytes) => {
      for (const form of ['base64', 'base64url'] as const)
        expect(fromBase64(Buffer.from(bytes).toString(form))).toEqual(bytes);
    }),
  );
  expect([fromBase64('a'), fromBase64('a b='), fromBase64('üa'), fromPercentEncoding('%f')]).toEqual([
    null,
    null,
    null,
    null,
  ]);
});

it('accepts Base64 with mixed alphabets and any padding, but no white space', () => {
  const texts = ['+_-/', 'QQ=', 'QUJD==', 'QR', '=', 'QQ===', 'Q=Q=', 'QUJD\n'];
  const decoded = texts.map((text) => fromBase64(text)?.toHex() ?? null);
  expect(decoded).toEqual(['fbffbf', '41', '414243', '41', '', null, null, null]);
});

it('rejects JSON with too many values before parsing it, and ignores the contents of strings', () => {
  const read = (value: unknown): object => readJson(z.array(z.string()), Buffer.from(JSON.stringify(value)));
  expect(() => read(Array<string>(100_001).fill(''))).toThrow('more than 100000 values');
  expect(read(['"[,'.repeat(100_001)])).toHaveLength(1);
});

it('names the invalid field of a request', () => {
  const schema = object(
    { rows: list('', object({ n: integer('', 1, 9) }, { data: base64() })) },
    { dryRun: flag('') },
  );
  const read = (value: unknown): object => readJson(schema, Buffer.from(JSON.stringify(value)));
  expect(read({ rows: [{ n: 1, data: 'AQ==' }] })).toEqual({ rows: [{ n: 1, data: Uint8Array.of(1) }] });
  expect(() => read({ rows: [{ n: 10 }] })).toThrow('rows[0].n: expected a whole number from 1 to 9');
  expect(() => read({ rows: [{ n: 1, data: '?' }] })).toThrow('rows[0].data: expected Base64');
  expect(() => read({ rows: [], dryrun: true })).toThrow(
    'unknown field dryrun; allowed fields: rows, dryRun',
  );
  expect(() => read({})).toThrow('rows: expected array');
});

it('stops validating a list at its first invalid item', () => {
  let checked = 0;
  const item = z.preprocess(
    (value) => {
      checked++;
      return value;
    },
    integer('', 1, 9),
  );
  expect(() => readJson(list('', item), Buffer.from('[1, 10, 10, 10]'))).toThrow(
    '[1]: expected a whole number',
  );
  expect(checked).toBe(2);
});

it('parses query parameters according to their schemas', () => {
  const schema = object({}, { n: integer(), on: flag(''), key: list('', binary('')) });
  expect(readQuery(schema, 'n=7&on=true&key=%ff&key=1')).toEqual({
    n: 7,
    on: true,
    key: [Uint8Array.of(255), Uint8Array.of(49)],
  });
  for (const query of ['n=1.5', 'n=1&n=2', 'on=1', 'constructor=1', 'key=%f'])
    expect(() => readQuery(schema, query)).toThrow();
});

it('queries a thousand nodes once for all clients, a few at a time, and names the unresponsive one', async () => {
  const calls = { all: 0, open: 0, openMax: 0 };
  const sample = {
    durationMs: 2000,
    requests: 20,
    errors: 0,
    reads: 8,
    hits: 6,
    writes: 0,
    evicted: 0,
    cpuMicros: 1e6,
    residentBytes: 10,
    dataBytes: 5,
    latencies: [0, 0, 0, 0, 20],
  };
  const deps = {
    clock: { monoMs: () => 0, wallMs: () => 1e6 },
    timers: { soon: (run: () => void) => run() },
    members: () => Array.from({ length: 1000 }, (_, i) => ({ id: i + 1 })),
    controlAt:
      (node: number) =>
      (_method: string, { samples }: NodeLoadRequest, reply: (...reply: unknown[]) => void) => {
        calls.all++;
        calls.openMax = Math.max(calls.openMax, ++calls.open);
        queueMicrotask(() => {
          calls.open--;
          if (node === 7) reply({ code: 'UNAVAILABLE', message: 'no answer' }, null);
          else reply(null, { samples: Array<object>(samples).fill(sample), shards: [] });
        });
      },
  };
  const cluster = new ClusterLoad(deps as unknown as HttpApiDeps);
  const [load] = await Promise.all([cluster.read('fiveMinutes'), cluster.read('fiveMinutes')]);
  expect(calls).toEqual({ all: 1000, open: 0, openMax: 64 });
  expect(load.silent).toEqual([{ id: 7, message: 'no answer' }]);
  expect(load.samples).toHaveLength(15);
  expect(load.samples.at(-1)).toMatchObject({
    atMs: 1e6,
    requestsPerSecond: 9990,
    hitRatio: 0.75,
    p50Ms: 0.75,
    cpuCores: 499.5,
    residentBytes: 9990,
    dataBytes: 4995,
    nodes: [],
  });
});

it('shares one cluster check among callers with the same permissions, unless it is stale or its caller has left', async () => {
  let [nowMs, count] = [0, 0];
  const findingsOf = async (sources: FactSources): Promise<object[]> => {
    const number = ++count;
    await sources.call('status', {}).catch(() => undefined);
    return [{ number }];
  };
  const deps = { clock: { monoMs: () => nowMs }, timers: { soon: setImmediate } };
  const callerWith = (permissions: object, failure: object | null = null): Caller => {
    const control = (_method: string, _request: object, reply: (...reply: unknown[]) => void): void =>
      reply(failure, {});
    return {
      deps,
      session: { check: () => null, control: () => control, login: { principal: { permissions } } },
    } as unknown as Caller;
  };
  const recent = new RecentFindings(findingsOf);
  const numbersFor = async (...callers: Caller[]): Promise<string> =>
    JSON.stringify(await Promise.all(callers.map((caller) => recent.read(caller)))).replace(/[^\d,]/g, '');
  const rights = {};
  expect(await numbersFor(callerWith(rights), callerWith(rights), callerWith({}))).toBe('1,1,2');
  expect(await numbersFor(callerWith(rights))).toBe('1');
  nowMs += FINDINGS_KEPT_MS;
  expect(await numbersFor(callerWith(rights, { code: 'UNAUTHENTICATED' }), callerWith(rights))).toBe('3,4');
});
