/**
 * Injects each fault of the chaos harness, and a few others, into a cluster under load. `quorate doctor` must name the
 * cause and nothing else, its next step must work, and it must then go quiet. Planned changes must cause no findings.
 */
import { afterEach, describe, expect, test, vi } from 'vitest';

import { FAULTS, type FaultName } from '../../../chaos/faults.js';
import { OUTSIDE_FAULTS, type OutsideFault } from '../../../chaos/running/outside-faults.js';
import { must } from '../../../src/foundation/base/index.js';
import { RecordKind } from '../../../src/replication/codec/index.js';
import { SessionClock } from '../../../src/replication/host/session-clock.js';
import type { Clock } from '../../../src/foundation/ports/index.js';
import { askRedis } from '../clients/resp-call.js';
import { LogDamage, STATE } from '../faults/log-damage.js';
import { LOAD_PHASES, restartSlowly } from '../faults/slow-restart.js';
import type { CrashKind, Machine } from '../world/cluster.js';
import { startSimProxy } from '../world/proxy.js';
import { DiagnosisWorld } from '../worlds/diagnosis-world.js';
import { ScriptedClient } from '../worlds/proxy-world.js';

const HOUR_MS = 3_600_000;

afterEach(() => void vi.restoreAllMocks());

/** Causes a fault, checks the diagnosis, and takes the next step. */
type Scenario = (world: DiagnosisWorld) => Promise<void>;

async function crash(world: DiagnosisWorld, machine: Machine, kind: CrashKind): Promise<void> {
  const id = machine.nodeId;
  world.cluster.crash(machine, kind);
  const { next } = await world.expectCause('node_down', `node ${id} (n${id}:7600) is not responding;`);
  expect(next).toMatch(/^restart it with the same data directory/);
  expect(await world.elections()).toMatch(
    new RegExp(`^(node ${id} became unreachable, so node \\d was elected to lead .*\n?)+$`),
  );
  world.cluster.start(machine);
}

async function restart(world: DiagnosisWorld, machine: Machine): Promise<void> {
  world.cluster.stop(machine, () => undefined);
  world.until('stopped', 30_000, () => (machine.life === null ? null : 'it runs'));
  world.cluster.start(machine);
  world.until('ready', 30_000, () => (world.cluster.ready ? null : 'not ready'));
  world.run(2_000);
  await world.expectNothing();
  expect(await world.elections()).toBe('');
}

async function cutOff(world: DiagnosisWorld, what: RegExp | string): Promise<void> {
  expect((await world.expectCause('connection_broken', what)).next).toContain('check routes and firewalls');
  world.network.heal();
}

async function disturbNetwork(world: DiagnosisWorld, delayMs: () => number): Promise<void> {
  world.delayFrames(world.machineOf(3), delayMs);
  const { next } = await world.expectCause(
    'network_unstable',
    'between node 3 and nodes 1, 2 was interrupted',
  );
  expect(next).toContain('packet loss');
  world.delayFrames(world.machineOf(3), null);
}

/** These need a node without a replica. */
const WITH_SPARE_NODE: readonly string[] = ['migrate', 'membership'];

const SCENARIOS: Readonly<Record<FaultName | OutsideFault, Scenario>> = {
  kill: (world) => crash(world, world.leader, 'kill'),
  power: (world) => crash(world, world.leader, 'power'),
  coordinator: (world) => crash(world, world.leaderOf(0), 'kill'),

  async blackout(world) {
    for (const machine of world.three) world.cluster.crash(machine, 'power');
    const { code, err } = await world.type('quorate doctor --endpoint n1:7600,n2:7600,n3:7600');
    expect([code === 0, err]).toEqual([false, expect.stringContaining('no response from n1:7600, n2:7600')]);
    world.cluster.start(world.three[0]);
    world.run(1_000);
    const { next } = await world.expectCause('meta_group_lost', 'no response from nodes 2, 3');
    expect(next).toMatch(/^restart nodes 2, 3 with the same data directories/);
    for (const machine of world.three) world.cluster.start(machine);
  },

  async pause(world) {
    const { leader } = world;
    world.cluster.pause(leader);
    const frozen = new RegExp(`^node ${leader.nodeId} .* its process is frozen`);
    expect((await world.expectCause('node_down', frozen)).next).toContain('resume the process');
    expect(await world.elections()).toMatch(
      new RegExp(`^node ${leader.nodeId} (became unreachable|missed its heartbeats), so node`),
    );
    world.cluster.resume(leader);
  },

  async partition(world) {
    // The doctor asks this node first.
    world.network.isolate(1);
    await cutOff(world, "node 1 is running, but nodes 2, 3 can't reach it");
    await world.expectRecovery();
    for (const { nodeId } of world.three) world.network.isolate(nodeId);
    await cutOff(world, 'no connection between node 1 and nodes 2, 3 and between node 2 and node 3');
  },

  async 'one-way'(world) {
    for (const from of [1, 2]) world.network.cutOneWay(from, 3);
    await cutOff(world, "node 3 is running, but nodes 1, 2 can't reach it");
  },

  async partial(world) {
    const [a = 0, b = 0] = [1, 2, 3].filter((id) => id !== world.leaderOf(0).nodeId);
    world.network.cut(a, b);
    await cutOff(world, `node ${b} is running, but node ${a} can't reach it`);
  },

  // The link holds its data back for 300 ms, and then works for 200 ms.
  flap: (world) => disturbNetwork(world, () => Math.max(0, 300 - (world.loop.now() % 500))),
  // TCP resends a lost packet after 200 ms.
  loss: (world) => disturbNetwork(world, () => (world.prng.chance(0.1) ? 200 : 0)),

  async 'slow-net'(world) {
    for (const machine of world.three) world.delayFrames(machine, () => 60);
    const { next } = await world.expectCause('network_slow', /a round trip takes up to 1[12]\d ms/);
    expect(next).toMatch(/congestion.*--raft-election-ticks/);
    for (const machine of world.three) world.delayFrames(machine, null);
  },

  async 'slow-disk'(world) {
    const { disk, nodeId } = world.leader;
    disk.slowSyncFactor = 300;
    await world.expectCause('log_slow', `node ${nodeId}: its disk is slow`);
    const held: (() => void)[] = [];
    // The shard is often quiesced under this load, so its leader must wake up to give up its leadership.
    disk.hold = (_what, resume) => held.push(resume) > 0;
    await world.expectCause('log_stalled', `node ${nodeId}: its disk is not responding`, ['log_slow']);
    expect(await world.elections()).toMatch(`node ${nodeId} has a stalled disk, so it gave up`);
    disk.hold = null;
    disk.slowSyncFactor = 1;
    for (const resume of held) resume();
  },

  async 'disk-full'(world) {
    const machine = world.leader;
    const { disk, nodeId } = machine;
    disk.roomBytes = 1_000_000;
    const { next } = await world.expectCause('disk_full', `node ${nodeId} is rejecting writes`);
    expect(next).toMatch(/^free up or add disk space/);
    expect(await world.elections()).toMatch(`node ${nodeId} is low on disk space, so it gave up`);

    // The node exits when nothing is left, and nobody restarts it.
    Object.assign(machine, { fullCount: 1, isLeftOut: true });
    for (let i = 0; i < 20 && machine.life !== null; i++) {
      disk.roomBytes = 0;
      world.fill('large:', 10, 10_000);
      world.run(200);
    }
    const down = await world.expectCause('node_down', 'was low on disk space');
    expect(down.next).toMatch(/^free up or add disk space, and restart it/);
    disk.roomBytes = null;
    machine.isLeftOut = false;
    world.cluster.start(machine);
  },

  async clock(world) {
    const machine = world.leader;
    const id = machine.nodeId;
    world.clockErrorsMs.set(machine, () => -60_000);
    const { next } = await world.expectCause(
      'clock_skew',
      new RegExp(`^node ${id}: .* [56]\\d{4} ms behind`),
    );
    expect(next).toBe('fix time synchronization on its machine');
    expect(await world.elections()).toMatch(`node ${id} has a wrong clock, so it gave up`);
    const sinceMs = world.loop.now();
    world.clockErrorsMs.set(machine, () => (world.loop.now() - sinceMs) / 20);
    world.run(6_000);
    await world.expectCause('clock_skew', new RegExp(`^node ${id}: .* ms ahead of`));
    world.clockErrorsMs.clear();
  },

  async corrupt(world) {
    const machine = world.leader;
    // A start moves the journal's records to the store.
    world.restart(machine);
    world.cluster.crash(machine, 'kill');
    const damage = new LogDamage(machine.disk);
    expect(machine.disk.flipStoredValue(STATE, (key) => key[4] === RecordKind.replica)).toBe(true);
    damage.flipJournalBatch(world.prng);
    world.cluster.start(machine);
    const { next } = await world.expectCause(
      'log_corrupt',
      `node ${machine.nodeId}: its disk returned corrupt`,
    );
    expect(next).toMatch(/^its replicas are replaced automatically/);
    await world.json('shard verify all');
    // The finding lasts as long as its alert. Paused nodes get through an hour at no cost.
    world.isLoaded = false;
    world.run(1_000);
    for (const each of world.three) world.cluster.pause(each);
    world.run(HOUR_MS);
    for (const each of world.three) world.cluster.resume(each);
  },

  restart: (world) => restart(world, world.leader),
  async rolling(world) {
    for (const machine of world.three) await restart(world, machine);
  },

  async migrate(world) {
    const homes = world.shard(1).replicas.map(({ node }) => node);
    const spare = [1, 2, 3, 4].find((id) => !homes.includes(id));
    await world.expectQuietPlan(`shard migrate 1 --from ${world.leaderOf(1).nodeId} --to ${spare}`);
  },

  async membership(world) {
    await world.expectQuietPlan('node drain 2', 'node_drained');
    const drained = await world.expectCause('node_drained', 'node 2 is drained');
    await world.follow({ ...drained, commands: drained.commands.slice(0, 1) });
  },

  async exchange(world) {
    world.cluster.add();
    world.until('joined', 20_000, () => (world.cluster.ready ? null : 'not ready'));
    world.machineOf(3).isLeftOut = true;
    await world.expectQuietPlan('node remove 3');
  },

  split: (world) => world.expectQuietPlan('shard split 1 --force'),
  merge: (world) => world.expectQuietPlan('shard merge 1 2 --force'),
  'move-slots': (world) => world.expectQuietPlan('shard move-slots 8000-8191 --to 2 --force'),

  async transfer(world) {
    await world.json('shard transfer 1');
    world.run(2_000);
    await world.expectNothing();
    expect(await world.elections()).toBe('');
  },

  async checkpoint(world) {
    const before = await world.events();
    await world.json('shard checkpoint all');
    world.run(2_000);
    await world.expectNothing();
    expect(await world.events()).toEqual(before);
  },

  async disconnect(world) {
    world.disconnectClients();
    await world.expectNothing();
  },
};

describe('the faults of the chaos harness', () => {
  const kinds = [...new Set([...FAULTS, ...OUTSIDE_FAULTS])];

  test('each have a scenario', () => {
    expect(Object.keys(SCENARIOS).sort()).toEqual([...kinds].sort());
  });

  test.each(kinds)('%s', async (kind) => {
    const world = await DiagnosisWorld.start(WITH_SPARE_NODE.includes(kind) ? 4 : 3);
    await SCENARIOS[kind](world);
    await world.expectRecovery();
  });
});

test('finding network_unstable, network_slow: a distant node is no clock problem, and connections keep being reset', async () => {
  const world = await DiagnosisWorld.start();
  for (const machine of world.three) {
    world.restart(machine, { raft: { ...machine.settings.raft, electionTicks: 30 } });
  }
  for (const machine of world.three) world.delayFrames(machine, () => 300);
  await world.expectCause('network_slow', /takes up to (59|60)\d ms/);
  for (const machine of world.three) world.delayFrames(machine, null);
  for (let i = 0; i < 6; i++) {
    world.network.cut(2, 3);
    world.network.heal();
    world.run(1_500);
  }
  await world.expectCause('network_unstable', 'between node 2 and node 3 was interrupted');
  await world.expectRecovery();
});

test('full memory', async () => {
  const world = await DiagnosisWorld.start();
  world.set('memory.maxItems', '20');
  await world.follow(await world.expectCause('memory_full', 'memory is full in 2 shards'));
  await world.expectRecovery();
});

test.each(LOAD_PHASES)('a long load, while one node or all nodes are %s', async (phase) => {
  const world = await DiagnosisWorld.start();
  for (const machine of world.three) askRedis(world, machine, ['SAVE']);
  world.run(3_000);
  const finishOne = restartSlowly(world, [world.machineOf(3)], phase);
  const { next } = await world.expectCause('node_not_ready', /^node 3 is loading its data \(\d+%/);
  expect(next).toMatch(/^wait for it to finish/);
  finishOne();
  await world.expectRecovery();

  const finishAll = restartSlowly(world, world.three, phase);
  world.run(10_000);
  const causes = must(await world.examine(), 'findings').filter(({ kind }) => !kind.startsWith('commands_'));
  expect(causes.map(({ what }) => what.split(' (')[0])).toEqual(
    [1, 2, 3].map((id) => `node ${id} is loading its data`),
  );
  finishAll();
  await world.expectRecovery();
});

test('finding commands_failing: a bug fails every proxied write, in a cluster that passes all other checks', async () => {
  const world = await DiagnosisWorld.start();
  const { address } = startSimProxy(world, { seeds: world.cluster.addresses });
  const write = (): string => {
    const client = new ScriptedClient(world, address);
    client.send('INCR n');
    world.run(1_500);
    client.stream.destroy();
    return client.replies.join();
  };
  // With this bug, sessions are dated by the wall clock, so the shards reject them after the clocks are set back.
  for (const method of ['nowMs', 'atMs'] as const) {
    vi.spyOn(SessionClock.prototype, method).mockImplementation(function (this: { clock: Clock }) {
      return this.clock.wallMs();
    });
  }
  for (const machine of world.three) world.clockErrorsMs.set(machine, () => 24 * HOUR_MS);
  world.run(2_000);
  expect(write()).toBe('1');
  // Enough time passes for the shard to expire that session.
  for (let minutes = 1; minutes <= 25; minutes++) {
    for (const machine of world.three)
      world.clockErrorsMs.set(machine, () => 24 * HOUR_MS + minutes * 60_000);
    world.run(400);
    world.ask(['INCR', '{n}other']);
  }
  world.clockErrorsMs.clear();
  world.run(2_000);
  for (let i = 0; i < 4; i++) expect(write()).toMatch(/session has expired/);
  const finding = await world.expectCause(
    'commands_failing',
    /^\d+ commands failed on node.* session has expired/,
  );
  expect(finding).toMatchObject({
    severity: 'problem',
    next: expect.stringMatching(/^the other checks found no/),
  });
  await world.follow(finding);
  vi.restoreAllMocks();
  expect(write()).toBe('2');
  await world.expectRecovery();
});
