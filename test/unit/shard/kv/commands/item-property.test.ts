/** What OBJECT and MEMORY USAGE report about an item. */
import { expect, test } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { encodeSetBudget } from '../../../../../src/shard/kv/index.js';
import { call, cmd, KvDriver } from '../kv-driver.js';

function withBudget(): KvDriver {
  const d = new KvDriver();
  const w = new ByteWriter();
  encodeSetBudget(w, { version: 1, bytesMax: 1_000_000, itemsMax: 0 });
  d.apply(w.take(), cmd.set('k', 'value'));
  return d;
}

test('the encoding matches what Redis reports for a newly stored value', () => {
  const d = new KvDriver();
  const rows = [
    ['12', 'int'],
    ['-9223372036854775808', 'int'],
    ['9223372036854775808', 'embstr'],
    ['012', 'embstr'],
    ['x'.repeat(44), 'embstr'],
    ['x'.repeat(45), 'raw'],
  ] as const;
  for (const [value, encoding] of rows) {
    d.run(cmd.set('k', value));
    expect(d.read(call('object|encoding', 'encoding', 'k')), value).toBe(`$${encoding}`);
  }
  expect(d.read(call('object|encoding', 'encoding', 'absent'))).toBeNull();
});

test('the charge is what the item counts in the budget', () => {
  const d = new KvDriver();
  d.run(cmd.set('key', 'value'));
  expect(d.read(call('memory|usage', 'usage', 'key'))).toBe(BigInt(d.kv.charge));
});

test('the lfu policy tracks access frequency, and querying it does not count as an access', () => {
  const d = withBudget();
  const frequency = call('object|freq', 'freq', 'k');
  expect(d.read(frequency)).toBe('-frequencyNotCounted');
  d.kv.setEviction('lru', 1);
  expect(d.read(frequency)).toBe('-frequencyNotCounted');
  d.kv.setEviction('lfu', 1);
  expect([d.read(frequency), d.read(frequency)]).toEqual([0n, 0n]);
  d.read(cmd.get('k'));
  expect([d.read(frequency), d.read(frequency)]).toEqual([2n, 2n]);
  for (let i = 0; i < 500; i++) d.read(cmd.get('k'));
  expect(d.read(frequency)).toBe(7n);
});

test('uses are counted while the shard has no budget, and evicts nothing', () => {
  const d = new KvDriver();
  d.kv.setEviction('lfu', 1);
  d.run(cmd.set('k', 'v'));
  expect(d.kv.evictor).toBeNull();
  expect(d.read(call('object|freq', 'freq', 'k'))).toBe(1n);
});

test('a read in a write transaction counts as a use', () => {
  const d = withBudget();
  d.kv.setEviction('lfu', 1);
  d.run(cmd.transaction([cmd.get('k'), cmd.set('other', '1')]));
  expect(d.read(call('object|freq', 'freq', 'k'))).toBe(1n);
});

test('a write transaction never sees access frequencies, because they differ between replicas', () => {
  const d = withBudget();
  d.kv.setEviction('lfu', 1);
  const frequency = call('object|freq', 'freq', 'k');
  expect(d.run(cmd.transaction([frequency, cmd.set('other', '1')]))).toEqual(['-frequencyNotCounted', 'OK']);
});
