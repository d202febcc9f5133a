/** Redis Cluster clients, which find the leaders by themselves, while leaders and slots move and nodes fail. */
import { describe, expect, test } from 'vitest';
import { hasSlots, must, Prng } from '../../../src/foundation/base/index.js';
import { addressOfSlot, ClusterClient, listedRanges } from '../clients/cluster-client.js';
import { sendForReplies } from '../clients/resp-call.js';
import { Connection } from '../clients/resp-connection.js';
import { keysOf } from '../clients/shard-keys.js';
import { splitting } from '../slot-migrations/requests.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

/** The index of a node's `moved` listener. */
const CLUSTER = 1;
const addressOf = ({ settings }: Machine): string => settings.resp[CLUSTER]?.address ?? '';

function begin(seed: number) {
  const world = new PlainWorld(3, seed, { nodes: 4, moreListeners: ['7479,routing=moved'] });
  world.settle(() => true);
  const prng = new Prng(seed).stream('test');
  const seeds = world.cluster.machines.map(addressOf);
  const clients = (['follows', 'rediscovers'] as const).map(
    (style) => new ClusterClient(world, prng.stream(style), seeds, style),
  );
  const untilServed = (): void => {
    for (const { servedKeys } of clients) servedKeys.clear();
    world.until('every key is served', 20_000, () =>
      clients.every(({ servedKeys, counters }) => servedKeys.size === counters.length) ? null : 'not yet',
    );
  };
  untilServed();
  return { world, prng, clients, untilServed };
}

/** Every node comes to list each shard's slots at its leader. */
function expectAgreement(world: PlainWorld): void {
  const wrongSlotsAt = (via: Machine): number[] => {
    const [reply] = sendForReplies(world, via, [['CLUSTER', 'SLOTS']], CLUSTER)();
    const ranges = listedRanges(must(reply, 'a reply'));
    return must(world.checkers.truth.state, 'the state')
      .shards.filter(hasSlots)
      .flatMap(({ id, firstSlot, lastSlot }) => {
        const leaders = world.cluster.leaders(id).map(addressOf).join();
        return [firstSlot, lastSlot].filter((slot) => addressOfSlot(ranges, slot) !== leaders);
      });
  };
  world.until('the nodes agree', 10_000, () => world.cluster.machines.flatMap(wrongSlotsAt).join() || null);
  expect(world.cluster.failure).toBeNull();
}

test.each([1, 2])('no command fails while leaders and slots move (seed %i)', (seed) => {
  const { world, prng, clients, untilServed } = begin(seed);
  const transfer = (group: number): void => {
    const { leader, replicas } = world.shard(group);
    const { node } = prng.pick(replicas.filter((replica) => replica.node !== leader));
    world.cluster.transfer(world.leaderOf(group), group, node);
    untilServed();
  };
  for (const group of [1, 2]) {
    transfer(group);
    const half = world.split(group, middleOf(world, group));
    transfer(half);
    world.merge(group + 1, half);
    untilServed();
  }
  expectAgreement(world);
  expect(clients.flatMap(({ failures }) => failures)).toEqual([]);
  for (const { redirects } of clients) expect(redirects).toBeGreaterThan(2);
});

test.each([1, 2, 3])(
  'clients reach the new leader while the old one is out, and no write is lost or repeated (seed %i)',
  (seed) => {
    const { world, prng, clients, untilServed } = begin(seed);
    const { cluster, network } = world;
    const faults: ((machine: Machine) => void)[] = [
      (machine) => cluster.crash(machine, 'kill'),
      (machine) => network.isolate(machine.nodeId),
      (machine) => cluster.crash(machine, 'power'),
      (machine) => cluster.pause(machine),
      (machine) => cluster.stop(machine, () => undefined),
    ];
    const splitAt = prng.below(faults.length);
    for (const [i, fault] of faults.entries()) {
      const group = prng.between(1, 3);
      const split = i === splitAt ? world.beginSlotMigration(splitting(group, middleOf(world, group))) : null;
      const machine = world.leaderOf(group);
      fault(machine);
      world.run(1_000);
      untilServed();
      network.heal();
      cluster.resume(machine);
      cluster.start(machine);
      if (split !== null) world.finish(split);
      world.until('all nodes are ready', 30_000, () => (cluster.ready ? null : 'not yet'));
      expectAgreement(world);
    }
    untilServed();
    for (const { failures } of clients) expect(failures).not.toEqual([]);
  },
);

function middleOf(world: PlainWorld, group: number): number {
  const { firstSlot, lastSlot } = world.shard(group);
  return (firstSlot + lastSlot) >> 1;
}

describe('commands on all keys, sent to the masters that an idle client knows', () => {
  /** The first node leads shards 1 and 2, and the second one shard 3. Each shard has one key. */
  function withTwoMasters() {
    const world = new PlainWorld(3, 1, { moreListeners: ['7479,routing=moved'] });
    world.settle(() => true);
    const [first, second, third] = world.cluster.machines as [Machine, Machine, Machine];
    const lead = (group: number, machine: Machine): void => {
      world.cluster.transfer(world.leaderOf(group), group, machine.nodeId);
      world.run(500);
      expect(world.leaderOf(group)).toBe(machine);
    };
    [first, first, second].forEach((machine, i) => lead(i + 1, machine));
    const keys = [1, 2, 3].flatMap((shard) => keysOf(shard, 3, 1));
    world.ask(['MSET', ...keys.flatMap((key) => [key, 'v'])]);
    const connect = (machine: Machine): Connection => {
      const connection = new Connection(world, addressOf(machine));
      connection.ask('PING');
      return connection;
    };
    return { world, lead, keys, connect, first, second, third };
  }

  function scanned(connection: Connection): string[] {
    const keys: string[] = [];
    for (let cursor = '0'; ;) {
      const [next = '0', ...page] = connection.ask(`SCAN ${cursor}`).match(/\w+/g) ?? [];
      keys.push(...page);
      if ((cursor = next) === '0') return keys;
    }
  }

  test('work or fail if a shard has gone to a new master', () => {
    const { world, lead, keys, connect, first, second, third } = withTwoMasters();
    const known = [connect(first), connect(second)] as const;
    lead(2, third);
    for (const command of ['DBSIZE', 'KEYS *']) expect(known[0].ask(command)).toMatch(/^CLUSTERDOWN /);
    expect(known.flatMap(scanned)).toEqual(keys);
    // The client has followed the error's advice.
    expect([...known, connect(third)].map((each) => each.ask('DBSIZE'))).toEqual(['1', '1', '1']);
    expect(known.map((each) => each.ask('FLUSHALL'))).toEqual(['OK', 'OK']);
    expect(world.number('DBSIZE')).toBe(0);
  });

  test('notice a master that has left and come back, and a shard that was split off', () => {
    const { world, lead, connect, first, second, third } = withTwoMasters();
    const [atFirst, other] = [connect(first), connect(first)];
    lead(3, first);
    lead(3, second);
    expect(atFirst.ask('DBSIZE')).toMatch(/^CLUSTERDOWN /);
    other.ask('CLUSTER SLOTS');
    expect(other.ask('DBSIZE')).toBe('2');
    lead(world.split(1, middleOf(world, 1)), third);
    expect(other.ask('DBSIZE')).toMatch(/^CLUSTERDOWN /);
  });

  test('count each key once if a shard has gone to a known master, and a flush gets it from either', () => {
    const { world, lead, keys, connect, first, second } = withTwoMasters();
    const known = [connect(first), connect(second)] as const;
    lead(2, second);
    expect(known.map((each) => each.ask('DBSIZE'))).toEqual(['1', '2']);
    expect(known.flatMap(scanned)).toEqual(keys);
    expect(known[0].ask('FLUSHALL')).toBe('OK');
    lead(3, first);
    expect(known[1].ask('FLUSHALL')).toBe('OK');
    expect(world.number('DBSIZE')).toBe(0);
  });

  test("cover only the node's own shards after a redirect, or on a new connection", () => {
    const { world, lead, keys, connect, first, third } = withTwoMasters();
    const redirected = connect(first);
    lead(2, third);
    expect(redirected.ask(`GET ${keys[1]}`)).toMatch(/^MOVED /);
    for (const each of [redirected, connect(first)]) expect(each.ask('FLUSHALL', 'DBSIZE')).toBe('0');
    expect(world.number('DBSIZE')).toBe(2);
  });

  test('fail at a former leader that has no replica left, and find nothing at a node that never had one', () => {
    const world = new PlainWorld(1, 1, { nodes: 4, moreListeners: ['7479,routing=moved'] });
    world.set('rebalance', 'manual');
    world.settle(() => true);
    const former = world.leaderOf(1);
    const spare = must(
      world.cluster.machines.find((each) => !world.hasReplica(each)),
      'a spare node',
    );
    expect(new Connection(world, addressOf(spare)).ask('DBSIZE')).toBe('0');
    world.manage({ action: 'migrate', group: 1, from: former.nodeId, to: spare.nodeId });
    world.settle(() => !world.hasReplica(former));
    const connection = new Connection(world, addressOf(former));
    expect(connection.ask('FLUSHALL')).toMatch(/^CLUSTERDOWN /);
    // Now the client knows that this master has no slots.
    connection.ask('CLUSTER NODES');
    expect(connection.ask('DBSIZE')).toBe('0');
  });
});
