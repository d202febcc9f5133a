/** Sends the largest requests of each shape through each node, and measures how long they block the event loops. */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';

import { electionsOf } from '../../../chaos/processes/parse-metrics.js';
import { inDirectory, print, type BenchContext } from '../bench-context.js';
import { stallsSince, withStallProbe } from '../fill/parts.js';
import { startCluster, type RunningQuorate } from '../systems/quorate.js';
import type { Command } from './long-requests.js';
import { send } from './measure-long.js';

const MIB = 1024 * 1024;
const SMALL_WRITE_PAUSE_MS = 10;
/** Followers apply a request, and nodes write checkpoints, after the client has its reply. */
const SETTLE_MS = 1500;
const SET_ALL = "for i = 1, #KEYS do redis.call('SET', KEYS[i], ARGV[i]) end return 1";
const TOGETHER = [1, 2, 3, 4, 5].map((i) => `{s}${i}`);
const APART = [1, 2, 3, 4, 5].map((i) => `key${i}`);

const mset = (keys: readonly string[], value: Buffer): Command[] => [
  ['MSET', ...keys.flatMap((key) => [key, value])],
];
const multi = (keys: readonly string[], value: Buffer): Command[] => [
  ['MULTI'],
  ...keys.map((key) => ['SET', key, value]),
  ['EXEC'],
];
const script = (keys: readonly string[], value: Buffer): Command[] => [
  ['EVAL', SET_ALL, keys.length, ...keys, ...keys.map(() => value)],
];

const SHAPES: readonly [name: string, mib: number, commands: (value: Buffer) => Command[]][] = [
  ['MSET of 5 x 12 MiB', 12, (value) => mset(TOGETHER, value)],
  ['MSET of 5 x 12 MiB across shards', 12, (value) => mset(APART, value)],
  ['RPUSH of 5 x 12 MiB', 12, (value) => [['RPUSH', '{s}list', ...TOGETHER.map(() => value)]]],
  ['MULTI of 5 x 12 MiB', 12, (value) => multi(TOGETHER, value)],
  ['MULTI of 5 x 12 MiB across shards', 12, (value) => multi(APART, value)],
  ['EVAL of 5 x 12 MiB', 12, (value) => script(TOGETHER, value)],
  ['SET of 63 MiB', 63, (value) => [['SET', '{s}1', value]]],
  ['RPUSH of 63 MiB', 63, (value) => [['RPUSH', '{s}list', value]]],
  ['MULTI of 63 MiB', 63, (value) => multi(['{s}1'], value)],
];

/** Measures the shapes whose names match. Returns whether there was no election and no error. */
export function measureLargeRequests(context: BenchContext, pattern: RegExp): Promise<boolean> {
  return inDirectory(context, async (directory) => {
    const limit = ['--limits-value-bytes-max', String(63 * MIB)];
    const cluster = await startCluster(withStallProbe(context), directory, 16, limit);
    try {
      let hasPassed = true;
      for (const [name, mib, commands] of SHAPES.filter(([each]) => pattern.test(each))) {
        const sinceMs = Date.now();
        const { longestMs, elections, errors } = await measure(cluster, commands(randomBytes(mib * MIB)));
        const turnMs = stallsSince(directory, cluster.pids, sinceMs).reduce((a, b) => Math.max(a, b), 0);
        print(
          `${name}: at most ${longestMs.toFixed(0)} ms, longest turn ${turnMs.toFixed(0)} ms of CPU, ` +
            `${elections} elections, ${errors.length} errors${errors.length === 0 ? '' : `, the first: ${errors[0]}`}`,
        );
        hasPassed &&= elections + errors.length === 0;
      }
      return hasPassed;
    } finally {
      await cluster.stop();
    }
  });
}

/** Sends the request through each node in turn, while a client of each node writes small values to all shards. */
async function measure(
  cluster: RunningQuorate,
  commands: readonly Command[],
): Promise<{ longestMs: number; elections: number; errors: string[] }> {
  const connect = (): Redis[] => cluster.forwardPorts.map((port) => new Redis(port, '127.0.0.1'));
  const [clients, writers] = [connect(), connect()];
  const errors: string[] = [];
  const check = (replies: unknown[]): void => {
    for (const reply of replies.flat()) if (reply instanceof Error) errors.push(reply.message);
  };
  const electionsBefore = electionsOf(await cluster.metrics());
  let isDone = false;
  const writing = writers.map(async (writer) => {
    for (let i = 0; !isDone; await sleep(SMALL_WRITE_PAUSE_MS))
      check(await send(writer, [['SET', ++i % 2 === 0 ? '{s}small' : `small${i % 100}`, i]]));
  });
  let longestMs = 0;
  for (const client of clients) {
    const beganMs = performance.now();
    check(await send(client, commands));
    longestMs = Math.max(longestMs, performance.now() - beganMs);
    await sleep(SETTLE_MS);
  }
  isDone = true;
  await Promise.all(writing);
  check(await send(clients[0] as Redis, [['FLUSHALL']]));
  for (const each of [...clients, ...writers]) each.disconnect();
  return { longestMs, elections: electionsOf(await cluster.metrics()) - electionsBefore, errors };
}
