/** The client libraries of the failover run. Each gets its addresses, and no other option unless the run asks. */
import { spawn, spawnSync } from 'node:child_process';
import { createInterface } from 'node:readline';
import { Redis } from 'ioredis';

import { ReplyError, type Reply } from '../../chaos/clients/resp-client.js';
import { sendWithSdk, type SendCall } from '../../chaos/workloads/numbered-calls.js';
import { connect } from '../../src/roots/sdk.js';
import { PYTHON } from '../libraries/queues/libraries.js';

/** The calls that each client has in flight. ioredis and the SDK pipeline them, and redis-py has a thread and a connection for each. */
export const CALLERS = 50;

export interface Client {
  readonly send: SendCall;
  close(): void;
}

export const CLIENTS = { ioredis: startIoredis, 'redis-py': startRedisPy };

export function whyClientIsMissing(): string | null {
  const { status } = spawnSync(PYTHON, ['-c', 'import redis']);
  return status === 0 ? null : 'redis-py is not installed (apt-get install python3-redis)';
}

export async function startSdk(endpoints: readonly string[], deadlineMs?: number): Promise<Client> {
  const cache = await connect(deadlineMs === undefined ? { endpoints } : { endpoints, deadline: deadlineMs });
  return { send: sendWithSdk(cache), close: () => void cache.close() };
}

function startIoredis(port: number): Client {
  // ioredis reconnects after these errors, and they fail no call.
  const redis = new Redis(port, '127.0.0.1').on('error', () => undefined);
  return {
    async send(request) {
      const [command = '', ...words] = request[0] ?? [];
      if (request.length === 1) return (await redis.call(command, ...words)) as Reply;
      const queued = request.slice(1, -1).map(([name = '', ...args]) => [name.toLowerCase(), ...args]);
      return ((await redis.multi(queued).exec()) ?? []).map(([error, reply]) => {
        if (error !== null) throw error;
        return reply as Reply;
      });
    },
    close: () => redis.disconnect(),
  };
}

function startRedisPy(port: number): Client {
  const words = ['test/failover/driver.py', String(port), String(CALLERS)];
  const child = spawn(PYTHON, words, { stdio: ['pipe', 'pipe', 'inherit'] });
  const waiting = new Map<number, (reply: Reply) => void>();
  let lastId = 0;
  child.stdin.on('error', () => undefined); // the run reports that it is stuck
  createInterface({ input: child.stdout }).on('line', (line) => {
    const [id, reply, error] = JSON.parse(line) as [number, Reply, string | null];
    waiting.get(id)?.(error === null ? reply : new ReplyError(error));
    waiting.delete(id);
  });
  return {
    send: (request) =>
      new Promise((resolve) => {
        waiting.set(++lastId, resolve);
        child.stdin.cork();
        process.nextTick(() => child.stdin.uncork());
        child.stdin.write(`${JSON.stringify([lastId, request])}\n`);
      }),
    close: () => void child.kill(),
  };
}
