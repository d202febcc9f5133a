/** No ordinary request does work for every shard or node (docs/design/requests.md#fan-out). */
import { expect, test } from 'vitest';

import { must } from '../../../src/foundation/base/index.js';
import { Traffic } from '../checks/traffic.js';
import { keysOf } from '../clients/shard-keys.js';
import { ResumableWorld, SessionClient } from '../resumable/resumable-world.js';
import { C } from '../transactions/transaction-world.js';
import type { Machine } from '../world/cluster.js';
import { startSimProxy } from '../world/proxy.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { ProxyWorld, ScriptedClient } from '../worlds/proxy-world.js';

const SMALL = { nodes: 4, shards: 4 };
const LARGE = { nodes: 6, shards: 18 };
/** What nodes send whatever their clients do. */
const BACKGROUND = [
  'raft',
  'gossip',
  'reachability',
  'memory',
  'mapRequest',
  'map',
  'subscriberCheck',
  'reply',
];
const SCRIPT = 'return(redis.call("set",KEYS[1],1))';

class FanOutWorld extends CacheWorld {
  readonly proxy = startSimProxy(this, { seeds: this.cluster.addresses.slice(0, 1) });
  /** Keys of the first two shards. */
  readonly a: string;
  readonly b: string;

  constructor(readonly size: typeof SMALL) {
    super({ ...size, reads: 'quorum' });
    [this.a = '', this.b = ''] = [1, 2].flatMap((shard) => keysOf(shard, size.shards, 1));
    this.run(3_000);
  }

  /** Connects to a follower of the first shard that doesn't lead the second, or to the given address. */
  client(address = this.remoteAddress): ScriptedClient {
    return new ScriptedClient(this, address);
  }

  private get remoteAddress(): string {
    const leaders = [this.leaderOf(1), this.leaderOf(2)];
    const { machines, addresses } = this.cluster;
    const follows = (machine: Machine): boolean =>
      !leaders.includes(machine) &&
      this.cluster.status(machine)?.replicas.some(({ group }) => group === 1) === true;
    return addresses[machines.findLastIndex(follows)] ?? '';
  }

  trafficOf(act: () => void, ms = 500): Traffic {
    const traffic = new Traffic(this);
    act();
    this.run(ms);
    return traffic;
  }
}

/** The messages of each kind and the log entries. */
function countsOf({ messages, entries }: Traffic): Record<string, number> {
  const kinds = Object.entries(messages).filter(([kind]) => !BACKGROUND.includes(kind));
  return { ...Object.fromEntries(kinds), entries };
}

test('FO1 commands, transactions, connections and sessions cost the same in a larger cluster', async () => {
  const costs = [];
  for (const size of [SMALL, LARGE]) {
    const world = new FanOutWorld(size);
    const { a, b, proxy } = world;
    const direct = (act: (client: ScriptedClient) => void): object =>
      countsOf(world.trafficOf(() => act(world.client())));
    // Whether the proxy's node has to forward differs between the clusters.
    const proxied = (act: (client: ScriptedClient) => void): object => {
      const client = world.client(proxy.address);
      const traffic = world.trafficOf(() => {
        act(client);
        client.stream.destroy();
      });
      return { entries: traffic.entries };
    };
    const cost = {
      connection: direct((client) => {
        client.ask('HELLO 3', 'CLIENT SETNAME x', 'PING');
        client.stream.destroy();
      }),
      commands: direct((client) => client.ask(`SET ${a} 1`, `GET ${a}`)),
      watch: direct((client) => client.ask(`WATCH ${a}`, 'MULTI', `INCR ${a}`, 'EXEC')),
      acrossShards: direct((client) => client.ask(`MSET ${a} 1 ${b} 2`)),
      blocking: direct((client) => client.ask(`BLPOP {${a}}list 0.1`)),
      publish: direct((client) => client.ask('PUBLISH channel message')),
      proxied: proxied((client) => client.ask(`SET ${a} 1`)),
      leavesBlocked: proxied((client) => {
        client.ask(`SET ${a} 1`);
        client.send(`BLPOP {${b}}list 0`);
        world.run(200);
      }),
    };
    const traffic = new Traffic(world);
    await world.play(async () => {
      const cache = await world.connect();
      await cache.set(a, '1');
      await cache.close();
      await world.sleep(500);
    });
    costs.push({ ...cost, sdk: traffic.entries });
  }
  expect(costs[1]).toEqual(costs[0]);
  // A write and the end of its session, on three replicas.
  expect(costs[0]).toMatchObject({ proxied: { entries: 6 }, leavesBlocked: { entries: 6 }, sdk: 6 });
});

test("FO1 messages and invalidations involve only their shards and the subscribers' nodes", () => {
  const [small, large] = [SMALL, LARGE].map((size) => {
    const world = new FanOutWorld(size);
    const { a, b } = world;
    const [subscriber, tracker, client] = [world.client(), world.client(), world.client()];
    subscriber.ask('SUBSCRIBE channel');
    tracker.ask('HELLO 3', 'CLIENT TRACKING ON');
    client.ask(`SCRIPT LOAD ${SCRIPT}`);
    world.run(500);
    const publisher = world.client(world.leaderOf(1).settings.resp[0]?.address);
    const acrossShards = `EVAL ${SCRIPT} 2 ${a} ${b}`;
    const counts = [
      () => world.client().ask('SUBSCRIBE other'),
      () => publisher.ask('PUBLISH channel message', 'SPUBLISH channel message'),
      () => client.ask(acrossShards, 'PUBLISH channel message'),
      () => client.ask('MULTI', acrossShards, 'EXEC', 'PUBLISH channel message'),
      () => tracker.ask(`GET ${a}`, `SET ${a} 2`),
    ].map((act) => countsOf(world.trafficOf(act)));
    // The node asks a shard again until it has finished the transaction, so this count varies.
    expect(world.trafficOf(() => tracker.ask(`GET ${a}`, acrossShards)).count('request')).toBeLessThan(16);
    return counts;
  });
  expect(large).toEqual(small);
  expect(small?.[2]?.['shardMessagesSync']).toBeGreaterThan(0);
});

test.each([SMALL, LARGE])("FO2 only a node's first subscriber hears from each shard, once: %o", (size) => {
  const world = new FanOutWorld(size);
  for (const address of world.cluster.addresses) {
    const traffic = world.trafficOf(() => world.client(address).ask('SUBSCRIBE channel'), 50);
    expect(traffic.count('shardMessages')).toBeGreaterThan(0);
    expect(traffic.count('shardMessages')).toBeLessThanOrEqual(size.shards);
  }
});

test('FO3 an idle cluster with idle clients sends the same messages with more shards, and only its memory reports grow', () => {
  const [few, many] = [3, 24].map((shards) => {
    const world = new FanOutWorld({ nodes: 3, shards });
    world.client(world.proxy.address).ask(`SET ${world.a} 1`);
    world.client(world.proxy.address).send('BLPOP list 0');
    world.client().ask('SUBSCRIBE channel');
    world.client().ask('HELLO 3', 'CLIENT TRACKING ON', `GET ${world.a}`);
    world.run(20_000);
    const { messages, bytes, entries } = world.trafficOf(() => undefined, 60_000);
    const sum = (numbers: number[]): number => numbers.reduce((total, each) => total + each);
    const { memory = 0, gossip = 0 } = bytes;
    return {
      entries,
      messages: sum(Object.values(messages)),
      bytes: sum(Object.values(bytes)),
      memory,
      gossip,
    };
  });
  if (few === undefined || many === undefined) throw new Error('no result');
  expect([few.entries, many.entries, many.gossip]).toEqual([0, 0, few.gossip]);
  expect(many.messages).toBeLessThan(1.05 * few.messages);
  expect(many.bytes - many.memory).toBeLessThan(1.05 * (few.bytes - few.memory));
  expect((many.memory - few.memory) / (24 - 3) / 60, 'bytes per shard and second').toBeLessThan(16);
});

test('FO4 a new proxied connection starts at the node that leads all data, and an open one stays where it is', () => {
  const world = new ProxyWorld({}, 1, undefined, { shards: 1 });
  world.run(15_000);
  const open = world.connect();
  open.ask('PING');
  const former = world.leaderOf(1);
  world.connect().ask('PING');
  expect(world.usedMachine.name).toBe(former.name);
  // The proxy asks for the nodes every 10 s, and the former leader takes over again after as long.
  world.run(6_000);
  const next = must(
    world.cluster.machines.findLast((machine) => machine !== former),
    'follower',
  );
  world.cluster.transfer(former, 1, next.nodeId);
  world.run(5_000);
  world.connect().ask('PING');
  expect(world.usedMachine.name).toBe(next.name);
  expect([open.ask('SET k v'), world.links.length]).toEqual([['OK'], 3]);
});

test("FO1 an unread pop is requeued in its own shard if the proxy's client leaves", () => {
  const world = new FanOutWorld(LARGE);
  const client = world.client(world.proxy.address);
  client.ask(`RPUSH ${world.a} job`);
  const traffic = world.trafficOf(() => {
    client.send(`LPOP ${world.a}`);
    world.stepUntil('popped', 1_000, () => world.proxy.metrics.sum('proxy_commands_total') === 2);
    client.stream.destroy();
  });
  expect(traffic.entries).toBeGreaterThanOrEqual(6);
  expect(traffic.entries).toBeLessThan(LARGE.shards);
  expect(world.client().ask(`LPOP ${world.a}`)).toEqual(['job']);
});

test('FO1 a session that is ended only in its own shard requeues a pop whose key has moved since', () => {
  const world = new ResumableWorld(1, 1);
  const [, via] = world.nodes;
  const ask = (command: string): string => new SessionClient(world, via).exchange(command).join();
  ask(`RPUSH ${C} a b c`);
  const client = new SessionClient(world, via).begin();
  client.run(`LPOP ${C}`, `LPOP ${C}`);
  client.stream.destroy();
  world.split(1, 8192);
  expect(ask(`SESSION END ${client.token} 1 UNMOVED`)).toBe('OK');
  world.run(3_000);
  expect(ask(`LRANGE ${C} 0 -1`)).toBe('[b c]');
});
