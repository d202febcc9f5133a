/**
 * Goal: no history of writes makes the arenas much larger than what the shards are charged, and deleted data is given
 * back without more writes (docs/design/data.md#the-allocator). Method: random phases, each of which removes some keys
 * and then fills the memory with values of another type and size. No poll runs meanwhile, so the writes do all the work.
 */
import { expect, test } from 'vitest';

import { EMPTY_BYTES, Prng } from '../../../../src/foundation/base/index.js';
import { SLICE_STEPS } from '../../../../src/shard/compute/index.js';
import { growthOf } from '../../../support/growth.js';
import { SHARED_ARENAS } from '../../../../src/shard/store/table/arenas.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';
import { freeAllTables, freeClosedTables } from '../../../support/table-memory.js';
import { encodeEntry } from '../../../unit/shard/kv/kv-driver.js';
import { command, isCorrupt, range, TypesDriver } from '../../../unit/shard/kv/types/types-driver.js';

const MIB = 1 << 20;
const CHARGE_MAX = 96 * MIB;
const PHASES = 8;
const SIZES = [700, 4100, 8150, 8200, 13_200, 20_000, 70_000, 300_000, 1_200_000];
const TYPES = ['string', 'string', 'appended', 'long key', 'list', 'hash'] as const;
const NOISE = new Uint8Array(2 * MIB).fill(7);

/** A node's eighth of `memory.max` and its share of the 15% allow 1.24. The rest is the gaps' slack and a move. */
const activeBytesMax = (charge: number): number => 1.2 * charge + 24 * MIB;

class Shards {
  readonly drivers = range(2, () => new TypesDriver({}, { valueBytesMax: 16 * MIB }));
  private readonly keys: string[][] = [[], []];
  private keyCount = 0;

  constructor(private readonly random: Prng) {}

  get charge(): number {
    return this.drivers.reduce((sum, { kv }) => sum + kv.charge, 0);
  }

  /** Writes a few hundred KiB. */
  write(shard: number, type: (typeof TYPES)[number], sizeOf: () => number): void {
    const requests: Uint8Array[] = [];
    for (let bytes = 0; bytes < 200_000;) {
      const value = NOISE.subarray(0, sizeOf());
      const key = `k${this.keyCount++}`.padEnd(type === 'long key' ? Math.min(value.length, 60_000) : 0, '.');
      const count = type === 'list' || type === 'hash' ? Math.ceil(50_000 / value.length) : 1;
      if (type === 'list') requests.push(command('rpush', [key, ...range(count, () => value)]));
      else if (type === 'hash')
        requests.push(command('hset', [key, ...range(count, (i) => [i, value]).flat()]));
      else requests.push(command('set', [key, type === 'long key' ? 'v' : value]));
      if (type === 'appended') requests.push(command('append', [key, NOISE.subarray(0, 200)]));
      this.keys[shard]!.push(key);
      bytes += count * value.length;
    }
    this.apply(shard, requests);
  }

  remove(shard: number, share: number, how: 'del' | 'expire' | 'flush'): void {
    const driver = this.drivers[shard]!;
    const removed: string[] = [];
    this.keys[shard] = this.keys[shard]!.filter(
      (key) => (how !== 'flush' && !this.random.chance(share)) || !removed.push(key),
    );
    if (how === 'flush') return this.apply(shard, [command('flushall')]);
    for (let at = 0; at < removed.length; at += 100) {
      const keys = removed.slice(at, at + 100);
      this.apply(
        shard,
        how === 'del' ? [command('del', keys)] : keys.map((key) => command('pexpire', [key, 5])),
      );
    }
    driver.nowMs += 10;
    while (driver.kv.itemCount > this.keys[shard].length) driver.reap();
  }

  private apply(shard: number, requests: Uint8Array[]): void {
    const driver = this.drivers[shard]!;
    driver.apply(...requests);
    driver.log[driver.log.length - 1] = EMPTY_BYTES;
    while (driver.kv.isApplying) driver.kv.continueApply();
  }
}

function becomeQuiet(): void {
  for (let poll = 0; poll <= 20; poll++) freeClosedTables();
}

test.each([2, 1].slice(0, seedsToPlay(1, 2)))('arenas stay close to the charge, seed %i', (seed) => {
  freeAllTables();
  becomeQuiet();
  const random = new Prng(seed);
  const shards = new Shards(random);
  const baseBytes = SHARED_ARENAS.figures.activeBytes;
  const activeBytes = (): number => SHARED_ARENAS.figures.activeBytes - baseBytes;
  const removeSome = (): void => {
    for (const shard of [0, 1])
      shards.remove(
        shard,
        random.pick([0.3, 0.5, 0.9]),
        random.pick(['del', 'del', 'expire', 'expire', 'flush']),
      );
  };
  for (let phase = 1; phase <= PHASES; phase++) {
    const [shard, type, size] = [random.below(2), random.pick(TYPES), random.pick(SIZES)];
    const sizeOf = random.chance(0.5) ? () => size : () => random.between(size >> 1, size);
    let mostBytes = 0;
    while (shards.charge < CHARGE_MAX) {
      shards.write(shard, type, sizeOf);
      mostBytes = Math.max(mostBytes, activeBytes());
    }
    expect(mostBytes, `phase ${phase}: ${type}, ${size} bytes`).toBeLessThan(activeBytesMax(CHARGE_MAX));
    removeSome();
  }
  becomeQuiet();
  expect(activeBytes()).toBeLessThan(1.2 * shards.charge + 3 * MIB);
  expect(shards.drivers.some(({ kv }) => isCorrupt(kv))).toBe(false);
  for (const shard of [0, 1]) shards.remove(shard, 1, 'flush');
  becomeQuiet();
  expect(activeBytes()).toBeLessThan(3 * MIB);
});

test.each(['writes to another shard', 'polls'])('the garbage of expired keys is compacted by %s', (how) => {
  const shards = new Shards(new Prng(1));
  const driver = shards.drivers[0]!;
  const { kv } = driver;
  for (let i = 0; i < 2000; i++)
    driver.do(`set k${i}`, [NOISE.subarray(0, 4000), 'px', i % 5 < 3 ? 5 : 9999]);
  driver.nowMs += 10;
  while (kv.itemCount > 800) driver.reap();
  expect(kv.memoryBytes).toBeGreaterThan(2 * kv.charge);
  if (how === 'polls') becomeQuiet();
  else while (shards.charge < 9 * MIB) shards.write(1, 'string', () => 300_000);
  expect(kv.memoryBytes).toBeLessThan(1.3 * kv.charge);
});

test('an entry defragments in small steps, and only the next one waits for that', () => {
  freeAllTables();
  becomeQuiet();
  const driver = new TypesDriver({}, { valueBytesMax: 16 * MIB, sliceSteps: SLICE_STEPS });
  const { kv } = driver;
  const keys = range(3000, (i) => `k${i}`);
  for (const key of keys) driver.do(`set ${key}`, [NOISE.subarray(0, 20_000)]);
  driver.do(
    'del',
    keys.filter((_, i) => i % 2 === 0),
  );
  while (SHARED_ARENAS.reclaimFreed());
  const movedBytes = (): number => 20_000 * SHARED_ARENAS.figures.movedCount;
  const firstBytes = movedBytes();
  // These values fit into no gap.
  const entry = encodeEntry(
    driver.nowMs,
    range(100, (i) => command(`set large${i}`, [NOISE.subarray(0, 30_000)])),
  );
  const overwrite = command('set k1', [NOISE.subarray(0, 20_000)]);
  const isOverwriteFree = new Set<boolean>();
  let mostBytes = 0;
  for (let step = 0; step === 0 || kv.isApplying; step++) {
    const before = movedBytes();
    if (step === 0) kv.apply(driver.log.push(entry), 1, entry, null);
    else kv.continueApply();
    mostBytes = Math.max(mostBytes, movedBytes() - before);
    if (kv.isApplying && !kv.isPaused) isOverwriteFree.add(kv.addsNothing(growthOf(overwrite, kv)));
  }
  // Otherwise a full shard would reject overwrites meanwhile.
  expect([...isOverwriteFree]).toEqual([true]);
  expect(movedBytes() - firstBytes).toBeGreaterThan(8 * MIB);
  expect(mostBytes).toBeLessThan(MIB);
});
