/**
 * SDK load in a separate process: `clients` workers share one SDK client, each with `pipeline` operations in flight.
 * Each operation is randomly a read or a write. The same load can run through ioredis for comparison.
 */
import { Meter, readConfig, untilNoneInFlight } from './meter.js';
import type { Timing } from './meter.js';
import { Random, keyName } from './random.js';
import { connectIoredis, connectSdk } from './shared-clients.js';
import { fillerOf } from './filler.js';

export interface SdkLoadConfig extends Timing {
  /** The path of the `client` entry point in the build under test, or null to use ioredis. */
  readonly sdkFile: string | null;
  readonly endpoints: readonly string[];
  readonly clients: number;
  readonly pipeline: number;
  readonly keys: number;
  readonly valueBytes: number;
}

const config = readConfig<SdkLoadConfig>();
const meter = new Meter(config);
const client = await (config.sdkFile === null
  ? connectIoredis(config.endpoints[0] ?? '')
  : connectSdk(config.sdkFile, config.endpoints));
const value = Buffer.from(fillerOf(config.valueBytes));
let inFlight = 0;

const finished = meter.run();
for (let i = 0; i < config.clients * config.pipeline; i++) void keepBusy(i);
await finished;
await untilNoneInFlight(() => inFlight);
meter.print();
await client.close();

async function keepBusy(seed: number): Promise<void> {
  const random = new Random(seed);
  while (meter.isRunning) {
    const key = keyName(random.below(config.keys));
    const isRead = random.below(2) === 0;
    const startedMs = performance.now();
    let error: string | null = null;
    inFlight++;
    try {
      await (isRead ? client.get(key) : client.set(key, value));
    } catch (thrown) {
      error = thrown instanceof Error ? thrown.message : String(thrown);
    }
    inFlight--;
    meter.onReply(performance.now() - startedMs, error, isRead);
    if (error !== null) await new Promise((resolve) => setTimeout(resolve, 1));
  }
}
