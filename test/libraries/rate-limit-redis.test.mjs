/** rate-limit-redis: one express-rate-limit limit shared by all web servers. */
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import { Redis } from 'ioredis';
import { RedisStore } from 'rate-limit-redis';
import { createClient } from 'redis';
import { afterAll, beforeAll, expect, inject, it } from 'vitest';

import { serve } from './http-server.mjs';

const [node, other] = inject('nodes');
const ioredis = new Redis(node.url);
const nodeRedis = createClient({ url: other.url });
beforeAll(() => nodeRedis.connect());
afterAll(() => {
  ioredis.disconnect();
  nodeRedis.destroy();
});

function limited(sendCommand) {
  const app = express();
  const store = new RedisStore({ prefix: 'rlr:', sendCommand });
  app.use(rateLimit({ windowMs: 600_000, limit: 5, standardHeaders: true, legacyHeaders: false, store }));
  app.get('/', (_, response) => response.send('welcome'));
  return serve(app);
}

it('two web servers share one limit', async () => {
  const servers = [
    limited((command, ...rest) => ioredis.call(command, ...rest)),
    limited((...words) => nodeRedis.sendCommand(words)),
  ];
  const statuses = [];
  for (let i = 0; i < 8; i++) {
    const response = await fetch(await servers[i % 2].url());
    statuses.push(response.status);
    expect(response.headers.get('ratelimit-remaining')).toBe(String(Math.max(0, 4 - i)));
  }
  expect(statuses).toEqual([200, 200, 200, 200, 200, 429, 429, 429]);
  for (const server of servers) server.close();
});
