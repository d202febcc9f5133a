/**
 * A shard that has permanently lost its majority is recovered from one replica (docs/design/cluster.md#lost-majorities).
 * The real coordinator orders the recovery and restores the shard's replica count.
 */
import { expect, test } from 'vitest';
import type { MetaRecovery } from '../../../src/cluster/replicas/index.js';
import type { ManageResponse, ShardInfo } from '../../../src/foundation/ports/index.js';
import { makeSuspect, recoverMetaOf } from '../worlds/offline-edits.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

/** Five nodes and one shard, of which one replica is left. */
class LostWorld extends PlainWorld {
  readonly left: ShardInfo['replicas'][number];
  readonly lost: readonly Machine[];

  constructor(seed: number) {
    super(1, seed, { nodes: 5 });
    this.ask(['SET', 'kept', 'before']);
    const [left, ...others] = this.shard(1).replicas;
    if (left === undefined) throw new Error('no replica');
    this.left = left;
    this.lost = others.map(({ node }) => this.machineOf(node));
    for (const machine of this.lost) this.cluster.crash(machine, 'power');
    this.run(3_000);
  }

  recover(): ManageResponse | string {
    return this.manage({ action: 'recover', group: 1, replica: this.left.replica });
  }

  /** Checks that the shard has its replicas, and that all of them follow the new history. */
  check(): void {
    const cluster = this.settle(() => true);
    expect(cluster.plans.filter(({ kind }) => kind === 'recover')).toMatchObject([{ state: 'done' }]);
    expect(this.shard(1).replicas.every(({ replica }) => replica > 1000)).toBe(true);
  }
}

test('a shard that lost its majority is recovered from the remaining replica and gets new replicas', () => {
  const world = new PlainWorld(1, 21, { nodes: 5 });
  const keys = Array.from({ length: 50 }, (_, i) => `k${i}`);
  world.ask(...keys.map((key) => ['SET', key, `value of ${key}`]));
  const { replicas } = world.shard(1);
  const [left, ...others] = replicas;
  if (left === undefined) throw new Error('no replica');
  const recover = { action: 'recover', group: 1, replica: left.replica } as const;
  expect(world.manage(recover)).toMatch(/REJECTED: shard 1 has not lost its majority: replica \d on node \d/);

  for (const { node } of others) world.cluster.crash(world.machineOf(node), 'power');
  world.run(3_000);
  expect(world.manage({ ...recover, replica: 77 })).toMatch(/shard 1 has no replica 77; responding replicas/);
  expect(world.manage({ ...recover, replica: others[0]?.replica ?? 0 })).toMatch(/isn't responding/);
  const looked = world.manage(recover, true) as ManageResponse;
  expect(looked.plan).toMatchObject({ id: 0, kind: 'recover' });
  expect(looked.losses?.join('\n')).toMatch(/not responding[^]*acknowledged after entry \d+ of shard 1/);

  const begun = world.manage(recover) as ManageResponse;
  expect(begun.plan).toMatchObject({ kind: 'recover', state: 'running' });
  world.until('led again', 20_000, () => (world.cluster.leaders(1).length === 1 ? null : 'nobody leads'));
  expect(world.ask(...keys.map((key) => ['GET', key]))).toEqual(
    keys.map((key) => expect.stringContaining(`value of ${key}`) as string),
  );
  const cluster = world.settle(() => true);
  expect(cluster.plans.find(({ kind }) => kind === 'recover')).toMatchObject({ state: 'done' });
  expect(world.manage(recover)).toMatchObject({ plan: { id: begun.plan?.id, state: 'done' } });
  expect(world.shard(1).replicas.every(({ replica }) => replica > 1000)).toBe(true);
});

test('a shard is recovered exactly once, even if its node or the coordinator dies during recovery', () => {
  for (const [i, afterMs] of [2, 8, 20, 60].entries()) {
    const world = new LostWorld(30 + i);
    const request = { action: 'recover', group: 1, replica: world.left.replica } as const;
    const machine = world.cluster.machines.find(({ life }) => life !== null) as Machine;
    world.cluster.call(machine, 'manage', { ...request, dryRun: false, forwarded: false }, () => undefined);
    world.run(afterMs);
    const survivor = world.machineOf(world.left.node);
    const victims = new Set([survivor, ...(i % 2 === 0 ? world.cluster.leaders(0) : [])]);
    for (const victim of victims) world.cluster.crash(victim, 'power');
    world.run(500);
    for (const victim of victims) world.cluster.start(victim);
    // The response was lost. Retrying is harmless regardless of the first request's outcome.
    world.until('asked again', 20_000, () => {
      const reply = world.recover();
      return typeof reply === 'string' ? reply : null;
    });
    world.check();
    expect(world.ask(['GET', 'kept'])[0]).toContain('before');
  }
});

test('old replicas that return are notified of their removal, and rejoin as new replicas', () => {
  const world = new LostWorld(40);
  expect(world.recover()).toMatchObject({ plan: { kind: 'recover' } });
  world.until('led again', 20_000, () => (world.cluster.leaders(1).length === 1 ? null : 'nobody leads'));
  // Even a node without replicas learns that the recovery has advanced the session clock.
  expect(world.ask(['SET', 'kept', 'after'])[0]).toContain('OK');
  for (const machine of world.lost) world.cluster.start(machine);
  world.run(10_000);
  for (const machine of world.lost) {
    const old = world.cluster.status(machine)?.replicas.find(({ group }) => group === 1);
    expect(old?.replica ?? 1001).toBeGreaterThan(1000);
  }
  world.check();
  expect(world.ask(['GET', 'kept'])[0]).toContain('after');
});

test('a cluster with one remaining node is recovered, meta group first, and accepts new nodes', () => {
  const world = new PlainWorld(2, 50);
  world.ask(['SET', 'kept', 'before'], ['SET', 'another', 'too']);
  world.run(1_000);
  const [last, ...others] = world.cluster.machines;
  if (last === undefined) throw new Error('no machine');
  for (const machine of [last, ...others]) world.cluster.crash(machine, 'power');
  world.cluster.start(others[0] as Machine);
  world.run(2_000);
  expect(recoverMetaOf(world, last)).toMatch(/will have a majority once node \d is started/);
  world.cluster.leaveOut(others[0] as Machine);
  const looked = recoverMetaOf(world, last, true) as MetaRecovery;
  expect(looked.losses.join('\n')).toMatch(/after entry \d+ of the meta group are lost/);
  expect(recoverMetaOf(world, last)).toMatchObject({ isAlone: false, nodeId: last.nodeId });
  expect(recoverMetaOf(world, last)).toMatchObject({ isAlone: true });

  for (const machine of others) machine.isLeftOut = true;
  world.cluster.start(last);
  world.until('coordinated', 20_000, () => (world.look() === null ? 'by nobody' : null));
  for (const group of [1, 2]) {
    const replica = world.shard(group).replicas.find(({ node }) => node === last.nodeId)?.replica ?? 0;
    expect(world.manage({ action: 'recover', group, replica })).toMatchObject({
      plan: { kind: 'recover' },
    });
  }
  world.until('led', 20_000, () => (world.cluster.leaders(2).length === 1 ? null : 'shard 2 by nobody'));
  world.cluster.add();
  world.cluster.add();
  const cluster = world.settle(({ shards }) => (shards[0]?.replicas.length ?? 0) >= 2);
  expect(cluster.nodes.slice(-2).map(({ id }) => id)).toEqual([104, 105]);
  expect(world.ask(['GET', 'kept'], ['GET', 'another']).join()).toMatch(/before.*too/);
});

test('a shard whose replicas are all suspect is recovered from the checkpoint and log of one replica', () => {
  const world = new PlainWorld(1, 60);
  world.run(1_000);
  const { replicas } = world.shard(1);
  for (const round of ['one', 'two', 'three']) {
    world.ask(['SET', round, `value ${round}`]);
    const request = { group: 1, timeoutMs: 2_000 };
    world.cluster.call(world.machineOf(1), 'checkpoint', request, (failure) => expect(failure).toBeNull());
    world.run(2_000);
  }
  world.ask(['SET', 'last', 'value last']);
  for (const machine of world.cluster.machines) makeSuspect(world, machine, 1);
  for (const machine of world.cluster.machines) world.cluster.start(machine);
  world.until('coordinated', 20_000, () => (world.look() === null ? 'by nobody' : null));
  world.run(3_000);
  expect(world.cluster.leaders(1)).toEqual([]);
  const recover = { action: 'recover', group: 1, replica: replicas[1]?.replica ?? 0 } as const;
  const { losses } = world.manage(recover, true) as ManageResponse;
  expect(losses?.filter((line) => line.includes('a test says so'))).toHaveLength(3);
  expect(world.manage(recover)).toMatchObject({ plan: { kind: 'recover' } });
  world.settle(() => true);
  const keys = ['one', 'two', 'three', 'last'];
  expect(world.ask(...keys.map((key) => ['GET', key]))).toEqual(
    keys.map((key) => expect.stringContaining(`value ${key}`) as string),
  );
});
