/** Scripts in the shard's state, and commands that name them by digest. */
import { expect, test } from 'vitest';
import { encodeStoreScript, type Script } from '../../../../../src/shard/protocol/index.js';
import { SCRIPT_KEPT_MS } from '../../../../../src/shard/kv/index.js';
import {
  STORED_SCRIPTS_BYTES_MAX,
  STORED_SCRIPTS_MAX,
} from '../../../../../src/shard/kv/state/script-table.js';
import { evalCommand, scriptOf, scriptRunner } from '../../../../support/script-engine.js';
import { applyTo, chunksOf, cmd, encodeEntry, KvDriver, loadedFrom } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';

const OPTIONS = { scripts: scriptRunner };
const INCR = "return redis.call('INCR', 'n')";
const byDigest = (source: string): Uint8Array => evalCommand(source, [], [], { withText: false });
const store = (script: Script, withText = true): Uint8Array =>
  encoded((w) => encodeStoreScript(w, script, withText));

test('a stored script runs by its digest, even after FLUSHALL and on a replica that got a snapshot', () => {
  const d = new KvDriver(OPTIONS);
  expect(d.apply(byDigest(INCR), store(scriptOf(INCR), false))).toEqual(['-scriptMissing', 0n]);
  const hashBefore = d.kv.stateHash();
  expect(d.run(store(scriptOf(INCR)))).toBe(1n);
  expect(d.kv.stateHash()).not.toBe(hashBefore);
  expect(d.apply(cmd.flushAll(), byDigest(INCR))).toEqual(['OK', '=:1\r\n']);
  const copy = loadedFrom(chunksOf(d.kv), OPTIONS);
  expect(copy.stateHash()).toBe(d.kv.stateHash());
  expect(applyTo(copy, encodeEntry(d.nowMs, [byDigest(INCR)]), 9)).toEqual(['=:2\r\n']);
});

test('in a transaction one text serves all commands, and a missing script rolls all of them back', () => {
  const d = new KvDriver(OPTIONS);
  expect(d.run(cmd.transaction([evalCommand(INCR), byDigest(INCR)]))).toEqual(['=:1\r\n', '=:2\r\n']);
  expect(d.apply(cmd.transaction([cmd.incrby('n', 1n), byDigest(INCR)]), cmd.get('n'))).toEqual([
    '-scriptMissing',
    '$2',
  ]);
});

test.each([
  ['scripts', STORED_SCRIPTS_MAX, 20],
  ['bytes', 4, STORED_SCRIPTS_BYTES_MAX / 4],
])(
  'a table that is full of %s keeps them until they have gone unrenewed for a long time',
  (_what, count, length) => {
    const d = new KvDriver(OPTIONS);
    const sources = Array.from({ length: count + 1 }, (_, i) => `return ${i} --`.padEnd(length, '-'));
    const [first, second, extra] = [sources[0], sources[1], sources[count]] as [string, string, string];
    expect(d.apply(...sources.map((source) => store(scriptOf(source)))).slice(-2)).toEqual([1n, 0n]);
    d.nowMs += SCRIPT_KEPT_MS - 1;
    expect(d.apply(store(scriptOf(first), false), store(scriptOf(extra)))).toEqual([1n, 0n]);
    d.nowMs += 1;
    const copy = loadedFrom(chunksOf(d.kv), OPTIONS);
    const entry = encodeEntry(d.nowMs, [store(scriptOf(extra)), byDigest(first), byDigest(second)]);
    expect(d.applyEntry(entry)).toEqual([1n, '=:0\r\n', '-scriptMissing']);
    expect(applyTo(copy, entry, 9)).toEqual([1n, '=:0\r\n', '-scriptMissing']);
  },
);

test('two texts with the same digest are never mixed up, whatever is compiled already', () => {
  const d = new KvDriver(OPTIONS);
  const [one, two] = [evalCommand('return 71'), evalCommand('return 71')];
  two[Buffer.from(two).indexOf('71') + 1] = '2'.charCodeAt(0);
  const colliding = { ...scriptOf('return 71'), text: Buffer.from('return 72') };
  expect(d.apply(one, two, store(colliding), store(scriptOf('return 71')), byDigest('return 71'))).toEqual([
    '=:71\r\n',
    '=:72\r\n',
    1n,
    0n,
    '=:72\r\n',
  ]);
});
