/** Redis Cluster clients, which find the leaders by themselves, while leaders and slots move and nodes fail. */
import { expect, test } from 'vitest';
import { hasSlots, must, Prng } from '../../../src/foundation/base/index.js';
import { addressOfSlot, ClusterClient, listedRanges } from '../clients/cluster-client.js';
import { sendForReplies } from '../clients/resp-call.js';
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
