/** Appending to and overwriting parts of large values is cheap, and leads to the same state as other commands do. */
import { expect, test } from 'vitest';

import { Prng } from '../../../../src/foundation/base/index.js';
import { expectEqual } from '../../../support/expect-equal.js';
import { call, chunksOf, cmd, KvDriver, loadedFrom, restOf } from './kv-driver.js';

const MIB = 1024 * 1024;
const LIMITS = { valueBytesMax: 64 * MIB };

test('appending a byte to a large value does not read the whole value', () => {
  const d = new KvDriver(LIMITS);
  const value = 'v'.repeat(32 * MIB);
  d.run(cmd.set('k', value));
  const hash = d.kv.stateHash();
  // If each append read the whole value, this would take minutes.
  for (let i = 1; i <= 20_000; i++) expectEqual(d.run(cmd.append('k', 'x')), BigInt(32 * MIB + i));
  expect(d.kv.stateHash()).not.toBe(hash);
  expect(loadedFrom(chunksOf(d.kv), LIMITS).stateHash()).toBe(d.kv.stateHash());
});

test('the state with extended values is the same on a replica that computes its hash after each entry, and on one that loads it', () => {
  const prng = new Prng(193);
  const [lazy, eager] = [new KvDriver(LIMITS), new KvDriver(LIMITS)];
  const views: { readonly rest: () => string; readonly then: string }[] = [];
  for (let step = 0; step < 1500; step++) {
    const key = `k${prng.below(6)}`;
    const part = String(step).repeat(1 + prng.below(900));
    const command = prng.chance(0.6)
      ? cmd.append(key, part)
      : prng.pick([
          () => cmd.set(key, part, { px: 1 + prng.below(100_000) }),
          () => cmd.setRange(key, prng.below(50_000), part),
          () => call('setbit', key, prng.below(400_000), prng.below(2)),
          () => call('bitfield', key, 'incrby', 'u33', prng.below(400_000), 77_777),
          () => cmd.getDel(key),
        ])();
    expect(lazy.run(command)).toEqual(eager.run(command));
    eager.kv.stateHash();
    if (step % 100 === 0) {
      const source = lazy.kv.snapshot();
      views.push({
        then: eager.kv.stateHash(),
        rest: () => loadedFrom(restOf(source, 4096), LIMITS).stateHash(),
      });
    }
    if (step % 250 === 249) expect(lazy.kv.stateHash()).toBe(eager.kv.stateHash());
  }
  expect(lazy.kv.bytes).toBe(eager.kv.bytes);
  // Each view shows the old values, although later versions share the same memory.
  for (const { rest, then } of views) expect(rest()).toBe(then);
});

test('setting bits of a large value costs no pass over it either, except for one after each snapshot', () => {
  const d = new KvDriver(LIMITS);
  d.run(cmd.set('k', new Uint8Array(32 * MIB)));
  const snapshot = d.kv.snapshot();
  for (let i = 0; i < 20_000; i++) expectEqual(d.run(call('setbit', 'k', i * 13_000, 1)), 0n);
  expect(d.read(call('bitcount', 'k'))).toBe(20_000n);
  const before = loadedFrom(restOf(snapshot, MIB), LIMITS);
  const copy = new KvDriver(LIMITS);
  copy.kv = before;
  expect(copy.read(call('bitcount', 'k'))).toBe(0n);
  expect(loadedFrom(chunksOf(d.kv), LIMITS).stateHash()).toBe(d.kv.stateHash());
});

test('the hash after a mark is stored, even while digests are deferred', () => {
  const d = new KvDriver(LIMITS);
  d.run(cmd.set('k', 'v'.repeat(100_000)));
  d.run(cmd.append('k', 'x'));
  expect(d.kv.hashAt(2)).toBeNull();
  d.apply(cmd.mark(), cmd.append('k', 'y'));
  expect(d.kv.hashAt(3)).toBe(d.kv.stateHash());
});
