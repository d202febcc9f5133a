/** bottleneck: a limit on concurrent jobs that several programs share. Each program uses a different node. */
import Bottleneck from 'bottleneck';
import { it } from 'vitest';

import { onEachLayout } from './layouts.mjs';

onEachLayout((nodes) => {
  async function open(options, { onTestFinished }) {
    const limiters = [];
    for (const { host, port } of Object.values(nodes)) {
      const limiter = new Bottleneck({ ...options, datastore: 'ioredis', clientOptions: { host, port } });
      onTestFinished(() => limiter.disconnect());
      await limiter.ready();
      limiters.push(limiter);
    }
    return limiters;
  }

  it('runs one job at a time across programs', async (context) => {
    const limiters = await open({ id: 'api', maxConcurrent: 1 }, context);
    let running = 0;
    const job = async () => {
      const others = running++;
      await limiters[0].running();
      running--;
      return others;
    };
    const jobs = limiters.flatMap((limiter) => [1, 2, 3].map(() => limiter.schedule(job)));
    context.expect(await Promise.all(jobs)).toEqual(Array(9).fill(0));
  });

  it('shares a reservoir', async (context) => {
    const [first, second, third] = await open({ id: 'quota', reservoir: 1 }, context);
    await first.schedule(async () => undefined);
    context.expect(await second.currentReservoir()).toBe(0);
    const waiting = second.schedule(async () => 'refilled');
    await third.incrementReservoir(1);
    context.expect(await waiting).toBe('refilled');
  });
});
