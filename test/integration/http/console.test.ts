/** The web console in a real browser, on one real cluster. The tests build on each other. */
import { existsSync, readFileSync } from 'node:fs';
import type { Browser, Page, Request } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';

import { connect as connectSdk } from '../../../src/roots/sdk.js';
import { CHROMIUM, NO_BROWSER, openBrowser } from '../../support/clients/browser.js';
import { OpenApiClient } from '../../support/clients/openapi-client.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { seededBytes } from '../../support/runner/test-seed.js';
import { dayOfSamples, thousandNodes } from './simulated-stream.js';

const SCRIPT = '<img src=x onerror="document.title=1"><script>document.title=1</script>';
const LARGE_BYTES = 8 * 1024 * 1024;
const TITLE = CHROMIUM === undefined ? `the console (${NO_BROWSER})` : 'the console';

/** Each page's ID, and text that it shows once it has loaded its data. */
const PAGES: Readonly<Record<string, RegExp>> = {
  overview: /Requests per second/,
  nodes: /coordinator/,
  shards: /Slot map/,
  moves: /Finished plans/,
  events: /Cluster events/,
  keys: /\d keys?/,
  prompt: /Run a Redis command/,
  prefixes: /Hit rate and memory by prefix/,
  hot: /Big keys/,
  heat: /keys per second|No keys were used/,
  slow: /Recent slow commands/,
  transactions: /Lock conflicts/,
  clients: /\d connections?/,
  settings: /eviction\.policy/,
  users: /built-in/,
  api: /\/v1\/batch/,
};
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 375, height: 700 };
/** Runs in the browser. Lists the elements whose content is cut off, or has to be scrolled sideways. Hex dumps may scroll. */
const FIND_CLIPPED = `[document.documentElement, ...document.querySelectorAll('nav, nav a, main *:not(.value, .chart *)')]
  .filter((element) => element.clientWidth > 0 && element.scrollWidth > element.clientWidth + 1)
  .filter((element) => element === document.documentElement || getComputedStyle(element).overflowX !== 'visible')
  .map((element) => element.outerHTML.slice(0, 100))`;

describe.skipIf(CHROMIUM === undefined)(TITLE, () => {
  let sandbox: Sandbox;
  let nodes: ServerNode[];
  let browser: Browser;
  let page: Page;
  let api: OpenApiClient;
  let url = '';
  /** Script errors, violations of the page's security policy, and requests to other hosts. */
  const faults: string[] = [];

  const see = (text: string | RegExp): Promise<void> => page.getByText(text).first().waitFor();
  const press = (name: string): Promise<void> => page.getByRole('button', { name, exact: true }).click();
  const reply = (name: string): Promise<void> =>
    page.getByRole('dialog').getByRole('button', { name }).click();
  const open = async (title: string): Promise<void> => {
    await page
      .getByRole('navigation')
      .getByRole('link', { name: new RegExp(`^${title}`) })
      .click();
    await page.getByRole('heading', { level: 1, name: title, exact: true }).waitFor();
  };
  const count = (selector: string): Promise<number> => page.locator(selector).count();
  const run = async (line: string): Promise<void> => {
    await page.getByLabel('Command', { exact: true }).fill(line);
    await page.keyboard.press('Enter');
  };
  const logIn = async (user: string, password: string): Promise<void> => {
    await page.getByLabel('User').fill(user);
    await page.getByLabel('Password or token').fill(password);
    await press('Log in');
  };
  /** Opens every page from the phone's menu, waits for `isReady`, and checks the page at both widths. */
  const checkAllPages = async (isReady: (id: string) => Promise<void>): Promise<void> => {
    for (const id of Object.keys(PAGES)) {
      await page.setViewportSize(PHONE);
      await press('Menu');
      expect(await page.evaluate(FIND_CLIPPED)).toEqual([]);
      await page.locator(`nav [href="#/${id}"]`).press('Enter');
      await page.locator(`[aria-current][href="#/${id}"]`).waitFor({ state: 'hidden' });
      await page.locator(`[aria-current][href="#/${id}"]`).waitFor({ state: 'attached' });
      await isReady(id);
      expect([id, await page.evaluate(FIND_CLIPPED)]).toEqual([id, []]);
      await page.setViewportSize(DESKTOP);
      expect(await page.evaluate('document.documentElement.scrollWidth'), id).toBe(DESKTOP.width);
      expect(await page.locator('main').textContent(), id).not.toMatch(/failed to load|NaN|\[object /);
    }
    expect(await count('nav a')).toBe(Object.keys(PAGES).length);
  };
  const hasContent = (id: string): Promise<void> =>
    page
      .locator('main')
      .getByText(PAGES[id] as RegExp)
      .first()
      .waitFor();
  /** Serves these events on the console's stream. If the console reconnects for the same page, it gets no response. */
  const simulate = async (body: string): Promise<void> => {
    const served = new Set<string>();
    await page.route('**/v1/live?*', async (route) => {
      const followed = new URL(route.request().url()).searchParams.getAll('follow').join();
      if (served.has(followed)) return;
      served.add(followed);
      await route.fulfill({ contentType: 'text/event-stream', body });
    });
  };

  beforeAll(async () => {
    sandbox = new Sandbox();
    // A busy machine must not make a click time out.
    const patient = ['--limits-request-timeout-ms', '60000'];
    nodes = await createNodes(sandbox, 2, ['--limits-value-bytes-max', String(LARGE_BYTES), ...patient]);
    [browser] = await Promise.all([openBrowser(), startCluster(sandbox, nodes, 4, ['--replicas', '1'])]);
    const connect = async (): Promise<void> => {
      url = `http://127.0.0.1:${nodes[0]?.ports.http}/`;
      api = await OpenApiClient.from(`${url}v1/openapi.json`);
    };
    await connect();
    // The console's node must be the meta group's only voter, because the other node is stopped at the end.
    if ((await api.call('whoami')).body['node'] !== (await api.call('cluster')).body['coordinator'])
      nodes.reverse();
    await connect();
    await api.call('configSet', { body: { name: 'rebalance', value: 'manual' } });
    page = await browser.newPage();
    page.setDefaultTimeout(90_000);
    page.on('pageerror', (error) => faults.push(String(error)));
    page.on(
      'console',
      (message) => /Content Security|Trusted/.test(message.text()) && faults.push(message.text()),
    );
    page.on('request', (request) => request.url().includes(url) || faults.push(request.url()));
    await page.goto(url);
  });
  afterEach(() => expect(faults.splice(0)).toEqual([]));
  afterAll(async () => {
    await browser?.close();
    await sandbox.close();
  });

  it('G6 shows script in a key as text, and changes and explains that key', async () => {
    await api.call('putKey', { key: `${SCRIPT}\u202e`, body: SCRIPT });
    await open('Keys');
    await page.getByRole('link', { name: `${SCRIPT}\\xe2\\x80\\xae` }).click();
    expect(await page.getByLabel('Value', { exact: true }).textContent()).toBe(SCRIPT);
    await press('Edit');
    await page.locator('textarea').fill('{"a":1}');
    await reply('Save');
    await see('"a": 1');
    await press('Delete');
    await reply('Delete');
    await see(/It was deleted/);
    expect([await count('main img, main script'), await page.title()]).toEqual([0, 'Keys · Quorate']);
  });

  it('shows the first part of 8 MiB of bytes, and downloads all', async () => {
    const value = Buffer.concat([Buffer.from([0xff, 0, 0x41]), seededBytes(LARGE_BYTES - 3)]);
    await api.call('putKey', { key: 'Li4', keyEncoding: 'base64url', body: value });
    await page.getByRole('searchbox').fill('..');
    await press('Explain');
    await see('0000  ff 00 41');
    await see('8 MiB');
    const [download] = await Promise.all([page.waitForEvent('download'), press('Download')]);
    expect(readFileSync(await download.path()).equals(value)).toBe(true);
    await api.call('deleteKey', { key: 'Li4', keyEncoding: 'base64url' });
  });

  it('pages through the elements of each type, and deletes the key', async () => {
    const numbers = Array.from({ length: 130 }, (_, i) => String(i));
    const types = {
      list: [['RPUSH', ...numbers.map((n) => `${SCRIPT}${n}`)]],
      // A hash with short values, or a set of integers, would be returned in one page.
      hash: [['HSET', ...numbers.flatMap((n) => [`field ${n}`, n.padEnd(65, '.')])]],
      set: [['SADD', ...numbers.map((n) => `member ${n}`)]],
      zset: [['ZADD', ...numbers.flatMap((n) => [n, `member ${n}`])]],
      stream: numbers.map((n) => ['XADD', '*', 'number', n]),
    };
    for (const [key, commands] of Object.entries(types)) {
      await Promise.all(
        commands.map(([command, ...args]) => api.call('call', { body: { command, args: [key, ...args] } })),
      );
      expect(await api.call('getKey', { key })).toMatchObject({ body: { error: { code: 'WRONG_TYPE' } } });
      await page.getByRole('searchbox').fill(key);
      await press('Explain');
      const rows = new Set<string>();
      for (const number of [1, 2, 3]) {
        if (number > 1) await press('Next');
        await see(`Page ${number}`);
        for (const row of await page.locator('tbody tr').allTextContents()) rows.add(row);
      }
      expect([key, rows.size, await count('main img, main script')]).toEqual([key, numbers.length, 0]);
      await press('Delete');
      await reply('Delete');
      await see(/It was deleted/);
    }
  });

  it("decodes the SDK's values, and lists the SDK client by name", async () => {
    await api.call('call', { body: { command: 'SET', argsBase64: ['c2RrOmJhZA==', '/1ESBGpzb24y/w=='] } });
    await api.call('configSet', { body: { name: 'metrics.prefixes', value: 'sdk:' } });
    const cache = await connectSdk({ endpoints: [nodes[0]?.grpc ?? ''], name: 'checkout' });
    try {
      await cache.set('sdk:object', { at: new Date(0), ids: new Set([7n]) });
      await cache.namespace('sdk', { compressOver: 100 }).set('large', { text: 'ab'.repeat(50_000) });
      await open('Clients');
      await page
        .getByRole('row')
        .filter({ hasText: 'checkout' })
        .filter({ hasText: 'grpc' })
        .first()
        .waitFor();
    } finally {
      await cache.close();
    }
    await open('Keys');
    for (const [key, text] of [
      ['sdk:object', /"at": Date\(1970-01-01T00:00:00.000Z\),\s+"ids": Set \{\s+7n/],
      ['sdk:large', /"text": "abab/],
      ['sdk:bad', /can't decode it/],
    ] as const) {
      await page.getByRole('searchbox').fill(key);
      await press('Explain');
      await see(text);
    }
  });

  it('shows keys as a tree with type, size and TTL, and loads a bounded number of them', async () => {
    const args = Array.from({ length: 6000 }, (_, i) => [`{many}:item:${i}`, 'x']).flat();
    for (let i = 0; i < args.length; i += 2000)
      await api.call('call', { body: { command: 'MSET', args: args.slice(i, i + 2000) } });
    await api.call('putKey', { key: 'shop:cart:1', body: 'x'.repeat(2048), ttlMs: 36_000_000 });
    await api.call('call', { body: { command: 'HSET', args: ['shop:cart:2', 'a', 'b'] } });
    await page.getByRole('searchbox').fill('shop');
    await press('Search');
    await press('shop: 2 keys');
    await press('cart: 2 keys');
    await page.getByRole('link', { name: '1 string 2 KiB 10 h' }).waitFor();
    await page.getByRole('link', { name: /^2 hash \d+ B none/ }).waitFor();
    await page.getByRole('searchbox').fill('{many}:');
    await press('Search');
    await page.getByRole('button', { name: /^item: [12],\d{3}\+ keys/ }).click();
    await page.getByRole('button', { name: /^Show more/ }).click();
    await until(
      async () => (await page.getByRole('link', { name: / string 1 B none/ }).count()) === 100,
      'two pages are shown',
    );
  });

  it('runs commands like redis-cli, recalls and audits them, and asks before a destructive one', async () => {
    await api.call('configSet', { body: { name: 'audit.data', value: 'prefix=my' } });
    await open('Command prompt');
    await run(String.raw`RPUSH "my list" "a\x00\n" 'b c'`);
    await see('(integer) 2');
    await run('LRANGE "my list" 0 -1');
    await see(String.raw`1) "a\x00\n" 2) "b c"`);
    await run('GET "my list');
    await see('(error) unbalanced quotes');
    await run('del "my list"');
    await reply('Cancel');
    await run('LLEN "my list"');
    await until(async () => (await page.getByText('(integer) 2').count()) === 2, 'the list still exists');
    await run('del "my list"');
    await reply('Run');
    await see('(integer) 1');
    const auditFile = `${nodes[0]?.directory}/audit/data.jsonl`;
    await until(
      () => existsSync(auditFile) && /"protocol":"http","action":"del"/.test(readFileSync(auditFile, 'utf8')),
      'the command is in the audit trail',
    );
    for (const key of ['ArrowUp', 'ArrowUp', 'ArrowUp', 'ArrowDown'])
      await page.getByLabel('Command', { exact: true }).press(key);
    expect(await page.getByLabel('Command', { exact: true }).inputValue()).toBe('LLEN "my list"');
  });

  it('shows hit rates by prefix, a chart line per node, time ranges, and settings with units', async () => {
    for (const key of ['rate:1', 'rate:2']) await api.call('putKey', { key, body: 'x' });
    await open('Prefixes');
    await until(async () => {
      await api.call('getKey', { key: 'rate:1' });
      return (
        (await page.getByRole('row').filter({ hasText: 'rate:' }).filter({ hasText: '100%' }).count()) === 1
      );
    }, 'the prefix has a hit rate');
    const metrics = await (await fetch(`${url}metrics`)).text();
    expect(metrics).toMatch(/^quorate_prefix_memory_bytes\{prefix="sdk:"\} \d+$/m);
    expect(metrics).not.toContain('"rate:"');
    await open('Overview');
    await until(
      async () => (await count('.legend li:has-text("node ")')) === 12,
      'six charts have two lines',
    );
    await Promise.all([page.waitForRequest(/follow=load%2Fhour/), press('1 h')]);
    await see(/Only \d+ (s|min) of history so far/);
    await press('Cluster');
    await see('p99.9');
    await open('Settings');
    await page
      .getByRole('row')
      .filter({ hasText: 'repair.afterMs' })
      .getByText('5 min', { exact: true })
      .waitFor();
  });

  it('shows every page of a healthy cluster without clipping on a phone, and supports the keyboard', async () => {
    await checkAllPages(async (id) => {
      await hasContent(id);
      await until(async () => (await page.getByText('Loading…').count()) === 0, `${id} is loaded`);
      expect(await count('main [role=alert]'), id).toBe(0);
    });
    await page.keyboard.type('got');
    await see('All nodes and shards are healthy');
    await see('First limit:');
    expect(await page.evaluate('document.documentElement.style.colorScheme')).toBe('dark');
  });

  it('has the verdict of the doctor as its headline, while the disks are below their reserve', async () => {
    await api.call('configSet', { body: { name: 'disk.reserveBytes', value: '1tb' } });
    await see('Some requests fail or hang');
    await page.getByRole('alert').getByText('Node 1 is rejecting writes').waitFor();
    await api.call('configSet', { body: { name: 'disk.reserveBytes', value: '0' } });
    await see('All nodes and shards are healthy');
  });

  it('asks before a drain, and follows a move to its end', async () => {
    await open('Nodes');
    await page
      .getByRole('row')
      .filter({ hasText: nodes[1]?.grpc ?? '' })
      .getByRole('button', { name: 'Drain' })
      .click();
    await see(/Node \d will move all its replicas to other nodes/);
    // Clicking a button in the plan's table doesn't answer the dialog.
    await reply('Shard');
    await page.locator('dialog th[aria-sort]').waitFor();
    expect(await page.getByRole('dialog').getByRole('button', { name: 'Drain' }).isEnabled()).toBe(true);
    await page.keyboard.press('Escape');
    expect((await api.call('cluster')).body['nodes']).toMatchObject([{ state: 'up' }, { state: 'up' }]);
    await open('Shards');
    await page.getByRole('link', { name: 'Shard 1', exact: true }).click();
    await press('Migrate');
    await reply('Show the plan');
    await see('The plan has 1 move');
    await reply('Migrate');
    await page.getByRole('row').filter({ hasText: '(migrate)' }).filter({ hasText: 'done' }).waitFor();
    await open('Shards');
    await page.getByRole('link', { name: 'Shard 4', exact: true }).click();
    await press('Split');
    await reply('Show the plan');
    await see(/Slots \d+-16383 from shard 4 to a new shard/);
    await reply('Split');
    await page.getByRole('row').filter({ hasText: '(split)' }).filter({ hasText: 'done' }).waitFor();
  });

  it('stays small with a thousand nodes, and finds the one that is down', async () => {
    await open('Nodes');
    await simulate(thousandNodes());
    await page.reload();
    await see('1 to 50 of 1,000');
    expect([await count('.squares a'), await count('.squares .bad')]).toEqual([1000, 1]);
    expect(await count('main *')).toBeLessThan(3000);
    await page.getByRole('searchbox').fill('down');
    await see('host-777:7600');
    expect(await count('tbody tr')).toBe(1);
    await open('Shards');
    await see('1 to 50 of 4,097');
    expect(await count('main *')).toBeLessThan(6000);
  });

  it('G7 keeps five minutes of a day of samples, and has no stream while it is hidden', async () => {
    await simulate(dayOfSamples());
    await open('Overview');
    await see('4.24K');
    expect(await page.locator('[data-samples]').getAttribute('data-samples')).toBe('150');
    await page.unrouteAll({ behavior: 'ignoreErrors' });
    await page.reload();
    await see('2 of 2 nodes up');
    const streams = new Set<Request>();
    page.on('request', (request) => request.url().includes('v1/live') && streams.add(request));
    await Promise.all([page.waitForRequest(/follow=config/), open('Settings')]);
    await see('Prefix rules');
    await page.evaluate(
      'Object.defineProperty(document, "hidden", { value: true }); document.dispatchEvent(new Event("visibilitychange"))',
    );
    await until(() => [...streams].every((request) => request.failure() !== null), 'all streams are closed');
    await page.reload();
  });

  it('G6 asks for a login once the cluster has users, and offers only what the user may do', async () => {
    await api.call('usersAddUser', { body: { name: 'root', rules: ['on', '>secret', 'role=admin'] } });
    await api.call('usersAddUser', { body: { name: 'ops', rules: ['on', '>secret', '+quorate|status'] } });
    await open('Users');
    await press('New user');
    await page.getByLabel('Name', { exact: true }).fill('eve');
    await page.getByLabel('Password').fill('pässword');
    await page.getByLabel('Role').selectOption('monitor');
    await reply('Add');
    await see('role=monitor');
    await api.call('usersChangeUser', { body: { name: 'default', rules: ['off'] } });
    await see('Log in to Quorate');
    for (const [password, outcome] of [
      ['wrong', /nvalid user, password or token/],
      ['pässword', /nodes up/],
    ] as const) {
      await logIn('eve', password);
      await see(outcome);
    }
    await open('Nodes');
    await see(nodes[1]?.grpc ?? '');
    expect([await count('nav [href="#/keys"], nav [href="#/users"]'), await count('td button')]).toEqual([
      0, 0,
    ]);
    expect(
      await page.evaluate('[document.cookie, sessionStorage.length, Object.keys(localStorage)]'),
    ).toEqual(['', 0, ['quorate.theme']]);
    await open('Command prompt');
    await run('GET shop:cart:1');
    await see(/^\(error\) NOPERM/);
    await open('Prefixes');
    await see('hidden (no read permission)');
    expect(await page.locator('main').textContent()).not.toContain('shop:');
    await press('eve');
    await logIn('ops', 'secret');
    await open('Overview');
    await see('Health unknown: the checks need the permission +quorate|metrics');
    await press('ops');
    await logIn('root', 'secret');
    await open('Command prompt');
    expect(await page.getByRole('log').textContent()).not.toContain('shop:cart:1');
    await open('Nodes');
  });

  it('shows every page while a node is down, and reports when its own node is gone', async () => {
    nodes[1]?.running?.process.kill('SIGSTOP');
    await page
      .getByRole('row')
      .filter({ hasText: nodes[1]?.grpc ?? '' })
      .filter({ hasText: /down|unreachable/ })
      .waitFor();
    await see('Partly unavailable: 1 of 2 nodes is down');
    await open('Overview');
    await see("unknown: some shards aren't reporting");
    expect(await page.getByText('are healthy').count()).toBe(0);
    await checkAllPages(async (id) => {
      await see('Partly unavailable');
      await hasContent(id);
    });
    await open('Nodes');
    await nodes[0]?.kill();
    await see(/The node is not responding. This is the last known state/);
    expect(await count('tbody tr')).toBe(2);
  });

  it('reports the outage on every page when the meta group has lost its quorum', async () => {
    nodes[1]?.running?.process.kill('SIGCONT');
    await page.goto('about:blank');
    url = `http://127.0.0.1:${nodes[1]?.ports.http}/`;
    await page.goto(url);
    await logIn('root', 'secret');
    await checkAllPages(() =>
      page
        .getByRole('alert')
        .getByText(/unavailable/i)
        .first()
        .waitFor(),
    );
  });
});
