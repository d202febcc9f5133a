/** BullMQ with its default key names. Producers, workers and event listeners use different nodes. */
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';
import { it } from 'vitest';

import { onEachLayout } from './layouts.mjs';

const HOUR_MS = 3_600_000;

onEachLayout(({ producer, worker, observer }) => {
  const at = ({ host, port }) => ({ connection: { host, port } });

  /** Opens a queue. Everything is closed after the test, which fails if BullMQ reported an error. */
  async function open(name, { expect, onTestFinished }) {
    const errors = [];
    const opened = [];
    onTestFinished(async () => {
      const reported = [...errors];
      for (const part of opened.reverse()) await part.close();
      expect(reported).toEqual([]);
    });
    const track = (part) => {
      opened.push(part);
      return part.on('error', (error) => errors.push(error));
    };
    const queue = track(new Queue(name, at(producer)));
    // Read from the start of the stream, because `$` would miss a job that finishes before the first XREAD.
    const events = track(new QueueEvents(name, { ...at(observer), lastEventId: '0' }));
    await events.waitUntilReady();
    const work = (processor, options) => track(new Worker(name, processor, { ...at(worker), ...options }));
    return { queue, events, work, track };
  }

  it('runs a job, and reports its events, progress, log and result', async (context) => {
    const { expect } = context;
    const { queue, events, work } = await open('mail', context);
    const seen = [];
    for (const name of ['added', 'waiting', 'active', 'progress', 'completed'])
      events.on(name, () => seen.push(name));
    work(async (job) => {
      await job.updateProgress(50);
      await job.log('sending');
      return `sent to ${job.data.to}`;
    });
    await expect.poll(() => queue.getWorkersCount()).toBe(1);
    const job = await queue.add('welcome', { to: 'ada' });
    expect(await job.waitUntilFinished(events)).toBe('sent to ada');
    await expect.poll(() => seen).toEqual(['added', 'waiting', 'active', 'progress', 'completed']);
    expect(await queue.getJobLogs(job.id)).toEqual({ logs: ['sending'], count: 1 });
  });

  it('retries with a backoff, gives up, and retries failed jobs on request', async (context) => {
    const { expect } = context;
    const { queue, events, work } = await open('retries', context);
    let isFixed = false;
    work(async (job) => {
      if (!isFixed && job.attemptsMade < job.data.failures) throw new Error('not yet');
      return job.attemptsMade;
    });
    const options = { attempts: 3, backoff: { type: 'exponential', delay: 20 } };
    const lucky = await queue.add('lucky', { failures: 2 }, options);
    const hopeless = await queue.add('hopeless', { failures: 3 }, options);
    expect(await lucky.waitUntilFinished(events)).toBe(2);
    await expect(hopeless.waitUntilFinished(events)).rejects.toThrow('not yet');
    isFixed = true;
    await queue.retryJobs();
    await expect.poll(() => hopeless.getState()).toBe('completed');
  });

  it('delays jobs, and promotes them', async (context) => {
    const { expect } = context;
    const { queue, events, work } = await open('delays', context);
    work(async () => Date.now());
    const later = await queue.add('later', {}, { delay: HOUR_MS });
    const soon = await queue.add('soon', {}, { delay: 300 });
    expect(await soon.waitUntilFinished(events)).toBeGreaterThanOrEqual(soon.timestamp + 300);
    expect(await later.getState()).toBe('delayed');
    await later.promote();
    await later.waitUntilFinished(events);
  });

  it('runs jobs by priority, drops duplicates, and pauses', async (context) => {
    const { expect } = context;
    const { queue, work } = await open('priorities', context);
    await queue.pause();
    const order = [];
    work(async (job) => void order.push(job.name));
    for (const priority of [3, 1, 2, 1])
      await queue.add(`p${priority}`, {}, { priority, deduplication: { id: `p${priority}` } });
    expect(await queue.getPrioritizedCount()).toBe(3);
    await queue.resume();
    await expect.poll(() => order).toEqual(['p1', 'p2', 'p3']);
  });

  it('repeats a job', async (context) => {
    const { expect } = context;
    const { queue, work } = await open('repeats', context);
    work(async () => undefined);
    await queue.upsertJobScheduler('often', { every: 100, limit: 3 });
    await queue.upsertJobScheduler('yearly', { pattern: '0 0 1 1 *' });
    await expect.poll(() => queue.getCompletedCount()).toBe(3);
    expect((await queue.getJobSchedulers()).map(({ key }) => key)).toContain('yearly');
    expect(await queue.removeJobScheduler('yearly')).toBe(true);
    expect(await queue.getDelayedCount()).toBe(0);
  });

  it('runs a flow across two queues', async (context) => {
    const parents = await open('totals', context);
    const children = await open('parts', context);
    children.work(async (job) => job.data.n ** 2);
    parents.work(async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b));
    const { job } = await parents.track(new FlowProducer(at(producer))).add({
      name: 'sum',
      queueName: 'totals',
      children: [1, 2, 3].map((n) => ({ name: 'square', queueName: 'parts', data: { n } })),
    });
    context.expect(await job.waitUntilFinished(parents.events)).toBe(14);
  });

  it('gives a stalled job to another worker', async (context) => {
    const { expect } = context;
    const { queue, events, work } = await open('stalls', context);
    const stalled = [];
    events.on('stalled', ({ jobId }) => stalled.push(jobId));
    const job = await queue.add('slow', {});
    // This worker takes the job and never renews its lock.
    expect((await work(null, { lockDuration: 100 }).getNextJob('token')).id).toBe(job.id);
    work(async () => 'rescued', { stalledInterval: 100 });
    expect(await job.waitUntilFinished(events)).toBe('rescued');
    await expect.poll(() => stalled).toEqual([job.id]);
  });

  it('adds jobs in bulk, runs each once, and cleans up', async (context) => {
    const { expect } = context;
    const { queue, work } = await open('bulk', context);
    // More jobs than fit in a packed list or sorted set.
    const numbers = Array.from({ length: 200 }, (_, n) => n);
    await queue.addBulk(numbers.map((n) => ({ name: 'count', data: { n } })));
    const ran = [];
    const counter = work(async (job) => void ran.push(job.data.n), { concurrency: 20 });
    await expect.poll(() => queue.getCompletedCount()).toBe(200);
    await counter.close();
    expect(ran.sort((a, b) => a - b)).toEqual(numbers);
    expect(await queue.clean(0, 150, 'completed')).toHaveLength(150);
    await queue.add('left', {});
    await queue.drain();
    expect(await queue.getJobCounts('completed', 'wait')).toEqual({ completed: 50, wait: 0 });
    await queue.trimEvents(10);
    await queue.obliterate();
    expect(await queue.getCompletedCount()).toBe(0);
  });
});
