/**
 * A unary gRPC load generator that runs in its own process. Like any client generated from the protos, it uses no shard
 * map and no batching.
 */
import { credentials, loadPackageDefinition } from '@grpc/grpc-js';
import type { Client, GrpcObject, ServiceClientConstructor, ServiceError } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

import { Meter, readConfig, untilNoneInFlight } from './meter.js';
import type { Timing } from './meter.js';
import { Random, keyName } from './random.js';
import { fillerOf } from './filler.js';

export interface GrpcLoadConfig extends Timing {
  readonly protoFile: string;
  /** Clients are spread over these addresses, with one channel per address. */
  readonly addresses: readonly string[];
  readonly mode: 'writes' | 'reads';
  readonly clients: number;
  readonly keys: number;
  readonly valueBytes: number;
}

type Call = (request: object, done: (error: ServiceError | null) => void) => void;

const config = readConfig<GrpcLoadConfig>();
const meter = new Meter(config);
const packages = loadPackageDefinition(loadSync(config.protoFile, { longs: Number }));
const { Cache } = (packages['quorate'] as GrpcObject)['v1'] as GrpcObject as {
  Cache: ServiceClientConstructor;
};
const channels = config.addresses.map(
  (address) => new Cache(address, credentials.createInsecure()) as Client,
);
const isRead = config.mode === 'reads';
const value = Buffer.from(fillerOf(config.valueBytes));
let inFlight = 0;

const finished = meter.run();
for (let i = 0; i < config.clients; i++) keepBusy(i);
await finished;
await untilNoneInFlight(() => inFlight);
meter.print();
channels.forEach((channel) => channel.close());

function keepBusy(client: number): void {
  const random = new Random(client);
  const channel = channels[client % channels.length] as Client & Record<'get' | 'set', Call>;
  const next = (): void => {
    if (!meter.isRunning) return;
    const key = Buffer.from(keyName(random.below(config.keys)));
    const startedMs = performance.now();
    inFlight++;
    const done = (error: ServiceError | null): void => {
      inFlight--;
      meter.onReply(performance.now() - startedMs, error?.message ?? null, isRead);
      // An immediate rejection must not cause an endless loop within one event loop turn.
      if (error) setTimeout(next, 1);
      else next();
    };
    if (isRead) channel.get({ key }, done);
    else channel.set({ key, value }, done);
  };
  next();
}
