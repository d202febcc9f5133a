/** `npm run bench -- large`: how large values affect a three-node cluster and its other clients. */
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { loopbackAddresses, numberOption, print, type BenchContext } from '../bench-context.js';
import { measureLargeRequests } from '../load/large-requests.js';
import { openSocket } from '../load/open-socket.js';
import { Random, keyName } from '../load/random.js';
import { ReplyScanner } from '../load/reply-scanner.js';
import { cpuSecondsOf } from '../processes/children.js';
import { electionsOf, valuesOf } from '../../../chaos/processes/parse-metrics.js';
import { quantile } from '../results/statistics.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';

export const HELP = `npm run bench -- large [options]

Clients write and read large values as fast as three nodes allow, while another client writes small values. For each
size, prints the cost of the large commands, the latency of the small commands, the longest event loop delay, and the
number of elections.

  --mib SIZES      value sizes in MiB, separated by commas (default 1,4,8)
  --clients N      clients with large values, spread over the nodes; every fourth command is a read (default 6)
  --seconds N      how long each size is measured (default 15)
  --requests TEXT  instead, send single requests of 60 to 63 MiB through each node, and print the longest event loop
                   turn in CPU time; TEXT is a regular expression for their names, such as MSET, or . for all
  --profiles DIR   write the nodes' CPU profiles to DIR, for Chrome DevTools
  --program FILE   the quorate.js to measure, instead of this checkout's build
  --json           print one line of JSON for each size

Exit codes: 0 no election occurred and no command failed; 1 otherwise; 2 usage error.`;

const MIB = 1024 * 1024;
const KEYS = 32;

interface Counts {
  readonly latenciesMs: number[];
  readonly errors: string[];
}

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      mib: { type: 'string', default: '1,4,8' },
      clients: { type: 'string', default: '6' },
      seconds: { type: 'string', default: '15' },
      requests: { type: 'string' },
      profiles: { type: 'string' },
      program: { type: 'string', default: defaults.program },
      json: { type: 'boolean', default: false },
    },
  });
  const sizes = values.mib.split(',').map((text) => numberOption('mib', text, 0.01, 63));
  const clients = numberOption('clients', values.clients, 1, 256);
  const seconds = numberOption('seconds', values.seconds, 1, 600);
  const nodeArgs = values.profiles ? ['--cpu-prof', '--cpu-prof-dir', path.resolve(values.profiles)] : [];
  const context = { ...defaults, nodeArgs, program: path.resolve(values.program) };
  if (values.requests !== undefined)
    return (await measureLargeRequests(context, new RegExp(values.requests))) ? 0 : 1;
  let hasPassed = true;
  for (const mib of sizes) {
    const value = randomBytes(Math.round(mib * MIB));
    const limit = ['--limits-value-bytes-max', String(value.length)];
    const figures = {
      mib,
      ...(await withCluster(context, (cluster) => measure(cluster, value, clients, seconds), 16, limit)),
    };
    print(values.json ? JSON.stringify(figures) : describe(figures));
    hasPassed &&= figures.elections === 0 && figures.errors === 0;
  }
  return hasPassed ? 0 : 1;
}

interface Figures {
  readonly mib: number;
  readonly perSecond: number;
  /** CPU time per large command, summed over all three nodes. */
  readonly cpuMs: number;
  readonly smallP50Ms: number;
  readonly smallMaxMs: number;
  readonly loopDelayMaxMs: number;
  readonly elections: number;
  readonly errors: number;
  readonly firstError: string;
}

async function measure(
  cluster: RunningQuorate,
  value: Buffer,
  clients: number,
  seconds: number,
): Promise<Omit<Figures, 'mib'>> {
  const addresses = loopbackAddresses(cluster.forwardPorts);
  const large: Counts = { latenciesMs: [], errors: [] };
  const small: Counts = { latenciesMs: [], errors: [] };
  const electionsBefore = electionsOf(await cluster.metrics());
  const cpuBefore = cpuSecondsOf(cluster.pids);
  const endMs = performance.now() + seconds * 1000;
  await Promise.all([
    runClient(addresses[0] ?? '', clients, value.subarray(0, 16), endMs, small),
    ...Array.from({ length: clients }, (_, i) => runClient(addresses[i % 3] ?? '', i, value, endMs, large)),
  ]);
  const cpuSeconds = cpuSecondsOf(cluster.pids) - cpuBefore;
  const pages = await cluster.metrics();
  const errors = [...large.errors, ...small.errors];
  return {
    perSecond: large.latenciesMs.length / seconds,
    cpuMs: (1000 * cpuSeconds) / large.latenciesMs.length,
    smallP50Ms: quantile(small.latenciesMs, 0.5),
    smallMaxMs: quantile(small.latenciesMs, 1),
    loopDelayMaxMs: 1000 * Math.max(...valuesOf(pages, 'event_loop_delay_seconds')),
    elections: electionsOf(pages) - electionsBefore,
    errors: errors.length,
    firstError: errors[0] ?? '',
  };
}

/** Sends commands one at a time until `endMs`. Values of different sizes use different keys. */
function runClient(
  address: string,
  seed: number,
  value: Buffer,
  endMs: number,
  counts: Counts,
): Promise<void> {
  const random = new Random(seed);
  const socket = openSocket(address, '');
  let sent = 0;
  let sentAtMs = 0;
  return new Promise((resolve, reject) => {
    const next = (): void => {
      sentAtMs = performance.now();
      if (sentAtMs >= endMs) return void socket.end(resolve);
      const key = `${value.length}:${keyName(random.below(KEYS))}`;
      const keyText = `$${key.length}\r\n${key}\r\n`;
      if (++sent % 4 === 0) return void socket.write(`*2\r\n$3\r\nGET\r\n${keyText}`);
      socket.cork();
      socket.write(`*3\r\n$3\r\nSET\r\n${keyText}$${value.length}\r\n`);
      socket.write(value);
      socket.write('\r\n');
      socket.uncork();
    };
    const scanner = new ReplyScanner((error) => {
      if (error === null) counts.latenciesMs.push(performance.now() - sentAtMs);
      else counts.errors.push(error);
      next();
    });
    socket.on('data', (bytes: Buffer) => scanner.feed(bytes));
    socket.on('error', reject);
    socket.on('close', () => reject(new Error(`${address} closed the connection`)));
    next();
  });
}

function describe(figures: Figures): string {
  const { mib, perSecond, cpuMs, smallP50Ms, smallMaxMs, loopDelayMaxMs, elections, errors } = figures;
  return (
    `${mib} MiB: ${perSecond.toFixed(1)}/s, ${cpuMs.toFixed(0)} ms of CPU time each; ` +
    `small commands p50 ${smallP50Ms.toFixed(0)} ms, at most ${smallMaxMs.toFixed(0)} ms; ` +
    `longest event loop delay ${loopDelayMaxMs.toFixed(0)} ms; ${elections} elections; ${errors} errors` +
    (errors === 0 ? '' : `, the first: ${figures.firstError}`)
  );
}
