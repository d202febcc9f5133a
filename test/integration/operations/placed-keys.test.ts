/** Tests who can see the key text of an automatic placement, through every interface of a real node. */
import { execFileSync } from 'node:child_process';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, expect, it } from 'vitest';

import { hasTool, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { ConnectedClient } from '../../../src/client/cache-client.js';
import type { CacheClient } from '../../../src/roots/sdk.js';
import { testCluster, type LogEntry, type TestCluster, type TestNode } from '../../../src/roots/testing.js';

const NAME = 'ada.lovelace@example.com';
const PREFIX = `patient:${NAME}:`;
const PASSWORD = 'a password for this test';
const SCRIPT =
  "for i = 1, 8 do redis.call('SET', ARGV[1] .. 'visit' .. i, 'x') end return redis.call('SET', KEYS[1], 'x')";
const USERS = {
  clinic: ['~patient:*', '+@all', '-@admin'],
  shop: ['~cart:*', '+@all', '-@admin', '+quorate|status'],
  other: ['~patient:bob:*', '+@read'],
  watcher: ['role=monitor'],
  // A key pattern without a command allows nothing.
  idle: ['~*', '+ping', 'role=monitor'],
};

const sandbox = new Sandbox();
const log: LogEntry[] = [];
let cluster: TestCluster;
let node: TestNode;
let admin: Redis;

async function quorate(user: string, ...words: string[]): Promise<string> {
  const env = { QUORATE_PASSWORD: PASSWORD };
  const { code, out, err } = await sandbox.start([...words, '--endpoint', node.endpoint, '--user', user], {
    env,
  }).ended;
  expect(code, err).toBe(0);
  return out;
}

async function page(user: string, path: string): Promise<string> {
  const headers = { authorization: `Basic ${btoa(`${user}:${PASSWORD}`)}` };
  const response = await fetch(`${node.httpUrl}/${path}`, { headers });
  expect(response.status, path).toBe(200);
  return response.text();
}

const connectAs = (user: string): Promise<CacheClient> =>
  cluster.connect({ user, password: PASSWORD, deadline: '60s' });
const prefixesInMap = (cache: CacheClient): string[] =>
  ConnectedClient.depsOf(cache).dispatcher.routes.placements.list.map(({ prefix }) => prefix);

beforeAll(async () => {
  cluster = await testCluster({
    nodes: 1,
    shards: 4,
    deadline: '90s',
    settings: { logLevel: 'debug' },
    log: (entry) => log.push(entry),
  });
  [node] = cluster.nodes as [TestNode];
  admin = new Redis(node.redisUrl);
  for (const [user, rules] of Object.entries(USERS))
    await admin.call('ACL', 'SETUSER', user, 'on', `>${PASSWORD}`, ...rules);
  for (const prefix of [PREFIX, 'cart:1:']) {
    const run = (): Promise<unknown> => admin.eval(SCRIPT, 1, `${prefix}name`, prefix).catch(String);
    await until(async () => (await run()) === 'OK', 'the keys are placed');
  }
});
afterAll(async () => {
  admin.disconnect();
  await cluster.close();
  await sandbox.close();
});

it('lists a placement with its keys only for users who may read them', async () => {
  expect(await quorate('default', 'place', 'list')).toContain(`prefix ${PREFIX}`);
  const listed = await quorate('shop', 'place', 'list');
  expect(listed).toMatch(/prefix cart:1: .*\nprefix \(hidden\) .* automatic/);
  for (const path of ['place/list', 'events', 'cluster', 'status', 'advice'])
    expect(await page('watcher', `v1/admin/${path}`)).not.toContain(NAME);
});

it("leaves other users' keys out of a client's shard map, and still scans", async () => {
  for (const user of ['watcher', 'idle', 'other']) expect(prefixesInMap(await connectAs(user))).toEqual([]);
  const [clinic, shop] = [await connectAs('clinic'), await connectAs('shop')];
  expect([prefixesInMap(clinic), prefixesInMap(shop)]).toEqual([[PREFIX], ['cart:1:']]);
  await shop.set('cart:2', 'x');
  const keys: unknown[] = [];
  for await (const key of shop.scan({ prefix: 'cart:' })) keys.push(key);
  expect(keys).toHaveLength(10);
  expect(await page('shop', 'v1/keys?prefix=cart:')).toContain('cart:1:visit8');

  await admin.call('ACL', 'SETUSER', 'shop', '~patient:*');
  await expect.poll(() => prefixesInMap(shop), { timeout: 60_000 }).toEqual(['cart:1:', PREFIX]);
});

it('keeps the keys out of events, plans, logs, metrics and support bundles, even for an administrator', async (context) => {
  if (!hasTool('tar')) context.skip('tar is not installed');
  await quorate('default', 'place', 'remove', 'prefix', PREFIX);
  const events = await page('default', 'v1/admin/events');
  expect(events).toContain('prefix (hidden) is placed in shard');
  expect(events).toContain('prefix (hidden) is no longer placed');
  await quorate('default', 'support-bundle', '--out', 'bundle.tar.gz');
  const bundle = execFileSync('tar', ['-xzOf', sandbox.path('bundle.tar.gz')], {
    encoding: 'utf8',
    maxBuffer: 2 ** 28,
  });
  expect(bundle).toContain('unplace prefix (hidden)');
  const lines = JSON.stringify(log);
  for (const text of [events, bundle, lines, await page('default', 'metrics')])
    expect(text).not.toContain(NAME);
});
