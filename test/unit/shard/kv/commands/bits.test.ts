/**
 * Compares bit commands with a simple model, a string of zeros and ones. Redis' replies are in test/data/resp/bits.txt.
 */
import { describe, expect, test } from 'vitest';
import { Prng } from '../../../../../src/foundation/base/index.js';
import { GROWN_VALUE_BYTES_MAX } from '../../../../../src/shard/protocol/index.js';
import { call, cmd, KvDriver, latin1 } from '../kv-driver.js';

function bitsOf(value: string): string {
  return [...value].map((c) => c.charCodeAt(0).toString(2).padStart(8, '0')).join('');
}

function valueOf(bits: string): string {
  return (bits.match(/.{8}/g) ?? []).map((byte) => String.fromCharCode(parseInt(byte, 2))).join('');
}

function randomValue(prng: Prng, lengthMax: number): Uint8Array {
  const style = prng.pick([0, 255, null]);
  return Uint8Array.from({ length: prng.between(0, lengthMax) }, () => style ?? prng.between(0, 255));
}

test('counting and finding bits agrees with the string model, in any range', () => {
  const prng = new Prng(7);
  for (let round = 0; round < 2000; round++) {
    const value = randomValue(prng, 14);
    const bits = bitsOf(latin1(value));
    const d = new KvDriver();
    d.run(cmd.set('k', value));
    const inBits = prng.chance(0.5);
    const unit = inBits ? 1 : 8;
    const count = bits.length / unit;
    const [first, last] = [prng.between(-20, 120), prng.between(-20, 120)];
    const place = (index: number): number => Math.max(0, index < 0 ? count + index : index);
    const part = bits.slice(place(first) * unit, (Math.min(place(last), count - 1) + 1) * unit);
    const isBackwards = first < 0 && last < 0 && first > last;
    const range = [first, last, inBits ? 'bit' : 'byte'];
    const note = `${bits} ${first} ${last} ${inBits ? 'bits' : 'bytes'}`;
    const ones = isBackwards ? 0 : part.replaceAll('0', '').length;
    expect(d.read(call('bitcount', 'k', ...range)), note).toBe(BigInt(ones));
    for (const bit of [0, 1]) {
      const at = part.indexOf(String(bit));
      const expected = at < 0 ? -1 : place(first) * unit + at;
      const found = d.read(call('bitpos', 'k', bit, ...range));
      expect(found, `${bit} in ${note}`).toBe(BigInt(expected));
    }
  }
});

test('without an end offset, the first clear bit of an all-ones value is just past its end', () => {
  const d = new KvDriver();
  d.apply(cmd.set('k', Uint8Array.of(255, 255)), cmd.set('empty', ''));
  expect(d.read(call('bitpos', 'k', 0))).toBe(16n);
  expect(d.read(call('bitpos', 'k', 0, 0, -1))).toBe(-1n);
  expect([0, 1].map((bit) => d.read(call('bitpos', 'absent', bit)))).toEqual([0n, -1n]);
  expect(d.read(call('bitpos', 'empty', 0))).toBe(-1n);
});

describe('setBit', () => {
  test('sets and clears bits, extends the value, keeps the expiry, and returns the old bit', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'a', { px: 500 }));
    expect(d.apply(call('setbit', 'k', 6, 1), call('setbit', 'k', 23, 1))).toEqual([0n, 0n]);
    expect(d.read(cmd.get('k'))).toBe('$c\0\x01');
    expect(d.read(cmd.ttl('k'))).toBe(500n);
    expect(d.read(call('getbit', 'k', 23))).toBe(1n);
    expect(d.read(call('getbit', 'k', 24))).toBe(0n);
    expect(d.run(call('setbit', 'k', 6, 0))).toBe(1n);
    expect(d.read(cmd.get('k'))).toBe('$a\0\x01');
  });

  test('setting a bit to its current value changes nothing, not even the version', () => {
    const d = new KvDriver();
    d.run(call('setbit', 'k', 9, 1));
    const before = d.kv.stateHash();
    expect(d.apply(call('setbit', 'k', 9, 1), call('setbit', 'k', 3, 0))).toEqual([1n, 0n]);
    expect(d.kv.stateHash()).toBe(before);
  });

  test('clearing a bit beyond the end still extends the value', () => {
    const d = new KvDriver();
    expect(d.run(call('setbit', 'k', 8, 0))).toBe(0n);
    expect(d.read(cmd.get('k'))).toBe('$\0\0');
  });

  test('a value that would be too long is rejected', () => {
    const badOffset = '-ERR bit offset is not an integer or out of range';
    const d = new KvDriver({ valueBytesMax: 8 });
    expect(d.run(call('setbit', 'k', 64, 1))).toBe(badOffset);
    expect(d.run(call('setbit', 'k', 63, 1))).toBe(0n);
    const large = new KvDriver({ valueBytesMax: 2 ** 29 });
    expect(large.run(call('setbit', 'k', GROWN_VALUE_BYTES_MAX * 8, 1))).toBe(badOffset);
    expect(large.run(call('bitfield', 'k', 'set', 'u8', 2 ** 32 - 1, 1))).toBe(badOffset);
    expect(large.kv.itemCount).toBe(0);
  });
});

test('bitOp agrees with the string model', () => {
  const prng = new Prng(8);
  const combine = {
    and: (a: string, b: string) => (a === '1' && b === '1' ? '1' : '0'),
    or: (a: string, b: string) => (a === '1' || b === '1' ? '1' : '0'),
    xor: (a: string, b: string) => (a === b ? '0' : '1'),
  };
  for (let round = 0; round < 500; round++) {
    const d = new KvDriver();
    const values = ['a', 'b', 'c'].map((key) => [key, randomValue(prng, 9)] as const);
    for (const [key, value] of values) if (value.length > 0) d.run(cmd.set(key, value, { px: 100 }));
    const texts = values.map(([, value]) => bitsOf(latin1(value)));
    const length = Math.max(...texts.map((text) => text.length));
    const padded = texts.map((text) => text.padEnd(length, '0'));
    const operation = prng.pick(['and', 'or', 'xor'] as const);
    const expected = padded.reduce((a, b) =>
      [...a].map((bit, i) => combine[operation](bit, b[i] ?? '')).join(''),
    );
    // The target may be one of the sources.
    const target = prng.pick(['a', 'x']);
    expect(d.run(call('bitop', operation, target, 'a', 'b', 'c'))).toBe(BigInt(length / 8));
    expect(d.read(cmd.get(target))).toBe(length === 0 ? null : `$${valueOf(expected)}`);
    expect(d.read(cmd.ttl(target))).toBe(length === 0 ? -2n : -1n);
  }
});

test('NOT flips every bit, and an empty result deletes the target', () => {
  const d = new KvDriver();
  d.apply(cmd.set('k', Uint8Array.of(0, 255, 0x0f)), cmd.set('old', 'x'));
  expect(d.run(call('bitop', 'not', 'n', 'k'))).toBe(3n);
  expect(d.read(cmd.get('n'))).toBe('$\xff\x00\xf0');
  expect(d.run(call('bitop', 'not', 'old', 'absent'))).toBe(0n);
  expect(d.read(cmd.get('old'))).toBeNull();
});

test('integers of any width are read, set and incremented as in the string model', () => {
  const prng = new Prng(9);
  for (let round = 0; round < 1500; round++) {
    const value = randomValue(prng, 12);
    let bits = bitsOf(latin1(value));
    const d = new KvDriver();
    if (value.length > 0) d.run(cmd.set('k', value));
    const isSigned = prng.chance(0.5);
    const width = prng.between(1, isSigned ? 64 : 63);
    const offset = prng.between(0, 90);
    const overflow = prng.pick(['wrap', 'sat', 'fail']);
    const amount = BigInt(prng.between(-300, 300)) * prng.pick([1n, 2n ** 20n, 2n ** 54n]);
    const type = `${isSigned ? 'i' : 'u'}${width}`;

    bits = bits.padEnd(Math.ceil((offset + width) / 8) * 8, '0');
    const raw = BigInt(`0b${bits.slice(offset, offset + width)}`);
    const old = isSigned ? BigInt.asIntN(width, raw) : raw;
    const low = isSigned ? -(2n ** BigInt(width - 1)) : 0n;
    const high = isSigned ? 2n ** BigInt(width - 1) - 1n : 2n ** BigInt(width) - 1n;
    const sum = old + amount;
    const isIn = sum >= low && sum <= high;
    const wrapped = isSigned ? BigInt.asIntN(width, sum) : BigInt.asUintN(width, sum);
    const limit = sum < low ? low : high;
    const fitting = isIn ? sum : overflow === 'sat' ? limit : wrapped;
    const isWritten = isIn || overflow !== 'fail';
    const written = BigInt.asUintN(width, fitting).toString(2).padStart(width, '0');
    const after = isWritten ? bits.slice(0, offset) + written + bits.slice(offset + width) : bits;

    expect(d.run(call('bitfield', 'k', 'overflow', overflow, 'incrby', type, offset, amount))).toEqual([
      isWritten ? fitting : null,
    ]);
    expect(d.read(cmd.get('k'))).toBe(`$${valueOf(after)}`);
    expect(d.read(call('bitfield_ro', 'k', 'get', type, offset))).toEqual([isWritten ? fitting : old]);
  }
});
