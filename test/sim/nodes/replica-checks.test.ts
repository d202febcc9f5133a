/** Replicas check each other automatically. A bit flip in a table is detected, and the replica is rebuilt. */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import type { ReplicaStatus } from '../../../src/cluster/membership/node-status.js';
import { flipValueBit } from '../../support/memory-rot.js';
import { askRedis } from '../clients/resp-call.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const SHARD = 1;
const DETECTED_MS_MAX = 30_000;

/** Creates one shard with some keys. Its replicas are compared every second, and rehashed in every third comparison. */
function filled(seed: number): PlainWorld {
  const world = new PlainWorld(1, seed);
  world.run(2_000);
  world.set('internal.compareMs', '1s');
  world.set('internal.rehashMs', '3s');
  world.ask(...Array.from({ length: 100 }, (_, i) => ['SET', `item-${i}`, `value-${i}`]));
  world.run(5_000);
  return world;
}

const tableOf = ({ life }: Machine): Kv => must(life?.kvs.at(-1), 'a table');
const metric = ({ life }: Machine, name: string): number => life?.metrics.sum(name) ?? 0;
const fenced = (world: PlainWorld): number[] =>
  world.cluster.machines.map((machine) => metric(machine, 'replicas_fenced_total'));

function replicaOn(world: PlainWorld, machine: Machine): ReplicaStatus | undefined {
  return world.cluster.status(machine)?.replicas.find(({ group }) => group === SHARD);
}

function followersOf(world: PlainWorld): [Machine, Machine] {
  return world.cluster.machines.filter((machine) => machine !== world.leaderOf(SHARD)) as [Machine, Machine];
}

function isInconsistent({ life }: Machine): boolean {
  const gauge = life?.metrics.list().find(({ name }) => name === 'shard_inconsistent');
  return [...(gauge?.read?.() ?? [])].length > 0;
}

/**
 * Checks that each of these machines gets a new replica once, and that the shard then has three voters with the value
 * that was written.
 */
function expectRebuilt(world: PlainWorld, divergent: readonly Machine[]): void {
  const { machines } = world.cluster;
  world.until('rebuilt', DETECTED_MS_MAX, () => {
    const isNew = (replica?: ReplicaStatus): boolean =>
      replica !== undefined && replica.replica > 3 && replica.configuration.voters.includes(replica.replica);
    const replicas = divergent.map((machine) => replicaOn(world, machine));
    return replicas.every(isNew) && !machines.some(isInconsistent) ? null : JSON.stringify(replicas);
  });
  world.run(7_000);
  expect(fenced(world)).toEqual(machines.map((machine) => (divergent.includes(machine) ? 1 : 0)));
  for (const machine of machines) {
    expect(replicaOn(world, machine)?.configuration.voters).toHaveLength(3);
    expect(askRedis(world, machine, ['GET', 'item-17'])).toBe('value-17');
  }
}

test('an idle shard is checked repeatedly and stays quiesced', () => {
  const world = filled(1);
  const leader = world.leaderOf(SHARD);
  const before = replicaOn(world, leader);
  const checks = (kind: string): number =>
    must(leader.life, 'life').metrics.counter('replica_checks_total', '', { kind, outcome: 'equal' }).value;
  const [compared, rehashed] = [checks('compare'), checks('rehash')];
  const quiesces = metric(leader, 'raft_quiesces_total');
  world.run(20_000);
  expect(checks('compare') - compared).toBeGreaterThanOrEqual(10);
  expect(checks('rehash') - rehashed).toBeGreaterThanOrEqual(5);
  expect(replicaOn(world, leader)).toMatchObject({ quiesced: true, lastIndex: before?.lastIndex });
  expect(metric(leader, 'raft_quiesces_total')).toBe(quiesces);
  expect(fenced(world)).toEqual([0, 0, 0]);
});

test('after a bit flip on a follower of a quiesced shard, the follower is fenced and rebuilt', () => {
  const world = filled(2);
  const [follower] = followersOf(world);
  flipValueBit(tableOf(follower), 'item-17');
  expectRebuilt(world, [follower]);
  expect(follower.log.tail().join('\n')).toContain('its data in memory is corrupt');
});

test('after a bit flip on the leader while clients write, the leader steps down and no write is lost', () => {
  const world = filled(3);
  world.write();
  world.run(500);
  const leader = world.leaderOf(SHARD);
  flipValueBit(tableOf(leader), 'item-17');
  expect(askRedis(world, leader, ['GET', 'item-17'])).toBe('value-16');
  world.until('fenced', DETECTED_MS_MAX, () => (fenced(world).includes(1) ? null : 'not yet'));
  world.run(2_000);
  world.checkWriters();
  for (const writer of world.writers) writer.stop();
  expectRebuilt(world, [leader]);
});

test('after bit flips on the leader and a follower, the replicas are rebuilt one after the other', () => {
  const world = filled(4);
  const divergent = [world.leaderOf(SHARD), followersOf(world)[0]];
  for (const machine of divergent) flipValueBit(tableOf(machine), 'item-17');
  expectRebuilt(world, divergent);
});

test('a replica that applies an entry differently is detected by comparison alone', () => {
  const world = filled(5);
  world.set('internal.rehashMs', 'off');
  // The simulator's own check of the hashes would end the run first.
  world.loop.afterEvent = () => undefined;
  const [follower] = followersOf(world);
  const kv = tableOf(follower);
  const apply = kv.apply.bind(kv);
  kv.apply = (index, term, data, results) =>
    apply(
      index,
      term,
      Buffer.from(Buffer.from(data).toString('latin1').replace('right', 'wrong'), 'latin1'),
      results,
    );
  world.ask(['SET', 'other', 'right']);
  expectRebuilt(world, [follower]);
  expect(follower.log.tail().join('\n')).toContain('differs from the other replicas');
});

test('while a node is down, a divergent replica is only reported and the shard keeps serving', () => {
  const world = filled(6);
  const [divergent, down] = followersOf(world);
  const leader = world.leaderOf(SHARD);
  world.cluster.crash(down, 'kill');
  flipValueBit(tableOf(divergent), 'item-17');
  world.until('reported', DETECTED_MS_MAX, () => (isInconsistent(leader) ? null : 'not yet'));
  world.run(10_000);
  expect(fenced(world)).toEqual([0, 0, 0]);
  expect(askRedis(world, leader, ['SET', 'other', 'value'])).toBe('OK');
  world.cluster.start(down);
  expectRebuilt(world, [divergent]);
});

test('a fence order is rejected unless it has the current term and configuration', () => {
  const world = filled(7);
  const [follower] = followersOf(world);
  const { replica, term, configuration } = must(replicaOn(world, follower), 'replica');
  const order = { group: SHARD, replica, term, configurationVersion: configuration.version, isCorrupt: true };
  const { client } = world.network.control(world.loop.owner());
  const replies: unknown[] = [];
  for (const other of [{ term: term - 1 }, { configurationVersion: 0 }, { replica: replica + 3 }, {}]) {
    client.call(follower.settings.peer, 'fence', { ...order, ...other }, 1000, (_, response) =>
      replies.push(response?.isFenced),
    );
    world.run(100);
  }
  expect(replies).toEqual([false, false, false, true]);
});
