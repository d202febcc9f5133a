/** APPEND, SETRANGE, GETRANGE, STRLEN and GETDEL. The replies were compared with Redis. */
import { describe, expect, test } from 'vitest';
import { APPLY_VALUE_BYTES_MAX, GROWN_VALUE_BYTES_MAX } from '../../../../../src/shard/protocol/index.js';
import { cmd, KvDriver } from '../kv-driver.js';

describe('append', () => {
  test('appending to an absent key creates it, even with no bytes', () => {
    const d = new KvDriver();
    expect(d.apply(cmd.append('k', 'ab'), cmd.append('k', ''), cmd.append('k', 'cde'))).toEqual([2n, 2n, 5n]);
    expect(d.read(cmd.get('k'))).toBe('$abcde');
    expect(d.run(cmd.append('empty', ''))).toBe(0n);
    expect(d.read(cmd.get('empty'))).toBe('$');
  });

  test('the expiry stays, and an expired value counts as absent', () => {
    const d = new KvDriver();
    d.apply(cmd.set('k', 'ab', { px: 500 }), cmd.append('k', 'c'));
    expect(d.read(cmd.ttl('k'))).toBe(500n);
    d.nowMs += 500;
    expect(d.run(cmd.append('k', 'new'))).toBe(3n);
    expect(d.read(cmd.get('k'))).toBe('$new');
    expect(d.read(cmd.ttl('k'))).toBe(-1n);
  });

  test('a value of the maximum length is allowed, and one byte more is rejected and changes nothing', () => {
    const d = new KvDriver({ valueBytesMax: 8 });
    d.run(cmd.set('k', '12345'));
    const before = d.kv.stateHash();
    expect(d.run(cmd.append('k', '6789'))).toBe('-stringTooLong');
    expect(d.run(cmd.append('x', '123456789'))).toBe('-stringTooLong');
    expect(d.kv.stateHash()).toBe(before);
    expect(d.run(cmd.append('k', '678'))).toBe(8n);
  });

  test('appending long values one after another gives the right value', () => {
    const d = new KvDriver({ valueBytesMax: 1 << 20 });
    const long = 'x'.repeat(20_000);
    d.apply(cmd.append('a', 'one'), cmd.append('b', long), cmd.append('a', 'two'), cmd.append('b', 'end'));
    expect(d.read(cmd.get('a'))).toBe('$onetwo');
    expect(d.read(cmd.get('b'))).toBe('$' + long + 'end');
  });
});

describe('setRange', () => {
  test('overwrites, extends, and fills a gap with zero bytes', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'hello'));
    expect(d.run(cmd.setRange('k', 0, 'J'))).toBe(5n);
    expect(d.read(cmd.get('k'))).toBe('$Jello');
    expect(d.run(cmd.setRange('k', 7, 'xy'))).toBe(9n);
    expect(d.read(cmd.get('k'))).toBe('$Jello\0\0xy');
    expect(d.run(cmd.setRange('absent', 3, 'q'))).toBe(4n);
    expect(d.read(cmd.get('absent'))).toBe('$\0\0\0q');
  });

  test('the gap is zero-filled even where the buffer holds bytes of an earlier command', () => {
    const d = new KvDriver();
    d.apply(cmd.append('k', 'secret secret'), cmd.setRange('n', 6, '!'));
    expect(d.read(cmd.get('n'))).toBe('$\0\0\0\0\0\0!');
  });

  test('with no bytes it returns the length, and neither changes nor creates anything at any offset', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'hello'));
    const before = d.kv.stateHash();
    expect(d.run(cmd.setRange('k', 10, ''))).toBe(5n);
    expect(d.run(cmd.setRange('absent', 0, ''))).toBe(0n);
    expect(d.run(cmd.setRange('absent', 0xffff_ffff, ''))).toBe(0n);
    expect(d.kv.stateHash()).toBe(before);
  });

  test('the expiry stays', () => {
    const d = new KvDriver();
    d.apply(cmd.set('k', 'hello', { px: 500 }), cmd.setRange('k', 5, '!'));
    expect(d.read(cmd.ttl('k'))).toBe(500n);
    expect(d.read(cmd.get('k'))).toBe('$hello!');
  });

  test('a result above the limit is rejected and changes nothing, however short the command is', () => {
    const d = new KvDriver({ valueBytesMax: 8 });
    d.run(cmd.set('k', '12345678'));
    const before = d.kv.stateHash();
    expect(d.run(cmd.setRange('k', 8, '9'))).toBe('-stringTooLong');
    expect(d.run(cmd.setRange('n', 0xffff_ffff, '9'))).toBe('-stringTooLong');
    expect(d.kv.stateHash()).toBe(before);
    expect(d.run(cmd.setRange('k', 7, '9'))).toBe(8n);
  });

  test('the longest value that a short command can make still fits into a message between nodes', () => {
    const d = new KvDriver({ valueBytesMax: APPLY_VALUE_BYTES_MAX });
    expect(d.run(cmd.setRange('k', GROWN_VALUE_BYTES_MAX, 'x'))).toBe('-stringTooLong');
    expect(d.kv.itemCount).toBe(0);
  });
});

describe('getRange', () => {
  const MIN = -(2n ** 63n);
  const MAX = 2n ** 63n - 1n;

  test.each([
    [0n, -1n, 'hello'],
    [1n, 3n, 'ell'],
    [4n, 100n, 'o'],
    [5n, 9n, ''],
    [3n, 1n, ''],
    [-3n, -1n, 'llo'],
    [-1n, -3n, ''],
    [-100n, 2n, 'hel'],
    [0n, -100n, 'h'],
    [-100n, -50n, 'h'],
    [0n, MAX, 'hello'],
    [MIN, MAX, 'hello'],
    [MIN, MIN, 'h'],
    [MIN + 1n, MIN, ''],
    [MAX, MAX, ''],
  ])('from %s to %s of hello is %j', (first, last, expected) => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'hello'));
    expect(d.read(cmd.getRange('k', first, last))).toBe('$' + expected);
  });

  test('is empty for an absent, an expired and an empty value', () => {
    const d = new KvDriver();
    d.apply(cmd.set('e', ''), cmd.set('dead', 'x', { px: 1 }));
    d.nowMs += 1;
    d.apply();
    for (const key of ['absent', 'e', 'dead']) expect(d.read(cmd.getRange(key, 0n, -1n))).toBe('$');
  });
});

test('STRLEN counts bytes, and is 0 for an absent key', () => {
  const d = new KvDriver();
  d.apply(cmd.set('k', 'hällo'), cmd.set('e', ''));
  expect([d.read(cmd.strlen('k')), d.read(cmd.strlen('e')), d.read(cmd.strlen('x'))]).toEqual([6n, 0n, 0n]);
});

test('GETDEL returns the value and removes the key; an absent or expired key gives nil', () => {
  const d = new KvDriver();
  d.apply(cmd.set('k', 'v', { px: 100 }), cmd.set('dead', 'v', { px: 1 }));
  d.nowMs += 1;
  expect(d.apply(cmd.getDel('k'), cmd.getDel('k'), cmd.getDel('dead'))).toEqual(['$v', null, null]);
  expect(d.read(cmd.get('k'))).toBeNull();
});
