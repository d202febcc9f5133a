/** connect-redis: Express sessions. */
import { RedisStore } from 'connect-redis';
import express from 'express';
import session from 'express-session';
import { createClient } from 'redis';
import { afterAll, beforeAll, expect, inject, it } from 'vitest';

import { serve } from './http-server.mjs';

const clients = inject('nodes').map(({ url }) => createClient({ url }));
beforeAll(() => Promise.all(clients.map((client) => client.connect())));
afterAll(() => clients.forEach((client) => client.destroy()));

/** A web server that counts the visits in a session, and keeps sessions through the given client. */
function shop(client) {
  const app = express();
  const store = new RedisStore({ client, prefix: 'shop:' });
  app.use(session({ store, resave: false, saveUninitialized: false, secret: 'keyboard cat' }));
  app.get('/', (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.send(`visit ${request.session.visits}`);
  });
  app.get('/leave', (request, response) => request.session.destroy(() => response.send('bye')));
  return { store, server: serve(app) };
}

it('a session continues on another web server until the user logs out', async () => {
  const [first, second] = clients.map(shop);
  const entered = await fetch(await first.server.url());
  expect(await entered.text()).toBe('visit 1');
  const headers = { cookie: entered.headers.get('set-cookie').split(';')[0] };
  const visit = async (shop, path = '') =>
    (await fetch((await shop.server.url()) + path, { headers })).text();
  expect(await visit(second)).toBe('visit 2');
  expect(await visit(first)).toBe('visit 3');
  expect(await first.store.ids()).toHaveLength(1);
  expect(await visit(second, 'leave')).toBe('bye');
  expect(await visit(first)).toBe('visit 1');
  await first.store.clear();
  expect(await second.store.length()).toBe(0);
  first.server.close();
  second.server.close();
});
