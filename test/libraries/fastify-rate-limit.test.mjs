/** @fastify/rate-limit: one limit shared by all Fastify servers. */
import rateLimit from '@fastify/rate-limit';
import Fastify from 'fastify';
import { Redis } from 'ioredis';
import { expect, inject, it } from 'vitest';

async function startServer({ url }) {
  const redis = new Redis(url, { maxRetriesPerRequest: 1 });
  const fastify = Fastify();
  await fastify.register(rateLimit, { max: 3, timeWindow: '10 minutes', redis });
  fastify.get('/', () => 'welcome');
  fastify.addHook('onClose', () => redis.disconnect());
  return fastify;
}

it('two servers share one limit', async () => {
  const servers = await Promise.all(inject('nodes').slice(1).map(startServer));
  const statuses = [];
  for (let i = 0; i < 5; i++) statuses.push((await servers[i % 2].inject('/')).statusCode);
  expect(statuses).toEqual([200, 200, 200, 429, 429]);
  await Promise.all(servers.map((server) => server.close()));
});
