/** The operations that a node runs for HTTP clients, and requests that a browser can be made to send. */
import { expect, test } from 'vitest';

import { BackupWorld } from '../worlds/backup-world.js';
import { HttpWorld } from '../worlds/http-world.js';

test('G8 a promotion waits for the follower, and stops when its client disconnects', async () => {
  const world = new HttpWorld(2, 8);
  const set = (name: string, value: string) => world.request('POST config/set', { name, value });
  /** Starts a promotion, and resolves once it waits for the follower. */
  const begin = async () => {
    await set('readOnly.check', 'off');
    const call = world.begin('POST promote', { timeoutMs: 600_000 });
    for (;;) {
      const { text } = await world.request('GET config/get?name=readOnly.check');
      const id = /"requested (\d+)"/.exec(text)?.[1];
      if (id !== undefined) return { call, catchUp: () => set('readOnly.check', `done ${id}`) };
    }
  };
  await set('readOnly', 'it follows another cluster [writer 5]');
  expect(await world.request('POST promote', { timeoutMs: 500 })).toMatchObject({ status: 409 });

  const abandoned = await begin();
  abandoned.call.leave();
  await abandoned.catchUp();
  await world.runUntil(() => abandoned.call.status !== 0);
  expect(world.ask(['SET', 'own', 'key']).join()).toContain('READONLY');

  const { call, catchUp } = await begin();
  await catchUp();
  await world.runUntil(() => call.status !== 0);
  expect(call.json).toMatchObject({ promoted: true });
  expect(world.ask(['SET', 'own', 'key']).join()).toContain('OK');
});

test('H7 an interrupted restore can be aborted over HTTP', async () => {
  const source = new BackupWorld(2, 6, undefined, { nodes: 1 });
  source.fill('key:', 100);
  await source.json('backup create backups');
  const copy = new HttpWorld(2, 7);
  copy.deps = source.deps;
  copy.beforeCall = (method, _address, request) => {
    if (method === 'restoreShard' && 'action' in request && request.action === 'count_persistent')
      throw new Error('killed');
  };
  await expect(copy.quorate('restore backups')).rejects.toThrow('killed');
  expect((await copy.request('POST restore/abort', { dryRun: true })).json).toEqual({ aborted: null });
  expect(copy.ask(['GET', 'key:1']).join()).toContain('LOADING');
  expect((await copy.request('POST restore/abort')).json).toEqual({ aborted: expect.any(String) as unknown });
  expect(copy.number('DBSIZE')).toBe(0);
});

const loginOf = (user: string) => ({ authorization: `Basic ${btoa(`${user}:secret`)}` });

test('G3 no GET promotes a cluster or starts a trace, and a foreign host name gets no metrics or details without a password', async () => {
  const world = new HttpWorld(1, 11, 1);
  for (const line of ['GET promote', 'GET trace-client'])
    expect((await world.request(line)).status).toBe(405);

  world.ask(['ACL', 'SETUSER', 'prometheus', 'on', '>secret', 'role=monitor']);
  const foreign = (path: string, headers = {}) =>
    world.request(`GET ${path}`, {}, undefined, { host: 'evil.test', ...headers });
  expect((await foreign('/metrics')).status).toBe(403);
  expect((await foreign('/metrics', loginOf('prometheus'))).status).toBe(200);
  expect((await world.request('GET /metrics')).status).toBe(200);
  expect(await foreign('/readyz')).toMatchObject({ status: 200, text: '' });
});
