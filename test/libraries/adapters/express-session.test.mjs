/**
 * Tests `quorate/express-session`. express-session has no test kit, so each `Store` method is tested through the
 * middleware.
 */
import { EventEmitter, once } from 'node:events';
import { promisify } from 'node:util';
import { RedisStore } from 'connect-redis';
import express from 'express';
import session from 'express-session';
import { createClient } from 'redis';
import { expect, inject, it, onTestFinished } from 'vitest';

import { createSessionStore } from '../../../src/roots/stores/express-session.js';
import { serve } from '../http-server.mjs';
import { closedClient, connected } from './client.mjs';

const HOUR_MS = 3_600_000;
const [cache, other] = [await connected(), await connected()];
const call = (object, method, ...words) => promisify(object[method]).call(object, ...words);

/** A web server. A request with `?hold` emits `held` after it has read its session, and then waits for `go`. */
function site(store, options) {
  const steps = new EventEmitter();
  const app = express();
  app.use(session({ store, resave: false, saveUninitialized: false, secret: 'secret', ...options }));
  app.use(async ({ query, session }, _response, next) => {
    if ('reload' in query) await call(session, 'reload');
    if (!('hold' in query)) return next();
    steps.once('go', next).emit('held');
  });
  app.get('/login', async (request, response) => {
    await call(request.session, 'regenerate');
    request.session.user = 'ada';
    response.end();
  });
  app.get('/read', ({ session }, response) => response.send(session.user ?? 'nobody'));
  app.get('/count', ({ session }, response) =>
    response.send(`${(session.count = (session.count ?? 0) + 1)}`),
  );
  app.get('/logout', async ({ session }, response) => response.end(await call(session, 'destroy')));
  const server = serve(app);
  onTestFinished(() => server.close());

  /** The body ends when the session is stored. */
  async function get(path, cookie = '') {
    const response = await fetch((await server.url()) + path, { headers: { cookie } });
    const [newCookie] = response.headers.get('set-cookie')?.split(';') ?? [];
    return { status: response.status, text: await response.text(), cookie: newCookie };
  }
  return { store, steps, get };
}

const sites = (prefix, options) =>
  [cache, other].map((client) => site(createSessionStore(session, client, { prefix }), options));

it('a session continues on another web server, gets a new id at login, and ends at logout', async () => {
  const [first, second] = sites('visits:');
  expect(first.store).toBeInstanceOf(session.Store);
  const { cookie: guest } = await first.get('count');
  expect((await second.get('count', guest)).text).toBe('2');
  expect((await first.get('count', guest)).text).toBe('3');
  const { cookie } = await second.get('login', guest);
  expect((await first.get('read', cookie)).text).toBe('ada');
  expect(await call(first.store, 'length')).toBe(1);
  await first.get('logout', cookie);
  expect((await second.get('read', cookie)).text).toBe('nobody');
});

it.each([
  ['touches', 'read?hold', {}],
  ['changes', 'count?hold', {}],
  ['reloads and changes', 'count?reload&hold', {}],
  ['saves, by the option resave,', 'read?hold', { resave: true }],
])('a request that %s its session after the logout does not bring it back', async (name, path, options) => {
  const [first, second] = sites(`race ${name}:`, options);
  const { cookie } = await first.get('login');
  const held = once(first.steps, 'held');
  const slow = first.get(path, cookie);
  await held;
  await second.get('logout', cookie);
  first.steps.emit('go');
  expect((await slow).status).toBe(200);
  expect((await second.get('read', cookie)).text).toBe('nobody');
  expect(await call(second.store, 'length')).toBe(0);
});

it('a new session that was saved once is not brought back either, but can be copied to another id', async () => {
  const store = createSessionStore(session, cache, { prefix: 'saved:' });
  const data = { cookie: {}, user: 'ada' };
  await call(store, 'set', 'a', data);
  await call(store, 'destroy', 'a');
  await call(store, 'set', 'a', data);
  await call(store, 'set', 'b', data);
  expect(await call(store, 'all')).toEqual({ b: data });
});

it('a touch extends the session, and does not undo the change of another request', async () => {
  const [first, second] = sites('touched:', { cookie: { maxAge: 2 * HOUR_MS } });
  const { cookie } = await first.get('count');
  const [id] = Object.keys(await call(first.store, 'all'));
  const held = once(first.steps, 'held');
  const slow = first.get('read?hold', cookie);
  await held;
  await second.get('count', cookie);
  await cache.touch(`touched:${id}`, HOUR_MS);
  first.steps.emit('go');
  await slow;
  expect(await cache.ttl(`touched:${id}`)).toSatisfy((ms) => ms > HOUR_MS && ms <= 2 * HOUR_MS);
  expect((await call(first.store, 'load', id)).count).toBe(2);
});

it('a session expires with its cookie or after the ttl, and clear deletes only sessions', async () => {
  const store = createSessionStore(session, cache, { prefix: 'lives:', ttl: '2h' });
  await cache.set('lives-on', 'x');
  await call(store, 'set', 'open', { cookie: { expires: null } });
  await call(store, 'set', 'past', { cookie: { expires: '2001-01-01T00:00:00.000Z' } });
  expect(await cache.ttl('lives:open')).toSatisfy((ms) => ms > HOUR_MS && ms <= 2 * HOUR_MS);
  await expect.poll(() => call(store, 'get', 'past')).toBeNull();
  await call(store, 'clear');
  expect([await call(store, 'all'), await cache.has('lives-on')]).toEqual([{}, true]);
});

it('shares its sessions with connect-redis', async () => {
  const client = await createClient({ url: inject('nodes')[0].url }).connect();
  onTestFinished(() => client.destroy());
  const [before, after] = [site(new RedisStore({ client })), site(createSessionStore(session, cache))];
  const { cookie } = await before.get('count');
  expect((await after.get('count', cookie)).text).toBe('2');
  expect((await before.get('count', cookie)).text).toBe('3');
});

it('a request fails without the cluster, instead of treating the user as a guest', async () => {
  const { cookie } = await site(createSessionStore(session, cache)).get('login');
  const away = site(createSessionStore(session, await closedClient()));
  expect((await away.get('read', cookie)).status).toBe(500);
  expect(() => createSessionStore(session, cache, { prefix: '' })).toThrow(
    'prefix: expected a non-empty string',
  );
});
