/** Erasure under crashes and delays. The tests search the simulated disks for markers. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { Eraser } from '../../../src/server/admin/erasure/eraser.js';
import { LINK_KEPT_MS, must } from '../../../src/foundation/base/index.js';
import { NodeLogStore } from '../../../src/replication/storage/log/log-store.js';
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
import { popWithoutReading, UNREAD } from '../clients/unread-pops.js';
import { runSimulation } from '../random-runs/run.js';
import { splitting } from '../slot-migrations/requests.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import type { SimColdDisk } from '../world/cold-disk.js';
import { startSimProxy } from '../world/proxy.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { playing } from '../worlds/cache-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { ScriptedClient } from '../worlds/proxy-world.js';

const SECRET = marker('dead', 'secret');
const WITHIN_MS = 6000;

function createWorld(shards: number, nodes = 3, sync = true) {
  const coldDisks = new Map<string, SimColdDisk>();
  const createNode: CreateSimNode = (ports, settings, ...rest) => {
    const disk = Object.assign(ports.openColdDisk('') as SimColdDisk, { traces: [] });
    coldDisks.set(settings.grpc, disk);
    return nodeUnderTest(null)({ ...ports, openColdDisk: () => disk }, settings, ...rest);
  };
  const world = new BackupWorld(shards, 1, undefined, { nodes, createNode, sync });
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
  let count = 0;
  /** Returns false if the erasure has fewer such operations. */
  const crashAt = (operation: RegExp, step: number): boolean => {
    world.ask(['SET', 'key', SECRET], ['DEL', 'key'], ['INCR', 'count']);
    let left = step;
    first.disk.onSubmit = (what) => {
      if (operation.test(what)) left--;
    };
    world.cluster.call(first, 'erase', { action: 'start', id: 'a' }, () => undefined);
    const endMs = world.loop.now() + 1000;
    world.stepUntil('the step', 2000, () => left <= 0 || world.loop.now() > endMs);
    first.disk.onSubmit = null;
    world.cluster.crash(first, how);
    world.cluster.start(first);
    world.until('back', 30_000, () => (world.cluster.ready ? null : 'not ready'));
    expect(askRedis(world, first, ['MGET', 'count', 'key'])).toBe(`[${++count} (nil)]`);
    return left <= 0;
  };
  for (let step = 1; crashAt(/^(write|sync|rename|remove) /, step);) step++;
  // The operations differ a little from one round to the next, so counting may have skipped these.
  for (const operation of [/rename .*ckpt/, /remove .*ckpt/, /journal \d+ \d{5}/, /remove .*entries-/])
    expect(crashAt(operation, 1), String(operation)).toBe(true);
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
  world.run(650_000);
  expect(found()).toEqual([]);
});

test("a proxy's idle and closed connections don't delay erasure", async () => {
  const { world, found } = createWorld(1, 1);
  const { address } = startSimProxy(world, { seeds: world.cluster.addresses });
  const clients = [new ScriptedClient(world, address), new ScriptedClient(world, address)];
  for (const client of clients) expect(client.ask(`SET key ${SECRET}`, 'GETDEL key')).toEqual(['OK', SECRET]);
  clients[0]?.stream.destroy();
  world.run(1000);
  await world.json('erase --timeout 10s');
  expect(found()).toEqual([]);
});

test(
  'an idle SDK client releases its replies, including those of the session that it has just replaced',
  playing(
    async (cache, world) => {
      await cache.call('RPUSH', 'list', SECRET, SECRET, SECRET);
      world.run(301_000);
      for (let i = 0; i < 3; i++) await cache.call('LPOP', 'list');
      const [id, node] = ['a', world.leaderOf(1)];
      world.cluster.call(node, 'erase', { action: 'start', id }, () => undefined);
      world.run(15_000);
      const status = new Promise((resolve) =>
        world.cluster.call(node, 'erase', { action: 'status', id }, (_, reply) => resolve(reply)),
      );
      expect(await status).toMatchObject({ nodes: [{ state: 'erased' }] });
      expect(await cache.call('RPUSH', 'list', 'next')).toBe(1);
    },
    { shards: 1, nodes: 1 },
  ),
);

test('erasure waits for a pop that may still be redelivered', async () => {
  const { world, found } = createWorld(1, 1);
  world.set('rule:q*', 'redeliver=true');
  world.run(2000);
  world.ask(['RPUSH', 'q', SECRET + UNREAD]);
  const client = popWithoutReading(world, [['LPOP', 'q']]);
  expect((await world.quorate('erase --timeout 5s')).out).toContain('waiting for a pop');
  client.resume();
  world.run(3000);
  expect(found()).toEqual([]);
});

test('erasure waits for disk space', async () => {
  const { world, first, found } = createWorld(1, 1);
  world.ask(['SET', 'key', SECRET], ['DEL', 'key']);
  const { freeBytes } = first.disk;
  first.disk.freeBytes = 0;
  world.run(15_000);
  expect((await world.quorate('erase --timeout 5s')).out).toContain('waiting for enough disk space');
  first.disk.freeBytes = freeBytes;
  await world.json('erase');
  expect(found()).toEqual([]);
});

test('erasure finishes while an archive runs, which needs no new checkpoint', async () => {
  const { world, found, turnOn } = createWorld(1);
  turnOn();
  const { err } = await world.archive('', [
    () => world.ask(['SET', 'key', SECRET], ['DEL', 'key']),
    ...Array.from({ length: WITHIN_MS / 1000 }, () => () => undefined),
    () => expect(found()).toEqual([]),
  ]);
  expect(
    [...world.store.files.keys()].filter((name) => name.includes('.ckpt')),
    err,
  ).toHaveLength(1);
});

test('a read-only cluster erases its expired keys, and the keys of a shard that was just merged', async () => {
  const { world, found } = createWorld(2);
  world.ask(['SET', 'a', SECRET], ['SET', 'b', SECRET]);
  world.merge(1, 2);
  world.ask(['DEL', 'a'], ['PEXPIRE', 'b', '2000']);
  world.set('readOnly', 'a standby [writer 7]');
  world.run(2000);
  await world.json('erase --timeout 10s');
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

test('a failing purge is retried less and less often, but a new request retries it at once', async () => {
  const { world } = createWorld(1, 1);
  const purge = vi
    .spyOn(NodeLogStore.prototype, 'purge')
    .mockImplementation((done) => done(new Error('EIO')));
  onTestFinished(() => purge.mockRestore());
  expect((await world.quorate('erase --timeout 2s')).out).toContain('rewriting the log: EIO');
  purge.mockClear();
  world.run(80_000);
  expect(purge).toHaveBeenCalledTimes(4);
  purge.mockReset().mockImplementationOnce((done) => done(new Error('EIO')));
  await world.json('erase --timeout 10s');
});

test('the pause after a failed purge is not used up by the purge itself', () => {
  const { world, first } = createWorld(1, 1);
  const running: ((error: Error) => void)[] = [];
  const purge = vi
    .spyOn(NodeLogStore.prototype, 'purge')
    .mockImplementation((done) => void running.push(done));
  onTestFinished(() => purge.mockRestore());
  world.cluster.call(first, 'erase', { action: 'start', id: 'a' }, () => undefined);
  world.run(20_000);
  running[0]?.(new Error('EIO'));
  world.run(4000);
  expect(running).toHaveLength(1);
  world.run(2000);
  expect(running).toHaveLength(2);
});

test('quorate erase names the IDs that remain, and they go as it says', async () => {
  const { world, first, found } = createWorld(1, 1);
  const [user, message] = [marker('dead', 'user'), marker('dead', 'message')];
  const script = "for _, name in ipairs({'a', 'b'}) do redis.call('SET', ARGV[1] .. name, 1) end";
  world.ask(
    ['EVAL', script, '0', `user:${user}:`],
    ['DEL', `user:${user}:a`, `user:${user}:b`],
    ['XADD', 'stream', 'IDMP', 'producer', message, '*', 'f', 'v'],
    ['XTRIM', 'stream', 'MAXLEN', '0'],
  );
  const { out } = await world.quorate('erase');
  expect(found()).toEqual([message, user]);
  expect(out).toContain(`user:${user}:`);
  expect(out).toContain('IDMP');
  world.ask(['XCFGSET', 'stream', 'IDMP-DURATION', '99']);
  first.clock.wallOffsetMs += LINK_KEPT_MS;
  world.run(25_000);
  expect((await world.quorate('erase')).out).not.toContain('automatic placement');
  expect(found()).toEqual([]);
});

test('a failing purge is retried often enough to meet the deadline once it works again', () => {
  const { world, isOverdue } = createWorld(1, 1);
  const purge = vi
    .spyOn(NodeLogStore.prototype, 'purge')
    .mockImplementation((done) => done(new Error('EIO')));
  onTestFinished(() => purge.mockRestore());
  world.set('erase.withinMs', '60000');
  world.run(45_000);
  purge.mockReset();
  world.run(10_000);
  expect(purge).toHaveBeenCalled();
  world.run(6000);
  expect(isOverdue()).toBe(false);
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
