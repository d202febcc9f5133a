/**
 * The workloads of the scale-out benchmark, which are the same on real processes and in the simulator. Each node has one
 * application, whose callers each wait for a reply before they send the next command. Every reply is checked.
 */
import assert from 'node:assert/strict';

import { encodeUtf8, slotOfKey } from '../../../src/foundation/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import { keyName, Random } from '../load/random.js';
import { slotOwners } from '../load/resp-values.js';
import { ClusterClient, PlainClient, type Dial } from './clients.js';
import { measurementOf, type Measurement, type NodeTotals } from './counts.js';

/** A running cluster. Nodes are numbered from 0. */
export interface CountedCluster {
  /** Each node's Redis listener that forwards commands. */
  readonly addresses: readonly string[];
  /** Each node's Redis listener with `routing=moved`. */
  readonly movedAddresses: readonly string[];
  readonly dial: Dial;
  startProxy(node: number): Promise<{ readonly address: string; close(): unknown }>;
  connectSdk(node: number): Promise<CacheClient>;
  readTotals(): Promise<NodeTotals[]>;
  sleep(ms: number): Promise<void>;
}

export interface Load {
  readonly workloads: readonly WorkloadName[];
  /** The callers of each node's application. */
  readonly callers: number;
  /** The measured commands of each node's application. A quarter as many warm up the nodes first. */
  readonly commands: number;
}

const KEYS_PER_NODE = 100;
const VALUE = 'x'.repeat(128);
const VALUE_BYTES = Buffer.from(VALUE);
const AS_BYTES = { as: 'bytes' } as const;
const IDLE_SECONDS = 10;
/** The time for the previous workload's sessions and subscriptions to end. */
const REST_MS = 500;

/** One node's clients. */
class Application {
  private readonly opened: { close(): unknown }[] = [];
  private readonly random: Random;

  constructor(
    readonly cluster: CountedCluster,
    readonly node: number,
    private readonly callers: number,
  ) {
    this.random = new Random(node);
  }

  /** Closes the client at the end of the workload. */
  keep<T extends { close(): unknown }>(client: T): T {
    this.opened.push(client);
    return client;
  }

  connect(address = this.cluster.addresses[this.node] as string): PlainClient {
    return this.keep(new PlainClient(this.cluster.dial, address));
  }

  connectToNextNode(): PlainClient {
    const { addresses } = this.cluster;
    return this.connect(addresses[(this.node + 1) % addresses.length]);
  }

  eachCaller<T>(create: (caller: number) => T): T[] {
    return Array.from({ length: this.callers }, (_, caller) => create(caller));
  }

  /** Any key of the cluster. */
  key(): string {
    return keyName(this.random.below(KEYS_PER_NODE * this.cluster.addresses.length));
  }

  async close(): Promise<void> {
    for (const client of this.opened.toReversed()) await client.close();
  }
}

/** What a caller does again and again. */
type Step = () => Promise<void>;

interface Workload {
  readonly commandsPerStep?: number;
  /** Replaces the load's callers. */
  readonly callers?: number;
  /** Multiplies the load's commands. */
  readonly length?: number;
  /** Connects, and returns each caller's step. */
  open(application: Application): Promise<Step[]> | Step[];
}

type Caller = Pick<ClusterClient, 'call'>;

function strings(
  command: 'SET' | 'GET',
  connect: (app: Application) => Promise<Caller[]> | Caller[],
): Workload {
  const [words, reply] = command === 'SET' ? [[VALUE], 'OK'] : [[], VALUE];
  return {
    open: async (app) =>
      (await connect(app)).map(
        (client) => async () => assert.equal(await client.call(command, app.key(), ...words), reply),
      ),
  };
}

function plainClients(app: Application): Caller[] {
  return app.eachCaller(() => app.connect());
}

async function proxiedClients(app: Application): Promise<Caller[]> {
  const { address } = app.keep(await app.cluster.startProxy(app.node));
  return app.eachCaller(() => app.connect(address));
}

async function clusterClient(app: Application): Promise<Caller[]> {
  const client = app.keep(new ClusterClient(app.cluster.dial));
  await client.fetchMap(app.cluster.movedAddresses[app.node] as string);
  return app.eachCaller(() => client);
}

async function keyOfEachNode(app: Application): Promise<string[]> {
  const { addresses, movedAddresses } = app.cluster;
  const { ownerOf } = slotOwners(await app.connect(movedAddresses[app.node]).call('CLUSTER', 'SLOTS'));
  const keys = new Map<number, string>();
  for (let i = 0; i < KEYS_PER_NODE * addresses.length && keys.size < addresses.length; i++)
    keys.set(ownerOf[slotOfKey(encodeUtf8(keyName(i)))] as number, keyName(i));
  return [...keys.values()];
}

function sdk(step: (cache: CacheClient, key: string) => Promise<void>): Workload {
  return {
    open: async (app) => {
      const cache = app.keep(await app.cluster.connectSdk(app.node));
      // The SDK connects to a node on first use, and the warm-up is too short to reach every node of a large cluster.
      await Promise.all((await keyOfEachNode(app)).map((key) => step(cache, key)));
      return app.eachCaller(() => () => step(cache, app.key()));
    },
  };
}

/** Each caller has a queue, with a worker on the next node that waits for a job, and removes it when it is done. */
function openQueues(app: Application): Step[] {
  return app.eachCaller((caller) => {
    const [producer, worker] = [app.connect(), app.connectToNextNode()];
    const [waiting, active] = [
      `{queue:${app.node}:${caller}}:waiting`,
      `{queue:${app.node}:${caller}}:active`,
    ];
    return async () => {
      const taken = worker.call('BLMOVE', waiting, active, 'RIGHT', 'LEFT', '0');
      const [job] = await Promise.all([taken, producer.call('LPUSH', waiting, VALUE)]);
      assert.equal(job, VALUE);
      assert.equal(await worker.call('LREM', active, '1', VALUE), 1);
    };
  });
}

/** Each application publishes on its own channel, which has one subscriber. */
function channels(subscriberOf: (app: Application) => PlainClient): Workload {
  return {
    open: async (app) => {
      const channel = `channel:${app.node}`;
      await subscriberOf(app).call('SUBSCRIBE', channel);
      return plainClients(app).map(
        (client) => async () => assert.equal(await client.call('PUBLISH', channel, VALUE), 1),
      );
    },
  };
}

const WORKLOADS = {
  'cluster-set': strings('SET', clusterClient),
  'cluster-get': strings('GET', clusterClient),
  'cluster-set-single': { ...strings('SET', clusterClient), callers: 1, length: 1 / 4 },
  // It lasts for several ticks, so that leaders begin to confirm reads with only one follower.
  'cluster-get-few': { ...strings('GET', clusterClient), callers: 4, length: 2 },
  'sdk-set': sdk(async (cache, key) => void (await cache.set(key, VALUE_BYTES, AS_BYTES))),
  'sdk-get': sdk(async (cache, key) => assert.equal((await cache.get(key, AS_BYTES))?.length, VALUE.length)),
  'plain-set': strings('SET', plainClients),
  'plain-get': strings('GET', plainClients),
  'proxy-set': strings('SET', proxiedClients),
  'proxy-get': strings('GET', proxiedClients),
  queues: { commandsPerStep: 3, open: openQueues },
  'publish-one': channels((app) => app.connect(app.cluster.addresses[0])),
  'publish-all': { ...channels((app) => app.connectToNextNode()), callers: 4, length: 1 / 12 },
} satisfies Record<string, Workload>;

export type WorkloadName = 'idle' | keyof typeof WORKLOADS;
/** `idle` is first, because it is measured before any client has connected. */
export const WORKLOAD_NAMES = ['idle', ...Object.keys(WORKLOADS)] as readonly WorkloadName[];

/** Measures the workloads one after another. Throws if a command fails or gets a wrong reply. */
export async function* measureAll(cluster: CountedCluster, load: Load): AsyncGenerator<Measurement> {
  if (load.workloads.includes('idle')) yield measureIdle(cluster);
  const names = load.workloads.filter((name) => name !== 'idle');
  if (names.length > 0) await fill(cluster);
  for (const name of names) yield measure(cluster, name, load);
}

async function measureIdle(cluster: CountedCluster): Promise<Measurement> {
  const before = await cluster.readTotals();
  await cluster.sleep(1000 * IDLE_SECONDS);
  return measurementOf('idle', before, await cluster.readTotals(), IDLE_SECONDS * before.length);
}

async function fill({ addresses, dial }: CountedCluster): Promise<void> {
  const fillThrough = async (address: string, node: number): Promise<void> => {
    const client = new PlainClient(dial, address);
    const keys = Array.from({ length: KEYS_PER_NODE }, (_, i) => keyName(node * KEYS_PER_NODE + i));
    await Promise.all(keys.map((key) => client.call('SET', key, VALUE))).finally(() => client.close());
  };
  await Promise.all(addresses.map(fillThrough));
}

async function measure(
  cluster: CountedCluster,
  name: keyof typeof WORKLOADS,
  load: Load,
): Promise<Measurement> {
  const workload: Workload = WORKLOADS[name];
  const { commandsPerStep = 1, length = 1, callers = load.callers } = workload;
  const steps = Math.ceil((load.commands * length) / commandsPerStep);
  const applications = cluster.addresses.map((_, node) => new Application(cluster, node, callers));
  try {
    const opened = await Promise.all(applications.map(async (application) => workload.open(application)));
    await cluster.sleep(REST_MS);
    await Promise.all(opened.map((each) => repeat(each, steps / 4)));
    const before = await cluster.readTotals();
    await Promise.all(opened.map((each) => repeat(each, steps)));
    return measurementOf(name, before, await cluster.readTotals(), steps * commandsPerStep * before.length);
  } finally {
    await Promise.all(applications.map((application) => application.close()));
  }
}

/** Lets the callers take `count` steps together. */
async function repeat(callers: readonly Step[], count: number): Promise<void> {
  let left = count;
  const run = async (step: Step): Promise<void> => {
    while (left-- > 0) await step();
  };
  await Promise.all(callers.map(run));
}
