/** BullMQ on 16 shards after `quorate place bullmq --prefix preset:` (../cluster.ts). `npm run e2e -- queues` uses all six presets. */
import { once } from 'node:events';
import { Queue, Worker } from 'bullmq';
import { expect, inject, it, onTestFinished } from 'vitest';

import { countSlots } from './layouts.mjs';

it('a preset keeps all queues together, before and after their first job', async (context) => {
  if (process.env.REDIS_URL !== undefined) context.skip('Redis has no placements');
  const [producer, worker] = inject('nodes').map(({ host, port }) => ({
    connection: { host, port },
    prefix: 'preset',
  }));
  const keys = ['preset:mail:wait', 'preset:mail:1', 'preset:unused:wait'];
  expect(await countSlots(...keys)).toBe(1);
  const queue = new Queue('mail', producer);
  onTestFinished(() => queue.close());
  await queue.add('welcome', { to: 'ada' });
  const runner = new Worker('mail', async (job) => `sent to ${job.data.to}`, worker);
  onTestFinished(() => runner.close());
  expect((await once(runner, 'completed'))[1]).toBe('sent to ada');
  expect(await countSlots(...keys)).toBe(1);
});
