/**
 * Runs workloads, one after another, in their own process. All callers share one client, and each has one operation in
 * flight. A missing key or a value of the wrong length aborts the run, because such reads would inflate the result.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { sizedDataSet, uniformDataSet } from './data-sets.js';
import { Meter, readConfig, type LoadResult, type Timing } from './meter.js';
import { connectEtcd, connectHttp, connectIoredis, connectMemcached, connectSdk } from './shared-clients.js';
import type { SizeName } from './value-sizes.js';
import { OperationSource, type ApplicationWorkload } from './ycsb.js';

type Workload = ApplicationWorkload | 'reads' | 'writes';

export interface ApplicationLoadConfig extends Timing {
  readonly client: 'sdk' | 'ioredis' | 'ioredis-unbatched' | 'http' | 'memcached' | 'etcd';
  readonly sdkFile: string;
  /** Only the SDK uses more than the first. */
  readonly endpoints: readonly string[];
  readonly workloads: readonly Workload[];
  readonly callers: number;
  readonly keys: number;
  readonly valueBytes: number;
  /** Use this set of keys and values, instead of `keys` and `valueBytes`. */
  readonly size?: SizeName;
  /** Write every key once before the first workload. */
  readonly fillsFirst?: boolean;
}

/** The generator prints one for each workload. */
export type ApplicationResult = Readonly<Record<'all' | 'reads' | 'writes', LoadResult>>;

/** The first workload gets the whole warm-up, during which V8 compiles the client. The others get this share of it. */
const LATER_WARM_SHARE = 0.2;

const config = readConfig<ApplicationLoadConfig>();
const [address = ''] = config.endpoints;
const client = await {
  sdk: () => connectSdk(config.sdkFile, config.endpoints),
  ioredis: () => connectIoredis(address),
  'ioredis-unbatched': () => connectIoredis(address, false),
  http: () => connectHttp(address),
  memcached: () => connectMemcached(address),
  etcd: () => connectEtcd(address),
}[config.client]();
const data =
  config.size === undefined ? uniformDataSet(config.keys, config.valueBytes) : sizedDataSet(config.size);

if (config.fillsFirst === true) await fill();
const results: ApplicationResult[] = [];
for (const workload of config.workloads)
  results.push(await measure(workload, config.warmSeconds * (results.length === 0 ? 1 : LATER_WARM_SHARE)));
process.stdout.write(`${JSON.stringify(results)}\n`);
await client.close();

async function fill(): Promise<void> {
  let next = 0;
  const keepWriting = async (): Promise<void> => {
    for (let key = next++; key < data.keys; key = next++)
      await client.set(data.nameOf(key), data.valueFor(key));
  };
  await Promise.all(Array.from({ length: config.callers }, keepWriting));
}

async function measure(workload: Workload, warmSeconds: number): Promise<ApplicationResult> {
  const source = new OperationSource(workload, data.keys);
  const meters = [new Meter(config), new Meter(config), new Meter(config)] as const;
  const [all, reads, writes] = meters;
  const keepBusy = async (): Promise<void> => {
    while (all.isRunning) {
      const { kind, key } = source.next();
      const isRead = kind === 'read';
      const startedMs = performance.now();
      let error: string | null = null;
      let reply: unknown;
      try {
        reply = await (isRead
          ? client.get(data.nameOf(key))
          : client.set(data.nameOf(key), data.valueFor(key)));
      } catch (thrown) {
        error = thrown instanceof Error ? thrown.message : String(thrown);
      }
      const latencyMs = performance.now() - startedMs;
      const problem = isRead && error === null ? data.problemIn(key, reply) : null;
      if (problem !== null) throw new Error(problem);
      all.onReply(latencyMs, error, isRead);
      (isRead ? reads : writes).onReply(latencyMs, error, isRead);
      if (error !== null) await sleep(1);
    }
  };
  const callers = Promise.all(Array.from({ length: config.callers }, keepBusy));
  const time = async (): Promise<void> => {
    await sleep(warmSeconds * 1000);
    for (const meter of meters) meter.open();
    await sleep(config.seconds * 1000);
    all.isRunning = false;
    // A slow operation can outlast a short window, which then stays open until the operations in flight have ended.
    if (all.isEmpty) await callers;
    for (const meter of meters) meter.close();
  };
  await Promise.all([callers, time()]);
  return { all: all.finish(), reads: reads.finish(), writes: writes.finish() };
}
