/**
 * Measures one long request: how long it takes, how long it keeps the nodes from responding, and whether it causes
 * elections.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';

import { electionsOf } from '../../../chaos/processes/parse-metrics.js';
import { print } from '../bench-context.js';
import type { RunningQuorate } from '../systems/quorate.js';
import type { Command, LongRequest } from './long-requests.js';

const PING_PAUSE_MS = 5;

/** Prints one line, and returns the number of elections. */
export async function measureLong(
  cluster: RunningQuorate,
  { name, before, commands }: LongRequest,
): Promise<number> {
  const [client, ...pingers] = [cluster.forwardPorts[0], ...cluster.forwardPorts].map(
    (port) => new Redis(port as number, '127.0.0.1'),
  ) as [Redis, ...Redis[]];
  await send(client, [['FLUSHALL']]);
  for (const command of before?.() ?? []) {
    const [reply] = await send(client, [command]);
    if (reply instanceof Error) throw reply;
  }
  await sleep(2000);
  const electionsBefore = electionsOf(await cluster.metrics());
  // Encode the request before the PINGs start, so that this process doesn't delay them.
  const replied = send(client, commands());
  const beganMs = performance.now();
  let isDone = false;
  const waits = pingers.map(async (pinger) => {
    let longestMs = 0;
    for (; !isDone; await sleep(PING_PAUSE_MS)) {
      const sentMs = performance.now();
      await pinger.ping();
      longestMs = Math.max(longestMs, performance.now() - sentMs);
    }
    return longestMs;
  });
  const reply = (await replied).at(-1);
  while ((await send(client, [['SET', '{s}after', 1]]))[0] !== 'OK') await sleep(100);
  const tookMs = performance.now() - beganMs;
  // Followers finish later than the leader.
  await sleep(2000);
  isDone = true;
  const longestMs = Math.max(...(await Promise.all(waits)));
  const elections = electionsOf(await cluster.metrics()) - electionsBefore;
  for (const each of [client, ...pingers]) each.disconnect();
  const outcome = reply instanceof Error ? reply.message.split(';')[0] : 'succeeded';
  print(
    `${name}: ${tookMs.toFixed(0)} ms, longest PING ${longestMs.toFixed(0)} ms, ${elections} elections; ${outcome}`,
  );
  return elections;
}

/** Sends the commands as one pipeline. Returns their replies, with an `Error` for each one that failed. */
export function send(client: Redis, commands: readonly Command[]): Promise<unknown[]> {
  client.stream?.cork();
  const replies = commands.map(([name, ...args]) =>
    client.call(String(name), args).catch((error: unknown) => error),
  );
  client.stream?.uncork();
  return Promise.all(replies);
}
