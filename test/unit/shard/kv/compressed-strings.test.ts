/** A shard gives the same results whether or not the gateway has compressed its strings. */
import { expect, test } from 'vitest';
import { ByteWriter, Prng } from '../../../../src/foundation/base/index.js';
import { BLOCK_BYTES } from '../../../../src/foundation/base/compression/index.js';
import { estimateGrowth, GrowthEstimate } from '../../../../src/shard/kv/index.js';
import { beginCall, putValue } from '../../../../src/shard/protocol/index.js';
import { PLAIN_BLOCKS } from '../../../../src/shard/store/index.js';
import { compressedOf, pageOf, randomBytesOf, withCompression } from '../../../support/compressed-strings.js';
import { expectEqual } from '../../../support/expect-equal.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import { call, chunksOf, cmd, KvDriver, loadedFrom, type Argument } from './kv-driver.js';

const MIB = 1024 * 1024;
const OPTIONS = { valueBytesMax: 64 * MIB, scripts: scriptRunner };

function commandOf(prng: Prng, values: readonly Uint8Array[], offsetMax: number): Uint8Array {
  const [key, other] = [`k${prng.below(4)}`, `k${prng.below(4)}`];
  const value = (): Uint8Array => prng.pick(values);
  const offset = (): number =>
    prng.chance(0.3) ? BLOCK_BYTES - 3 + prng.below(6) : prng.below(prng.pick([30, offsetMax]));
  const index = (): number => prng.pick([1, 1, -1]) * offset();
  const words = prng.pick<() => [string, ...Argument[]]>([
    ...Array.from({ length: 6 }, () => (): [string, ...Argument[]] => ['set', key, value()]),
    () => ['set', key, value(), 'get', 'px', 50_000],
    () => ['set', key, value(), prng.pick(['ifeq', 'ifne']), value()],
    () => ['set', key, value(), 'bad option'],
    () => [prng.pick(['setnx', 'getset']), key, value()],
    () => [prng.pick(['setex', 'psetex']), key, 100_000, value()],
    () => [prng.pick(['mset', 'msetnx']), key, value(), other, value()],
    () => ['msetex', 2, key, value(), other, value(), 'ex', 100],
    () => ['compare-and-set', key, value(), 0],
    () => [prng.pick(['get', 'getdel', 'getex', 'strlen', 'type', 'dump', 'digest', 'persist', 'llen']), key],
    () => [prng.pick(['incr', 'pfcount', 'bitcount', 'increx', 'get-with-meta']), key],
    () => ['delifeq', key, value()],
    () => ['incrbyfloat', key, '1.5'],
    () => ['object|encoding', 'encoding', key],
    () => ['get-with-meta', key, offset()],
    () => ['read-range', key, offset(), offset(), 0, 0, 0],
    () => ['export-key', key, 8 * MIB],
    () => ['mget', key, other, key],
    () => ['getrange', key, index(), index()],
    () => ['append', key, 'tail'],
    () => ['setrange', key, offset(), 'middle'],
    () => ['getbit', key, 8 * offset() + 1],
    () => ['setbit', key, 8 * offset() + 1, prng.below(2)],
    () => ['bitcount', key, index(), index(), prng.pick(['bit', 'byte'])],
    () => ['bitpos', key, prng.below(2), index(), index(), prng.pick(['bit', 'byte'])],
    () => ['bitfield', key, 'get', 'u40', 8 * offset() + 3, 'get', 'i9', 8 * offset()],
    () => ['bitfield', key, 'get', 'u8', 8 * offset(), 'incrby', 'u20', 8 * offset(), 77],
    () => ['bitop', 'xor', `k${prng.below(4)}`, key, other],
    () => ['pfadd', key, prng.below(1000)],
    () => ['pfmerge', key, other],
    () => [prng.pick(['rename', 'copy']), key, other],
    () => ['expire', key, 1000],
    () => ['sort', 'numbers', 'by', 'k*', 'get', 'k*', 'alpha'],
  ])();
  return call(...words);
}

test.each([
  { lengths: [1, 100, 2000, 9000, BLOCK_BYTES, 3 * BLOCK_BYTES + 5], steps: 2500 },
  { lengths: [2000, MIB + 1, 4 * MIB], steps: 150 },
])('random commands give the same results on strings of $lengths bytes', ({ lengths, steps }) => {
  const prng = new Prng(steps);
  const [plain, packed] = [new KvDriver(OPTIONS), new KvDriver(OPTIONS)];
  for (const each of [plain, packed])
    each.apply(call('rpush', 'numbers', 2, 0, 1), call('pfadd', 'h', 'a', 'b'));
  const hyperLogLog = Buffer.from((plain.read(cmd.get('h')) as string).slice(1), 'latin1');
  const values = [
    ...lengths.flatMap((length) => [pageOf(prng, length), new Uint8Array(length)]),
    randomBytesOf(prng, 3000),
    hyperLogLog,
    Buffer.from('1111111111111111'),
    new Uint8Array(0),
  ];
  const next = (): Uint8Array => commandOf(prng, values, Math.max(...lengths));
  const missesBefore = PLAIN_BLOCKS.missCount;
  for (let step = 0; step < steps; step++) {
    let request = next();
    if (prng.chance(0.15)) request = cmd.transaction([request, next(), next()]);
    // The limit on a value's length rolls the transaction back.
    else if (prng.chance(0.1))
      request = cmd.transaction([request, next(), call('setrange', 'far', 100 * MIB, 'x')]);
    else if (prng.chance(0.05))
      request = evalCommand(
        "redis.call('append', KEYS[1], 'x'); return redis.call('getrange', KEYS[2], 5, 70000)",
        ['k0', 'k1'],
      );
    expectEqual(packed.run(withCompression(request, prng.pick([1, 1, 1024]))), plain.run(request));
    if (step % 50 !== 49) continue;
    const loaded = loadedFrom(chunksOf(packed.kv, 100_000), OPTIONS);
    expect(loaded.stateHash()).toBe(packed.kv.stateHash());
    if (step % 100 === 49) packed.kv = loaded;
  }
  expect(PLAIN_BLOCKS.missCount - missesBefore).toBeGreaterThan(steps / 50);
});

test('LCS reads two compressed strings', () => {
  const prng = new Prng(5);
  const [plain, packed] = [new KvDriver(OPTIONS), new KvDriver(OPTIONS)];
  const request = cmd.mset([
    ['a', pageOf(prng, 1500)],
    ['b', pageOf(prng, 1800)],
  ]);
  expect(packed.apply(withCompression(request), call('lcs', 'a', 'b'))).toEqual(
    plain.apply(request, call('lcs', 'a', 'b')),
  );
});

test('a range decompresses only its block, and a series of changes decompresses the string once', () => {
  const d = new KvDriver(OPTIONS);
  const page = pageOf(new Prng(6), 200_000);
  d.run(withCompression(cmd.set('k', page)));
  expect(d.kv.charge).toBeLessThan(80_000);
  const before = PLAIN_BLOCKS.missCount;
  for (let i = 0; i < 100; i++) d.read(call('getrange', 'k', 70_000 + i, 70_100 + i));
  expect(PLAIN_BLOCKS.missCount - before).toBe(1);
  for (let i = 0; i < 100; i++) d.run(cmd.append('k', 'x'));
  expect(PLAIN_BLOCKS.missCount - before).toBe(4);
  expect(d.kv.charge).toBeGreaterThan(200_000);
});

test('the value limit counts plain bytes, and a malformed value changes nothing', () => {
  const d = new KvDriver({ valueBytesMax: 5000 });
  expect(d.run(withCompression(cmd.set('k', new Uint8Array(5001))))).toBe(
    '-ERR value is longer than 5000 bytes',
  );
  const stored = compressedOf(new Uint8Array(4000))!;
  for (const value of [stored.subarray(0, -1), stored.subarray(0, 3), new Uint8Array(0)]) {
    const w = new ByteWriter();
    beginCall(w, { id: 35, isWrite: true });
    for (const argument of [Buffer.from('a'), stored, Buffer.from('b'), value]) putValue(w, argument);
    expect(d.run(w.take())).toBe('-malformed');
  }
  expect(d.read(cmd.dbsize())).toBe(0n);
});

test('the leader reserves what a write really adds', () => {
  const d = new KvDriver(OPTIONS);
  const growthOf = (request: Uint8Array) =>
    estimateGrowth(new GrowthEstimate(), request, 0, request.length, d.kv).bytes;
  const set = withCompression(cmd.set('k', new Uint8Array(MIB)));
  const edits = [cmd.append('k', 'x'), call('setbit', 'k', 1, 1), call('bitop', 'not', 'n', 'k')];
  expect(growthOf(edits[0]!)).toBeLessThan(100);
  expect(growthOf(set)).toBeLessThan(10_000);
  // The write is in flight, and then applied.
  for (const edit of edits) expect(growthOf(edit)).toBeGreaterThan(MIB);
  d.nowMs += 60_000;
  d.run(set);
  for (const edit of edits) expect(growthOf(edit)).toBeGreaterThan(MIB);
  expect(growthOf(call('copy', 'k', 'other'))).toBeLessThan(10_000);
});
