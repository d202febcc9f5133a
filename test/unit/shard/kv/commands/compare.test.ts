/** SET and DELEX with conditions on the current value or its digest. Another implementation generated the digests. */
import { describe, expect, test } from 'vitest';
import { call, cmd, KvDriver } from '../kv-driver.js';

/** The bytes 0, 1, 2 and so on. */
const counting = (length: number): Uint8Array => Uint8Array.from({ length }, (_, i) => i);

test.each([
  [0, '2d06800538d394c2'],
  [1, 'c44bdff4074eecdb'],
  [3, '5f4299fc161c9cbb'],
  [5, 'b075753a84ca0fbe'],
  [12, '5ace6a511c10894b'],
  [100, '004e4f921a64bd1c'],
  [200, 'f42a8864feaf0703'],
  [1000, 'd33dd80b46f60e50'],
  [5000, '1b74bda2c82a8c7a'],
])('the digest of %i bytes matches XXH3', (length, digest) => {
  const d = new KvDriver({ valueBytesMax: 10_000 });
  d.run(cmd.set('k', counting(length)));
  expect(d.read(call('digest', 'k'))).toBe(`$${digest}`);
  expect(d.run(call('delex', 'k', 'ifdne', digest))).toBe(0n);
  expect(d.run(call('delex', 'k', 'ifdeq', digest))).toBe(1n);
});

describe('a condition on the current value', () => {
  test('decides whether the new one is set', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'old', { px: 500 }));
    expect(d.run(call('set', 'k', 'new', 'ifeq', 'other'))).toBeNull();
    expect(d.run(call('set', 'k', 'new', 'ifne', 'old'))).toBeNull();
    expect(d.read(cmd.ttl('k'))).toBe(500n);
    expect(d.run(call('set', 'k', 'new', 'ifeq', 'old'))).toBe('OK');
    expect(d.read(cmd.getMeta('k'))).toEqual(['$new', 2n, -1n]);
  });

  test('an absent key never compares equal', () => {
    const d = new KvDriver();
    expect(d.run(call('set', 'k', 'v', 'ifeq', ''))).toBeNull();
    expect(d.run(call('set', 'k', 'v', 'ifdeq', '0'.repeat(16)))).toBeNull();
    expect(d.run(call('delex', 'k', 'ifne', 'x'))).toBe(0n);
    expect(d.kv.itemCount).toBe(0);
    expect(d.run(call('set', 'k', 'v', 'ifne', 'x'))).toBe('OK');
  });

  test('the old value is returned whether or not the new one is set', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'old'));
    expect(d.run(call('set', 'k', 'new', 'ifeq', 'x', 'get'))).toBe('$old');
    expect(d.run(call('set', 'k', 'new', 'ifeq', 'old', 'get'))).toBe('$old');
    expect(d.read(cmd.get('k'))).toBe('$new');
  });

  test('an absolute expiry in the past deletes the key; SET accepts no other flags with a condition', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'old'));
    expect(d.run(call('set', 'k', 'new', 'ifeq', 'old', 'xx'))).toBe('-ERR syntax error');
    expect(d.run(call('set', 'k', 'new', 'ifeq', 'old', 'pxat', 5))).toBe('OK');
    expect(d.read(cmd.get('k'))).toBeNull();
  });
});
