/** bee-queue with its default key names. Producers and workers use different nodes. It has no priorities, repeated jobs or flows. */
import Queue from 'bee-queue';
import { it } from 'vitest';

import { onEachLayout } from './layouts.mjs';

onEachLayout(({ producer, worker }) => {
  /** Opens one end of a queue. It is closed after the test, which fails if bee-queue reported an error. */
  async function open(name, { host, port }, { expect, onTestFinished }, settings = {}) {
    const errors = [];
    const queue = new Queue(name, { redis: { host, port }, ...settings });
    queue.on('error', (error) => errors.push(error));
    onTestFinished(async () => {
      const reported = [...errors];
      await queue.close();
      expect(reported).toEqual([]);
    });
    return queue.ready();
  }

  async function openBoth(name, context, settings) {
    return {
      queue: await open(name, producer, context, { isWorker: false }),
      workers: await open(name, worker, context, { activateDelayedJobs: true, ...settings }),
    };
  }

  /** Resolves to the arguments of the first such event. */
  const next = (queue, event) => new Promise((resolve) => queue.once(event, (...all) => resolve(all)));

  it('runs a job, and reports its progress and result', async (context) => {
    const { queue, workers } = await openBoth('mail', context);
    workers.process(async (job) => {
      await job.reportProgress(50);
      return `sent to ${job.data.to}`;
    });
    const events = Promise.all([next(queue, 'job progress'), next(queue, 'job succeeded')]);
    const { id } = await queue.createJob({ to: 'ada' }).save();
    context.expect(await events).toEqual([
      [id, 50],
      [id, 'sent to ada'],
    ]);
  });

  it('retries with a backoff, and gives up', async (context) => {
    const { queue, workers } = await openBoth('retries', context);
    let attempts = 0;
    workers.process(async () => {
      throw new Error(`attempt ${++attempts}`);
    });
    const failed = next(queue, 'job failed');
    await queue.createJob({}).retries(2).backoff('fixed', 20).save();
    context.expect((await failed)[1].message).toBe('attempt 3');
    context.expect(await queue.checkHealth()).toMatchObject({ failed: 1, active: 0, delayed: 0 });
  });

  it('delays a job', async (context) => {
    const { queue, workers } = await openBoth('delays', context);
    workers.process(async () => Date.now());
    const succeeded = next(queue, 'job succeeded');
    const dueMs = Date.now() + 300;
    await queue.createJob({}).delayUntil(dueMs).save();
    context.expect((await succeeded)[1]).toBeGreaterThanOrEqual(dueMs);
  });

  it('gives a stalled job to another worker', async (context) => {
    const { queue, workers } = await openBoth('stalls', context, { stallInterval: 100 });
    const succeeded = next(queue, 'job succeeded');
    const { id } = await queue.createJob({}).save();
    // Take a job as a worker would. This worker dies right afterward.
    await new Promise((resolve) => queue.client.rpoplpush('bq:stalls:waiting', 'bq:stalls:active', resolve));
    workers.process(async () => 'rescued');
    await context.expect.poll(() => workers.checkStalledJobs()).toBe(1);
    context.expect(await succeeded).toEqual([id, 'rescued']);
  });

  it('adds jobs in bulk, runs each once, and cleans up', async (context) => {
    const { expect } = context;
    const { queue, workers } = await openBoth('bulk', context);
    const numbers = Array.from({ length: 150 }, (_, n) => n);
    const jobs = numbers.map((n) => queue.createJob({ n }));
    expect((await queue.saveAll(jobs)).size).toBe(0);
    const ran = [];
    workers.process(10, async (job) => void ran.push(job.data.n));
    await expect.poll(async () => (await queue.checkHealth()).succeeded).toBe(150);
    expect(ran.sort((a, b) => a - b)).toEqual(numbers);
    expect(await queue.getJobs('succeeded', { size: 20 })).toHaveLength(20);
    await queue.removeJob(jobs[0].id);
    expect((await queue.checkHealth()).succeeded).toBe(149);
    await queue.destroy();
    expect((await queue.checkHealth()).succeeded).toBe(0);
  });
});
