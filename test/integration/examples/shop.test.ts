/**
 * Runs examples/shop as real processes: the commands in its README, a run with killed nodes, and a run with planted
 * faults.
 */
import { spawn } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';

import { testCluster, type TestCluster } from '../../../src/roots/testing.js';
import { hasTool, Running, until } from '../../../chaos/processes/process-cluster.js';
import { Customers } from './customers.js';
import { dueCents, findWrongPages, type Exchange } from './wrong-pages.js';

/** Fragments of shop.mjs, each with its replacement. */
const FAULTS = {
  price: ['await products.delete(id);', ''],
  stock: ['cache.withLock(`shop-lock:${id}`, ', '((work) => work({}))('],
  session: ['sessions.delete(sessionId)', 'undefined'],
  limit: ['shop-orders:${user}', 'shop-orders:${user}:${process.pid}'],
} as const;

const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-shop-'));
let cluster: TestCluster;

beforeAll(async () => {
  cluster = await testCluster({ nodes: 3, shards: 4, deadline: '90s' });
});

afterAll(async () => {
  rmSync(directory, { recursive: true, force: true });
  await cluster.close();
});

/**
 * Returns the addresses of the two web servers. They share the output of main.mjs, so `kill` also waits for them to
 * exit.
 */
async function startShop(shop = 'examples/shop'): Promise<string[]> {
  const env = { ...process.env, PORTS: '0,0', QUORATE_ENDPOINTS: cluster.endpoints.join() };
  const main = new Running(spawn(process.execPath, [path.join(shop, 'main.mjs')], { env }));
  onTestFinished(async () => void (await main.kill()));
  const urls = (): string[] => main.out.match(/http:\S+(?=\n)/g) ?? [];
  await until(() => urls().length === 2 || main.isEnded, 'both web servers are ready');
  expect(main.err).toBe('');
  return urls();
}

/** Waits until each server has served new requests of every kind that the checker can find wrong. */
async function untilAllIsServed({ history }: Customers): Promise<void> {
  const from = history.length;
  await until(() => {
    const since = history.slice(from);
    const changes = since.filter(({ action }) => action === 'price');
    const wanted: ((exchange: Exchange) => boolean)[] = [
      ({ action, status }) => action === 'price' && status === 200,
      ({ action, status }) => action === 'buy' && status === 200,
      ({ action, status }) => action === 'logout' && status === 200,
      ({ action, status, user }) => action === 'view' && status === 200 && user !== null,
      ({ action, status, sentMs }) =>
        action === 'view' && status === 200 && dueCents(changes, sentMs) > dueCents([], 0),
    ];
    const hasServed = (server: number): boolean =>
      wanted.every((is) => since.some((exchange) => exchange.server === server && is(exchange)));
    return hasServed(0) && hasServed(1) && since.some(({ status }) => status === 429);
  }, 'both servers serve pages, prices, orders and logouts');
}

it('the commands in the README print the documented output', async (context) => {
  if (!hasTool('curl')) context.skip('curl is not installed');
  const [first = '', second = ''] = await startShop();
  const blocks = readFileSync('examples/shop/README.md', 'utf8').matchAll(/^```sh\n([^]*?)^```$/gm);
  const script = [...blocks].map(([, block]) => block).join('');
  const out = [...script.matchAll(/# (.*\n)/g)].map(([, line]) => line).join('');
  expect(out).not.toBe('');
  const commands = script.replace(/127\.0\.0\.1:800([12])/g, (_all, last) => (last === '1' ? first : second));
  mkdirSync(path.join(directory, 'data'));
  const env = { ...process.env, no_proxy: '*' };
  expect(await new Running(spawn('sh', ['-c', commands], { cwd: directory, env })).ended).toEqual({
    code: 0,
    out,
    err: '',
  });
});

it('no page is wrong while the leader of a row, and then that of its lock, is killed', async () => {
  const customers = new Customers(await startShop(), 'customer');
  try {
    await untilAllIsServed(customers);
    for (const key of ['shop-product:tea', 'shop-lock:tea']) {
      const leader = await cluster.leaderOf(key);
      await cluster.kill(leader);
      await untilAllIsServed(customers);
      await cluster.restart(leader);
      await cluster.ready();
    }
  } finally {
    await customers.stop();
  }
  expect(findWrongPages(customers.history)).toEqual([]);
});

it('the database rejects a lock holder once a later holder has read the row', async () => {
  const program = `
    import { connectDatabase, serveDatabase } from './examples/shop/database.mjs';
    const database = connectDatabase(await serveDatabase());
    await database.select('teapot', 1);
    await database.select('teapot', 2);
    const rejection = await database.update('teapot', { stock: 0 }, 1).catch((error) => error.message);
    process.stdout.write(rejection + ', ' + (await database.select('teapot')).stock, () => process.exit());`;
  const { out } = await new Running(spawn(process.execPath, ['--input-type=module', '-e', program])).ended;
  expect(out).toBe('another process now holds the lock on teapot, 3');
});

it('the checker detects each kind of planted fault', async () => {
  const shop = path.join(directory, 'faulty');
  cpSync('examples/shop', shop, { recursive: true });
  mkdirSync(path.join(shop, 'node_modules'));
  symlinkSync(path.resolve('.'), path.join(shop, 'node_modules/quorate'));
  let text = readFileSync(path.join(shop, 'shop.mjs'), 'utf8');
  for (const [right, wrong] of Object.values(FAULTS)) {
    expect(text).toContain(right);
    text = text.replace(right, wrong);
  }
  writeFileSync(path.join(shop, 'shop.mjs'), text);

  const customers = new Customers(await startShop(shop), 'victim');
  const missing = (): string[] => {
    const found = findWrongPages(customers.history);
    return Object.keys(FAULTS).filter((fault) => !found.some(({ kind }) => kind === fault));
  };
  await until(() => missing().length === 0, 'each fault is found').finally(() => customers.stop());
  expect(missing()).toEqual([]);
});
