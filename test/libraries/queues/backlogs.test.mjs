/** Large backlogs and results, on the cluster with one shard and default settings. Only the nightly run uses the full sizes. */
import { once } from 'node:events';
import Bull from 'bull';
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { expect, inject, it, onTestFinished } from 'vitest';

import { IS_LONG } from '../../support/runner/run-length.js';

const JOBS = IS_LONG ? 500_000 : 2_000;
const RESULT_BYTES = (IS_LONG ? 10 : 1.5) * 2 ** 20;
const BATCH_JOBS = 2_000;
const KEPT_JOBS = 10;
const OPTIONS = IS_LONG ? { timeout: 900_000 } : {};

const [producer, worker, observer] = inject('layouts')[0].nodes;
const at = ({ host, port }) => ({ connection: { host, port } });

/** Closes a queue or worker after the test, which fails if the library reported an error. */
function track(part) {
  const errors = [];
  onTestFinished(async () => {
    const reported = [...errors];
    await part.close();
    expect(reported).toEqual([]);
  });
  return part.on('error', (error) => errors.push(error));
}

function openRedis() {
  const redis = new Redis(observer.url);
  onTestFinished(() => redis.disconnect());
  return redis;
}

/** The job IDs from `first` to `JOBS`, in batches. */
function* idBatches(first) {
  for (let from = first; from <= JOBS; from += BATCH_JOBS)
    yield Array.from({ length: Math.min(BATCH_JOBS, JOBS - from + 1) }, (_, i) => from + i);
}

/**
 * Copies the queue's first job until there are `JOBS` jobs, which is much faster than adding and running each one.
 * `listIds` returns the command that gives a batch of jobs their state.
 */
async function copyFirstJob(redis, queue, listIds) {
  const fields = await redis.hgetall(queue.toKey('1'));
  for (const ids of idBatches(2)) {
    const commands = [...ids.map((id) => ['hset', queue.toKey(id), fields]), listIds(ids)];
    const replies = await redis.pipeline(commands).exec();
    expect(replies.find(([error]) => error !== null)?.[0].message).toBeUndefined();
  }
  await redis.set(queue.toKey('id'), JOBS);
  expect(await countJobKeys(redis, queue)).toBe(JOBS);
}

/** How many jobs of the backlog still have their data. */
async function countJobKeys(redis, queue) {
  let count = 0;
  for (const ids of idBatches(1)) count += await redis.exists(ids.map((id) => queue.toKey(id)));
  return count;
}

/** Adds a job, and waits until a new worker has completed it. Rejects if the job fails or the worker reports an error. */
async function runJob(queue, options) {
  const job = await queue.add('mail', { to: 'ada' }, options);
  const runner = track(new Worker(queue.name, async () => 'sent', at(worker)));
  runner.on('failed', (_job, error) => runner.emit('error', error));
  const [completed] = await once(runner, 'completed');
  await runner.close();
  expect([completed.id, await job.getState()]).toEqual([job.id, 'completed']);
}

it(`BullMQ trims ${JOBS} completed jobs when removeOnComplete is turned on`, OPTIONS, async () => {
  const redis = openRedis();
  const queue = track(new Queue('backlog-completed', at(producer)));
  await runJob(queue, {});
  // A score is the time at which the job finished, so these jobs are all older than the first one.
  await copyFirstJob(redis, queue, (ids) => [
    'zadd',
    queue.toKey('completed'),
    ids.flatMap((id) => [id, id]),
  ]);
  expect(await queue.getCompletedCount()).toBe(JOBS);

  await runJob(queue, { removeOnComplete: KEPT_JOBS });
  expect(await queue.getJobCounts('completed', 'failed')).toEqual({ completed: KEPT_JOBS, failed: 0 });
  expect(await countJobKeys(redis, queue)).toBe(KEPT_JOBS - 1);
});

it(`BullMQ drains ${JOBS} waiting jobs`, OPTIONS, async () => {
  const redis = openRedis();
  const queue = track(new Queue('backlog-waiting', at(producer)));
  await queue.add('mail', { to: 'ada' });
  await copyFirstJob(redis, queue, (ids) => ['lpush', queue.toKey('wait'), ids]);
  expect(await queue.getWaitingCount()).toBe(JOBS);

  await queue.drain();
  expect(await queue.getWaitingCount()).toBe(0);
  expect(await countJobKeys(redis, queue)).toBe(0);
  await runJob(queue, {});
});

it(`Bull finishes a job with a result of ${RESULT_BYTES} bytes`, OPTIONS, async () => {
  const [queue, workers] = [producer, worker].map(({ url }) => track(new Bull('bull-large-result', url)));
  const result = 'x'.repeat(RESULT_BYTES);
  const published = once(queue, 'global:completed');
  const redis = openRedis();
  await expect.poll(async () => (await redis.pubsub('NUMSUB', queue.toKey('completed')))[1]).toBe(1);
  const job = await queue.add({});
  let runs = 0;
  void workers.process(async () => {
    runs++;
    return result;
  });
  // Comparing the strings here keeps them out of a failure's message.
  expect((await job.finished()) === result).toBe(true);
  expect(JSON.parse((await published)[1]) === result).toBe(true);
  expect((await queue.getJob(job.id)).returnvalue === result).toBe(true);
  expect([runs, await job.getState()]).toEqual([1, 'completed']);
});
