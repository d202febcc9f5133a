/** `node drain --all-except` and `node remove --all-except`, as an orchestrator runs them around a scale-down. */
import { expect, test } from 'vitest';
import type { AdminRequest } from '../../../src/foundation/ports/index.js';
import { WORLD } from '../world/loop.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const THREE = '--all-except n1,n2,n3 --yes';

function states(world: DoctorWorld): string {
  return (world.look()?.nodes ?? []).map(({ state }) => state).join(' ');
}

test('several nodes are drained and removed, and repeating a command changes nothing', async () => {
  const world = new DoctorWorld(3, 1, { nodes: 5 });
  const keys = world.fill('key', 100);
  const contents = world.contents(keys);
  const dry = await world.quorate(`node drain ${THREE} --dry-run`);
  expect(dry.out).toBe('node 4 (n4:7600) would be drained\nnode 5 (n5:7600) would be drained\n');
  expect(states(world)).toBe('up up up up up');
  for (let i = 0; i < 2; i++) {
    expect(await world.json(`node drain ${THREE}`)).toEqual({ nodes: [4, 5], undrained: [] });
    expect(states(world)).toBe('up up up drained drained');
  }
  for (const machine of world.cluster.machines.slice(3)) world.cluster.leaveOut(machine);
  expect(await world.json(`node remove ${THREE}`)).toMatchObject({ nodes: [4, 5] });
  expect(states(world)).toBe('up up up removed removed');
  expect((await world.quorate(`node remove ${THREE}`)).out).toContain('nothing to remove');
  expect(world.contents(keys)).toBe(contents);
});

test('a node that is down is drained too, and the command outlasts the coordinator', async () => {
  const world = new DoctorWorld(3, 2, { nodes: 5 });
  const { cluster } = world;
  const keys = world.fill('key', 100);
  const contents = world.contents(keys);
  cluster.leaveOut(world.machineOf(5));
  world.run(5_000);
  let requests = 0;
  world.beforeCall = (method) => {
    if (method !== 'manage' || ++requests !== 2) return;
    const coordinator = world.leaderOf(0);
    cluster.crash(coordinator, 'power');
    world.loop.schedule(WORLD, 3_000, () => cluster.start(coordinator));
  };
  await world.json(`node drain ${THREE} --timeout 3m`);
  expect(requests).toBeGreaterThan(2);
  world.settle(({ nodes }) => nodes.every(({ id, state }) => state === (id > 3 ? 'drained' : 'up')));
  expect(world.contents(keys)).toBe(contents);
});

test('a mistyped host or too few hosts change nothing, and a rollback puts drained nodes back', async () => {
  const world = new DoctorWorld(1, 3, { nodes: 5 });
  for (const action of ['drain', 'remove']) {
    const rejected = async (hosts: string, why: string): Promise<void> => {
      const ran = await world.quorate(`node ${action} --all-except ${hosts} --yes`);
      expect(ran).toMatchObject({ code: 3, err: expect.stringContaining(why) as string });
    };
    await rejected('m1,m2,m3', 'no node advertises m1, m2, m3');
    await rejected('n1,n2,n3,m4', 'no node advertises m4');
    await rejected('n1,n2,n2', 'only 2 nodes would remain in service, but each shard needs 3 replicas');
    for (const words of [
      '',
      '4 --all-except n1',
      '--all-except n1:7600',
      '--all-except n1,',
      `${THREE} --no-wait`,
    ])
      expect((await world.quorate(`node ${action} ${words}`.trim())).code, words).toBe(2);
  }
  expect((await world.quorate('node drain --all-except n1,n2,n3')).err).toContain('--yes');
  expect(states(world)).toBe('up up up up up');

  await world.json(`node drain ${THREE}`);
  // A scale-up lists hosts that don't exist yet.
  const all = 'node drain --all-except n1,n2,n3,n4,n5,n6';
  expect(await world.json(all)).toEqual({ nodes: [], undrained: [] });
  expect(await world.json(`${all} --undrain`)).toEqual({ nodes: [], undrained: [4, 5] });
  expect(states(world)).toBe('up up up up up');
});

test('a request that races with another plan is repeated, and an abort by an operator ends the command', async () => {
  const world = new DoctorWorld(2, 5, { nodes: 4 });
  const coordinator = world.leaderOf(0);
  const send = (request: AdminRequest): void =>
    world.cluster.call(
      coordinator,
      'manage',
      { ...request, dryRun: false, forwarded: false },
      () => undefined,
    );
  let requests = 0;
  world.beforeCall = (method) => {
    if (method === 'cluster' && requests === 2) send({ action: 'undrain', node: 4 });
    if (method !== 'manage') return;
    // While node 3 is draining, the cluster can't spare node 4.
    send({ action: ++requests === 1 ? 'drain' : 'undrain', node: 3 });
    world.run(50);
  };
  const ran = await world.quorate(`node drain ${THREE}`);
  expect(ran).toMatchObject({
    code: 3,
    err: expect.stringContaining('(drain node 4) was aborted') as string,
  });
  expect(requests).toBe(2);
});

test('without a cluster there is nothing to drain, but only if every endpoint responds', async () => {
  const world = new DoctorWorld(1, 4, { skipsBootstrap: true });
  world.run(1_000);
  expect((await world.quorate(`node drain ${THREE}`)).out).toBe(
    'nothing to drain: there is no cluster yet\n',
  );
  world.hidden.add('n3:7600');
  expect((await world.quorate(`node drain ${THREE} --timeout 5s`)).code).toBe(5);
});
