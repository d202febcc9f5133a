/**
 * The SDK benchmarks that aren't a steady load. Each runs in its own process, fails if it didn't measure what it claims
 * to, and prints its figures as JSON.
 */
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';

import type { CacheClient, ConnectOptions } from '../../../src/roots/sdk.js';
import type { Figure } from '../results/samples.js';
import { median } from '../results/statistics.js';
import { readConfig } from './meter.js';
import { keyName } from './random.js';
import { fillerOf } from './filler.js';

export interface SdkCaseConfig {
  readonly row: string;
  /** The path of the `client` entry point in the build under test. */
  readonly sdkFile: string;
  readonly endpoints: readonly string[];
  readonly seconds: number;
  readonly valueBytes: number;
}

const NEAR_KEYS = 1000;
const HITS_PER_TURN = 10_000;
const STAMPEDE_CLIENTS = 4;
const STAMPEDE_CALLERS = 10_000;
const LOADER_MS = 10;
const BULK_ITEMS = 1_000_000;
const MIB = 1024 * 1024;

const CASES: Readonly<Record<string, () => Promise<Figure[]>>> = {
  'sdk.near-hit': nearHits,
  'sdk.stampede': stampedes,
  'sdk.set-many': setMany,
};

const config = readConfig<SdkCaseConfig>();
const sdk = (await import(config.sdkFile)) as { connect(options: ConnectOptions): Promise<CacheClient> };
const clients: CacheClient[] = [];
const text = fillerOf(config.valueBytes);
try {
  process.stdout.write(`${JSON.stringify(await CASES[config.row]?.())}\n`);
} finally {
  await Promise.all(clients.map((client) => client.close()));
}

async function connect(): Promise<CacheClient> {
  const client = await sdk.connect({ endpoints: config.endpoints });
  clients.push(client);
  return client;
}

/** Runs `measure` repeatedly for the row's duration, and returns the median result. */
async function medianOf(measure: (round: number) => Promise<number>): Promise<number> {
  const results: number[] = [];
  const endMs = performance.now() + config.seconds * 1000;
  do results.push(await measure(results.length));
  while (performance.now() < endMs);
  return median(results);
}

/**
 * Times sequential `get` and `getOrLoad` calls. It yields between batches, so that the near cache's watch can receive
 * its messages.
 */
async function nearHits(): Promise<Figure[]> {
  const rows = (await connect()).namespace<{ text: string }>('near', { near: true });
  const keys = Array.from({ length: NEAR_KEYS }, (_, i) => keyName(i));
  await Promise.all(keys.map((key) => rows.set(key, { text }).then(() => rows.get(key))));
  const before = rows.stats();
  const timeOf = (read: (key: string) => Promise<unknown>): Promise<number> =>
    medianOf(async () => {
      await nextTurn();
      const beganMs = performance.now();
      for (let i = 0; i < HITS_PER_TURN; i++) await read(keys[i % NEAR_KEYS] as string);
      return ((performance.now() - beganMs) * 1e6) / HITS_PER_TURN;
    });
  const load = (): { text: string } => ({ text });
  const getNs = await timeOf((key) => rows.get(key));
  const getOrLoadNs = await timeOf((key) => rows.getOrLoad(key, load));
  const { hits, nearHits: near } = rows.stats();
  const share = (near - before.nearHits) / (hits - before.hits);
  if (share < 0.99) throw new Error(`the near cache served only ${(100 * share).toFixed(1)} % of the reads`);
  return [
    { value: getNs, unit: 'ns for `get`' },
    { value: getOrLoadNs, unit: 'ns for `getOrLoad`' },
  ];
}

/** The callers are spread over several clients, so that the cluster's lease is needed to avoid duplicate loads. */
async function stampedes(): Promise<Figure[]> {
  const all = await Promise.all(Array.from({ length: STAMPEDE_CLIENTS }, connect));
  const namespaces = all.map((client) => client.namespace<string>('stampede'));
  const value = await medianOf(async (key) => {
    let loads = 0;
    const load = (): Promise<string> => (loads++, sleep(LOADER_MS, text));
    const beganMs = performance.now();
    await Promise.all(
      namespaces.flatMap((rows) =>
        Array.from({ length: STAMPEDE_CALLERS / STAMPEDE_CLIENTS }, () => rows.getOrLoad(key, load)),
      ),
    );
    if (loads !== 1) throw new Error(`a stampede had ${loads} loads`);
    return performance.now() - beganMs;
  });
  return [{ value, unit: `ms, including one ${LOADER_MS} ms loader call` }];
}

/** Reports peak memory beyond what the items themselves take. */
async function setMany(): Promise<Figure[]> {
  const client = await connect();
  const opened: string[] = [];
  client.on('unavailable', ({ error }) => opened.push(error.message));
  const entries = Array.from({ length: BULK_ITEMS }, (_, i) => [keyName(i), text] as const);
  const residentBytes = process.memoryUsage.rss();
  const delays = monitorEventLoopDelay();
  delays.enable();
  await sleep(50); // wait for the monitor's first sample
  const beganMs = performance.now();
  await client.setMany(entries);
  const seconds = (performance.now() - beganMs) / 1000;
  await sleep(50); // wait for the monitor's last sample
  if (opened.length > 0) throw new Error(`breakers opened ${opened.length} times: ${opened[0]}`);
  return [
    { value: seconds, unit: 's' },
    { value: (process.resourceUsage().maxRSS * 1024 - residentBytes) / MIB, unit: 'MiB in the client' },
    { value: delays.max / 1e6, unit: 'ms longest stall' },
  ];
}
