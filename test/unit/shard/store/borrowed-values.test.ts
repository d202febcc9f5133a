/** A large value takes effect at once, and is copied and hashed in pieces afterwards. */
import { expect, test } from 'vitest';

import { Prng } from '../../../../src/foundation/base/index.js';
import { call, chunksOf, cmd, encodeEntry, KvDriver, loadedFrom } from '../kv/kv-driver.js';

const KIB = 1024;
const LIMITS = { valueBytesMax: 16 * KIB * KIB };

function finishApply({ kv }: KvDriver): number {
  let steps = 0;
  for (; kv.isApplying; steps++) kv.continueApply();
  return steps;
}

/** The hash of a state machine that loaded the state from a snapshot, and so hashed each item in one pass. */
const hashOfCopy = ({ kv }: KvDriver): string => loadedFrom(chunksOf(kv), LIMITS).stateHash();

test.each([0, 1, 2, 3])('a value of 8 MiB and %i bytes is applied in steps of 256 KiB', (extra) => {
  const d = new KvDriver(LIMITS);
  const value = Buffer.alloc(8 * KIB * KIB + extra, 'abcdefg');
  const entry = encodeEntry(d.nowMs, [cmd.set('k', value)]);
  const readEnd = () => d.read(cmd.getRange('k', -9n, -1n));
  expect(d.applyEntry(entry)).toEqual(['OK']);
  expect(readEnd()).toBe(`$${value.subarray(-9).toString()}`);
  expect(d.kv.hashAt(1)).toBeNull();

  expect(finishApply(d)).toBe(extra === 0 ? 32 : 33);
  entry.fill(0);
  expect(readEnd()).toBe(`$${value.subarray(-9).toString()}`);
  expect(d.kv.hashAt(1)).toBe(hashOfCopy(d));

  d.run(cmd.expire('k', { px: 1000 }));
  expect(finishApply(d)).toBe(extra === 0 ? 32 : 33);
  expect(d.kv.hashAt(2)).toBe(hashOfCopy(d));
});

test('a state that is discarded in between gets no hash for that entry', () => {
  const d = new KvDriver(LIMITS);
  d.run(cmd.set('k', new Uint8Array(KIB * KIB)));
  d.kv.discardState();
  expect(finishApply(d)).toBe(0);
  expect(d.kv.hashAt(1)).toBeNull();
});

test('commands treat a borrowed value like a copied one, and modify no entry', () => {
  const prng = new Prng(28);
  // The second machine gets each command in its own entry, and finishes copying before the next command.
  const [together, alone] = [new KvDriver(LIMITS), new KvDriver(LIMITS)];
  const key = (): string => `k${prng.below(3)}`;
  const large = (): Uint8Array => Buffer.alloc(256 * KIB + prng.below(300 * KIB), `${prng.below(1e6)};`);
  const commands = [
    () => cmd.set(key(), large()),
    () => cmd.inDatabase(1, cmd.set(key(), large())),
    () => cmd.transaction([cmd.set(key(), large()), cmd.append(key(), 'in a transaction')]),
    () => cmd.mset([key(), key()].map((each) => [each, large()])),
    () => cmd.set(key(), 'small'),
    () => cmd.expire(key(), { px: 1000 + prng.below(1000) }),
    () => cmd.append(key(), 'more'),
    () => cmd.setRange(key(), prng.below(1000), 'over'),
    () => call('copy', key(), key(), 'replace'),
    () => call('bitcount', key()),
    () => cmd.swapDatabases(0, 1),
    () => prng.pick([cmd.flush, cmd.dbsize])(),
  ];
  for (let step = 0; step < 60; step++) {
    const batch = Array.from({ length: 1 + prng.below(5) }, () => prng.pick(commands)());
    const entry = encodeEntry(together.nowMs, batch);
    const before = Buffer.from(entry);
    const expected = batch.map((command) => {
      const result = alone.run(command);
      finishApply(alone);
      return result;
    });
    expect(together.applyEntry(entry)).toEqual(expected);
    for (let i = prng.below(3); i > 0; i--) together.kv.continueApply();
    if (prng.chance(0.3)) expect(together.kv.stateHash()).toBe(alone.kv.stateHash());
    expect(before.equals(entry)).toBe(true);
  }
  expect(hashOfCopy(together)).toBe(alone.kv.stateHash());
});
