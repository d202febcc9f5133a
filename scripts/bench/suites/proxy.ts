/** `npm run bench -- proxy`: what `quorate proxy` costs, compared with a direct connection to the same node. */
import { parseArgs } from 'node:util';

import { inDirectory, numberOption, print, type BenchContext } from '../bench-context.js';
import { openSocket } from '../load/open-socket.js';
import { ReplyScanner } from '../load/reply-scanner.js';
import { rotate } from '../results/rows.js';
import { spreadOf } from '../results/statistics.js';
import { startProxy, withCluster } from '../systems/quorate.js';

export const HELP = `npm run bench -- proxy [options]

Measures GET and SET on a three-node cluster, directly and through the proxy, in alternating rounds. The goals are that
the proxy adds at most 0.2 ms to the median latency, and keeps 0.7 of the pipelined rate.

  --rounds N    number of rounds, after one that warms up (default 5)
  --seconds N   duration of each measurement (default 2)

Exit codes: 0 the goals are met; 1 otherwise; 2 usage error.`;

const ADDED_MS_MAX = 0.2;
const RATE_RATIO_MIN = 0.7;
const PIPELINED = { connections: 8, depth: 100 };
const SINGLE = { connections: 1, depth: 1 };
const BATCHES = 64;

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: { rounds: { type: 'string', default: '5' }, seconds: { type: 'string', default: '2' } },
  });
  const rounds = numberOption('rounds', values.rounds, 1, 100);
  const durationMs = 1000 * numberOption('seconds', values.seconds, 0.1, 600);
  return withCluster(context, (cluster) =>
    inDirectory(context, async (directory) => {
      const direct = `127.0.0.1:${cluster.forwardPorts[0]}`;
      const proxy = await startProxy(context, directory, ['--nodes', direct, '--no-discover']);
      return (await compare([direct, proxy.address], rounds, durationMs).finally(() => proxy.close()))
        ? 0
        : 1;
    }),
  );
}

/** Returns whether the goals are met. */
async function compare(addresses: readonly string[], rounds: number, durationMs: number): Promise<boolean> {
  let isMet = true;
  for (const load of [PIPELINED, SINGLE]) {
    for (const name of ['SET', 'GET']) {
      const sides = addresses.map((address) => ({ address, results: [] as number[] }));
      for (let round = 0; round <= rounds; round++) {
        for (const { address, results } of rotate(sides, round)) {
          const startMs = performance.now();
          const runs = Array.from({ length: load.connections }, () =>
            drive(address, name, load.depth, durationMs),
          );
          const latenciesMs = (await Promise.all(runs)).flat();
          const rate = (1000 * latenciesMs.length * load.depth) / (performance.now() - startMs);
          if (round > 0) results.push(load === SINGLE ? spreadOf(latenciesMs).median : rate);
        }
      }
      const [direct = 0, proxied = 0] = sides.map(({ results }) => spreadOf(results).median);
      isMet &&= load === SINGLE ? proxied - direct <= ADDED_MS_MAX : proxied / direct >= RATE_RATIO_MIN;
      print(
        load === SINGLE
          ? `${name} median: ${direct.toFixed(3)} ms direct, ${proxied.toFixed(3)} ms proxied, ${(proxied - direct).toFixed(3)} ms added`
          : `${name} pipelined: ${direct.toFixed(0)}/s direct, ${proxied.toFixed(0)}/s proxied, ratio ${(proxied / direct).toFixed(2)}`,
      );
    }
  }
  return isMet;
}

function encode(name: string, key: number): string {
  const words = [name, `key:${key}`, ...(name === 'SET' ? ['v'.repeat(100)] : [])];
  return `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`;
}

const encoded = new Map<string, Buffer[]>();

/** Sends one batch at a time on one connection, and returns each batch's latency. */
function drive(address: string, name: string, depth: number, durationMs: number): Promise<number[]> {
  const batches =
    encoded.get(name + depth) ??
    Array.from({ length: BATCHES }, (_, batch) =>
      Buffer.from(Array.from({ length: depth }, (__, i) => encode(name, batch * depth + i)).join('')),
    );
  encoded.set(name + depth, batches);
  return new Promise((resolve, reject) => {
    const socket = openSocket(address, '');
    const endMs = performance.now() + durationMs;
    const latenciesMs: number[] = [];
    let sentMs = 0;
    let missing = 0;
    const send = (): void => {
      sentMs = performance.now();
      missing = depth;
      if (sentMs >= endMs) socket.destroy();
      else socket.write(batches[latenciesMs.length % BATCHES] as Buffer);
    };
    const scanner = new ReplyScanner((error) => {
      if (error !== null) socket.destroy(new Error(error));
      else if (--missing === 0) {
        latenciesMs.push(performance.now() - sentMs);
        send();
      }
    });
    socket.on('data', (bytes: Buffer) => scanner.feed(bytes));
    socket.on('error', reject).on('close', () => resolve(latenciesMs));
    socket.on('end', () => reject(new Error(`${address} closed the connection`)));
    send();
  });
}
