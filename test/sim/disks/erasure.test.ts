/** Erasure under crashes and delays. The tests search the simulated disks for markers. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { Eraser } from '../../../src/admin/erasure/eraser.js';
import { must } from '../../../src/base/index.js';
import {
  allMarkers,
  EVICTED_KEY,
  marker,
  markerCommands,
  MARKER_RULES,
  markersIn,
  type Fate,
} from '../../support/markers.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { runSimulation } from '../random-runs/run.js';
import { splitting } from '../slot-migrations/requests.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import type { SimColdDisk } from '../world/cold-disk.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

const SECRET = marker('dead', 'secret');
const WITHIN_MS = 6000;

function createWorld(shards: number, nodes = 3, sync = true) {
  const coldDisks = new Map<string, SimColdDisk>();
  const createNode: CreateSimNode = (ports, settings, ...rest) => {
    const disk = Object.assign(ports.openColdDisk('') as SimColdDisk, { traces: [] });
    coldDisks.set(settings.grpc, disk);
    return nodeUnderTest(null)({ ...ports, openColdDisk: () => disk }, settings, ...rest);
  };
  const world = new DoctorWorld(shards, 1, { nodes, createNode, sync });
  const { machines } = world.cluster;
  const found = (fate: Fate = 'dead', on: readonly Machine[] = machines): string[] => {
    const contents = on.flatMap(({ disk, settings }) => [
      ...disk.filesBelow('/data').flatMap((path) => disk.fileBytes(path) ?? []),
      ...generationsOf({ disk }).flatMap((path) => disk.storeRecords(path).map(({ value }) => value)),
      ...(coldDisks.get(settings.grpc)?.traces ?? []),
    ]);
    return markersIn(Buffer.concat(contents), fate).sort();
  };
  const turnOn = (): void => world.set('erase.withinMs', String(WITHIN_MS));
  const isOverdue = (): boolean =>
    machines.some(({ life }) => (life?.metrics.gaugeValues('erasure_overdue_seconds')[0] ?? 0) > 0);
  return { world, machines, first: must(machines[0], 'machine'), found, turnOn, isOverdue };
}

function generationsOf({ disk }: Pick<Machine, 'disk'>): string[] {
  return disk.names('/data/log').flatMap((name) => (name.startsWith('entries-') ? `/data/log/${name}` : []));
}

const dataFilesOf = (machine: Machine): string[] => [
  ...generationsOf(machine),
  ...machine.disk.filesBelow('/data/checkpoints'),
];

test('deleted values of every type are gone by the deadline, and an idle cluster then rewrites nothing', () => {
  const { world, machines, first, found, turnOn, isOverdue } = createWorld(2);
  const { writes, removals } = markerCommands(5000);
  world.set('rule:cold:*', MARKER_RULES['cold:*']);
  turnOn();
  sendRedis(world, first, writes)();
  world.run(WITHIN_MS);
  expect(found()).toEqual(allMarkers('dead'));
  sendRedis(world, first, [['DEL', EVICTED_KEY], ...removals])();
  world.run(WITHIN_MS);
  expect([found(), found('live'), isOverdue()]).toEqual([[], allMarkers('live'), false]);
  world.run(WITHIN_MS);
  const files = machines.map(dataFilesOf);
  world.run(4 * WITHIN_MS);
  // The meta group's entries may have started a generation.
  machines.forEach((machine, i) =>
    expect(dataFilesOf(machine)).toEqual(expect.arrayContaining(files[i] ?? [])),
  );
  expect(isOverdue()).toBe(false);
});

test('quorate erase finishes under load, and names a node that is down, which erases when it is back', async () => {
  const { world, machines, found, turnOn } = createWorld(2);
  const down = world.three[2];
  world.ask(['SET', 'key', SECRET]);
  world.run(500);
  world.cluster.crash(down, 'kill');
  world.run(3000);
  world.ask(['DEL', 'key']);
  for (const key of ['a', 'b']) world.writeTo(0, key);
  const { code, out } = await world.quorate('erase');
  expect([code, found('dead', machines.slice(0, 2)), found()]).toEqual([1, [], [SECRET]]);
  expect(out).toContain(`deleted values may remain on node ${down.nodeId};`);
  world.checkWriters();
  turnOn();
  world.cluster.start(down);
  world.until('erased', WITHIN_MS, () => found()[0] ?? null);
});

test('quorate erase starts again on a node that restarts in the meantime', async () => {
  const { world, found } = createWorld(1);
  world.ask(['SET', 'key', SECRET], ['DEL', 'key']);
  const actions: string[] = [];
  world.beforeCall = (method, _, request) => {
    if (method === 'erase' && actions.push((request as { action: string }).action) === 2)
      world.restart(world.three[2]);
  };
  expect(await world.json('erase')).toMatchObject({ erased: true });
  expect([actions.slice(0, 3), found()]).toEqual([['start', 'status', 'start'], []]);
});

test.each([
  ['power', true],
  ['kill', false],
] as const)('a crash (%s) at any disk operation of an erasure loses nothing', (how, sync) => {
  const { world, first, found, turnOn } = createWorld(1, 1, sync);
  const seen: string[] = [];
  for (let step = 1, isErased = false; !isErased; step++) {
    world.ask(['SET', 'key', SECRET], ['DEL', 'key'], ['INCR', 'count']);
    let left = step;
    first.disk.onSubmit = (what) => {
      if (/^(write|sync|rename|remove) /.test(what) && --left === 0) seen.push(what);
    };
    world.cluster.call(first, 'erase', { action: 'start', id: 'a' }, () => undefined);
    const endMs = world.loop.now() + 1000;
    world.stepUntil('the step', 2000, () => left <= 0 || world.loop.now() > endMs);
    isErased = left > 0;
    first.disk.onSubmit = null;
    world.cluster.crash(first, how);
    world.cluster.start(first);
    world.until('back', 30_000, () => (world.cluster.ready ? null : 'not ready'));
    expect(askRedis(world, first, ['MGET', 'count', 'key'])).toBe(`[${step} (nil)]`);
  }
  for (const operation of [/rename .*ckpt/, /remove .*ckpt/, /journal \d+ \d{5}/, /remove .*entries-/])
    expect(seen.join('\n')).toMatch(operation);
  turnOn();
  world.run(WITHIN_MS);
  expect(found()).toEqual([]);
});

test('a single node survives a corrupt checkpoint after an erasure', async () => {
  const { world, first } = createWorld(1, 1);
  world.ask(['SET', 'key', 'value']);
  await world.json('erase');
  const names = first.disk.names('/data/checkpoints/g1').sort((a, b) => parseInt(b) - parseInt(a));
  expect(first.disk.corruptFile(`/data/checkpoints/g1/${names[0]}`)).toBe(true);
  world.restart(first);
  expect(askRedis(world, first, ['GET', 'key'])).toBe('value');
});

test('a reply that nobody acknowledges is kept until its session expires, and delays no other value', async () => {
  const { world, first, found } = createWorld(1, 1);
  world.ask(
    ['SET', 'key', marker('dead', 'other')],
    ['DEL', 'key'],
    ['RPUSH', 'list', SECRET],
    ['LPOP', 'list'],
  );
  world.restart(first);
  const { code, out } = await world.quorate('erase --timeout 10s');
  expect([code, found()]).toEqual([1, [SECRET]]);
  expect(out).toContain('waiting for a client to acknowledge a reply');
  world.run(610_000);
  expect(found()).toEqual([]);
});

test('a checkpoint that a backup is reading is erased once it is released, and delays no other shard', async () => {
  const { world, first, found } = createWorld(2, 1);
  world.ask(['SET', 'b', SECRET], ['SET', 'a', marker('dead', 'other')]);
  const { clusterId } = must(world.look(), 'cluster');
  let handle = 0;
  world.cluster.call(
    first,
    'backupCheckpoint',
    { clusterId, shard: 1 },
    (_, reply) => (handle = reply?.handle ?? 0),
  );
  world.run(1000);
  world.ask(['DEL', 'a'], ['DEL', 'b']);
  const { code, out } = await world.quorate('erase --timeout 10s');
  expect([code, found()]).toEqual([1, [SECRET]]);
  expect(out).toContain('shard 1: waiting for a snapshot transfer or a backup');
  world.cluster.call(first, 'backupRead', { handle, offset: 0, release: true }, () => undefined);
  world.run(3000);
  expect(found()).toEqual([]);
});

test('erasure waits for a split, whose target may have a copy of a deleted key', async () => {
  const { world, found } = createWorld(1, 1);
  const keys = Array.from({ length: 100 }, (_, i) => `{a}${i}`);
  world.ask(...keys.map((key) => ['SET', key, SECRET.padEnd(1000)]));
  world.set('shards.copyBytesPerSecondMax', '20kb');
  const plan = world.beginSlotMigration(splitting(1, 8192));
  world.run(2000);
  await world.json(`plan pause ${plan}`);
  world.ask(['DEL', ...keys]);
  expect((await world.quorate('erase --timeout 6s')).out).toContain('waiting for a split');
  await world.json(`plan resume ${plan}`);
  await world.json('erase');
  expect(found()).toEqual([]);
});

test("rewriteFiles replaces all files from before a restart, including the meta group's", () => {
  const polls = vi.spyOn(Eraser.prototype, 'poll');
  onTestFinished(() => polls.mockRestore());
  const { world, first } = createWorld(2);
  for (let round = 0; round < 2; round++) {
    const earlier = new Set(polls.mock.contexts);
    const files = dataFilesOf(first);
    world.restart(first);
    let isDone = false;
    (polls.mock.contexts.find((each) => !earlier.has(each)) as Eraser).rewriteFiles(() => (isDone = true));
    world.stepUntil('rewritten', 10_000, () => isDone);
    expect(dataFilesOf(first).filter((file) => files.includes(file))).toEqual([]);
    expect(first.disk.names('/data/checkpoints/g0')).toHaveLength(2);
  }
});

test('clients see a linearizable history while nodes erase, crash and are partitioned', () => {
  const report = runSimulation({
    seed: 1,
    steps: 500,
    createNode: nodeUnderTest(null),
    faults: ['crash', 'partition', 'transfer'],
    swarm: { nodes: 3, shards: 2, thinkMsMax: 120, faultsPerSecond: 1, hasErasure: true, hasTier: true },
  });
  expect(report.failure).toBe(null);
});
