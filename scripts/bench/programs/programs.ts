/**
 * The clients of the `programs` suite. The Node.js libraries come from test/libraries. They run in the benchmark's own
 * process, so that their code stays compiled between measurements.
 */
import type { EventEmitter } from 'node:events';
import { existsSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { Redis } from 'ioredis';
import { createClient } from 'redis';

import type { BenchContext } from '../bench-context.js';
import { keyName, Random } from '../load/random.js';
import { hasTool, until } from '../processes/children.js';
import { runRedisBenchmark } from '../processes/drivers.js';
import type { ProgramName } from '../results/program-figures.js';

export interface ProgramClient {
  /** Performs at least `count` operations, and returns how many it performed. Throws if one fails. */
  run(count: number): Promise<number>;
  close(): unknown;
}

interface Program {
  /** Null if the program is installed; otherwise, how to install it. */
  whyMissing(): string | null;
  /** `name` is different for each call. */
  open(context: BenchContext, port: number, name: string): ProgramClient | Promise<ProgramClient>;
}

export const CALLERS = 50;
const USERS = 10_000;
const HOST = '127.0.0.1';
const RUN_MS_MAX = 900_000;
const LIBRARIES = path.join(import.meta.dirname, '../../../test/libraries/');
const requireLibrary = createRequire(LIBRARIES);

const fromNpm = (name: string) => (): string | null =>
  existsSync(path.join(LIBRARIES, 'node_modules', name)) ? null : 'run npm ci --prefix test/libraries';
const fromDebian = (program: string, name: string) => (): string | null =>
  hasTool(program) ? null : `install Debian's ${name}`;

export const PROGRAMS: Readonly<Record<ProgramName, Program>> = {
  bullmq: { whyMissing: fromNpm('bullmq'), open: openBullMq },
  sidekiq: { whyMissing: fromDebian('sidekiq', 'ruby-sidekiq'), open: openSidekiq },
  sessions: { whyMissing: fromNpm('connect-redis'), open: openSessions },
  limiter: { whyMissing: fromNpm('rate-limiter-flexible'), open: openLimiter },
  set: { whyMissing: fromDebian('redis-benchmark', 'redis-tools'), open: openRedisBenchmark },
};

async function callConcurrently(count: number, call: (n: number) => Promise<unknown>): Promise<number> {
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < count) await call(next++);
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return count;
}

interface QueueClient extends EventEmitter {
  waitUntilReady(): Promise<unknown>;
  close(force?: boolean): Promise<void>;
}

async function openBullMq(_: BenchContext, port: number, name: string): Promise<ProgramClient> {
  const { Queue, Worker } = requireLibrary('bullmq') as {
    Queue: new (...args: unknown[]) => QueueClient & { add(...args: unknown[]): Promise<unknown> };
    Worker: new (...args: unknown[]) => QueueClient;
  };
  const connection = { host: HOST, port, retryStrategy: () => null };
  // The hash tag keeps the queue in one shard, so that no placement moves keys during the measurement.
  const queue = new Queue(`{${name}}`, { connection });
  const worker = new Worker(`{${name}}`, () => Promise.resolve(1), { connection, concurrency: CALLERS });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  return {
    run: (count) =>
      new Promise((resolve, reject) => {
        let left = count;
        worker.removeAllListeners('completed').on('completed', () => --left === 0 && resolve(count));
        worker.removeAllListeners('error').on('error', reject);
        const add = (n: number): Promise<unknown> =>
          queue.add('job', { to: 'ada', n }, { removeOnComplete: 1000 });
        callConcurrently(count, add).catch(reject);
      }),
    close: () => Promise.all([worker.close(true), queue.close()]),
  };
}

async function openSidekiq(
  { children, scratch }: BenchContext,
  port: number,
  name: string,
): Promise<ProgramClient> {
  const jobsFile = path.join(scratch, `${name}.jobs`);
  // prettier-ignore
  const command = ['env', `REDIS_URL=redis://${HOST}:${port}`, `QUEUE=${name}`, `JOBS_FILE=${jobsFile}`, 'sidekiq',
    '--queue', name, '--concurrency', '25', '--require', path.join(import.meta.dirname, 'sidekiq-job.rb')];
  const child = children.start('sidekiq', command, path.join(scratch, 'sidekiq.log'), scratch);
  const jobs = (): number => {
    if (child.hasExited) throw new Error(`sidekiq exited with code ${child.code}`);
    return statSync(jobsFile, { throwIfNoEntry: false })?.size ?? 0;
  };
  const run = async (count: number): Promise<number> => {
    const before = jobs();
    await until(() => jobs() >= before + count, 'Sidekiq has run the jobs', RUN_MS_MAX);
    return jobs() - before;
  };
  await run(CALLERS);
  return {
    run,
    close: () => {
      child.process.kill('SIGKILL'); // a graceful shutdown takes seconds
      return child.ended;
    },
  };
}

/** Makes the calls that express-session makes for a request. One request in five changes its session. */
async function openSessions(_: BenchContext, port: number): Promise<ProgramClient> {
  // The package exports nothing to `require`, and `import` finds it by name only from test/libraries.
  const { RedisStore } = requireLibrary('./node_modules/connect-redis/dist/connect-redis.js') as {
    RedisStore: new (
      options: object,
    ) => Record<'get' | 'set' | 'touch', (...args: unknown[]) => Promise<unknown>>;
  };
  const client = createClient({ socket: { host: HOST, port, reconnectStrategy: false } });
  await client.on('error', () => undefined).connect(); // the commands fail too
  const store = new RedisStore({ client });
  const session = { cookie: { httpOnly: true, path: '/' }, user: 'ada', cart: 'x'.repeat(200) };
  const random = new Random(1);
  const request = async (n: number): Promise<unknown> => {
    const id = keyName(random.below(USERS));
    const found = await store.get(id);
    return found && n % 5 !== 0 ? store.touch(id, found) : store.set(id, session);
  };
  return { run: (count) => callConcurrently(count, request), close: () => client.isOpen && client.destroy() };
}

function openLimiter(_: BenchContext, port: number): ProgramClient {
  const { RateLimiterRedis } = requireLibrary('rate-limiter-flexible') as {
    RateLimiterRedis: new (options: object) => { consume(key: string): Promise<unknown> };
  };
  const storeClient = new Redis(port, HOST, { retryStrategy: () => null });
  const limiter = new RateLimiterRedis({ storeClient, points: 1e9, duration: 3600 });
  const random = new Random(1);
  return {
    run: (count) => callConcurrently(count, () => limiter.consume(keyName(random.below(USERS)))),
    close: () => storeClient.disconnect(),
  };
}

function openRedisBenchmark(context: BenchContext, port: number): ProgramClient {
  const target = { port, cluster: false, keys: context.options.keys };
  return {
    run: (count) => runRedisBenchmark(context, target, 'SET', CALLERS, 1, count).then(() => count),
    close: () => undefined,
  };
}
