/** Runs a single Redis or Valkey process, which by default syncs every write to disk. */
import path from 'node:path';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import type { BenchContext, RunningSystem } from '../bench-context.js';
import { REDIS_SERVER, until, VALKEY_PROGRAM } from '../processes/children.js';
import { isListening } from './listening.js';

export interface RunningRespServer extends RunningSystem {
  readonly port: number;
}

const START_MS_MAX = 20_000;

/** AOF rewrites are disabled, because the forked process would compete for CPU at random times. */
export async function startRedis(
  context: BenchContext,
  directory: string,
  more: readonly string[] = [],
  command: readonly string[] = REDIS_SERVER,
): Promise<RunningRespServer> {
  const [port = 0] = await freePorts(1);
  // prettier-ignore
  const args = [...(context.tracer ?? []), ...command, '--port', String(port), '--bind', '127.0.0.1', '--dir', directory, '--save', '',
    '--appendonly', 'yes', '--appendfsync', 'always', '--auto-aof-rewrite-percentage', '0', ...more];
  const child = context.children.start('redis-server', args, path.join(directory, 'server.log'), directory);
  await until(() => isListening(port), 'redis-server is listening', START_MS_MAX);
  return { port, pids: [child.pid], stop: () => child.stop() };
}

export function startValkey(context: BenchContext, directory: string): Promise<RunningRespServer> {
  return startRedis(context, directory, [], [VALKEY_PROGRAM]);
}
