/**
 * Checks that a read hit allocates nothing, by measuring heap growth over many reads. Even one 16-byte object per read
 * would show. This isn't a unit test because unit tests share a process, where other tests affect how V8 compiles
 * reads.
 */
import { expect, test } from 'vitest';
import { ByteWriter } from '../../../src/base/index.js';
import { cmd, KvDriver } from '../../unit/kv/kv-driver.js';

const KEYS = 1000;
const READS = 20_000;
/** A garbage collection invalidates a round, so the test uses the median of several rounds. */
const ROUNDS = 25;
const BYTES_A_READ_MAX = 2;

/** Returns the heap bytes allocated per read in the median round. */
function heapBytesARead(read: (i: number) => void): number {
  const rounds: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    const before = process.memoryUsage().heapUsed;
    for (let i = 0; i < READS; i++) read(i);
    rounds.push((process.memoryUsage().heapUsed - before) / READS);
  }
  rounds.sort((a, b) => a - b);
  return rounds[ROUNDS >> 1] as number;
}

test('a read hit allocates nothing', () => {
  const driver = new KvDriver();
  const { kv, nowMs } = driver;
  const names = Array.from({ length: KEYS }, (_, i) => `key:${i}`);
  driver.apply(...names.map((name) => cmd.set(name, `value of ${name}`)));
  const gets = names.map((name) => cmd.get(name));
  const out = new ByteWriter(256);
  const hit = (i: number): void => {
    const get = gets[i % KEYS] as Uint8Array;
    out.reset();
    if (kv.read(get, 0, get.length, nowMs, out) !== 'done' || out.length < 16) throw new Error('no hit');
  };
  expect(heapBytesARead(hit)).toBeLessThan(BYTES_A_READ_MAX);
  // Check that the measurement detects one object per read.
  const kept: unknown[] = [null];
  const wasteful = (i: number): void => {
    hit(i);
    kept[0] = { i };
  };
  expect(heapBytesARead(wasteful)).toBeGreaterThan(8);
});
