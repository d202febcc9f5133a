/** An SDK client and a proxy that know their zone (docs/guides/zones.md). Node 1 is in zone z1, and so on. */
import { expect, test } from 'vitest';

import { Counter, must } from '../../../src/foundation/base/index.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { ProxyWorld } from '../worlds/proxy-world.js';

/** With two shards, these keys are in both. */
const KEYS = ['b', '{b}2', 'a', '{a}2'];

function labelZones(world: PlainWorld): void {
  for (const machine of world.cluster.machines) {
    world.cluster.crash(machine, 'kill');
    Object.assign(machine.settings, { label: [`zone=z${machine.nodeId}`] });
    world.cluster.start(machine);
  }
  world.until('ready', 30_000, () => (world.cluster.ready ? null : 'not ready'));
  world.run(3000);
  world.set('balance.load', 'off');
  world.set('reads', 'lease');
}

/** With two shards, one of three nodes leads none. */
function follower(world: PlainWorld): Machine {
  const leaders = [world.leaderOf(1), world.leaderOf(2)];
  return must(
    world.cluster.machines.findLast((machine) => !leaders.includes(machine)),
    'a follower',
  );
}

/** Returns a function that tells by how much the nodes' read counters have risen. */
function countReads({ cluster }: PlainWorld): () => Record<string, number> {
  const counts = (): [string, number][] =>
    cluster.machines.flatMap(({ nodeId, life }) =>
      (life?.metrics.list() ?? [])
        .filter(({ name }) => /^(client|follower)_reads_total$/.test(name))
        .flatMap(({ cells }) => cells)
        .map(({ labels, cell }): [string, number] => [
          `z${nodeId} ${Object.values(labels).join()}`,
          cell instanceof Counter ? cell.value : 0,
        ]),
    );
  const before = new Map(counts());
  return () => {
    const risen = counts().map(([name, count]) => [name, count - (before.get(name) ?? 0)] as const);
    return Object.fromEntries(risen.filter(([, count]) => count > 0));
  };
}

const FAULTS: Record<string, (world: PlainWorld, machine: Machine) => () => void> = {
  dies: ({ cluster }, machine) => (cluster.crash(machine, 'kill'), () => cluster.start(machine)),
  freezes: ({ cluster }, machine) => (cluster.pause(machine), () => cluster.resume(machine)),
  'is cut off': ({ network }, machine) => (network.isolate(machine.nodeId), () => network.heal()),
};

test.each(Object.keys(FAULTS))(
  "an SDK client's reads stay in its zone and in order, unless its node %s",
  (fault) => {
    const world = new CacheWorld({ shards: 2 });
    labelZones(world);
    const local = follower(world);
    const zone = `z${local.nodeId}`;
    return world.play(async () => {
      const cache = await world.connect({ zone, deadline: '1m', breaker: false });
      const readAll = async (): Promise<void> => {
        for (const key of KEYS) await Promise.all([cache.get(key), cache.get(key, { consistency: 'stale' })]);
        await cache.call('MGET', 'a', 'b');
        await cache.eval("return redis.call('GET', KEYS[1])", { keys: ['a'], readOnly: true });
      };
      const expectLocalReads = async (): Promise<void> => {
        for (let i = 0; i < 30; i++, await world.sleep(100)) await readAll();
        const risen = countReads(world);
        await readAll();
        expect(Object.keys(risen()).sort()).toEqual(
          ['cross_shard', 'lease', 'local'].map((path) => `${zone} ${path}`),
        );
      };
      await expectLocalReads();

      // No call is awaited. This client is the only writer, so each result is known when it is called.
      const counts = new Map<string, number>();
      const [expected, results]: [number[], Promise<unknown>[]] = [[], []];
      const work = async (ms: number): Promise<number> => {
        const waits: Promise<number>[] = [];
        for (const endMs = world.loop.now() + ms; world.loop.now() < endMs;) {
          const key = world.prng.pick(KEYS);
          const isWrite = world.prng.chance(0.3);
          counts.set(key, (counts.get(key) ?? 0) + Number(isWrite));
          expected.push(counts.get(key) ?? 0);
          const result = isWrite ? cache.increment(key) : cache.get(key).then((count) => count ?? 0);
          results.push(result);
          waits.push(world.timeOf(result));
          if (world.prng.chance(0.5)) await world.sleep(world.prng.pick([0.1, 1, 30]));
        }
        return Promise.all(waits).then((all) => Math.max(...all));
      };
      const during = work(5000);
      await world.sleep(500);
      const undo = must(FAULTS[fault], fault)(world, local);
      expect(await during).toBeLessThan(5000);
      // The client doesn't keep returning to the faulty node.
      expect(await work(4000)).toBeLessThan(200);
      undo();
      await work(4000);
      expect(await Promise.all(results)).toEqual(expected);
      await expectLocalReads();
    });
  },
);

test.each(Object.keys(FAULTS))(
  "a proxy's connection stays in its zone and in order, unless its node %s",
  (fault) => {
    const world = new ProxyWorld({ zone: 'z3' });
    labelZones(world);
    const local = world.machineOf(3);
    // Only a follower has a lease. A manual transfer keeps balancing from giving the node a shard later.
    for (const shard of [1, 2]) {
      const leader = world.leaderOf(shard);
      world.cluster.transfer(leader, shard, leader.nodeId === 1 ? 2 : 1);
    }
    world.run(1000);
    const [client, subscriber] = [world.connect(), world.connect()];
    subscriber.ask('SUBSCRIBE news');
    let count = 0;
    // There are always commands in flight.
    const work = (ms: number): void => {
      const expected: string[] = [];
      for (
        const endMs = world.loop.now() + ms;
        world.loop.now() < endMs;
        world.run(count % 10 === 0 ? 100 : 0.5)
      ) {
        client.send('INCR a', 'GET a', 'INCR b', 'GET b');
        count++;
        expected.push(...Array<string>(4).fill(String(count)));
      }
      expect(client.take(expected.length)).toEqual(expected);
    };
    const expectLocalReads = (): void => {
      const readAll = (): unknown => client.ask(...KEYS.map((key) => `GET ${key}`));
      for (let i = 0; i < 30; i++, world.run(100)) readAll();
      const risen = countReads(world);
      readAll();
      expect(risen()).toEqual({ 'z3 local': KEYS.length, 'z3 lease': KEYS.length });
    };
    work(2000);
    expectLocalReads();
    client.send('PING');
    const undo = must(FAULTS[fault], fault)(world, local);
    client.take(1);
    work(4000);
    expect(world.usedMachine).not.toBe(local);
    undo();
    work(8000);
    expectLocalReads();
    expect([client.isClosed, subscriber.isClosed]).toEqual([false, false]);
  },
);
