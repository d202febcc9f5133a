/**
 * A producer or a worker for BullMQ, Bull or bee-queue. Usage: driver.mjs LIBRARY produce|work URL
 *
 * All drivers use the same line protocol. A producer reads job numbers, retries each job until the library acknowledges
 * it, and prints `acknowledged N`. A worker prints `ran N`, and BullMQ's and Celery's also print `failed N`. Both print
 * `ready` first.
 */
import { createInterface } from 'node:readline';

import { pace } from '../../../support/real-time.mjs';

const CONCURRENCY = 50;
const RETRY_MS = 100;
/** A job whose worker lost its connection runs again after about this long. */
const STALL_MS = Number(process.env.STALL_MS ?? 30_000);
/** By default, a job that stalls twice fails without having run. */
const STALLS =
  process.env.STALL_MS === undefined
    ? {}
    : { lockDuration: STALL_MS, stalledInterval: STALL_MS, maxStalledCount: 1_000 };

const [library, role, url] = process.argv.slice(2);
const { hostname: host, port } = new URL(url);
const print = (line) => void process.stdout.write(`${line}\n`);
const report = (error) => void process.stderr.write(`${error}\n`);
const run = async (job) => print(`ran ${job.data.n}`);

/** Each function starts a worker, or returns a function that adds a job. */
const LIBRARIES = {
  async bullmq() {
    const { Queue, Worker } = await import('bullmq');
    const connection = { host, port };
    const part =
      role === 'work'
        ? new Worker('jobs', run, { connection, concurrency: CONCURRENCY, ...STALLS })
        : new Queue('jobs', { connection });
    part.on('failed', (job) => print(`failed ${job?.data.n}`));
    await part.on('error', report).waitUntilReady();
    return (n) => part.add('job', { n }, { removeOnComplete: true });
  },
  async bull() {
    const { default: Queue } = await import('bull');
    const queue = new Queue('jobs', url, { settings: { ...STALLS, lockRenewTime: STALL_MS / 2 } });
    await queue.on('error', report).isReady();
    if (role === 'work') void queue.process(CONCURRENCY, run);
    return (n) => queue.add({ n }, { removeOnComplete: true });
  },
  async 'bee-queue'() {
    const { default: Queue } = await import('bee-queue');
    const settings = { isWorker: role === 'work', getEvents: false, storeJobs: false, removeOnSuccess: true };
    const queue = new Queue('jobs', { redis: { host, port }, stallInterval: STALL_MS, ...settings });
    await queue.on('error', report).ready();
    if (role === 'work') {
      queue.process(CONCURRENCY, run);
      setInterval(() => queue.checkStalledJobs().catch(report), STALL_MS);
    }
    return (n) => queue.createJob({ n }).save();
  },
};

const add = await LIBRARIES[library]();
print('ready');

async function produce(numbers) {
  for await (const line of numbers) {
    for (;;) {
      try {
        await add(Number(line));
        break;
      } catch (error) {
        report(error);
        await pace(RETRY_MS);
      }
    }
    print(`acknowledged ${line}`);
  }
}

if (role === 'produce') {
  // A generator hands each line to one of its readers.
  const numbers = (async function* () {
    yield* createInterface({ input: process.stdin });
  })();
  await Promise.all(Array.from({ length: CONCURRENCY }, () => produce(numbers)));
}
