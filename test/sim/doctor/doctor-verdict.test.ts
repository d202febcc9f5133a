/** `quorate status` and `quorate doctor` give the same verdict, and call a cluster healthy only if they know that it is. */
import { afterEach, expect, test, vi } from 'vitest';

import { must, QuorateError } from '../../../src/foundation/base/index.js';
import { CommandRouter } from '../../../src/server/gateway/routing/command-router.js';
import { askRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import { DiagnosisWorld } from '../worlds/diagnosis-world.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { pausingNode } from '../worlds/pausing-node.js';
import { ScriptedClient } from '../worlds/proxy-world.js';

afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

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

function connect(world: DoctorWorld): ScriptedClient {
  return new ScriptedClient(world, world.cluster.addresses[0] ?? '');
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
  for (const [waitMs, tookMsMax] of [
    [0, 2_100],
    [10_000, 1_100],
  ] as const) {
    world.run(waitMs);
    const startMs = world.loop.now();
    const { code } = await world.type(`quorate status --endpoint ${world.leaderOf(0).settings.grpc}`);
    expect(code).not.toBe(0);
    expect(world.loop.now() - startMs).toBeLessThan(tookMsMax);
  }
  await expectVerdict(world, 'degraded', 1);
});

test("the checks parse each node's status only once", async () => {
  const world = await DoctorWorld.settled(8, 1);
  const parse = vi.spyOn(JSON, 'parse');
  expect((await world.quorate('status')).code).toBe(0);
  expect(parse.mock.calls.filter(([text]) => text.includes('"unserved"'))).toHaveLength(3);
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

test('finding disk_full: with all disks below their reserve, the advice lets the operator delete keys', async () => {
  const world = await DoctorWorld.settled(2, 1);
  fill(world);
  for (const { disk } of world.three) disk.freeBytes = 100 * 2 ** 20;
  world.set('disk.reserveRatio', '0.5');
  world.set('disk.reserveBytes', '1gb');
  world.run(3_000);
  expect(world.ask(['DEL', 'key:1']).join()).toMatch(/MISCONF.*quorate doctor/);
  const finding = await world.find('disk_full');
  expect(finding.next).toContain('disk.reserveBytes');
  await world.follow(finding);
  world.run(3_000);
  expect(askRedis(world, world.three[0], ['DEL', 'key:1'])).toBe('1');
  await expectVerdict(world, 'healthy', 0);
});

test('finding read_only: the cluster needs attention, and fails once it keeps rejecting writes', async () => {
  const world = await DoctorWorld.settled(2, 1);
  world.set('readOnly', 'on');
  world.run(1_000);
  await expectVerdict(world, 'degraded', 1);
  for (let i = 0; i < 5; i++) {
    expect(world.ask(['SET', 'key', 'value']).join()).toContain('READONLY');
    world.run(1_000);
  }
  await expectVerdict(world, 'failing', 1);
  await world.followChoice(await world.find('read_only'));
  world.run(3_000);
  await expectVerdict(world, 'healthy', 0);
});

test('a node that rejects connections at its limit fails the verdict', async () => {
  const world = await DoctorWorld.settled(2, 1);
  expect(connect(world).ask('PING')).toEqual(['PONG']);
  world.set('limits.connectionsMax', '1');
  world.run(1_000);
  expect(connect(world).take(1)).toEqual(['ERR max number of clients reached']);
  await expectVerdict(world, 'failing', 1);
  expectProbesPass(world);
  world.run(30_000);
  await expectVerdict(world, 'failing', 1);
  world.set('limits.connectionsMax', '100');
  world.run(1_000);
  await expectVerdict(world, 'healthy', 0);
});

test.for([1, 2, 3, 4, 5])(
  'a new cluster is healthy as soon as its nodes are ready (seed %i)',
  async (seed) => {
    await expectVerdict(new DoctorWorld(4, seed), 'healthy', 0);
  },
);

test('finding commands_hanging: a long script holds up its shard, although no command fails', async () => {
  const createNode = pausingNode(nodeUnderTest(null), () => ({ sliceSteps: 100, turnMs: 16, speedup: 0 }));
  const world = await DoctorWorld.settled(1, 5, { createNode });
  const [script, writer] = [connect(world), connect(world)];
  script.send("EVAL redis.call('SET',KEYS[1],1)\twhile\ttrue\tdo\tend 1 key");
  world.run(100);
  writer.send('SET key value');
  const finding = await world.find('commands_hanging');
  expect(finding.what).toMatch(
    /^commands have been hanging on node 1 .* shard 1 is busy with a long request$/,
  );
  await expectVerdict(world, 'failing', 1);
  expect([...script.replies, ...writer.replies]).toEqual([]);
  expect(writer.take(1)).toEqual(['OK']);
  await world.follow(finding);
  await world.untilGone('commands_hanging');
});

test('finding commands_hanging: clients give up before the node returns an error', async () => {
  const world = await DoctorWorld.settled(1, 1);
  // A write that is lost between the gateway and the log stands for any bug that makes commands hang.
  const submit = vi.spyOn(CommandRouter.prototype, 'submit').mockImplementation(() => undefined);
  for (let i = 0; i < 5; i++) {
    const client = connect(world);
    client.send('SET key value');
    world.run(800);
    expect(client.replies).toEqual([]);
    client.stream.destroy();
    world.run(200);
  }
  expect(await world.examine()).toMatchObject([
    { kind: 'commands_hanging', next: expect.stringMatching(/^the other checks found no/) },
  ]);
  submit.mockRestore();
  world.run(3_000);
  await expectVerdict(world, 'healthy', 0);
});

test("a command hangs even if its client's later commands succeed in another shard", async () => {
  const world = await DoctorWorld.settled(2, 1);
  world.set('limits.requestTimeoutMs', '60000');
  world.run(1_000);
  const client = connect(world);
  const [first, second] = [keysOf(1, 2, 1)[0], keysOf(2, 2, 1)[0]];
  client.ask('CLIENT NO-ORDER ON', `SET ${first} value`, `SET ${second} value`);
  vi.spyOn(CommandRouter.prototype, 'submit').mockImplementationOnce(() => undefined);
  client.send(`SET ${first} value`);
  for (let i = 0; i < 40; i++) {
    client.send(`INCR {${second}}n`);
    world.run(100);
  }
  expect(askRedis(world, world.three[1], ['GET', `{${second}}n`])).toBe('40');
  expect(await world.examine()).toMatchObject([{ what: expect.stringMatching(/hanging .* for shard 1$/) }]);
});

test("a blocking command that waits for an element doesn't hang", async () => {
  const world = await DoctorWorld.settled(2, 1);
  connect(world).send('BLPOP a b c 0', 'GET a');
  world.run(10_000);
  await expectVerdict(world, 'healthy', 0);
});

test('finding clients_paused: the pause is ended', async () => {
  const world = await DoctorWorld.settled(2, 1);
  const client = connect(world);
  expect(client.ask('CLIENT PAUSE 600000 WRITE')).toEqual(['OK']);
  expect((await world.find('clients_paused')).what).toContain('on nodes 1, 2, 3');
  await expectVerdict(world, 'failing', 1);
  expect(client.ask('CLIENT UNPAUSE')).toEqual(['OK']);
  await expectVerdict(world, 'healthy', 0);
});

test('finding cpu_throttled: the quota is named instead of the disk, until it is raised', async () => {
  const world = await DiagnosisWorld.start();
  const { disk, life, nodeId } = world.leader;
  const { metrics } = must(life, 'life');
  // To a throttled process, its log writes seem slow.
  disk.slowSyncFactor = 300;
  metrics.counter('cpu_periods_total', '').inc(600);
  metrics.counter('cpu_throttled_periods_total', '').inc(270);
  world.run(20_000);
  await world.expectCause(
    'cpu_throttled',
    `node ${nodeId}: throttled by a CPU quota in up to 45% of its periods`,
  );
  await expectVerdict(world, 'degraded', 1);
  await world.find('log_slow');
  disk.slowSyncFactor = 1;
  await world.expectRecovery();
});
