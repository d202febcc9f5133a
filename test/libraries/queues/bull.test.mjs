/** Bull with its default key names. Producers and workers use different nodes. */
import Queue from 'bull';
import { Redis } from 'ioredis';
import { it } from 'vitest';

import { onEachLayout } from './layouts.mjs';

const HOUR_MS = 3_600_000;

onEachLayout(({ producer, worker, observer }) => {
  /** Opens both ends of a queue. They are closed after the test, which fails if Bull reported an error. */
  function open(name, { expect, onTestFinished }) {
    const errors = [];
    const [queue, workers] = [producer, worker].map(({ url }) =>
      new Queue(name, url).on('error', (error) => errors.push(error)),
    );
    onTestFinished(async () => {
      const reported = [...errors];
      await Promise.all([queue.close(), workers.close()]);
      expect(reported).toEqual([]);
    });
    return { queue, workers };
  }

  it('runs a job, and reports its events, progress, log and result', async (context) => {
    const { expect } = context;
    const { queue, workers } = open('bull-mail', context);
    const seen = [];
    queue.on('global:progress', (_id, progress) => seen.push(progress));
    queue.on('global:completed', (_id, result) => seen.push(JSON.parse(result)));
    const redis = new Redis(observer.url);
    const subscribers = async () => (await redis.pubsub('NUMSUB', 'bull:bull-mail:completed'))[1];
    await expect.poll(subscribers).toBe(1);
    redis.disconnect();
    void workers.process(async (job) => {
      await job.progress(50);
      await job.log('sending');
      return `sent to ${job.data.to}`;
    });
    const job = await queue.add({ to: 'ada' });
    await expect.poll(() => seen).toEqual([50, 'sent to ada']);
    expect(await job.finished()).toBe('sent to ada');
    expect(await queue.getJobLogs(job.id)).toEqual({ logs: ['sending'], count: 1 });
  });

  it('retries with a backoff, gives up, and retries a failed job on request', async (context) => {
    const { expect } = context;
    const { queue, workers } = open('bull-retries', context);
    let isFixed = false;
    void workers.process(async (job) => {
      if (!isFixed && job.attemptsMade < job.data.failures) throw new Error('not yet');
      return job.attemptsMade;
    });
    const lucky = await queue.add({ failures: 2 }, { attempts: 3, backoff: 20 });
    const hopeless = await queue.add({ failures: 3 }, { attempts: 3, backoff: 20 });
    expect(await lucky.finished()).toBe(2);
    await expect(hopeless.finished()).rejects.toThrow('not yet');
    isFixed = true;
    await hopeless.retry();
    await expect.poll(() => hopeless.isCompleted()).toBe(true);
  });

  it('delays jobs, and promotes them', async (context) => {
    const { expect } = context;
    const { queue, workers } = open('bull-delays', context);
    void workers.process(async () => Date.now());
    const later = await queue.add({}, { delay: HOUR_MS });
    const soon = await queue.add({}, { delay: 300 });
    expect(await soon.finished()).toBeGreaterThanOrEqual(soon.timestamp + 300);
    expect(await later.getState()).toBe('delayed');
    await later.promote();
    await later.finished();
  });

  it('runs jobs by priority, and pauses', async (context) => {
    const { queue, workers } = open('bull-priorities', context);
    await queue.pause();
    for (const priority of [3, 1, 2]) await queue.add({ priority }, { priority });
    const order = [];
    void workers.process(async (job) => void order.push(job.data.priority));
    await queue.resume();
    await context.expect.poll(() => order).toEqual([1, 2, 3]);
  });

  it('repeats a job', async (context) => {
    const { expect } = context;
    const { queue, workers } = open('bull-repeats', context);
    void workers.process('*', async () => undefined);
    await queue.add('often', {}, { repeat: { every: 100, limit: 3 } });
    await queue.add('yearly', {}, { repeat: { cron: '0 0 1 1 *' } });
    await expect.poll(() => queue.getCompletedCount()).toBe(3);
    const yearly = (await queue.getRepeatableJobs()).find(({ name }) => name === 'yearly');
    await queue.removeRepeatableByKey(yearly.key);
    expect(await queue.getDelayedCount()).toBe(0);
  });

  it('gives a stalled job to another worker', async (context) => {
    const { expect } = context;
    const { queue, workers } = open('bull-stalls', context);
    const job = await queue.add({});
    // The job is active and has no lock, as after its worker's death.
    await (await queue.getNextJob()).releaseLock();
    const stalled = [];
    queue.on('stalled', ({ id }) => stalled.push(id));
    // The test runs the stall checks itself. A worker with a short interval would also flag jobs that it is about to
    // lock.
    queue.settings.stalledInterval = 1;
    await expect.poll(() => queue.moveUnlockedJobsToWait().then(() => stalled)).toEqual([job.id]);
    void workers.process(async () => 'rescued');
    expect(await job.finished()).toBe('rescued');
  });

  it('adds jobs in bulk, runs each once, and cleans up', async (context) => {
    const { expect } = context;
    const { queue, workers } = open('bull-bulk', context);
    const numbers = Array.from({ length: 150 }, (_, n) => n);
    await queue.addBulk(numbers.map((n) => ({ data: { n } })));
    const ran = [];
    void workers.process(10, async (job) => void ran.push(job.data.n));
    await expect.poll(() => queue.getCompletedCount()).toBe(150);
    expect(ran.sort((a, b) => a - b)).toEqual(numbers);
    expect(await queue.clean(0, 'completed', 100)).toHaveLength(100);
    // This script calls SCAN.
    await queue.add({}, { jobId: 'unwanted-1', delay: HOUR_MS });
    await queue.removeJobs('unwanted-*');
    expect(await queue.getJobCounts()).toMatchObject({ completed: 50, delayed: 0 });
    await queue.obliterate({ force: true });
    expect(await queue.getCompletedCount()).toBe(0);
  });
});
