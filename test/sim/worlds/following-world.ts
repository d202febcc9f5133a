/** Two simulated clusters that share a clock. The real CLI makes the target cluster follow the source cluster. */
import type { CliDeps } from '../../../src/cli/index.js';
import { BulkClient, type CacheClient, type KeyState } from '../../../src/client/index.js';
import type { ControlClient } from '../../../src/foundation/ports/index.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';
import { keysOfCluster } from '../../support/clients/cluster-keys.js';
import { CacheWorld } from './cache-world.js';

const STEP_MS = 2;
const PLAY_MS_MAX = 600_000;

export interface SimulatedCommand {
  readonly ended: Promise<RanCommand>;
  /** What the command has written to standard error so far. */
  readonly notes: string[];
  /** Stops the command like `kill -9`. Requests that it already sent stay in flight. */
  kill(): void;
}

export class FollowingWorld {
  readonly source: CacheWorld;
  readonly target: CacheWorld;
  /** Commands whose modules are being loaded. Loading takes real time, during which simulated time must not advance. */
  private readonly loading = new Set<object>();

  /** The clusters have different numbers of shards. The source's change feed keeps 200 changes per shard. */
  constructor(seed: number, nodes = 3, { sync = true, shards = 2 } = {}) {
    this.source = new CacheWorld({
      shards: 3,
      seed,
      nodes,
      sync,
      feed: { bytesMax: 1024 * 1024, eventsMax: 200 },
    });
    this.target = new CacheWorld({ shards, seed: seed + 1000, nodes });
  }

  /** Runs a command on the target. */
  start(line: string, deps: Partial<CliDeps> = {}): SimulatedCommand {
    const { source, target } = this;
    const owner = target.loop.owner();
    const kills = [(): void => target.loop.kill(owner)];
    const { client } = target.network.control(owner);
    const control: ControlClient = {
      call: (address, method, request, deadlineMs, done) => {
        this.loading.delete(control);
        client.call(address, method, request, deadlineMs, done);
      },
    };
    this.loading.add(control);
    const connect: CliDeps['connect'] = async (options, cluster) => {
      this.loading.delete(control);
      const world = cluster === 'other' ? source : target;
      const cache = await world.connect({ deadline: options.deadline ?? '5s' });
      kills.push(() => world.loop.kill(world.ownerOf(cache)));
      return cache;
    };
    const tty = {
      monoMs: () => target.loop.now(),
      sleep: (ms: number) => new Promise<void>((resolve) => void target.loop.schedule(owner, ms, resolve)),
    };
    const notes: string[] = [];
    const endpoints = target.cluster.machines.map(({ settings }) => settings.grpc).join();
    const words = [...line.split(' '), '--endpoint', endpoints];
    const ended = runCommand(words, control, tty, {
      connect,
      printError: (note) => void notes.push(note),
      ...deps,
    });
    void ended.catch(() => undefined).then(() => this.loading.delete(control));
    return {
      ended: ended.then((ran) => ({ ...ran, err: notes.join('\n') })),
      notes,
      kill: () => kills.forEach((kill) => kill()),
    };
  }

  run(line: string): Promise<RanCommand> {
    return this.start(line).ended;
  }

  async until(condition: () => boolean | Promise<boolean>): Promise<void> {
    while (!(await condition())) await this.target.sleep(100);
  }

  keysOf(client: CacheClient): Promise<Record<string, string>> {
    return keysOfCluster(new BulkClient(client));
  }

  async write(client: CacheClient, states: readonly KeyState[]): Promise<void> {
    await new BulkClient(client).write(states);
  }

  async play(scenario: (source: CacheClient, target: CacheClient) => Promise<void>): Promise<void> {
    const { source, target } = this;
    const worlds = [source, target];
    let nowMs = Math.max(source.loop.now(), target.loop.now());
    for (const { loop } of worlds) loop.runUntil(nowMs);
    const endMs = nowMs + PLAY_MS_MAX;
    let isOver = false;
    const outcome = (async () =>
      scenario(await source.connect({ deadline: '60s' }), await target.connect({ deadline: '60s' })))();
    void outcome.catch(() => undefined).then(() => (isOver = true));
    while (!isOver) {
      if (nowMs > endMs) throw new Error(`the scenario did not end within ${PLAY_MS_MAX} simulated ms`);
      await new Promise((resolve) => void setImmediate(resolve));
      if (this.loading.size > 0) continue;
      nowMs += STEP_MS;
      for (const { loop } of worlds) loop.runUntil(nowMs);
    }
    for (const { cluster } of worlds)
      if (cluster.failure !== null) throw new Error(`a node has failed: ${String(cluster.failure)}`);
    return outcome;
  }
}
