/**
 * Takes the screenshots in docs/console. It runs a real cluster under load: healthy at first, then with a dead node and a drain.
 *
 *   npm run docs -- screenshots [--seconds 110] [--out docs/console]
 */
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import type { Browser, Page } from 'playwright-core';

import { connect } from '../../../src/roots/sdk.js';
import { openBrowser } from '../../../test/support/clients/browser.js';
import { createNodes, isReady, Sandbox, until, type ServerNode } from '../../../chaos/processes/process-cluster.js';
import { ShopLoad } from './shop-load.js';

const ZONES = ['berlin', 'lyon', 'oslo'];
const DARK_PAGES = ['shards', 'heat', 'slow', 'keys'];
const SCREEN = { width: 1360, height: 850 };

const { values: options } = parseArgs({ options: { seconds: { type: 'string', default: '110' }, out: { type: 'string', default: 'docs/console' } } });
const sandbox = new Sandbox();
const nodes = await createNodes(sandbox, 2 * ZONES.length, ['--memory-max', '256mb']);
const [first, last] = [nodes[0], nodes.at(-1)] as [ServerNode, ServerNode];
const url = `http://127.0.0.1:${first.ports.http}/`;

async function administer(route: string, body: object): Promise<void> {
  const response = await fetch(`${url}v1/admin/${route}`, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${route}: ${await response.text()}`);
}

async function startCluster(): Promise<void> {
  nodes.forEach((node, i) => node.start([], ['--label', `zone=${ZONES[i % ZONES.length]}`]));
  await until(() => Promise.all(nodes.map(({ ports }) => fetch(`http://127.0.0.1:${ports.http}/healthz`))).then(() => true, () => false), 'the nodes listen');
  const { code, err } = await sandbox.run('init', '--endpoint', first.grpc, '--shards', '16', '--wait', '90s');
  if (code !== 0) throw new Error(err);
  await until(async () => (await Promise.all(nodes.map(isReady))).every(Boolean), 'the nodes are ready');
  await administer('users/add-user', { name: 'alice', rules: ['on', '>an example', 'role=admin'] });
  await administer('users/add-user', { name: 'prometheus', rules: ['on', 'role=monitor'] });
  await administer('users/add-user', { name: 'shop', rules: ['on', '+@read', '+@write', '~cart:*', '%R~product:*', 'requests=5000'] });
  await administer('users/create-token', { name: 'shop', tokenName: 'checkout', lifetimeMs: 30 * 86_400_000 });
  await administer('config/set', { name: 'rule:session:*', value: 'ttl=30m' });
  await administer('config/set', { name: 'moves.bytesPerSecondMax', value: '64kb' });
}

/** Writes a few values with the SDK, so that the Keys page has something to decode. */
async function writeOrders(): Promise<void> {
  const cache = await connect({ endpoints: [first.grpc], name: 'orders' });
  for (let id = 1001; id <= 1008; id++) {
    const order = { id, placedAt: new Date(), items: new Map([['product:12', 2]]), coupons: new Set(['WELCOME']) };
    await cache.set(`order:${id}`, order, { ttl: 86_400_000 });
    await cache.call('RPUSH', `order:events:${id}`, 'placed', 'paid');
  }
  await cache.close();
}

/** Drains a node in a different zone from the dead node. */
async function drain(): Promise<void> {
  const { node } = (await (await fetch(`http://127.0.0.1:${nodes[3]?.ports.http}/v1/whoami`)).json()) as { node: number };
  await administer('manage/drain', { node });
}

async function shoot(page: Page, name: string): Promise<void> {
  await page.getByText('Loading…').first().waitFor({ state: 'detached' });
  await sleep(400);
  await page.screenshot({ path: path.join(options.out, `${name}.png`), fullPage: name === 'overview-dark' });
}

async function show(page: Page, id: string, query = ''): Promise<void> {
  await page.emulateMedia({ colorScheme: DARK_PAGES.includes(id) ? 'dark' : 'light' });
  await page.goto(`${url}#/${id}${query}`);
  await page.locator(`nav [aria-current][href="#/${id}"]`).waitFor({ state: 'attached' });
}

async function shootHealthy(page: Page): Promise<void> {
  await show(page, 'overview');
  await page.getByRole('button', { name: '1 min', exact: true }).click();
  await page.getByText('All nodes and shards are healthy').waitFor();
  await shoot(page, 'overview');
  for (const id of ['prefixes', 'hot', 'heat', 'slow', 'clients', 'settings', 'users']) {
    await show(page, id);
    await shoot(page, id);
  }
  await show(page, 'keys', `?key=${Buffer.from('order:1001').toString('base64url')}&search=order*`);
  await page.getByText('SDK encoding').waitFor();
  await page.getByRole('link', { name: /^1001 string/ }).waitFor();
  await shoot(page, 'keys');
  await show(page, 'prompt');
  for (const line of ['HSET user:7 name "Ada Lovelace" plan pro', 'HGETALL user:7', 'TTL session:42', 'LLEN user:7']) {
    await page.getByLabel('Command', { exact: true }).fill(line);
    await page.keyboard.press('Enter');
    await page.getByText('Running…').waitFor({ state: 'detached' });
  }
  await shoot(page, 'prompt');
}

async function shootDegraded(page: Page): Promise<void> {
  await show(page, 'moves');
  await page.getByText(/^[1-9]\d* of \d+ moves done/).waitFor({ timeout: 90_000 });
  for (const id of ['moves', 'shards', 'events', 'nodes']) {
    await show(page, id, id === 'shards' ? '?shard=5' : '');
    await shoot(page, id);
  }
  await show(page, 'overview');
  await page.emulateMedia({ colorScheme: 'dark' });
  await shoot(page, 'overview-dark');
  await page.setViewportSize({ width: 390, height: 850 });
  await shoot(page, 'phone');
}

let browser: Browser | undefined;
let load: ShopLoad | undefined;
try {
  browser = await openBrowser();
  console.log('starting six nodes');
  await startCluster();
  load = new ShopLoad(nodes.map(({ ports }) => ports.resp));
  await load.fill();
  await writeOrders();
  void load.run();
  console.log(`running the load for ${options.seconds} s`);
  const page = await browser.newPage({ viewport: SCREEN });
  page.on('pageerror', (error) => console.error(error));
  await page.goto(`${url}#/hot`); // nodes only search for big keys while this page is open
  await sleep(Number(options.seconds) * 1000);
  await shootHealthy(page);
  await last.kill();
  await page.goto(`${url}#/nodes`);
  await page.locator('.tile.bad').waitFor();
  await drain();
  await shootDegraded(page);
  console.log(`the screenshots are in ${options.out}`);
} finally {
  load?.stop();
  await browser?.close();
  await sandbox.close();
}
