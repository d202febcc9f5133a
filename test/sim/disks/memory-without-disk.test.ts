/** What a node with `--storage memory` holds besides its tables, and what still works without checkpoints. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { ReplicaCheckpoints } from '../../../src/replication/group/snapshots/replica-checkpoints.js';
import { inMemoryLogBytes, memoryPlan } from '../../../src/foundation/settings/index.js';
import type { Machine } from '../world/cluster.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { MemoryWorld } from '../worlds/memory-world.js';

const MIB = 1024 * 1024;
const MEMORY_MAX = 4 * MIB;
const VALUE_BYTES = 32 * 1024;
const ROUND_KEYS = 8;
/** A round of writes may come on top, before the replica looks at its log again. */
const RECENT_BYTES = inMemoryLogBytes(memoryPlan(MEMORY_MAX), 2) + ROUND_KEYS * VALUE_BYTES;
const prng = new Prng(1);
const VALUE = Uint8Array.from({ length: VALUE_BYTES / 2 }, () => prng.below(256)).toHex();

function startCache(seed: number): MemoryWorld {
  const world = MemoryWorld.start(1, seed, 3, 3, {
    memory: { max: MEMORY_MAX, maxItems: 0 },
    eviction: { policy: 'lru' },
  });
  world.run(10_000);
  return world;
}

const checkpointsOf = ({ disk }: Machine): string[] => disk.filesBelow('/data/checkpoints/g1');

/** The shard's checkpoints and log. */
function heldBytes(machine: Machine): number {
  const fileBytes = checkpointsOf(machine).map((path) => machine.disk.fileBytes(path)?.length ?? 0);
  return [...fileBytes, ...(machine.life?.metrics.gaugeValues('log_bytes') ?? [])].reduce((a, b) => a + b, 0);
}

/** Writes new keys, and returns the most that any node held meanwhile. */
function fill(world: MemoryWorld, bytes: number): number {
  let mostBytes = 0;
  for (let written = 0; written < bytes; written += ROUND_KEYS * VALUE_BYTES) {
    const keys = Array.from({ length: ROUND_KEYS }, (_, i) => `key:${world.loop.now()}:${i}`);
    expect(world.ask(['MSET', ...keys.flatMap((key) => [key, VALUE])]).join()).toContain('OK');
    world.run(50);
    mostBytes = Math.max(mostBytes, ...world.three.map(heldBytes));
  }
  return mostBytes;
}

function untilEqual(world: MemoryWorld): void {
  world.until('the replicas are equal', 60_000, () => {
    const hashes = world.three.map(
      (each) => world.cluster.status(each)?.replicas.find((r) => r.group === 1)?.hash,
    );
    return new Set(hashes).size === 1 ? null : hashes.join();
  });
}

/** A follower that clients don't connect to. */
const followerIn = (world: MemoryWorld): Machine =>
  world.three.findLast((machine) => machine !== world.leaderOf(1)) as Machine;

test('under steady fills, a node holds no checkpoint and only a short log', () => {
  const world = startCache(1);
  expect(fill(world, 5 * MEMORY_MAX)).toBeLessThan(RECENT_BYTES);
  expect(world.three.flatMap(checkpointsOf)).toEqual([]);
  expect(world.number('DBSIZE')).toBeLessThan(MEMORY_MAX / VALUE_BYTES);
});

test.each([
  ['catches up from the log', 8 * MIB, 0],
  ['gets a snapshot once its entries no longer fit', 20 * MIB, 1],
])('a follower that was away %s, and the memory for that is freed', (_, bytes, snapshots) => {
  const world = startCache(2);
  const follower = followerIn(world);
  world.cluster.pause(follower);
  const whileAway = fill(world, bytes);
  world.cluster.resume(follower);
  const mostBytes = Math.max(whileAway, fill(world, MEMORY_MAX));
  expect(mostBytes).toBeGreaterThan(RECENT_BYTES);
  // The leader checks the limit after half of the recent entries.
  expect(mostBytes).toBeLessThan(1.5 * (MEMORY_MAX + RECENT_BYTES));
  untilEqual(world);
  expect(world.cluster.status(follower)?.snapshotsInstalled).toBe(snapshots);
  world.run(10_000);
  expect(world.three.flatMap(checkpointsOf)).toEqual([]);
  expect(Math.max(...world.three.map(heldBytes))).toBeLessThan(RECENT_BYTES);
});

test('a restarted node is rebuilt from a snapshot while clients write', () => {
  const world = startCache(3);
  fill(world, 2 * MEMORY_MAX);
  const follower = followerIn(world);
  world.renew(follower);
  expect(fill(world, 5 * MEMORY_MAX)).toBeLessThan(1.5 * (MEMORY_MAX + RECENT_BYTES));
  world.untilWhole();
  untilEqual(world);
  expect(world.cluster.status(follower)?.snapshotsInstalled).toBeGreaterThan(0);
  world.run(10_000);
  expect(world.three.flatMap(checkpointsOf)).toEqual([]);
});

test('writes that outrun a snapshot are slowed down until the new replica has caught up', () => {
  const world = startCache(9);
  world.set('moves.bytesPerSecondMax', '1mb');
  fill(world, 2 * MEMORY_MAX);
  const follower = followerIn(world);
  world.renew(follower);
  let mostBytes = 0;
  for (let round = 0; world.cluster.status(follower)?.ready !== true; round++) {
    expect(round).toBeLessThan(60);
    mostBytes = Math.max(mostBytes, fill(world, MIB));
  }
  expect(mostBytes).toBeLessThan(1.5 * (MEMORY_MAX + RECENT_BYTES));
  untilEqual(world);
  const sinceMs = world.loop.now();
  fill(world, 4 * MIB);
  expect(world.loop.now() - sinceMs).toBeLessThan(1500);
});

test('a follower that applies slowly stops taking entries, and then catches up', () => {
  const world = startCache(6);
  const follower = followerIn(world);
  const { nodeId } = follower;
  const stall = vi.spyOn(ReplicaCheckpoints.prototype, 'holdsBackEntries');
  onTestFinished(() => stall.mockRestore());
  stall.mockImplementation(function (this: { host: { nodeId: number } }) {
    return this.host.nodeId === nodeId;
  });
  fill(world, 5 * MEMORY_MAX);
  expect(heldBytes(follower)).toBeLessThan(RECENT_BYTES + MIB);
  stall.mockRestore();
  untilEqual(world);
});

test('a backup needs no checkpoint from before it, and leaves none', async () => {
  const world = startCache(7);
  fill(world, 3 * MEMORY_MAX);
  const copy = new BackupWorld(1, 8);
  world.deps = copy.deps;
  await world.json('backup create backups');
  world.run(10_000);
  expect(world.three.flatMap(checkpointsOf)).toEqual([]);
  await copy.json('restore backups');
  expect(copy.number('DBSIZE')).toBe(world.number('DBSIZE'));
});

test('a checkpoint that an operator asks for is deleted, and erasure needs none', async () => {
  const world = startCache(4);
  fill(world, 2 * MEMORY_MAX);
  await world.json('shard checkpoint 1');
  world.run(1000);
  expect(world.three.flatMap(checkpointsOf)).toEqual([]);
  fill(world, MIB);
  world.ask(['FLUSHALL']);
  await world.json('erase');
  expect(Math.max(...world.three.map(heldBytes))).toBeLessThan(VALUE_BYTES);
});

test('a shard that has lost its majority is recovered from a replica without a checkpoint', async () => {
  const world = MemoryWorld.start(1, 5, 5, 3, { memory: { max: MEMORY_MAX, maxItems: 0 } });
  const { machines } = world.cluster;
  const hosts = (group: number): Machine[] =>
    machines.filter((each) => world.cluster.status(each)?.replicas.some((r) => r.group === group));
  await world.json('config set replicas 2 --yes');
  world.until('two replicas are left', 120_000, () => (hosts(1).length === 2 ? null : 'three'));
  for (let i = 0; i < 300; i++) world.ask(['SET', 'key', VALUE]);
  world.ask(['SET', 'key', 'last']);
  world.run(1000);
  expect(hosts(1).every((each) => heldBytes(each) < RECENT_BYTES)).toBe(true);
  world.cluster.crash(hosts(1)[1] as Machine, 'kill');
  world.run(15_000);
  const survivor = world.cluster.status(hosts(1)[0] as Machine)?.replicas.find((r) => r.group === 1);
  await world.json(`shard recover 1 --from ${survivor?.replica} --yes`);
  expect(world.ask(['GET', 'key']).join()).toContain('last');
});
