/** `quorate status` and `quorate doctor` give the same verdict, and call a cluster healthy only if they know that it is. */
import { afterEach, expect, test, vi } from 'vitest';

import { QuorateError } from '../../../src/base/index.js';
import { DiagnosisWorld } from '../worlds/diagnosis-world.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

afterEach(() => void vi.unstubAllEnvs());

/** Checks the verdict and the exit code of both commands. */
async function expectVerdict(world: DoctorWorld, health: string, code: number): Promise<void> {
  const headlines = new Set<string>();
  for (const command of ['status', 'doctor']) {
    const json = await world.quorate(`${command} --json`);
    expect([json.code, JSON.parse(json.out)]).toMatchObject([code, { health }]);
    const { out } = await world.quorate(command);
    headlines.add(out.slice(0, out.indexOf('\n')));
    expect(/healthy|no problems/.test(out)).toBe(health === 'healthy');
  }
  expect(headlines.size).toBe(1);
}

function expectProbesPass(world: DoctorWorld): void {
  for (const machine of world.three)
    expect(world.cluster.status(machine)).toMatchObject({ ready: true, whyDead: '' });
}

function fill(world: DoctorWorld): string {
  return Array.from({ length: 100 }, (_, i) => world.ask(['SET', `key:${i}`, 'value'])).join();
}

test('full disks fail the verdict, but no probe', async () => {
  const world = await DoctorWorld.settled(2, 1);
  await expectVerdict(world, 'healthy', 0);
  world.set('disk.reserveBytes', '1tb');
  world.run(3_000);
  await expectVerdict(world, 'failing', 1);
  expectProbesPass(world);
});

test('full memory fails the verdict, but no probe, and a cache that evicts is healthy', async () => {
  const world = await DoctorWorld.settled(2, 1);
  world.set('memory.maxItems', '40');
  world.run(40_000);
  expect(fill(world)).toContain('OOM');
  await expectVerdict(world, 'failing', 1);
  expectProbesPass(world);
  world.set('eviction.policy', 'lru');
  world.run(70_000);
  expect(fill(world)).not.toContain('OOM');
  await world.find('keys_evicted');
  await expectVerdict(world, 'healthy', 0);
});

test('a frozen node degrades the cluster, and delays `status` by at most two seconds', async () => {
  const world = await DiagnosisWorld.start();
  world.isLoaded = false;
  world.cluster.pause(world.three.findLast((machine) => machine !== world.leaderOf(0)) ?? world.leader);
  for (const waitMs of [0, 10_000]) {
    world.run(waitMs);
    const startMs = world.loop.now();
    const { code } = await world.type(`quorate status --endpoint ${world.leaderOf(0).settings.grpc}`);
    expect(code).not.toBe(0);
    expect(world.loop.now() - startMs).toBeLessThan(2_100);
  }
  await expectVerdict(world, 'degraded', 1);
});

test("the verdict is unknown if no node's advertised address is reachable", async () => {
  const world = await DoctorWorld.settled(2, 1);
  for (const { settings } of world.three) world.hidden.add(settings.grpc);
  world.forwardedAddresses.set('localhost:7600', 'n1:7600');
  for (const command of ['status', 'doctor']) {
    const { code, out } = await world.type(`quorate ${command} --endpoint localhost:7600`);
    expect([code, out]).toEqual([4, expect.stringMatching(/^Health unknown/)]);
    expect(out).toContain("? nodes 1, 2, 3 (n1:7600, n2:7600, n3:7600) didn't respond to this machine");
    expect(out).not.toMatch(/healthy|no problems/);
  }
});

test('the verdict is unknown for a user who may not read metrics', async () => {
  const world = await DoctorWorld.settled(2, 1);
  world.ask(['ACL', 'SETUSER', 'ops', 'on', '>secret', '+quorate|status']);
  world.run(1_000);
  vi.stubEnv('QUORATE_USER', 'ops');
  vi.stubEnv('QUORATE_PASSWORD', 'secret');
  await expectVerdict(world, 'unknown', 4);
});

test('finding checks_incomplete: a check times out, and works on the next try', async () => {
  const world = await DoctorWorld.settled(2, 1);
  world.beforeCall = (method) => {
    if (method === 'transactions') throw new QuorateError('DEADLINE_EXCEEDED', 'timed out');
  };
  const finding = await world.find('checks_incomplete');
  expect(finding.what).toContain('locked keys (timed out)');
  await expectVerdict(world, 'unknown', 4);
  world.beforeCall = () => undefined;
  await world.follow(finding);
});
