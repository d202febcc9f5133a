/**
 * Runs YCSB workloads, one after another, in their own process. All callers share one client, and each has one operation
 * in flight. A missing key aborts the run, because misses are cheaper than hits and would inflate the result.
 */
import { Meter, readConfig, type LoadResult, type Timing } from './meter.js';
import { keyName } from './random.js';
import { connectEtcd, connectIoredis, connectMemcached, connectSdk } from './shared-clients.js';
import { OperationSource, type ApplicationWorkload } from './ycsb.js';

export interface ApplicationLoadConfig extends Timing {
  readonly client: 'sdk' | 'ioredis' | 'memcached' | 'etcd';
  readonly sdkFile: string;
  /** Only the SDK uses more than the first. */
  readonly endpoints: readonly string[];
  readonly workloads: readonly ApplicationWorkload[];
  readonly callers: number;
  readonly keys: number;
  readonly valueBytes: number;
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
  memcached: () => connectMemcached(address),
  etcd: () => connectEtcd(address),
}[config.client]();
const value = Buffer.alloc(config.valueBytes, 120);

const results: ApplicationResult[] = [];
for (const workload of config.workloads)
  results.push(await measure(workload, config.warmSeconds * (results.length === 0 ? 1 : LATER_WARM_SHARE)));
process.stdout.write(`${JSON.stringify(results)}\n`);
await client.close();

async function measure(workload: ApplicationWorkload, warmSeconds: number): Promise<ApplicationResult> {
  const source = new OperationSource(workload, config.keys);
  const timing = { ...config, warmSeconds };
  const [all, reads, writes] = [new Meter(timing), new Meter(timing), new Meter(timing)];
  const keepBusy = async (): Promise<void> => {
    while (all.isRunning) {
      const { kind, key } = source.next();
      const isRead = kind === 'read';
      const startedMs = performance.now();
      let error: string | null = null;
      let reply: unknown;
      try {
        reply = await (isRead ? client.get(keyName(key)) : client.set(keyName(key), value));
      } catch (thrown) {
        error = thrown instanceof Error ? thrown.message : String(thrown);
      }
      const latencyMs = performance.now() - startedMs;
      all.onReply(latencyMs, error, isRead);
      (isRead ? reads : writes).onReply(latencyMs, error, isRead);
      if (error !== null) await new Promise((resolve) => setTimeout(resolve, 1));
      else if (isRead && (reply === null || reply === undefined))
        throw new Error(`${keyName(key)} is missing`);
    }
  };
  await Promise.all([
    all.run(),
    reads.run(),
    writes.run(),
    ...Array.from({ length: config.callers }, keepBusy),
  ]);
  return { all: all.finish(), reads: reads.finish(), writes: writes.finish() };
}
