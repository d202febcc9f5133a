/** A node whose cold tier disk is slow, full or corrupt. */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import type { SimColdDisk } from '../world/cold-disk.js';
import { askRedis } from '../clients/resp-call.js';
import { startTier } from '../clients/rule-client.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { PlainWorld } from '../worlds/plain-world.js';

const MIB = 1024 * 1024;

/** One node with a rule for all keys. `prepare` is called with the disk at each start. */
function coldNode(
  prepare: (disk: SimColdDisk) => void = () => undefined,
  rule = 'max-memory=1kb max-disk=1gb',
) {
  const disks: SimColdDisk[] = [];
  const createNode: CreateSimNode = (ports, ...rest) => {
    const disk = ports.openColdDisk('') as SimColdDisk;
    prepare(disk);
    disks.push(disk);
    return nodeUnderTest(null)({ ...ports, openColdDisk: () => disk }, ...rest);
  };
  const world = new PlainWorld(1, 1, { nodes: 1, createNode });
  const { cluster } = world;
  const [machine] = cluster.machines as [Machine];
  world.until('the rule', 30_000, startTier(cluster, rule));
  const untilBack = (): void => {
    const { lives } = machine;
    world.until('back', 300_000, () => (machine.lives > lives && cluster.ready ? null : 'not ready'));
  };
  const ask = (...words: string[]): string => askRedis(world, machine, words);
  return { world, machine, disks, ask, untilBack };
}

test('a slow disk delays writes and checkpoint loading instead of filling memory', () => {
  const { world, machine, disks, ask } = coldNode((disk) => (disk.workMsMax = 1500));
  const keys = Array.from({ length: 48 }, (_, i) => `key ${i}`);
  for (const key of keys) expect(ask('SETRANGE', key, String(MIB / 2), 'x')).toBe(String(MIB / 2 + 1));
  world.cluster.call(machine, 'checkpoint', { group: 1, timeoutMs: 10_000 }, () => undefined);
  world.run(10_000);
  world.cluster.crash(machine, 'power');
  world.cluster.start(machine);
  world.until('back', 300_000, () => (world.cluster.ready ? null : 'not ready'));
  expect(ask('EXISTS', ...keys)).toBe('48');
  expect(machine.life?.metrics.sum('snapshots_loaded_total')).toBeGreaterThan(0);
  for (const { writeBytesMax } of disks) expect(writeBytesMax).toBeLessThan(7 * MIB);
});

test('a write for which the leader cannot free memory in time goes to disk instead of being rejected', () => {
  const { world, machine, ask } = coldNode(undefined, 'max-disk=1gb');
  const limit = { action: 'set', name: 'memory.maxItems', value: '100' } as const;
  world.cluster.call(machine, 'config', limit, () => undefined);
  const kv = must(machine.life?.kvs[0], 'shard');
  world.until('the budget', 60_000, () => (kv.budget.itemsMax > 0 ? null : 'none'));
  const pairs = (prefix: string): string[] =>
    Array.from({ length: 90 }, (_, i) => [`${prefix}${i}`, '']).flat();
  expect(ask('MSET', ...pairs('a'))).toBe('OK');
  must(kv.evictor, 'evictor').choose = () => 0;
  expect([ask('MSET', ...pairs('b')), ask('DBSIZE')]).toEqual(['OK', '180']);
  expect(kv.itemCount).toBeLessThanOrEqual(107);
});

test('a node exits when the cold tier disk is full, and has all keys after a restart', () => {
  const { machine, disks, ask, untilBack } = coldNode();
  machine.faultsDue = 1;
  must(disks[0], 'disk').failure = Object.assign(new Error('No space left on device'), { code: 'ENOSPC' });
  expect(ask('SET', 'key', 'v'.repeat(3000))).toBe('OK');
  untilBack();
  expect([machine.endedBy, ask('STRLEN', 'key')]).toEqual(['ENOSPC', '3000']);
});

test('a node exits on a corrupt record without applying the write, and applies it once after a restart', () => {
  const { world, machine, disks, ask, untilBack } = coldNode();
  machine.faultsDue = 1;
  expect(ask('SET', 'key', 'v'.repeat(3000))).toBe('OK');
  world.run(1000);
  for (const bytes of must(disks[0], 'disk').records.values()) bytes.fill(0, 10, 20);
  expect(() => ask('APPEND', 'key', 'x')).toThrow('cold tier: a record failed its CRC check');
  expect([machine.life, machine.endedBy]).toEqual([null, 'CORRUPT_COLD_RECORD']);
  untilBack();
  expect(ask('GET', 'key')).toBe(`${'v'.repeat(3000)}x`);
});
