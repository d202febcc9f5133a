/** The web console in a real browser, on one real cluster. The tests build on each other. */
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { Browser, Page, Request } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';

import { CHROMIUM, NO_BROWSER, openBrowser } from '../../support/clients/browser.js';
import { OpenApiClient } from '../../support/clients/openapi-client.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { dayOfSamples, thousandNodes } from './simulated-stream.js';

const SCRIPT = '<img src=x onerror="document.title=1"><script>document.title=1</script>';
const LARGE_BYTES = 8 * 1024 * 1024;
const TITLE = CHROMIUM === undefined ? `the console (${NO_BROWSER})` : 'the console';

describe.skipIf(CHROMIUM === undefined)(TITLE, () => {
  let sandbox: Sandbox;
  let nodes: ServerNode[];
  let browser: Browser;
  let page: Page;
  let api: OpenApiClient;
  let url = '';
  /** Errors of scripts, violations of the page's policy, and requests to other hosts. */
  const faults: string[] = [];

  const see = (text: string | RegExp): Promise<void> => page.getByText(text).first().waitFor();
  const press = (name: string): Promise<void> => page.getByRole('button', { name, exact: true }).click();
  const answer = (name: string): Promise<void> =>
    page.getByRole('dialog').getByRole('button', { name }).click();
  const open = async (title: string): Promise<void> => {
    await page
      .getByRole('navigation')
      .getByRole('link', { name: new RegExp(`^${title}`) })
      .click();
    await page.getByRole('heading', { level: 1, name: title, exact: true }).waitFor();
  };
  const count = (selector: string): Promise<number> => page.locator(selector).count();
  /** Answers the console's stream with these events. When it connects again for the same page, it gets no answer. */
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
    // Leaders stay, however busy the machine is: no click must fail for an election.
    const patient = [
      '--raft-election-ticks',
      '40',
      '--raft-disk-stall-ms',
      '60000',
      '--limits-request-timeout-ms',
      '60000',
    ];
    nodes = await createNodes(sandbox, 2, ['--limits-value-bytes-max', String(LARGE_BYTES), ...patient]);
    [browser] = await Promise.all([openBrowser(), startCluster(sandbox, nodes, 4, ['--replicas', '1'])]);
    const connect = async (): Promise<void> => {
      url = `http://127.0.0.1:${nodes[0]?.ports.http}/`;
      api = await OpenApiClient.from(`${url}v1/openapi.json`);
    };
    await connect();
    // The console's node is to be the only voter of the meta group, since the other one is stopped at the end.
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
    await answer('Save');
    await see('"a": 1');
    await press('Delete');
    await answer('Delete');
    await see(/It was deleted/);
    expect([await count('main img, main script'), await page.title()]).toEqual([0, 'Keys · Quorate']);
  });

  it('shows the beginning of 8 MiB of bytes, and downloads all', async () => {
    const value = Buffer.concat([Buffer.from([0xff, 0, 0x41]), randomBytes(LARGE_BYTES - 3)]);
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
      hash: [['HSET', ...numbers.flatMap((n) => [`field ${n}`, n])]],
      set: [['SADD', ...numbers]],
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
      await answer('Delete');
      await see(/It was deleted/);
    }
  });

  it('has every page within the width of a phone, and goes there by the keyboard', async () => {
    await page.setViewportSize({ width: 375, height: 700 });
    const links = await page.getByRole('navigation').getByRole('link').all();
    expect(links).toHaveLength(14);
    for (const link of links) {
      const href = await link.getAttribute('href');
      await link.press('Enter');
      await page.locator(`[aria-current][href="${href}"]`).waitFor();
      await until(async () => (await page.getByText('Loading…').count()) === 0, `${href} is loaded`);
      expect([href, await page.evaluate('document.documentElement.scrollWidth')]).toEqual([href, 375]);
    }
    await page.setViewportSize({ width: 1280, height: 800 });
    await page.keyboard.type('got');
    await see('All nodes and shards are healthy');
    expect(await page.evaluate('document.documentElement.style.colorScheme')).toBe('dark');
  });

  it('asks before a drain, and follows a move to its end', async () => {
    await open('Nodes');
    await page
      .getByRole('row')
      .filter({ hasText: nodes[1]?.grpc ?? '' })
      .getByRole('button', { name: 'Drain' })
      .click();
    await see(/Node \d will move all its replicas to other nodes/);
    // The buttons of the plan's table are no answer.
    await answer('Shard');
    await page.locator('dialog th[aria-sort]').waitFor();
    expect(await page.getByRole('dialog').getByRole('button', { name: 'Drain' }).isEnabled()).toBe(true);
    await page.keyboard.press('Escape');
    expect((await api.call('cluster')).body['nodes']).toMatchObject([{ state: 'up' }, { state: 'up' }]);
    await open('Shards');
    await page.getByRole('link', { name: 'Shard 1', exact: true }).click();
    await press('Migrate');
    await answer('Show the plan');
    await see('The plan has 1 move');
    await answer('Migrate');
    await page.getByRole('row').filter({ hasText: '(migrate)' }).filter({ hasText: 'done' }).waitFor();
    await open('Shards');
    await page.getByRole('link', { name: 'Shard 4', exact: true }).click();
    await press('Split');
    await answer('Show the plan');
    await see(/Slots \d+-16383 from shard 4 to a new shard/);
    await answer('Split');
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

  it('G7 keeps a quarter of an hour of a day of samples, and has no stream while it is hidden', async () => {
    await simulate(dayOfSamples());
    await open('Overview');
    await see('4.24K');
    await page.getByRole('img', { name: 'Latency, over 15 min' }).waitFor();
    await page.unrouteAll({ behavior: 'ignoreErrors' });
    await page.reload();
    await see('2 of 2 nodes up');
    const streams = new Set<Request>();
    page.on('request', (request) => request.url().includes('v1/live') && streams.add(request));
    await Promise.all([page.waitForRequest(/follow=config/), open('Settings')]);
    await see('Rules by prefix');
    await page.evaluate(
      'Object.defineProperty(document, "hidden", { value: true }); document.dispatchEvent(new Event("visibilitychange"))',
    );
    await until(() => [...streams].every((request) => request.failure() !== null), 'all streams are closed');
    await page.reload();
  });

  it('G6 asks for a login once the cluster has users, and offers only what the user may do', async () => {
    await api.call('usersAddUser', { body: { name: 'root', rules: ['on', '>secret', 'role=admin'] } });
    await open('Users');
    await press('New user');
    await page.getByLabel('Name', { exact: true }).fill('eve');
    await page.getByLabel('Password').fill('pässword');
    await page.getByLabel('Role').selectOption('monitor');
    await answer('Add');
    await see('role=monitor');
    await api.call('usersChangeUser', { body: { name: 'default', rules: ['off'] } });
    await see('Log in to Quorate');
    await page.getByLabel('User').fill('eve');
    for (const [password, outcome] of [
      ['wrong', /nvalid user, password or token/],
      ['pässword', /nodes up/],
    ] as const) {
      await page.getByLabel('Password or token').fill(password);
      await press('Log in');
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
  });

  it('names a node that does not answer, and says so when its own node is gone', async () => {
    nodes[1]?.running?.process.kill('SIGSTOP');
    await page
      .getByRole('row')
      .filter({ hasText: nodes[1]?.grpc ?? '' })
      .filter({ hasText: /down|silent/ })
      .waitFor();
    await see('Partly unavailable: 1 of 2 nodes is down');
    await open('Overview');
    await see('unknown: not all shards report');
    expect(await page.getByText('are healthy').count()).toBe(0);
    await open('Nodes');
    await nodes[0]?.kill();
    await see(/The node does not answer. This is the last known state/);
    expect(await count('tbody tr')).toBe(2);
  });
});
