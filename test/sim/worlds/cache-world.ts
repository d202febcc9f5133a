/**
 * Runs real nodes and complete SDK clients, including their promises, in simulated time. A test is an async function,
 * and `play` advances time until it finishes. All promises that can settle do so before time advances again, so a run
 * depends only on its seed.
 */
import { valueFormats } from '../../../src/adapters/sdk/index.js';
import { encodeUtf8, Prng, slotOfKey } from '../../../src/foundation/base/index.js';
import {
  connectWith,
  type CacheClient,
  type ClientPorts,
  type ConnectOptions,
} from '../../../src/client/index.js';
import type { Machine } from '../world/cluster.js';
import { WORLD, type Owner } from '../world/loop.js';
import { NodeClock, NodeTimers, SeededEntropy } from '../world/ports.js';
import { PlainWorld } from './plain-world.js';

const PLAY_MS_MAX = 600_000;
const USUAL_FEED = { bytesMax: 1024 * 1024, eventsMax: 32_768 };

type Options = NonNullable<ConstructorParameters<typeof PlainWorld>[2]> & {
  readonly shards?: number;
  readonly seed?: number;
};

export class CacheWorld extends PlainWorld {
  readonly prng: Prng;
  private readonly owners = new Map<CacheClient, Owner>();

  constructor({ shards = 4, seed = 1, ...options }: Options = {}) {
    super(shards, seed, { feed: USUAL_FEED, ...options });
    this.prng = new Prng(seed).stream('clients');
    // Wait until the coordinator accepts settings.
    this.until('founded', 10_000, () =>
      this.checkers.truth.state?.shards.length === shards && this.look() !== null ? null : 'not yet',
    );
    this.run(500);
  }

  /** Each client is a separate simulated process. */
  async connect(
    options: Partial<ConnectOptions> = {},
    ports: Partial<ClientPorts> = {},
  ): Promise<CacheClient> {
    const owner = this.loop.owner();
    const clock = new NodeClock(this.loop, 1, this.prng.below(1_000_000));
    const client = await connectWith(
      {
        clock,
        timers: new NodeTimers(this.loop, owner, clock, `client ${owner}`),
        entropy: new SeededEntropy(this.prng.stream(`client ${owner}`)),
        transport: this.network.cacheTransport(owner, (address) => this.cluster.resolve(address)),
        formats: valueFormats,
        tracer: null,
        ...ports,
      },
      { endpoints: this.cluster.machines.map(({ settings }) => settings.grpc), ...options },
    );
    this.owners.set(client, owner);
    return client;
  }

  /** Returns the client's simulated process, for use with `network.hideClient`, `loop.pause` and `loop.kill`. */
  ownerOf(client: CacheClient): Owner {
    return this.owners.get(client) as Owner;
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.loop.schedule(WORLD, ms, resolve));
  }

  /** Returns how many simulated milliseconds `work` takes to resolve or reject. */
  async timeOf(work: Promise<unknown>): Promise<number> {
    const beganMs = this.loop.now();
    await work.catch(() => undefined);
    return this.loop.now() - beganMs;
  }

  shardOfKey(key: string): number {
    const slot = slotOfKey(encodeUtf8(key));
    const shards = this.checkers.truth.state?.shards ?? [];
    return shards.find(({ firstSlot, lastSlot }) => firstSlot <= slot && slot <= lastSlot)?.id ?? 0;
  }

  /** Kills all machines except the first `count`, and returns the killed machines. */
  killAllBut(count: number): Machine[] {
    const killed = this.cluster.machines.slice(count);
    for (const machine of killed) this.cluster.crash(machine, 'kill');
    return killed;
  }

  async play<T>(scenario: () => Promise<T>): Promise<T> {
    const endMs = this.loop.now() + PLAY_MS_MAX;
    let isOver = false;
    const outcome = scenario().finally(() => (isOver = true));
    outcome.catch(() => undefined);
    while (!isOver) {
      if (this.loop.now() > endMs)
        throw new Error(`the scenario did not end within ${PLAY_MS_MAX} simulated ms`);
      await new Promise((resolve) => process.nextTick(resolve));
      // Skip ahead to the next event.
      if (!isOver && this.loop.step(endMs + 1)) this.run(0.25);
    }
    if (this.cluster.failure !== null) throw new Error(`a node has failed: ${String(this.cluster.failure)}`);
    return outcome;
  }
}

/** Runs a scenario in a new cluster with one client. */
export function playing(
  scenario: (cache: CacheClient, world: CacheWorld) => Promise<void>,
  options?: Options,
): () => Promise<void> {
  return () => {
    const world = new CacheWorld(options);
    return world.play(async () => scenario(await world.connect(), world));
  };
}

/** A promise that the test settles. */
export function gate<T = void>(): { promise: Promise<T>; open: (value: T) => void } {
  let open: (value: T) => void = () => undefined;
  const promise = new Promise<T>((resolve) => (open = resolve));
  return { promise, open };
}

export async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const item of items) list.push(item);
  return list;
}
