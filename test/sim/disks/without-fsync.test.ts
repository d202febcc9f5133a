/**
 * Power loss with client writes that aren't fsynced (`log.sync` false). If a group can tolerate the number of machines
 * that lose power, no acknowledged write is lost and their replicas are replaced. Otherwise the group continues with
 * the remaining data (docs/design/storage.md#writes-without-fsync).
 */
import { describe, expect, test } from 'vitest';
import type { ReplicaStatus } from '../../../src/cluster/membership/node-status.js';
import { whatIsMissing } from '../checks/converge.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from '../random-runs/run.js';
import { keysOf, ShardKeys } from '../clients/shard-keys.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 2;
const GROUP = 1;
const RECOVERY_MS = 60_000;
/** Seeds of the random runs. */
const SEEDS = seedsToPlay(4, 12);

function replicaOn(world: PlainWorld, machine: Machine): ReplicaStatus | undefined {
  return world.cluster.status(machine)?.replicas.find(({ group }) => group === GROUP);
}

function writeTo(world: PlainWorld): ShardKeys {
  const keys = new ShardKeys(world, keysOf(GROUP, SHARDS, 20), 100);
  for (let i = 0; i < 20; i++) keys.write();
  return keys;
}

/** Returns the two nodes that host the group's followers. */
function followersOf(world: PlainWorld): [Machine, Machine] {
  const leader = world.leaderOf(GROUP);
  return world.cluster.machines.filter((machine) => machine !== leader) as [Machine, Machine];
}

test('a follower that lost power without fsync is suspect, and is replaced', () => {
  const world = new PlainWorld(SHARDS, 4, { sync: false });
  const { cluster } = world;
  writeTo(world);
  const [machine] = followersOf(world);
  const before = replicaOn(world, machine)?.replica ?? 0;
  cluster.crash(machine, 'power');
  cluster.start(machine);
  world.until('whole again', RECOVERY_MS, () => whatIsMissing(cluster));
  expect(replicaOn(world, machine)?.replica).toBeGreaterThan(before);
  expect(machine.log.tail().join('\n')).toContain('power was lost while log.sync was off');
});

test('a process loses nothing if it is killed, or shut down gracefully before its machine', () => {
  const world = new PlainWorld(SHARDS, 4, { sync: false });
  const { cluster } = world;
  writeTo(world);
  const [killed, stopped] = followersOf(world);
  const before = [killed, stopped].map((machine) => replicaOn(world, machine)?.replica);
  cluster.crash(killed, 'kill');
  cluster.start(killed);
  world.until('back', RECOVERY_MS, () => whatIsMissing(cluster));
  let isStopped = false;
  cluster.stop(stopped, () => (isStopped = true));
  world.until('stopped', RECOVERY_MS, () => (isStopped ? null : 'not yet'));
  stopped.disk.crash();
  cluster.start(stopped);
  world.until('whole again', RECOVERY_MS, () => whatIsMissing(cluster));
  expect([killed, stopped].map((machine) => replicaOn(world, machine)?.replica)).toEqual(before);
});

test('one power loss without fsync loses no acknowledged write, even while the leader is unavailable', () => {
  for (let seed = 1; seed <= seedsToPlay(4, 10); seed++) {
    const world = new PlainWorld(SHARDS, seed, { sync: false });
    const { cluster } = world;
    const leader = world.leaderOf(GROUP);
    const [follower, behind] = followersOf(world);
    cluster.crash(behind, 'kill');
    world.run(1_000);
    const keys = writeTo(world);
    cluster.crash(follower, 'power');
    cluster.crash(leader, 'kill');
    cluster.start(follower);
    cluster.start(behind);
    world.run(10_000);
    // The two nodes can't recover entries that were only on the leader and in the lost log tail.
    expect(cluster.leaders(GROUP)).toEqual([]);
    cluster.start(leader);
    world.until('whole again', RECOVERY_MS, () => whatIsMissing(cluster));
    keys.check();
  }
});

describe('if all nodes lose power without fsync, the cluster recovers with the remaining data', () => {
  test.for([1, 2, 3, 5])('%i nodes', (nodes) => {
    for (let seed = 1; seed <= SEEDS; seed++) {
      const world = new PlainWorld(SHARDS, seed, { sync: false, nodes });
      const { cluster, loop } = world;
      writeTo(world);
      // Acknowledged writes may be lost now, which is what the checkers look for.
      loop.afterEvent = () => undefined;
      for (const machine of cluster.machines) cluster.crash(machine, 'power');
      for (const machine of cluster.machines) {
        cluster.start(machine);
        world.run((seed % 4) * 300);
      }
      world.until('whole again', RECOVERY_MS, () => whatIsMissing(cluster));
      expect(cluster.failure).toBeNull();
    }
  });
});

test('random faults, of which one machine may lose power, lose no acknowledged write', () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { failure } = runSimulation({
      seed,
      steps: 300,
      createNode: nodeUnderTest(null),
      faults: [
        'crash',
        'crash_all',
        'long_crash',
        'pause',
        'partition',
        'strike_acknowledgement',
        'strike_election',
      ],
      swarm: { sync: false, nodes: 4, replicas: 3, isWeakLeftOut: false },
    });
    expect([seed, failure]).toEqual([seed, null]);
  }
});
