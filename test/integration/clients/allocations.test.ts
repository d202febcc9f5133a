/**
 * Checks what common commands allocate, by measuring heap growth over many of them. This isn't a unit test because unit
 * tests share a process, where other tests affect how V8 compiles the commands.
 */
import { expect, test } from 'vitest';
import { ByteWriter } from '../../../src/foundation/base/index.js';
import { call, cmd, encodeEntry, KvDriver } from '../../unit/shard/kv/kv-driver.js';

const KEYS = 1000;
const READS = 20_000;
/** A garbage collection invalidates a round, so the test uses the median of several rounds. */
const ROUNDS = 25;
const BYTES_A_READ_MAX = 2;

/**
 * V8 allocates 16 bytes for a large number that crosses a call which it hasn't inlined, so two of those are allowed. A
 * view of a buffer, a generator or a closure with its context takes more than this.
 */
const BYTES_A_WRITE_MAX = 40;
const WRITES_AN_ENTRY = 1000;

/** Returns the heap bytes allocated per call in the median round. */
function heapBytesACall(run: (i: number) => void, calls = READS): number {
  const rounds: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    const before = process.memoryUsage().heapUsed;
    for (let i = 0; i < calls; i++) run(i);
    rounds.push((process.memoryUsage().heapUsed - before) / calls);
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
  expect(heapBytesACall(hit)).toBeLessThan(BYTES_A_READ_MAX);
  // Check that the measurement detects one object per read.
  const kept: unknown[] = [null];
  const wasteful = (i: number): void => {
    hit(i);
    kept[0] = { i };
  };
  expect(heapBytesACall(wasteful)).toBeGreaterThan(8);
});

const VALUE = 'v'.repeat(128);

test.each<[string, (i: number) => Uint8Array[]]>([
  ['HSET', (i) => [call('hset', 'hash', `field:${i}`, VALUE)]],
  ['XADD', () => [call('xadd', 'stream', 'maxlen', '~', KEYS, '*', 'field', VALUE)]],
  ['ZADD and ZPOPMIN', (i) => [call('zadd', 'zset', i, `member:${i}`), call('zpopmin', 'zset')]],
  ['LPUSH and RPOP', () => [call('lpush', 'list', VALUE), call('rpop', 'list')]],
  ['SADD and SPOP', (i) => [call('sadd', 'set', `member:${i}`), call('spop', 'set')]],
])('a large collection allocates no objects for %s', (_, commandsOf) => {
  const driver = new KvDriver();
  const { kv, nowMs } = driver;
  const added = Array.from({ length: KEYS }, (_, i) => commandsOf(KEYS + i)[0] as Uint8Array);
  expect(driver.apply(...added).join()).not.toContain('ERR');
  const commands = Array.from({ length: WRITES_AN_ENTRY }, (_, i) => commandsOf(i)).flat();
  const entry = encodeEntry(nowMs, commands.slice(0, WRITES_AN_ENTRY));
  let index = driver.log.length;
  const apply = (): void => kv.apply(++index, 1, entry, null);
  expect(heapBytesACall(apply, 4) / WRITES_AN_ENTRY).toBeLessThan(BYTES_A_WRITE_MAX);
});
