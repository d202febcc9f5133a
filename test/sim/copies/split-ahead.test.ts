/** Restores and imports add the shards that their data needs before they write it. */
import { closeSync, createReadStream, mkdtempSync, openSync, readSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { Readable } from 'node:stream';
import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { ALL_SLOTS, QuorateError } from '../../../src/foundation/base/index.js';
import { BulkClient } from '../../../src/client/index.js';
import { ExportWriter } from '../../../src/operations/copies/json-lines.js';
import { splitSlotsOf } from '../../../src/operations/split-ahead.js';
import { stateOf } from '../../support/clients/cluster-keys.js';
import { FollowingWorld } from '../worlds/following-world.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';
import { fillerOf } from '../../support/filler.js';

const KEYS = 300;
const VALUE_BYTES = 10_000;

test.each([
  ['data that fits', 8192, [50, 50], []],
  ['evenly spread data', 16_384, [300], [4096, 8192, 12_288]],
  ['small shards of a backup', 4096, [40, 40, 40, 40], [8192]],
  ['a large shard between small ones', 4096, [10, 150, 10], [4096, 6144, 8192]],
  ['one huge slot', 1, [0, 900, 0], []],
  ['two huge slots', 1, [0, 900, 0, 900], [3]],
])('the slots to split at for %s', (_what, width, sizes, slots) => {
  const expected = sizes.map((memoryBytes, i) => ({
    firstSlot: i * width,
    lastSlot: (i + 1) * width - 1,
    memoryBytes,
  }));
  expect(splitSlotsOf(ALL_SLOTS, expected, 100)).toEqual(slots);
});

describe('a restore', () => {
  let source: ReshardingWorld;
  const newCluster = (): ReshardingWorld => new ReshardingWorld(1, 2, source.store, { nodes: 1 });
  const restore = async (world: ReshardingWorld): Promise<string> => {
    const { code, err } = await world.quorate('restore backups');
    expect([code, world.number('DBSIZE')], err).toEqual([0, KEYS]);
    return err;
  };
  beforeAll(async () => {
    source = new ReshardingWorld(1, 1, undefined, { nodes: 1 });
    source.set('shards.splitBytes', '1mb');
    await source.json('place bullmq');
    source.fillMany('key:', KEYS, VALUE_BYTES);
    await source.json('backup create backups');
  });

  test('splits empty shards by the backup’s settings, into shards that can merge again', async () => {
    const world = newCluster();
    expect(await restore(world)).toContain('adding 3 shards');
    expect(world.state.shards.filter(({ isAutomatic }) => isAutomatic)).toHaveLength(3);
    expect(world.metric('slot_migration_copied_bytes_total')[0]).toBeLessThan(VALUE_BYTES);
  });

  test('adds no shards if automatic splits are off', async () => {
    const world = newCluster();
    world.set('shards.autoSplit', 'off');
    expect(await restore(world)).toContain('shards.autoSplit is off');
    expect(world.state.shards).toHaveLength(1);
  });

  test('loads the keys anyway if its user may not split shards', async () => {
    const world = newCluster();
    world.beforeCall = (method) => {
      if (method === 'manage') throw new QuorateError('PERMISSION_DENIED', 'not allowed');
    };
    expect(await restore(world)).toContain("can't be split first: not allowed");
  });

  test('adds the missing shards when it resumes, although the killed run still holds slot migrations', async () => {
    const world = newCluster();
    world.set('shards.autoSplit', 'off');
    let batches = 0;
    world.beforeCall = (_method, _address, request) => {
      if (batches > 3) throw new Error('killed');
      if ('action' in request && request.action === 'put') batches++;
    };
    await expect(world.quorate('restore backups')).rejects.toThrow('killed');
    world.beforeCall = () => undefined;
    world.set('shards.autoSplit', 'on');
    expect(await restore(world)).toMatch(/adding 3 shards[^]*resuming/);
    expect(world.state.shards).toHaveLength(4);
  });
});

test('a restore that fills one shard after another evicts nothing while the node has room', async () => {
  const source = new ReshardingWorld(4, 1, undefined, { nodes: 1 });
  source.fillMany('key:', 2800, 1000);
  await source.json('backup create backups');
  const world = new ReshardingWorld(1, 2, source.store, { nodes: 1 });
  world.set('shards.splitBytes', '1mb');
  world.set('memory.maxItems', '4000');
  world.set('eviction.policy', 'lru');
  await world.json('restore backups --rate 256kb');
  world.run(5000);
  expect([world.state.shards.length, world.number('DBSIZE')]).toEqual([4, 2800]);
});

test('an import of a file splits for the keys that it will write', () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-split-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const [file, writer] = [path.join(directory, 'keys'), new ExportWriter()];
  const states = Array.from({ length: 2 * KEYS }, (_, i) =>
    stateOf(`key:${i >> 1}`, fillerOf(VALUE_BYTES), i % 2),
  );
  writeFileSync(file, Buffer.concat([writer.head('source', 0), writer.lines(states), writer.end()]));
  const world = new FollowingWorld(1);
  return world.play(async (_source, target) => {
    await world.run('config set shards.splitBytes 1mb --yes');
    const { code, err } = await world.run(`import ${file} --database 1`);
    expect([code, err]).toEqual([0, expect.stringContaining('adding 2 shards')]);
    expect(Object.keys(await world.keysOf(target))).toHaveLength(KEYS);
    expect(new BulkClient(target).shards).toHaveLength(4);
  });
});

test('so does an import of a file that is redirected to standard input, from its current position', () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-split-'));
  const [file, writer, skipped] = [path.join(directory, 'keys'), new ExportWriter(), Buffer.from('#\n')];
  const states = Array.from({ length: KEYS }, (_, i) => stateOf(`key:${i}`, fillerOf(VALUE_BYTES)));
  writeFileSync(file, Buffer.concat([skipped, writer.head('source', 0), writer.lines(states), writer.end()]));
  const fd = openSync(file, 'r');
  onTestFinished(() => {
    closeSync(fd);
    rmSync(directory, { recursive: true });
  });
  readSync(fd, Buffer.alloc(skipped.length));
  const world = new FollowingWorld(1);
  return world.play(async (_source, target) => {
    await world.run('config set shards.splitBytes 1mb --yes');
    const input = () => createReadStream('', { fd, autoClose: false });
    const { code, err } = await world.start('import -', { input }).ended;
    expect([code, err]).toEqual([0, expect.stringContaining('adding 2 shards')]);
    expect(Object.keys(await world.keysOf(target))).toHaveLength(KEYS);
  });
});

function pipedKeys(count: number): Readable {
  const writer = new ExportWriter();
  const states = Array.from({ length: count }, (_, i) => stateOf(`key:${i}`, fillerOf(VALUE_BYTES)));
  return Readable.from([writer.head('source', 0), writer.lines(states), writer.end()]);
}

test('so does an import from a pipe', () => {
  const world = new FollowingWorld(1, 1);
  return world.play(async () => {
    await world.run('config set shards.splitBytes 1mb --yes');
    const { code, err } = await world.start('import -', { input: () => pipedKeys(KEYS) }).ended;
    expect([code, err]).toEqual([0, expect.stringContaining('adding 2 shards')]);
  });
});

test('shards split during an import, and no key is lost', () => {
  const world = new FollowingWorld(1);
  return world.play(async (_source, target) => {
    await world.run('config set internal.loadWindowMs 3000 --yes');
    const shardCount = async (): Promise<number> => (await world.run('shard list')).out.split('\n').length;
    const before = await shardCount();
    let added = 0;
    const write = Reflect.get(BulkClient.prototype, 'write');
    const slowed = vi.spyOn(BulkClient.prototype, 'write');
    onTestFinished(() => slowed.mockRestore());
    slowed.mockImplementation(async function (this: BulkClient, states, writer) {
      // The limit comes too late for the splits before the import.
      if (slowed.mock.calls.length === 1) await world.run('config set shards.splitBytes 1mb --yes');
      await world.target.sleep(25 * states.length);
      added = (await shardCount()) - before;
      return write.call(this, states, writer);
    });
    const { code, err } = await world.start('import -', { input: () => pipedKeys(800) }).ended;
    expect(code, err).toBe(0);
    expect(added).toBeGreaterThan(1);
    expect(Object.keys(await world.keysOf(target))).toHaveLength(800);
  });
});

test('following a cluster splits for the size that a sample of its keys suggests', () => {
  const world = new FollowingWorld(1);
  return world.play(async (source) => {
    const states = Array.from({ length: 3000 }, (_, i) => stateOf(`key:${i}`, 'v'.repeat(900), 3));
    await world.write(source, states);
    await world.run('config set shards.splitBytes 1mb --yes');
    const { notes, kill } = world.start('follow source:1');
    await world.until(() => notes.length > 0);
    kill();
    expect(notes[0]).toMatch(/adding 2 shards .* about 2\.[4-8] MiB/);
  });
});

test('a restore plans for keys that lose their automatic placement', async () => {
  const source = new ReshardingWorld(1, 1, undefined, { nodes: 1 });
  // A script without keys runs in slot 0, so the split places its keys there.
  source.ask(['EVAL', "redis.call('SET', 'queue:' .. 1, 1) redis.call('SET', 'queue:' .. 2, 1)", '0']);
  await source.json('shard split 1 --at 2');
  source.fillMany('queue:', KEYS, VALUE_BYTES);
  await source.json('backup create backups');
  expect(source.leaderOf(1).life?.metrics.gaugeValues('cache_items')).toEqual([KEYS + 2, 0]);
  const world = new ReshardingWorld(1, 2, source.store, { nodes: 1 });
  world.set('shards.splitBytes', '1mb');
  await world.json('restore backups');
  expect(largestShardKeys(world) * VALUE_BYTES).toBeLessThan(2 ** 20);
});

test('a restore of a prefix splits for the keys with that prefix', async () => {
  const source = new ReshardingWorld(1, 1, undefined, { nodes: 1 });
  source.fillMany('large:', KEYS, VALUE_BYTES);
  source.fill('small:', 10);
  await source.json('backup create backups');
  const world = new ReshardingWorld(1, 2, source.store, { nodes: 1 });
  world.set('shards.splitBytes', '1mb');
  await world.json('restore backups --prefix small: --into small:');
  expect(world.state.shards).toHaveLength(1);
  await world.json('restore backups --prefix large: --into new:');
  expect([world.state.shards.length, world.number('DBSIZE')]).toEqual([4, KEYS + 10]);
  expect(largestShardKeys(world) * VALUE_BYTES).toBeLessThan(2 ** 20);
});

function largestShardKeys(world: ReshardingWorld): number {
  return Math.max(...(world.leaderOf(1).life?.metrics.gaugeValues('cache_items') ?? [Infinity]));
}
