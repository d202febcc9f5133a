/**
 * Makes the pictures of docs/operations/console.md: of a real cluster on this machine, under load, with a drain under way and a dead node.
 *
 *   npm run docs:screenshots -- [--seconds 70] [--out docs/console]
 */
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import type { Browser, Page } from 'playwright-core';

import { openBrowser } from '../../../test/support/clients/browser.js';
import { createNodes, isReady, Sandbox, until, type ServerNode } from '../../../chaos/processes/process-cluster.js';
import { ShopLoad } from './shop-load.js';

const ZONES = ['berlin', 'lyon', 'oslo'];
const DARK_PAGES = ['shards', 'heat', 'slow', 'keys'];
/** Six nodes and a browser share one machine. That must not look like failures. */
const PATIENT = ['--raft-election-ticks', '40', '--raft-disk-stall-ms', '10000'];
const SCREEN = { width: 1360, height: 850 };

const { values: options } = parseArgs({ options: { seconds: { type: 'string', default: '70' }, out: { type: 'string', default: 'docs/console' } } });
const sandbox = new Sandbox();
const nodes = await createNodes(sandbox, 2 * ZONES.length, [...PATIENT, '--memory-max', '256mb']);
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

/** Drains a node of another zone than the dead one's. */
async function drain(): Promise<void> {
  const { node } = (await (await fetch(`http://127.0.0.1:${nodes[3]?.ports.http}/v1/whoami`)).json()) as { node: number };
  await administer('manage/drain', { node });
}

async function shoot(page: Page, name: string): Promise<void> {
  await page.getByText('Loading…').first().waitFor({ state: 'detached' });
  await sleep(400);
  await page.screenshot({ path: path.join(options.out, `${name}.png`), fullPage: name === 'overview-dark' });
}

async function shootAll(page: Page): Promise<void> {
  const show = async (id: string, query = ''): Promise<void> => {
    await page.emulateMedia({ colorScheme: DARK_PAGES.includes(id) ? 'dark' : 'light' });
    await page.goto(`${url}#/${id}${query}`);
    await page.locator(`nav [aria-current][href="#/${id}"]`).waitFor();
  };
  const queries: Record<string, string> = { shards: '?shard=5', keys: `?prefix=product:1&key=${Buffer.from('product:1').toString('base64url')}` };
  await show('moves');
  await page.getByText(/^[1-9]\d* of \d+ moves done/).waitFor({ timeout: 90_000 });
  for (const id of ['moves', 'shards', 'overview', 'events', 'keys', 'hot', 'heat', 'slow', 'clients', 'settings', 'users', 'api', 'nodes']) {
    await show(id, queries[id]);
    if (id === 'api') await page.getByText('Write a key', { exact: true }).click();
    await shoot(page, id);
  }
  await page.getByRole('row').filter({ hasText: nodes[1]?.grpc ?? '' }).getByRole('button', { name: 'Drain' }).click();
  await page.locator('dialog, .toast .notice').waitFor();
  await shoot(page, 'question');
  await page.keyboard.press('Escape');
  await show('overview');
  await page.emulateMedia({ colorScheme: 'dark' });
  await shoot(page, 'overview-dark');
  await page.setViewportSize({ width: 390, height: 850 });
  await shoot(page, 'phone');
  await page.emulateMedia({ colorScheme: 'light' });
  await page.getByRole('button', { name: 'default' }).click();
  await shoot(page, 'login');
}

let browser: Browser | undefined;
let load: ShopLoad | undefined;
try {
  browser = await openBrowser();
  console.log('starting six nodes');
  await startCluster();
  load = new ShopLoad(nodes.slice(0, -1).map(({ ports }) => ports.resp));
  await load.fill();
  void load.run();
  console.log(`load for ${options.seconds} s, then a drain and a dead node`);
  const page = await browser.newPage({ viewport: SCREEN });
  page.on('pageerror', (error) => console.error(error));
  await page.goto(`${url}#/hot`); // big keys are searched while somebody looks
  await sleep(Number(options.seconds) * 1000);
  await last.kill();
  await page.goto(`${url}#/nodes`);
  await page.locator('.tile.bad').waitFor();
  await drain();
  await shootAll(page);
  console.log(`the pictures are in ${options.out}`);
} finally {
  load?.stop();
  await browser?.close();
  await sandbox.close();
}
