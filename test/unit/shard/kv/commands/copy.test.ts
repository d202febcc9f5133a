/** Copying and moving values to other keys, and MSETNX. Redis' replies are in test/data/resp/keys-of-one-shard.txt. */
import { describe, expect, test } from 'vitest';
import { encodeSetBudget } from '../../../../../src/shard/kv/index.js';
import { growthOf } from '../../../../support/growth.js';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { call, cmd, KvDriver } from '../kv-driver.js';

function budget(bytesMax: number): Uint8Array {
  const w = new ByteWriter();
  encodeSetBudget(w, { version: 1, bytesMax, itemsMax: 0 });
  return w.take();
}

describe('copy', () => {
  test('copies the value and expiry under a new version, and leaves the source unchanged', () => {
    const d = new KvDriver();
    d.run(cmd.set('a', 'value', { px: 700 }));
    expect(d.run(call('copy', 'a', 'b'))).toBe(1n);
    expect(d.read(cmd.getMeta('a'))).toEqual(['$value', 1n, 700n]);
    expect(d.read(cmd.getMeta('b'))).toEqual(['$value', 2n, 700n]);
  });

  test('an existing target stays, unless it is to be replaced', () => {
    const d = new KvDriver();
    d.apply(cmd.set('a', 'new'), cmd.set('b', 'old', { px: 9 }));
    expect(d.run(call('copy', 'a', 'b'))).toBe(0n);
    expect(d.read(cmd.get('b'))).toBe('$old');
    expect(d.run(call('copy', 'a', 'b', 'replace'))).toBe(1n);
    expect(d.read(cmd.getMeta('b'))).toEqual(['$new', 3n, -1n]);
  });

  test('a move removes the source', () => {
    const d = new KvDriver();
    d.apply(cmd.set('a', 'x'.repeat(900), { px: 700 }), cmd.set('b', 'old'));
    expect(d.run(call('rename', 'a', 'b'))).toBe('OK');
    expect(d.read(cmd.get('a'))).toBeNull();
    expect(d.read(cmd.getMeta('b'))).toEqual(['$' + 'x'.repeat(900), 3n, 700n]);
    expect(d.kv.itemCount).toBe(1);
  });

  test('a key that is moved to itself stays as it is', () => {
    const d = new KvDriver();
    d.run(cmd.set('a', 'x', { px: 700 }));
    const before = d.kv.stateHash();
    expect(d.run(call('rename', 'a', 'a'))).toBe('OK');
    expect(d.run(call('renamenx', 'a', 'a'))).toBe(0n);
    expect(d.kv.stateHash()).toBe(before);
  });

  test('an absent or expired source is an error, or 0', () => {
    const d = new KvDriver();
    d.run(cmd.set('dead', 'x', { px: 1 }));
    d.nowMs += 1;
    expect(d.apply(call('rename', 'dead', 'b'), call('copy', 'absent', 'b'))).toEqual(['-noSuchKey', 0n]);
    expect(d.read(cmd.get('b'))).toBeNull();
  });

  test('nothing changes if one of the keys belongs to another shard', () => {
    // The slots of a and b are 15495 and 3300.
    const d = new KvDriver({ firstSlot: 15000, lastSlot: 16383 });
    d.run(cmd.set('a', 'x'));
    const before = d.kv.stateHash();
    const wrong = '!STALE_MAP 0';
    expect(
      d.apply(call('rename', 'a', 'b'), call('msetnx', 'a', '1', 'b', '2'), call('bitop', 'not', 'b', 'a')),
    ).toEqual([wrong, wrong, wrong]);
    expect(d.kv.stateHash()).toBe(before);
  });
});

describe('memory for copies', () => {
  test('a shard rejects copies that exceed its budget by more than a sixteenth; a move needs no memory', () => {
    const d = new KvDriver();
    d.apply(budget(3200), cmd.set('a', 'x'.repeat(1000)));
    expect(d.apply(call('copy', 'a', 'b'), call('copy', 'a', 'c'))).toEqual([1n, 1n]);
    expect(d.run(call('copy', 'a', 'd'))).toBe('-outOfMemory');
    expect(d.run(call('bitop', 'not', 'd', 'a'))).toBe('-outOfMemory');
    expect(d.run(call('rename', 'a', 'd'))).toBe('OK');
  });

  test('the leader reserves the current size of the copied values', () => {
    const d = new KvDriver();
    d.apply(cmd.set('a', 'x'.repeat(1000)), cmd.set('b', 'y'.repeat(10)));
    const grows = (command: Uint8Array): number => growthOf(command, d.kv).bytes;
    const charge = 16 + 'key'.length;
    expect(grows(call('copy', 'a', 'key'))).toBe(1000 + charge);
    expect(grows(call('copy', 'absent', 'key'))).toBe(charge);
    expect(grows(call('rename', 'a', 'key'))).toBe(charge);
    expect(grows(call('bitop', 'or', 'key', 'b', 'a', 'absent'))).toBe(1000 + charge);
    expect(grows(call('setbit', 'key', 8000, 1))).toBe(1001 + charge);
    expect(grows(call('bitfield', 'key', 'set', 'u8', 8000, 1))).toBe(1001 + charge);
    expect(grows(call('bitfield', 'key', 'get', 'u8', 8000))).toBe(0);
  });
});

test('MSETNX sets all keys or none', () => {
  const d = new KvDriver();
  const first = call('msetnx', 'a', '1', 'b', '2', 'a', '3');
  expect(d.apply(first, first)).toEqual([1n, 0n]);
  expect(d.read(cmd.get('a'))).toBe('$3');
  const second = call('msetnx', 'c', '1', 'b', '9');
  expect(d.run(second)).toBe(0n);
  expect(d.read(cmd.get('c'))).toBeNull();
});
