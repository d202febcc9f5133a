/** Starts the servers of the `sizing` suite, and reads what they use from the operating system. */
import { readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';

import { inDirectory, type BenchContext } from '../bench-context.js';
import { startSingle } from '../systems/quorate.js';
import { startRedis } from '../systems/single-process.js';
import { Client } from './client.js';

export const MIB = 1024 * 1024;

export interface Server {
  /** The prefix of its figures. */
  readonly name: 'quorate' | 'redis';
  readonly directory: string;
  port: number;
  pid: number;
  client: Client;
  /** Kills the process and starts it again. Redis saves an RDB file first. */
  restart(): Promise<void>;
}

/** Calls `use` with a new node that has one shard, and stops it afterward. */
export function withNode<T>(
  context: BenchContext,
  use: (server: Server) => Promise<T>,
  flags: readonly string[] = [],
): Promise<T> {
  return inDirectory(context, async (directory) => {
    const node = await startSingle(context, directory, 1, flags);
    const [port = 0] = node.forwardPorts;
    const server: Server = {
      name: 'quorate',
      directory: path.join(directory, 'n1'),
      port,
      pid: node.pids[0] as number,
      client: await Client.connect(port),
      async restart() {
        server.pid = await node.killAndRestart(0, 1_800_000);
        server.client = await Client.connect(port);
      },
    };
    return use(server).finally(() => {
      server.client.close();
      return node.stop();
    });
  });
}

/** Like `withNode`, for Redis without an append-only file. */
export function withRedis<T>(context: BenchContext, use: (server: Server) => Promise<T>): Promise<T> {
  return inDirectory(context, async (directory) => {
    const start = () => startRedis(context, directory, ['--appendonly', 'no']);
    let redis = await start();
    const reach = async () => ({
      port: redis.port,
      pid: redis.pids[0] as number,
      client: await Client.connect(redis.port),
    });
    const server: Server = {
      name: 'redis',
      directory,
      ...(await reach()),
      async restart() {
        await server.client.call('SAVE');
        await redis.stop();
        redis = await start();
        Object.assign(server, await reach());
      },
    };
    return use(server).finally(() => {
      server.client.close();
      return redis.stop();
    });
  });
}

export function peakResidentBytesOf(pid: number): number {
  return 1024 * Number(/^VmHWM:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
}

/** The CPU time of a process's current threads. Unlike `cpuSecondsOf`, it resolves less than 10 ms. */
export function threadSecondsOf(pid: number): number {
  const secondsOf = (thread: string): number =>
    Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10) / 1e9;
  return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + secondsOf(thread), 0);
}

/** The disk space that a directory's files occupy. The server may delete some of them meanwhile. */
export function diskBytesOf(file: string): number {
  try {
    const stats = statSync(file);
    const names = stats.isDirectory() ? readdirSync(file) : [];
    return names.reduce((sum, name) => sum + diskBytesOf(path.join(file, name)), 512 * stats.blocks);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return 0;
    throw error;
  }
}
