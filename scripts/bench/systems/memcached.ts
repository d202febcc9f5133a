/**
 * Runs Debian's memcached with its default thread count. It has no disk and no replicas, so it is an upper bound for a
 * cache's speed.
 */
import os from 'node:os';
import path from 'node:path';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import type { BenchContext, RunningSystem } from '../bench-context.js';
import { memcachedDialect } from '../load/dialects.js';
import { openSocket } from '../load/open-socket.js';
import { until } from '../processes/children.js';
import { isListening } from './listening.js';

const START_MS_MAX = 20_000;
const FILL_KEYS = 1000;
/** A generous allowance for the key, the header and slab class rounding. */
const ITEM_BYTES = 256;

/** Starts memcached and writes all of the benchmark's keys. Unless `more` sets a limit, it has memory for all of them. */
export async function startMemcached(
  context: BenchContext,
  directory: string,
  more: readonly string[] = [],
): Promise<RunningSystem & { readonly address: string }> {
  const { keys, valueBytes } = context.options;
  const [port = 0] = await freePorts(1);
  const megabytes = 1024 + Math.ceil((2 * keys * (valueBytes + ITEM_BYTES)) / 2 ** 20);
  // prettier-ignore
  const args = ['memcached', '--listen', '127.0.0.1', '--port', port, '--memory-limit', megabytes,
    '--user', os.userInfo().username, ...more];
  const child = context.children.start(
    'memcached',
    args.map(String),
    path.join(directory, 'server.log'),
    directory,
  );
  const address = `127.0.0.1:${port}`;
  try {
    await until(() => isListening(port), 'memcached is listening', START_MS_MAX);
    await fill(address, keys, valueBytes);
  } catch (error) {
    await child.stop();
    throw error;
  }
  return { address, pids: [child.pid], stop: () => child.stop() };
}

function fill(address: string, keys: number, valueBytes: number): Promise<void> {
  const dialect = memcachedDialect(valueBytes);
  const socket = openSocket(address, '');
  let sent = 0;
  let missingBytes = 0;
  return new Promise((resolve, reject) => {
    const next = (): void => {
      if (sent === keys) return void socket.end(resolve);
      socket.cork();
      for (const end = Math.min(keys, sent + FILL_KEYS); sent < end; sent++) {
        const { text, replyBytes } = dialect.write(sent);
        socket.write(text, 'latin1');
        missingBytes += replyBytes;
      }
      socket.uncork();
    };
    socket.on('error', reject);
    socket.on('data', (chunk: Buffer) => {
      const problem = dialect.problemIn(chunk);
      missingBytes -= chunk.length;
      if (problem !== null) socket.destroy(new Error(`memcached replied with ${problem}`));
      else if (missingBytes === 0) next();
    });
    next();
  });
}
