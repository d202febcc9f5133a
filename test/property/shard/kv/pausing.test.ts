/**
 * Runs random transactions and scripts on two shards. One never pauses. The other pauses whenever it can, and is
 * inspected during the pauses. Both must have the same results and state, and a failed request must leave no trace.
 */
import { expect, test } from 'vitest';
import { ByteWriter, encodeUtf8, Prng } from '../../../../src/foundation/base/index.js';
import { createKv, type Kv } from '../../../../src/shard/kv/index.js';
import { Item } from '../../../../src/shard/store/index.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import {
  call,
  chunksOf,
  cmd,
  DEFAULTS,
  encodeEntry,
  loadedFrom,
  restOf,
  encodeDue,
} from '../../../unit/shard/kv/kv-driver.js';
import { setRules } from '../../../unit/shard/kv/rules/rule-driver.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';

const OPTIONS = { ...DEFAULTS, valueBytesMax: 1 << 22, scripts: scriptRunner };
const NOW_MS = 1_000_000;
const KEYS = ['a', 'b', 'c', 'limited:a', 'limited:b', 'cold:a', 'cold:b', 'cold:c'];
/** Small values, large ones that are edited in place, and ones that the table borrows. */
const LENGTHS = [0, 5, 5, 100, 9000, 20_000, 300_000];
const RULES = setRules(1, {
  'limited:': { bytesMax: 400_000 },
  'cold:': { bytesMax: 50, diskBytesMax: 1 << 24 },
});
const TOO_LARGE = evalCommand("return string.rep('x', 2^40)");

function randomCommand(prng: Prng): Uint8Array {
  const key = (): string => prng.pick(KEYS);
  const keys = (): string[] => Array.from({ length: prng.pick([1, 3, 20]) }, key);
  const value = (): Uint8Array => new Uint8Array(prng.pick(LENGTHS)).fill(prng.between(48, 57));
  const edits = `redis.call('APPEND', KEYS[1], 'x') redis.call('SETRANGE', KEYS[1], 3, 'yz') redis.call('DEL', KEYS[2])`;
  const command = prng.pick([
    () => cmd.set(key(), value()),
    () => cmd.set(key(), value(), { px: prng.between(1, 50) }),
    () => cmd.append(key(), value()),
    () => cmd.setRange(key(), prng.pick([0, 7, 8990, 30_000]), value()),
    () => call('setbit', key(), prng.below(100_000), 1),
    () => cmd.expire(key(), { px: prng.between(1, 100) }),
    () => cmd.persist(key()),
    () => cmd.incrby(key(), 1n),
    () => cmd.many(prng.pick(['del', 'exists', 'mget']), keys()),
    () => cmd.mset(keys().map((each) => [each, 'v'])),
    () => prng.pick([call('copy', key(), key(), 'replace'), call('rename', key(), key())]),
    () => call('bitop', 'and', key(), key(), key()),
    () => cmd.scan(0, 100),
    () => prng.pick([cmd.flush(), cmd.flushAll(), cmd.swapDatabases(0, 1), cmd.swapDatabases(1, 2)]),
    () => evalCommand(`${edits} return redis.call('KEYS', '*')`, [key(), key()]),
    () => evalCommand(`${edits} error('undone')`, [key(), key()]),
  ])();
  return cmd.inDatabase(prng.pick([0, 0, 0, 1]), command);
}

/** Applies the whole entry. Returns the results as text, and the number of pauses. */
function applyAll(kv: Kv, index: number, entry: Uint8Array): { results: string[]; pauses: number } {
  const results: string[] = [];
  kv.apply(index, 1, entry, {
    onResult: (_position, bytes, start, end) =>
      results.push(Buffer.from(bytes.slice(start, end)).toString('latin1')),
  });
  let pauses = 0;
  for (; kv.isPaused; pauses++) {
    // Inspect the state, as a leader does between turns.
    kv.valueLengthOf(pauses % 3, encodeUtf8('a'), 0, 1);
    encodeDue(kv, NOW_MS + index, 10, new ByteWriter());
    kv.sweep(0, new Item(), () => undefined);
    kv.continueApply();
  }
  return { results, pauses };
}

/** The state without its work debt and its request clock, which even a failed request changes. */
function contentsOf(kv: Kv): string[] {
  const [header, ...rest] = chunksOf(kv, 1);
  const items = rest
    .filter((chunk) => chunk[0] !== 10 && chunk[0] !== 14)
    .map((chunk) => Buffer.from(chunk).toString('latin1'));
  return [Buffer.from(header as Uint8Array).toString('hex'), `feed at ${kv.feed.version}`, ...items.sort()];
}

test.each([1, 2, 3].slice(0, seedsToPlay(3)))(
  'pauses change nothing, and a failed transaction leaves no trace (seed %i)',
  (seed) => {
    const prng = new Prng(seed);
    const steady = createKv(OPTIONS);
    const pausing = createKv({ ...OPTIONS, sliceSteps: prng.pick([1, 40, 1000]) });
    let index = 0;
    let pauses = 0;
    const applyToBoth = (timeMs: number, commands: Uint8Array[]): string[] => {
      const entry = encodeEntry(timeMs, commands);
      const expected = applyAll(steady, ++index, entry);
      const actual = applyAll(pausing, index, entry);
      pauses += actual.pauses;
      expect(actual.results.join() === expected.results.join(), `results of entry ${index}`).toBe(true);
      expect(pausing.stateHash()).toBe(steady.stateHash());
      return expected.results;
    };
    const someCommands = (): Uint8Array[] =>
      Array.from({ length: prng.between(1, 8) }, () => randomCommand(prng));

    applyToBoth(NOW_MS, [RULES]);
    let rollbacks = 0;
    for (let round = 1; round <= 60; round++) {
      applyToBoth(NOW_MS + round, [...someCommands(), cmd.transaction(someCommands())]);
      const before = contentsOf(pausing);
      const hashBefore = pausing.stateHash();
      // A checkpoint is being written during the rollback.
      const checkpoint = pausing.snapshot();
      const [result] = applyToBoth(NOW_MS + round, [cmd.transaction([...someCommands(), TOO_LARGE])]);
      expect(result).toHaveLength(2);
      if (result === '\x06\x1f') rollbacks++;
      expect(contentsOf(pausing).join() === before.join(), `state after round ${round}`).toBe(true);
      expect(loadedFrom(restOf(checkpoint, 1 << 16), OPTIONS).stateHash()).toBe(hashBefore);
      checkpoint.release();
    }
    const rehash = pausing.rehash();
    while (rehash.step());
    expect(rehash.isCorrupt).toBe(false);
    expect(Math.min(pauses, rollbacks)).toBeGreaterThan(30);
  },
);
