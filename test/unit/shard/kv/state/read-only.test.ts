/** A read-only shard: who may write, and that the mode is part of the state. */
import { expect, it } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { encodeSetReadOnly } from '../../../../../src/shard/kv/index.js';
import { chunksOf, cmd, KvDriver, loadedFrom } from '../kv-driver.js';

function setMode(version: number, isOn: boolean, writer = 0): Uint8Array {
  const w = new ByteWriter();
  encodeSetReadOnly(w, { version, isOn, writer });
  return w.take();
}

const asWriter = (writer: number, value: string): Uint8Array =>
  cmd.transaction([cmd.set('a', value)], [['', writer, 255]]);

it('a read-only shard rejects every client write, but still serves reads and expires keys', () => {
  const shard = new KvDriver();
  shard.apply(cmd.set('a', '1'), cmd.set('b', '1', { px: 10 }), setMode(5, true));
  const writes = [cmd.versioned(cmd.set('a', '2')), cmd.flushAll(), cmd.transaction([cmd.set('a', '2')])];
  expect(shard.apply(...writes, cmd.get('a'))).toEqual(['-readOnly', '-readOnly', '-readOnly', '$1']);
  shard.nowMs += 10;
  expect(shard.reap()).toBe(1n);
});

it('only the current writer may write, and a mode from an older map changes nothing', () => {
  const shard = new KvDriver();
  expect(shard.run(asWriter(7, 'early'))).toBe(null);
  shard.run(setMode(5, true, 7));
  expect(shard.apply(asWriter(7, 'first'), asWriter(8, 'other'))).toEqual([['OK'], null]);
  shard.apply(setMode(6, false), setMode(5, true, 7));
  expect(shard.apply(cmd.set('a', 'client'), asWriter(7, 'late'), cmd.get('a'))).toEqual([
    'OK',
    null,
    '$client',
  ]);
  expect(shard.run(asWriter(0, 'nobody'))).toBe('-malformed');
});

it('a write that is retried after the switch gets its original result', () => {
  const shard = new KvDriver();
  const write = cmd.inSession(cmd.incrby('n', 1n), { sequence: 1 });
  expect(shard.apply(write, setMode(5, true), write)).toEqual([1n, 5n, 1n]);
});

it('the mode is in snapshots and in the state hash', () => {
  const [shard, other] = [new KvDriver(), new KvDriver()];
  shard.apply(cmd.set('a', '1'), setMode(5, true, 7));
  other.apply(cmd.set('a', '1'), setMode(5, true, 8));
  const chunks = chunksOf(shard.kv);
  expect(Buffer.from(chunks[1] as Uint8Array).toString('hex')).toBe('090000000000000005010000000000000007');
  const loaded = loadedFrom(chunks);
  expect([loaded.readOnly, loaded.stateHash()]).toEqual([shard.kv.readOnly, shard.kv.stateHash()]);
  expect(other.kv.stateHash()).not.toBe(shard.kv.stateHash());
});
