/** The HTTP API of a real cluster, called by a client that has only the OpenAPI document. The tests build on each other. */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { request } from 'node:http';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import { NODE_ONLY_CALLS } from '../../../src/server/admin/call-filters.js';
import { BACKUP_METHODS, CONTROL_CALLS, type ControlMethod } from '../../../src/foundation/ports/index.js';
import { connect } from '../../../src/roots/sdk.js';
import { OpenApiClient, type Reply, type ServerEvent } from '../../support/clients/openapi-client.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { skipWithout } from '../../support/platforms/features.js';
import { seededBytes } from '../../support/runner/test-seed.js';

const VALUE_BYTES_MAX = 8 * 1024 * 1024;
type Events = AsyncGenerator<ServerEvent>;

const sandbox = new Sandbox();
let nodes: ServerNode[];
let api: OpenApiClient;
let other: OpenApiClient;

const urlOf = (node: number, path: string): string => `http://127.0.0.1:${nodes[node]?.ports.http}${path}`;

beforeAll(async () => {
  // A busy machine must not leave a write with an unknown outcome.
  const patient = ['--limits-request-timeout-ms', '60000'];
  nodes = await createNodes(sandbox, 2, ['--limits-value-bytes-max', String(VALUE_BYTES_MAX), ...patient]);
  await startCluster(sandbox, nodes, 4, ['--replicas', '1']);
  api = await OpenApiClient.from(urlOf(0, '/v1/openapi.json'));
  other = await OpenApiClient.from(urlOf(1, '/v1/openapi.json'));
});
afterAll(() => sandbox.close());

/** Reads events up to the first one that meets the condition. */
async function readUntil(events: Events, isLast: (event: ServerEvent) => boolean): Promise<ServerEvent[]> {
  const read: ServerEvent[] = [];
  for (;;) {
    const { value, done } = await events.next();
    if (done) throw new Error(`the stream ended after ${JSON.stringify(read)}`);
    read.push(value);
    if (isLast(value)) return read;
  }
}

function statusWith(
  headers: Record<string, string>,
  method = 'GET',
  path = '/v1/admin/cluster',
): Promise<number> {
  return new Promise((resolve, reject) =>
    request(urlOf(0, path), { method, headers }, (response) => resolve(response.resume().statusCode ?? 0))
      .on('error', reject)
      .end(),
  );
}

const failure = (status: number, code: string): object => ({ status, body: { error: { code } } });

describe('the generic call', () => {
  it('runs any command, with exact integers and binary data', async () => {
    const call = (command: string, fields: object) => other.call('call', { body: { command, ...fields } });
    const base64 = (text: string): string => Buffer.from(text, 'latin1').toString('base64');
    const large = '9223372036854775807';
    expect((await call('INCRBY', { args: ['{c}n', large] })).body).toEqual({ type: 'integer', value: large });
    expect((await call('SET', { argsBase64: ['{c}b', '\xff'].map(base64) })).body).toEqual({
      type: 'status',
      value: 'OK',
    });
    expect((await call('MGET', { args: ['{c}n', '{c}b', '{c}none'] })).body).toEqual({
      type: 'array',
      items: [{ type: 'string', value: large }, { type: 'string', valueBase64: '/w==' }, { type: 'nil' }],
    });
    expect(await call('INCR', { args: ['{c}n'] })).toMatchObject(failure(400, 'INVALID_ARGUMENT'));
    expect(await call('GET', { args: ['a'], argsBase64: [] })).toMatchObject(
      failure(400, 'INVALID_ARGUMENT'),
    );
    expect((await call('DEL', { args: ['{c}n', '{c}b'] })).body).toEqual({ type: 'integer', value: '2' });
  });
});

describe('keys', () => {
  it('G5 are written and deleted on the condition of their ETag', async () => {
    const key = 'a/b c?ü';
    const first = await api.call('putKey', { key, body: 'one', ttlMs: 600_000, 'If-None-Match': '*' });
    const etag = first.headers.get('etag');
    expect(await api.call('putKey', { key, body: 'x', 'If-None-Match': '*' })).toMatchObject(
      failure(412, 'CONDITION_FAILED'),
    );
    const read = await other.call('getKey', { key });
    expect([String(read.body), read.headers.get('etag')]).toEqual(['one', etag]);
    expect(Number(read.headers.get('quorate-ttl-ms'))).toBeGreaterThan(0);
    expect((await api.call('getKey', { key, 'If-None-Match': etag })).status).toBe(304);
    expect((await api.call('putKey', { key, body: 'two', keepTtl: true, 'If-Match': etag })).status).toBe(
      200,
    );
    expect((await api.call('putKey', { key, body: 'x', 'If-Match': etag })).status).toBe(412);
    expect((await api.call('putKey', { key, body: 'x', 'If-Match': '17' })).status).toBe(400);
    expect((await api.call('deleteKey', { key, 'If-Match': etag })).status).toBe(412);
    expect((await api.call('setTtl', { key, body: { ttlMs: null } })).status).toBe(204);
    const last = await api.call('getKey', { key });
    expect([String(last.body), last.headers.get('quorate-ttl-ms')]).toEqual(['two', null]);
    expect((await other.call('deleteKey', { key, 'If-Match': last.headers.get('etag') })).status).toBe(204);
    for (const id of ['getKey', 'deleteKey'])
      expect(await api.call(id, { key })).toMatchObject(failure(404, 'NOT_FOUND'));
    expect((await api.call('setTtl', { key, body: { ttlMs: 5 } })).status).toBe(404);
    expect((await api.call('explainKey', { key })).body).toMatchObject({
      stored: null,
      gone: {
        cause: 'deleted',
        requests: expect.arrayContaining([
          expect.objectContaining({ user: 'default', protocol: 'http' }),
        ]) as unknown,
      },
    });
  });

  it('may have 8 MiB of any bytes, and not one more than the limit', async () => {
    const value = seededBytes(VALUE_BYTES_MAX);
    const key = { key: Buffer.from([0, 255, 46]).toString('base64url'), keyEncoding: 'base64url' };
    expect((await api.call('putKey', { ...key, body: value })).status).toBe(200);
    expect(value.equals((await other.call<Buffer>('getKey', key)).body)).toBe(true);
    expect(await api.call('getKey', { ...key, Range: 'bytes=2-9' })).toMatchObject({
      status: 206,
      body: value.subarray(2, 10),
    });
    expect(
      (await fetch(urlOf(0, '/v1/keys/%00%ff.'), { method: 'HEAD' })).headers.get('content-length'),
    ).toBe(String(VALUE_BYTES_MAX));
    expect(await api.call('putKey', { ...key, body: Buffer.alloc(VALUE_BYTES_MAX + 1) })).toMatchObject(
      failure(413, 'TOO_LARGE'),
    );
    await api.call('deleteKey', key);
  });

  it('each get their own result in a batch', async () => {
    const operations = [
      { op: 'set', key: 'n', value: '41', ifVersion: 0 },
      { op: 'increment', key: 'n' },
      { op: 'set', keyBase64: '/w==', valueBase64: 'gA==', ttlMs: 600_000 },
      { op: 'increment', keyBase64: '/w==' },
      { op: 'get', keyBase64: '/w==' },
      { op: 'delete', key: 'n', ifVersion: 999_999 },
      { op: 'get', key: 'none' },
    ];
    expect((await api.call('batch', { body: { operations } })).body['results']).toMatchObject([
      { applied: true },
      { value: '42' },
      { applied: true },
      { error: { code: 'NOT_A_NUMBER' } },
      { found: true, valueBase64: 'gA==' },
      { applied: false },
      { found: false },
    ]);
    const conditional = { operations: [{ op: 'increment', key: 'n', ifVersion: 1 }] };
    expect(await api.call('batch', { body: conditional })).toMatchObject(failure(400, 'INVALID_ARGUMENT'));
  });

  it('are all found by a scan, page by page', async () => {
    const keys = Array.from({ length: 300 }, (_, i) => `scan*:${i}`);
    await api.call('batch', { body: { operations: keys.map((key) => ({ op: 'set', key, value: '' })) } });
    const found = new Set<string>();
    let from = {};
    for (;;) {
      const { body } = await api.call<{ keys: { key: string }[]; cursor: string | null }>('scanKeys', {
        prefix: 'scan*',
        count: 20,
        ...from,
      });
      for (const { key } of body.keys) found.add(key);
      if (body.cursor === null) break;
      from = { cursor: body.cursor };
    }
    expect(found).toEqual(new Set(keys));
  });

  it('are watched, and a watch resumes on another node without a gap', async () => {
    const { body: events } = await api.call<Events>('watchKeys', { prefix: 'w:', values: true });
    await readUntil(events, ({ event }) => event === 'ready');
    await api.call('putKey', { key: 'w:1', body: 'line\nbreak' });
    const seen = await readUntil(events, ({ event }) => event === 'change');
    expect(seen.at(-1)?.data).toMatchObject({ type: 'set', key: 'w:1', value: 'line\nbreak' });
    const id = (await readUntil(events, ({ event }) => event === 'position')).at(-1)?.id;
    await events.return(undefined);
    await api.call('deleteKey', { key: 'w:1' });
    const { body: resumed } = await other.call<Events>('watchKeys', { prefix: 'w:', 'Last-Event-ID': id });
    const missed = (await readUntil(resumed, ({ event }) => event === 'ready')).filter(
      ({ event }) => event === 'change',
    );
    expect(missed).toMatchObject([{ data: { type: 'deleted', key: 'w:1' } }]);
    await resumed.return(undefined);
  });
});

describe('administration', () => {
  it('G4 has a route for each call of administrators, and for none of nodes or steps of a backup', () => {
    const served = new Set(
      api.operations.map(({ path }) => /^\/v1\/admin\/([^/]+)/.exec(path)?.[1]?.replaceAll('-', '')),
    );
    for (const method of Object.keys(CONTROL_CALLS) as ControlMethod[])
      expect([method, served.has(method.toLowerCase())]).toEqual([
        method,
        !NODE_ONLY_CALLS.has(method) && !BACKUP_METHODS.includes(method) && method !== 'hello',
      ]);
  });

  it('responds as the OpenAPI document specifies', async () => {
    for (const id of ['cluster', 'configList', 'upgradeStatus', 'usersList', 'whoami', 'doctor', 'load'])
      expect([id, (await api.call(id)).status]).toEqual([id, 200]);
    for (const atNode of [1, 2])
      expect((await api.call('status', { atNode })).body).toMatchObject({
        nodeId: atNode,
        json: { nodeId: atNode },
      });
    expect((await api.call('nodeLoad', { atNode: 2, withMetricsPage: true })).body).toMatchObject({
      metricsPage: expect.stringContaining('quorate_disk_free_bytes') as string,
    });
    expect((await api.call('checkpoint', { body: { group: 1, timeoutMs: 60_000 } })).body).toMatchObject({
      group: 1,
    });
    expect((await api.call('manageDrain', { body: { node: 2, dryRun: true } })).body).toMatchObject({
      plan: { id: 0, kind: 'drain' },
    });
  });

  it('G5 rejects a misspelled field and an out-of-range number', async () => {
    for (const body of [
      { node: 2, dryrun: true },
      { node: 2 ** 32 },
      { node: '2' },
      { node: 2, forwarded: true },
      [],
    ])
      expect(await api.call('manageDrain', { body })).toMatchObject(failure(400, 'INVALID_ARGUMENT'));
  });

  it('sends the load, and what has changed, in one stream', async () => {
    const follow = ['load', 'config/get?name=shards.splitLoad'];
    const { body: events } = await api.call<Events>('live', { follow, history: true });
    await other.call('configSet', { body: { name: 'shards.splitLoad', value: '70000' } });
    await readUntil(
      events,
      ({ event, data }) => event === follow[1] && JSON.stringify(data).includes('"70000"'),
    );
    await events.return(undefined);
    await until(async () => {
      await api.call('putKey', { key: 'load', body: '' });
      const { body } = await api.call<{ samples: { writesPerSecond: number }[]; shards: unknown[] }>('load', {
        history: true,
      });
      return body.shards.length === 4 && body.samples.some(({ writesPerSecond }) => writesPerSecond > 0);
    }, 'the load has the writes');
  });
});

describe('data', () => {
  it('has a last backup', async () => {
    expect((await other.call('lastBackup')).body).toMatchObject({ last: null });
    const directory = sandbox.path('backups');
    const endpoint = `127.0.0.1:${nodes[0]?.ports.grpc}`;
    expect((await sandbox.run('backup', 'create', directory, '--endpoint', endpoint)).code).toBe(0);
    await until(async () => {
      const { body } = await other.call<{ last: { id: string } | null }>('lastBackup');
      return body.last?.id === readdirSync(directory)[0];
    }, 'the other node knows the backup');
  });

  it('has no restore to abort and no copy to end', async () => {
    expect((await api.call('abortRestore')).body).toEqual({ aborted: null });
    expect((await api.call('promote')).body).toEqual({ promoted: false, copiedUpTo: null, problems: null });
  });

  it('is deleted by a prefix, but not by an empty one', async () => {
    for (const given of [{}, { prefix: '' }])
      expect(await api.call('deletePrefix', given)).toMatchObject(failure(400, 'INVALID_ARGUMENT'));
    for (const key of ['old:1', 'old:2', 'old:3', 'older'])
      await api.call('putKey', { key, body: Buffer.from(key) });
    expect((await api.call('deletePrefix', { prefix: 'old:' })).body).toEqual({ deleted: 3 });
    expect((await api.call('getKey', { key: 'older' })).status).toBe(200);
  });

  it('has a support bundle', async (context) => {
    skipWithout('GNU tar', context);
    const { body } = await api.call<Buffer>('supportBundle');
    expect(execFileSync('tar', ['tz'], { input: body }).toString()).toMatch(
      /doctor\.json.*node-1\/log\.jsonl.*node-2\/log\.jsonl/s,
    );
  });
});

describe('access', () => {
  it('G3 rejects other origins and unknown host names', async () => {
    expect(await statusWith({})).toBe(200);
    expect(await statusWith({ origin: 'https://evil.example' })).toBe(403);
    expect(await statusWith({ host: 'evil.example' })).toBe(403);
    expect(await statusWith({ host: 'evil.example', authorization: `Basic ${btoa('default:any')}` })).toBe(
      403,
    );
    expect(await statusWith({ 'content-type': 'text/plain' }, 'POST', '/v1/admin/manage/rebalance')).toBe(
      400,
    );
    expect(await statusWith({}, 'GET', '/v1/admin/manage/rebalance')).toBe(405);
    expect(await statusWith({}, 'POST', '/metrics')).toBe(405);
  });

  it('G1 enforces user permissions and quotas, and is audited', async () => {
    const cache = await connect({ endpoints: [nodes[0]?.grpc ?? ''] });
    await cache.namespace('cart').set('tagged', 'x', { tags: ['sale'] });
    await cache.invalidateTag('sale').finally(() => cache.close());
    await api.call('usersAddUser', { body: { name: 'root', rules: ['on', '>secret', 'role=admin'] } });
    await api.call('usersAddUser', { body: { name: 'shop', rules: ['on', '+get', '+set', '~cart:*'] } });
    const { body: made } = await api.call('usersCreateToken', {
      body: { name: 'shop', tokenName: 't', lifetimeMs: 3_600_000 },
    });
    const root = api.as(`Basic ${btoa('root:secret')}`);
    const shop = api.as(`Bearer ${String(made['token'])}`);
    const replies = (ask: () => Promise<Reply<unknown>>, status: number): Promise<void> =>
      until(async () => (await ask()).status === status, `the status is ${status}`);
    await replies(() => root.call('whoami'), 200);
    await root.call('usersChangeUser', { body: { name: 'default', rules: ['off'] } });
    await replies(() => api.call('getKey', { key: 'n' }), 401);

    expect((await shop.call('putKey', { key: 'cart:1', body: 'x' })).status).toBe(200);
    const tagged = { key: 'cart:tagged' };
    expect((await root.call('explainKey', tagged)).body).toMatchObject({
      tags: [{ name: 'sale', state: 'hard', gone: { cause: 'deleted' } }],
    });
    // This user may read the value, but not the key that tracks its tag.
    expect((await shop.call('explainKey', tagged)).body).toMatchObject({
      stored: { type: 'string' },
      tags: null,
      notes: expect.arrayContaining([expect.stringContaining('may have been invalidated')]) as unknown,
    });
    const forbidden = {
      getKey: { key: 'n' },
      explainKey: { key: 'n' },
      watchKeys: {},
      scanKeys: {},
      cluster: {},
      load: {},
      doctor: {},
      status: { atNode: 2 },
      manageRebalance: {},
      lastBackup: {},
      abortRestore: {},
      promote: {},
      deletePrefix: { prefix: 'cart:' },
      supportBundle: {},
    };
    for (const [id, given] of Object.entries(forbidden))
      expect(await shop.call(id, given), id).toMatchObject(failure(403, 'PERMISSION_DENIED'));
    const { body: live } = await shop.call<Events>('live', { follow: 'users/list' });
    expect((await readUntil(live, () => true))[0]?.data).toMatchObject({
      error: { code: 'PERMISSION_DENIED' },
    });
    await live.return(undefined);

    const { body: events } = await shop.call<Events>('watchKeys', { prefix: 'cart:' });
    await root.call('usersChangeUser', { body: { name: 'shop', rules: ['requests=1'] } });
    await until(async () => {
      const { body } = await shop.call('batch', {
        body: { operations: Array<object>(10).fill({ op: 'get', key: 'cart:1' }) },
      });
      return JSON.stringify(body).includes('QUOTA_EXCEEDED');
    }, 'the quota holds');
    await root.call('usersRemoveUser', { body: { name: 'shop' } });
    expect((await readUntil(events, ({ event }) => event === 'failure')).at(-1)?.data).toMatchObject({
      error: { code: 'UNAUTHENTICATED' },
    });
    const recorded = /"user":"root"[^\n]*"protocol":"http","action":"users\|removeUser"/;
    await until(
      () => recorded.test(readFileSync(`${nodes[0]?.directory}/audit/admin.jsonl`, 'utf8')),
      'the audit trail has it',
    );
  });
});
