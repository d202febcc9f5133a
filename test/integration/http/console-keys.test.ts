/** The console's key browser, health banner and settings in a real browser, on one real node. */
import { Redis } from 'ioredis';
import type { Browser, Locator, Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';

import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { connect as connectSdk } from '../../../src/roots/sdk.js';
import { CHROMIUM, NO_BROWSER, openBrowser } from '../../support/clients/browser.js';
import { fillerOf } from '../../support/filler.js';

const TITLE = `the console on one node${CHROMIUM === undefined ? ` (${NO_BROWSER})` : ''}`;
const HOUR_MS = 3_600_000;

describe.skipIf(CHROMIUM === undefined)(TITLE, () => {
  let sandbox: Sandbox;
  let node: ServerNode;
  let browser: Browser;
  let page: Page;
  let redis: Redis;
  let url = '';
  const errors: unknown[] = [];

  const see = (text: string | RegExp): Promise<void> => page.getByText(text).first().waitFor();
  const press = (name: string): Promise<void> => page.getByRole('button', { name, exact: true }).click();
  const dialog = (): Locator => page.getByRole('dialog');
  const reply = (name: string): Promise<void> => dialog().getByRole('button', { name, exact: true }).click();
  const confirm = async (name: string): Promise<void> => {
    await reply(name);
    await dialog().waitFor({ state: 'detached' });
  };
  const open = async (key: string): Promise<void> => {
    await page.goto(`${url}#/keys?search=none&key=${Buffer.from(key).toString('base64url')}`);
    await page.getByRole('heading', { name: key, exact: true }).waitFor();
    await see('Slot');
  };
  const type = async (from: string, to: string): Promise<void> => {
    const input = dialog().getByRole('textbox');
    const select = (
      element: { value: string; setSelectionRange(from: number, to: number): void },
      text: string,
    ): void =>
      element.setSelectionRange(element.value.indexOf(text), element.value.indexOf(text) + text.length);
    await input.focus();
    await input.evaluate(select, from);
    await page.keyboard.insertText(to);
  };
  const edit = async (button: string, from: string, to: string): Promise<void> => {
    await press(button);
    await type(from, to);
    await confirm('Save');
  };
  const expiryOf = (key: string): Promise<number> => redis.pexpiretime(key);
  const changeSetting = async (name: string, value: string): Promise<void> => {
    await press(`Change ${name}`);
    await dialog().getByRole('textbox').fill(value);
    await confirm('Change');
  };

  beforeAll(async () => {
    sandbox = new Sandbox();
    const options = ['--single', '--shards', '2', '--limits-request-timeout-ms', '60000'];
    [node] = (await createNodes(sandbox, 1, options)) as [ServerNode];
    node.start();
    [browser] = await Promise.all([openBrowser(), untilReady(node, 'the node is ready')]);
    url = `http://127.0.0.1:${node.ports.http}/`;
    redis = new Redis(node.ports.resp, '127.0.0.1');
    page = await browser.newPage();
    page.setDefaultTimeout(90_000);
    page.on('pageerror', (error) => errors.push(error));
  });
  afterEach(() => expect(errors.splice(0)).toEqual([]));
  afterAll(async () => {
    redis?.disconnect();
    await browser?.close();
    await sandbox.close();
  });

  it('finds keys by pattern among 50,000', async () => {
    for (let first = 0; first < 50_000; first += 5000)
      await redis.mset(Array.from({ length: 5000 }, (_, i) => [`user:${first + i}`, 'x']).flat());
    await page.goto(`${url}#/keys`);
    for (const [pattern, title] of [
      ['user:*', /^[\d,]+ keys so far$/],
      ['*:4999?', /^10 keys$/],
      ['user:[12]', /^2 keys$/],
    ] as const) {
      await page.getByRole('searchbox').fill(pattern);
      await press('Search');
      await page.getByRole('heading', { name: title }).waitFor();
    }
    await redis.flushall();
  });

  it('shows JSON as it is stored, and changes nothing but the edit', async () => {
    const rows = Array.from({ length: 8000 }, (_, i) => `{"id":${i},"price":1.10}`);
    for (const [key, stored, format] of [
      ['json', `{"name":"old","big":1e400,"rows":[${rows.join(',')}]}`, 'JSON'],
      ['crlf', '\ufeff\r\nold\r\n\0\r\n', 'Text'],
      ['mixed', '\nold\r\n\\n\r', 'Text'],
    ] as const) {
      await redis.set(key, stored, 'PX', HOUR_MS);
      const expiry = await expiryOf(key);
      await open(key);
      if (key === 'json') await see(/"big": 1e400,\s+"rows": \[\s+\{\s+"id": 0,\s+"price": 1\.10/);
      await press(format);
      await edit('Edit', 'old', 'new');
      expect([key, (await redis.get(key)) === stored.replace('old', 'new'), await expiryOf(key)]).toEqual([
        key,
        true,
        expiry,
      ]);
    }
  });

  it('finds and edits a place in 5 MB of text, edits bytes, and uploads a file', async () => {
    const text = `${'é lorem '.repeat(500_000)}needle${'ipsum '.repeat(100_000)}`;
    await redis.set('large', text);
    await open('large');
    await page.getByLabel('Find in all parts').fill('needle');
    await page.keyboard.press('Enter');
    await page.locator('mark', { hasText: 'needle' }).waitFor();
    await edit('Edit', 'needle', 'pin');
    expect((await redis.get('large')) === text.replace('needle', 'pin')).toBe(true);

    const buffer = Buffer.from([0xff, 0x0d, 0x0a, 0x41]);
    const [chooser] = await Promise.all([page.waitForEvent('filechooser'), press('Upload')]);
    await chooser.setFiles({ name: 'bytes.bin', mimeType: 'application/octet-stream', buffer });
    await confirm('Replace');
    await see('0000  ff 0d 0a 41');
    await edit('Edit', '41', '00');
    expect(await redis.getBuffer('large')).toEqual(Buffer.from([0xff, 0x0d, 0x0a, 0]));
  });

  it("edits an SDK value, which the SDK then reads with the value's types", async () => {
    const cache = await connectSdk({ endpoints: [node.grpc] });
    try {
      const order = { from: 'old', to: 'old', at: new Date(0), ids: new Set([7n]), note: 'ab'.repeat(500) };
      const orders = cache.namespace('order', { compressOver: 100 });
      await orders.set('1', order);
      await open('order:1');
      await edit('Edit', 'old', 'new');
      expect(await orders.get('1')).toEqual({ ...order, from: 'new' });
    } finally {
      await cache.close();
    }
  });

  it("notices that a shown value's tag is invalidated, and says by whom", async () => {
    const cache = await connectSdk({ endpoints: [node.grpc] });
    try {
      await cache.namespace('pages').set('home', 'old', { tags: ['sale', 'news'] });
      await open('pages:home');
      expect(await page.getByText(/invalidated/).count()).toBe(0);
      await cache.invalidateTag('news', { soft: true });
      await see('This value was invalidated (soft) by the tag news.');
      await cache.invalidateTag('sale');
      await see('This value was invalidated (hard) by the tag sale.');
      await see(/User default at \S+ requested the deletion/);
      expect(await page.getByText(/invalidated \(soft\)/).count()).toBe(0);
    } finally {
      await cache.close();
    }
  });

  it("overwrites another client's write only on request, and isn't stopped by a renewed TTL", async () => {
    await redis.set('shared', 'one');
    await redis.hset('fields', 'a', 'one');
    for (const [key, button, write, read] of [
      ['shared', 'Edit', () => redis.set('shared', 'theirs'), () => redis.get('shared')],
      ['fields', 'Edit field a', () => redis.hset('fields', 'a', 'theirs'), () => redis.hget('fields', 'a')],
    ] as const) {
      await open(key);
      await press(button);
      await type('one', 'two');
      await redis.pexpire(key, HOUR_MS);
      await confirm('Save');
      await see(/^two$/);
      await press(button);
      await type('two', 'mine');
      await write();
      await reply('Save');
      await see('Another client has changed this value');
      expect(await read()).toBe('theirs');
      await confirm('Overwrite their change');
      expect(await read()).toBe('mine');
    }
  });

  it("edits a hash's field while the others change, and keeps both TTLs", async () => {
    await redis.hset('hash', {
      ...Object.fromEntries(Array.from({ length: 5000 }, (_, i) => [`f${i}`, i])),
      cart: '{"n":1.50,"by":"old"}',
    });
    await redis.pexpire('hash', HOUR_MS);
    await redis.call('HPEXPIRE', 'hash', HOUR_MS, 'FIELDS', 1, 'cart');
    const expiries = (): Promise<unknown[]> =>
      Promise.all([expiryOf('hash'), redis.call('HPEXPIRETIME', 'hash', 'FIELDS', 1, 'cart')]);
    const before = await expiries();
    await open('hash');
    await page.getByLabel('Field prefix or pattern').fill('c*t');
    await page.keyboard.press('Enter');
    await press('Edit field cart');
    await type('old', 'new');
    await redis.hincrby('hash', 'f1', 1);
    await confirm('Save');
    expect([await redis.hget('hash', 'cart'), await expiries()]).toEqual(['{"n":1.50,"by":"new"}', before]);
    await press('Delete field cart');
    await confirm('Delete');
    expect(await redis.hlen('hash')).toBe(5000);
  });

  it('edits and deletes the chosen element of a list, unless the list has shifted', async () => {
    await redis.rpush('list', 'a', 'b', 'a', 'c');
    await open('list');
    await edit('Edit element 1', 'b', 'B');
    await press('Delete element 2');
    await confirm('Delete');
    expect(await redis.lrange('list', 0, -1)).toEqual(['a', 'B', 'c']);
    await press('Delete element 0');
    await redis.lpush('list', 'first');
    await reply('Delete');
    await see('a different element is at this index');
    await reply('Cancel');
    expect(await redis.llen('list')).toBe(4);
  });

  it('creates a set, a sorted set and a stream, changes them, and never recreates a key that is gone', async () => {
    const create = async (kind: string, inputs: Record<string, string>): Promise<void> => {
      await press('New key');
      await dialog().getByLabel('Key', { exact: true }).fill(kind);
      await dialog().getByLabel('Type').selectOption(kind);
      for (const [name, value] of Object.entries({ ...inputs, 'TTL in seconds': '3600' }))
        await dialog().getByLabel(name).fill(value);
      await confirm('Create');
    };
    await create('set', { Member: 'old' });
    const expiry = await expiryOf('set');
    await edit('Edit member old', 'old', 'new');
    expect([await redis.smembers('set'), await expiryOf('set'), expiry > 0]).toEqual([['new'], expiry, true]);

    await create('zset', { Member: 'ada', Score: '-inf' });
    await edit('Edit member ada', '-inf', '0.1');
    await see(/^0\.1$/);
    await press('Edit member ada');
    await type('0.1', 'many');
    await reply('Save');
    await see(/not a valid float$/);
    await type('many', '0.3');
    await confirm('Save');
    await press('ada');
    await reply('Edit');
    await type('ada', 'eve');
    await confirm('Save');
    expect(await redis.zrangebyscore('zset', 0.3, 0.3)).toEqual(['eve']);

    await create('stream', { Field: 'event', Value: 'paid' });
    await see("A stream's entries never change");
    await page.getByRole('button', { name: /^Delete entry/ }).click();
    await confirm('Delete');
    expect(await redis.xlen('stream')).toBe(0);
    await press('Add entry');
    await redis.del('stream');
    await reply('Add');
    await see('The key no longer exists');
    await reply('Cancel');
    expect(await redis.exists('stream')).toBe(0);
  });

  it('keeps a TTL that is saved unchanged, and notices that the key has expired', async () => {
    await redis.set('session', 'alive', 'PX', HOUR_MS);
    const expiry = await expiryOf('session');
    await open('session');
    await press('Change TTL');
    expect(await dialog().getByRole('spinbutton').inputValue()).toMatch(/^3\d{3}$/);
    await confirm('Save');
    expect(await expiryOf('session')).toBe(expiry);
    await redis.pexpire('session', 1);
    await see("This key doesn't exist");
    expect(await page.getByText('alive').count()).toBe(0);
  });

  it('deletes a counter that has changed since it was shown', async () => {
    await redis.incr('counter');
    await open('counter');
    await press('Delete');
    await redis.incr('counter');
    await confirm('Delete');
    expect(await redis.exists('counter')).toBe(0);
  });

  it('accepts a setting as it is shown', async () => {
    await page.goto(`${url}#/settings`);
    await changeSetting('memory.max', '16 MiB');
    await see('The setting memory.max is now 16 MiB');
  });

  it('names a full memory when a save fails, and on every page, with a link to the cure', async () => {
    await page.goto(`${url}#/settings`);
    await changeSetting('eviction.policy', 'none');
    await changeSetting('memory.max', '16mb');
    let keys = 0;
    const fill = async (bytes: number): Promise<boolean> => {
      const writes = Array.from({ length: 40 }, () =>
        redis.set(`fill:${keys++}`, fillerOf(bytes)).catch(String),
      );
      return (await Promise.all(writes)).every((outcome) => outcome.includes('OOM command'));
    };
    for (const bytes of [50_000, 500]) await until(() => fill(bytes), 'the memory is full');
    await open('shared');
    await press('Edit');
    await type('mine', fillerOf(20_000));
    await reply('Save');
    await dialog().getByText('The memory is full').waitFor();
    await reply('Cancel');
    await open('fields');
    await press('Delete field a');
    await confirm('Delete');
    const banner = page.getByRole('alert').filter({ hasText: /Next:.*evict/ });
    for (const id of ['nodes', 'shards']) {
      await page.locator(`nav [href="#/${id}"]`).click();
      await banner.waitFor();
      expect(await page.locator('main').textContent()).not.toMatch(/healthy/i);
    }
    await banner.getByRole('link', { name: 'Show the fix' }).first().click();
    await page.getByRole('heading', { name: 'Doctor' }).waitFor();
    await until(async () => (await page.evaluate<number>('scrollY')) > 0, 'the page shows the findings');
    await banner.getByRole('link', { name: 'Change memory.max or eviction' }).click();
    await changeSetting('memory.max', '256mb');
    await page.locator('.pulse', { hasText: 'Healthy' }).waitFor();
  });

  it('stops calling anything healthy while its node hangs, and recovers', async () => {
    await page.goto(`${url}#/shards`);
    await page.locator('.badge', { hasText: 'up' }).first().waitFor();
    node.running?.process.kill('SIGSTOP');
    try {
      // A stream that is merely silent is only given up after much longer, and without this request.
      await page.waitForRequest(/healthz$/);
      await see('The node is not responding. This is the last known state');
      expect(await page.locator('main .good:not(.toast *)').count()).toBe(0);
    } finally {
      node.running?.process.kill('SIGCONT');
    }
    await page.locator('.badge', { hasText: 'up' }).first().waitFor();
  });
});
