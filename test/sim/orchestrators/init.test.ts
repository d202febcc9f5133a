/** `quorate init --if-needed`, as an orchestrator runs it: repeatedly, and regardless of which servers are up. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { WORLD } from '../world/loop.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

function init(
  world: DoctorWorld,
  nodes: number,
  wait: string,
  endpoints = nodes,
): ReturnType<DoctorWorld['type']> {
  const addresses = Array.from({ length: endpoints }, (_, i) => `n${i + 1}:7600`).join(',');
  return world.type(`quorate init --nodes ${nodes} --if-needed --wait ${wait} --endpoint ${addresses}`);
}

function clusterIds(world: DoctorWorld): string[] {
  const running = world.cluster.machines.filter(({ life }) => life !== null);
  return [...new Set(running.map((machine) => world.cluster.status(machine)?.clusterId ?? ''))];
}

test('init waits for every node, creates one cluster with all of them, and then changes nothing', async () => {
  const world = new DoctorWorld(1, 1, { nodes: 5, skipsBootstrap: true });
  const late = world.cluster.machines.slice(3);
  for (const machine of late) world.cluster.crash(machine, 'kill');
  const early = await init(world, 5, '10s');
  expect(early).toMatchObject({ code: 5, err: expect.stringContaining('n4:7600') as string });
  expect(clusterIds(world)).toEqual(['']);

  for (const machine of late) world.loop.schedule(WORLD, 20_000, () => world.cluster.start(machine));
  const created = await init(world, 5, '2m');
  expect(created).toMatchObject({ code: 0, out: expect.stringContaining(': 5 nodes') as string });
  const [clusterId = ''] = clusterIds(world);
  for (const machine of world.cluster.machines.slice(0, 4)) world.cluster.crash(machine, 'kill');
  expect(await init(world, 5, '10s')).toMatchObject({
    code: 0,
    out: `cluster ${clusterId} already exists\n`,
  });
});

test('init creates no second cluster while the members are down, even if it is not told about them', async () => {
  const world = new DoctorWorld(1, 2, { nodes: 5 });
  const { cluster } = world;
  const [clusterId] = clusterIds(world);
  const machines = [...cluster.machines];
  for (const machine of machines) cluster.crash(machine, 'kill');
  for (const machine of machines.slice(0, 3)) {
    cluster.leaveOut(machine);
    cluster.add(machine);
  }
  expect((await init(world, 5, '10s')).code).toBe(5);
  // Three empty servers respond at all three endpoints, but they also have the members in --join.
  const unaware = await init(world, 3, '10s');
  expect(unaware.err).toContain('has no response from --join n4:7600, n5:7600');
  expect(clusterIds(world)).toEqual(['']);

  for (const machine of machines.slice(3)) cluster.start(machine);
  expect((await init(world, 5, '10s')).out).toBe(`cluster ${clusterId} already exists\n`);
});

test('init creates no second cluster from empty servers while its record of the first one exists', async () => {
  const directory = mkdtempSync(path.join(tmpdir(), 'quorate-record-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const record = path.join(directory, 'cluster-id');
  const command = `quorate init --nodes 3 --if-needed --record ${record} --endpoint n1:7600,n2:7600,n3:7600`;
  const first = new DoctorWorld(1, 1, { nodes: 3, skipsBootstrap: true });
  // A record that was lost is written again by the next run.
  for (let run = 0; run < 2; run++) {
    rmSync(record, { force: true });
    expect((await first.type(command)).code).toBe(0);
    expect([readFileSync(record, 'utf8').trim()]).toEqual(clusterIds(first));
  }

  const empty = new DoctorWorld(1, 2, { nodes: 3, skipsBootstrap: true });
  expect((await empty.type(command)).err).toContain(`cluster ${clusterIds(first)[0]} was created before`);
  expect(clusterIds(empty)).toEqual(['']);
  rmSync(record);
  expect((await empty.type(command)).out).toContain(': 3 nodes');
});

test('init rejects options that are unsafe or can never be satisfied', async () => {
  const world = new DoctorWorld(1, 3, { skipsBootstrap: true });
  expect((await world.quorate('init --if-needed')).err).toContain('--if-needed requires --nodes');
  expect((await world.quorate('init --nodes 1')).err).toContain('--replicas 1');
  expect((await init(world, 4, '3s', 3)).err).toContain('expected 4 nodes, but found only 3');
  expect(clusterIds(world)).toEqual(['']);
});
