/** Long strings and results are processed in pieces. The tests count the bytes that each step copies and hashes. */
import '../../../support/checked-buffers.js';
import { afterEach, expect, test, vi } from 'vitest';

import { ByteReader, copyBytes } from '../../../../src/foundation/base/index.js';
import { countBits } from '../../../../src/shard/kv/commands/bitmaps.js';
import { xxh3 } from '../../../../src/shard/kv/commands/xxh3.js';
import { keepResult } from '../../../../src/shard/protocol/index.js';
import { Digest } from '../../../../src/shard/store/table/hashing.js';
import { checkRuleUsage } from '../../../sim/checks/rule-usage.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import {
  call,
  cmd,
  encodeEntry,
  KvDriver,
  latin1,
  loadedFrom,
  restOf,
  showResult,
  type Shown,
} from './kv-driver.js';
import { setRules } from './rules/rule-driver.js';
import { step } from './transactions/part-requests.js';
import { isCorrupt } from './types/types-driver.js';

const MIB = 1024 * 1024;
const OPTIONS = { valueBytesMax: 64 * MIB, scripts: scriptRunner };
const LENGTH = 1.5 * MIB + 3;
const VALUE = Buffer.alloc(LENGTH, 'abcdefg');
const OTHER = Buffer.alloc(LENGTH, '01234');
const [TEXT, OTHER_TEXT] = [latin1(VALUE), latin1(OTHER)];
const DIGEST = xxh3(VALUE, 0, LENGTH).toString(16).padStart(16, '0');

afterEach(() => void vi.restoreAllMocks());

/** Applies one entry. Returns its last result, the most bytes that one step has copied or hashed, and all hashed bytes. */
function applyInSteps(d: KvDriver, ...commands: Uint8Array[]) {
  const entry = encodeEntry(d.nowMs, commands);
  const copies = vi.spyOn(Uint8Array.prototype, 'set');
  const hashes = vi.spyOn(Digest.prototype, 'wholeWords');
  let result = new ByteReader(entry);
  const counts = { steps: 0, stepBytesMax: 0, hashedBytes: 0 };
  d.kv.apply(d.log.push(entry), 1, entry, {
    onResult: (_, bytes, start, end) => void (result = new ByteReader(keepResult(bytes, start, end))),
  });
  for (; ; d.kv.continueApply()) {
    const copied = copies.mock.calls.reduce((sum, [source]) => sum + source.length, 0);
    const hashed = hashes.mock.calls.reduce((sum, [, start, end]) => sum + end - start, 0);
    counts.steps++;
    counts.hashedBytes += hashed;
    counts.stepBytesMax = Math.max(counts.stepBytesMax, copied, hashed);
    copies.mockClear();
    hashes.mockClear();
    if (!d.kv.isApplying) break;
    // Other code looks up keys during a pause.
    d.kv.valueLengthOf(0, Uint8Array.of(115), 0, 1);
  }
  vi.restoreAllMocks();
  return { result: showResult(result), ...counts };
}

function withValue(options = {}): KvDriver {
  const d = new KvDriver({ ...OPTIONS, ...options });
  applyInSteps(d, cmd.set('k', VALUE), cmd.set('s', 'short'));
  return d;
}

const [GET, GET_COPY] = [cmd.get('k'), cmd.get('c')];
const failing = (script: string): Uint8Array => evalCommand(`${script} error('stop')`);

test.each<[string, Uint8Array[], Shown]>([
  ['GETDEL', [cmd.getDel('k')], `$${TEXT}`],
  ['MGET', [call('mget', 's', 'k', 'none', 's')], ['$short', `$${TEXT}`, null, '$short']],
  ['GETSET', [call('getset', 'k', OTHER)], `$${TEXT}`],
  ['GETEX', [cmd.getEx('k', { px: 1000 })], `$${TEXT}`],
  ['GETRANGE', [cmd.getRange('k', 1n, -2n)], `$${TEXT.slice(1, -1)}`],
  ["the SDK's get", [cmd.getMeta('k')], [`$${TEXT}`, 1n, -1n]],
  ['SET IFEQ', [call('set', 'k', 'new', 'ifeq', VALUE, 'get'), GET], '$new'],
  ['DELEX IFNE', [call('delex', 'k', 'ifne', `${TEXT.slice(0, -1)}!`), GET], null],
  ['DELEX IFDEQ', [call('delex', 'k', 'ifdeq', DIGEST), GET], null],
  ['DIGEST', [call('digest', 'k')], `$${DIGEST}`],
  [
    'COPY, and an edit of the source',
    [cmd.append('k', '!'), call('copy', 'k', 'c'), cmd.setRange('k', 0, '?'), GET_COPY],
    `$${TEXT}!`,
  ],
  [
    'RENAME and APPEND',
    [call('rename', 'k', 'c'), cmd.append('c', OTHER), GET_COPY],
    `$${TEXT}${OTHER_TEXT}`,
  ],
  ['MOVE', [call('move', 'k', 1), cmd.inDatabase(1, GET)], `$${TEXT}`],
  ['APPEND to a short value', [cmd.append('s', VALUE), cmd.get('s')], `$short${TEXT}`],
  ['SETRANGE with a gap', [cmd.setRange('k', LENGTH + MIB, '!'), GET], `$${TEXT}${'\0'.repeat(MIB)}!`],
  ['SETRANGE in MULTI', [cmd.transaction([cmd.setRange('k', 1, OTHER)]), GET], `$a${OTHER_TEXT}`],
  ['SETBIT and a mark', [call('setbit', 'k', 6, 1), cmd.mark(), GET], `$c${TEXT.slice(1)}`],
  [
    'BITFIELD',
    [call('bitfield', 'k', 'set', 'u8', 0, 33, 'set', 'u8', 8 * LENGTH, 33), GET],
    `$!${TEXT.slice(1)}!`,
  ],
  ['BITCOUNT', [call('bitcount', 'k', 2, -7, 'bit')], BigInt(countBits(VALUE, 0, 2, 8 * LENGTH - 7))],
  ['BITPOS', [call('setbit', 'c', 9 * MIB + 1, 1), call('bitpos', 'c', 1)], BigInt(9 * MIB + 1)],
  ["a script's SET", [evalCommand("redis.call('SET', 'c', redis.call('GET', 'k'))"), GET_COPY], `$${TEXT}`],
  [
    'an undone APPEND',
    [failing("redis.call('APPEND', 'k', 'x') redis.call('RENAME', 'k', 'c')"), GET],
    `$${TEXT}`,
  ],
])('%s', (_name, commands, expected) => {
  const [pausing, other] = [withValue({ sliceSteps: 20_000 }), withValue()];
  const snapshot = pausing.kv.snapshot();
  const { result, steps, stepBytesMax } = applyInSteps(pausing, ...commands);
  expect(String(result) === String(expected)).toBe(true);
  expect(steps).toBeGreaterThan(4);
  expect(stepBytesMax).toBeLessThan(MIB);
  expect(loadedFrom(restOf(snapshot, MIB), OPTIONS).stateHash()).toBe(other.kv.stateHash());
  other.apply(...commands);
  expect(pausing.kv.stateHash()).toBe(other.kv.stateHash());
  expect(isCorrupt(pausing.kv)).toBe(false);
});

test('a part of a cross-shard transaction is stored and applied in pieces', () => {
  const d = withValue({ sliceSteps: 20_000 });
  expect(applyInSteps(d, step.prepare(1, [cmd.set('c', OTHER)])).stepBytesMax).toBeLessThan(MIB);
  expect(loadedFrom(restOf(d.kv.snapshot(), MIB), OPTIONS).stateHash()).toBe(d.kv.stateHash());
  expect(applyInSteps(d, step.finish(1)).stepBytesMax).toBeLessThan(MIB);
  expect(applyInSteps(d, GET_COPY).result === `$${OTHER_TEXT}`).toBe(true);
  expect(isCorrupt(d.kv)).toBe(false);
});

test('DUMP and RESTORE', () => {
  const d = withValue({ sliceSteps: 20_000 });
  const dump = applyInSteps(d, call('dump', 'k'));
  const payload = Buffer.from((dump.result as string).slice(1), 'latin1');
  const restore = applyInSteps(d, call('restore', 'c', 0, payload), GET_COPY);
  expect(restore.result === `$${TEXT}`).toBe(true);
  expect(Math.max(dump.stepBytesMax, restore.stepBytesMax)).toBeLessThan(MIB);
});

test('edits that alternate between large values hash each at most once, even if they are undone', () => {
  const d = withValue({ sliceSteps: 20_000 });
  applyInSteps(d, cmd.setRange('c', 15 * MIB, 'x'));
  const edits = Array.from({ length: 20 }, (_, i) => cmd.setRange(i % 2 === 0 ? 'k' : 'c', i, 'x'));
  const undone = failing("redis.call('SETRANGE', 'c', 0, 'y') redis.call('SETRANGE', 'k', 0, 'y')");
  const { stepBytesMax, hashedBytes } = applyInSteps(d, ...edits, undone, undone);
  expect(stepBytesMax).toBeLessThan(MIB);
  expect(Math.floor(hashedBytes / MIB)).toBe(1);
  expect(isCorrupt(d.kv)).toBe(false);
});

test.each(["'SETRANGE', 'k', 9, part", "'COPY', 'k', 'c'"])(
  'a script is rolled back wherever its budget ends in %s',
  (command) => {
    const script = evalCommand(
      `local part = string.rep('x', 2 ^ 20 + 1) redis.call(${command}) error('stop')`,
    );
    const results = new Set<Shown>();
    for (let requestStepsMax = 300_000; requestStepsMax < 1_000_000; requestStepsMax += 100_000) {
      const d = withValue({ sliceSteps: 20_000, limits: { requestStepsMax, stepsPerElement: 0 } });
      results.add(applyInSteps(d, script).result);
      expect(applyInSteps(d, GET).result === `$${TEXT}`).toBe(true);
      expect(d.read(cmd.dbsize())).toBe(2n);
    }
    expect(results.size).toBe(2);
  },
);

test("an edit that is stopped before its first piece doesn't count toward its prefix", () => {
  const d = new KvDriver({ ...OPTIONS, limits: { requestStepsMax: 5000, stepsPerElement: 0 } });
  applyInSteps(d, setRules(1, { k: { bytesMax: 64 * MIB } }), cmd.set('k', VALUE));
  for (let padding = 0; padding < 200; padding += 10) {
    applyInSteps(
      d,
      evalCommand(`for i = 1, ${padding} do end while true do redis.call('APPEND', 'k', 'x') end`),
    );
    checkRuleUsage(d.kv);
  }
  expect(d.read(call('strlen', 'k'))).toBe(BigInt(LENGTH));
});

test('a long result is never copied at once', () => {
  const d = withValue({ sliceSteps: 20_000 });
  const member = TEXT.slice(0, 60_000);
  applyInSteps(d, call('sadd', 'set', member));
  const { result, stepBytesMax } = applyInSteps(d, call('srandmember', 'set', -200));
  expect((result as Shown[]).filter((each) => each === `$${member}`).length).toBe(200);
  expect(stepBytesMax).toBeLessThan(5 * MIB);
});

test('a large element does not make a long result move at once', () => {
  const d = withValue({ sliceSteps: 20_000 });
  const elements = [4, 4, 4, 6].map((count) => TEXT.repeat(count));
  applyInSteps(d, call('rpush', 'list', ...elements));
  const { result, stepBytesMax } = applyInSteps(d, call('lpop', 'list', 4));
  expect((result as Shown[]).map((each, i) => each === `$${elements[i]}`)).toEqual([true, true, true, true]);
  expect(stepBytesMax).toBeLessThan(12 * MIB);
});

test('a snapshot has a long string in small chunks, as it was at the start', () => {
  const d = withValue();
  const hash = d.kv.stateHash();
  const snapshot = d.kv.snapshot();
  const chunks = [1, 2, 3, 4].map(() => copyBytes(snapshot.next(65_536) as Uint8Array));
  d.run(cmd.setRange('k', MIB, 'changed'));
  chunks.push(...restOf(snapshot, 65_536));
  expect(Math.max(...chunks.map(({ length }) => length))).toBeLessThan(2 * 65_536);
  expect(() => loadedFrom(chunks.slice(0, -1), OPTIONS)).toThrow('its last string is incomplete');
  const edited = d.kv.stateHash();
  d.kv = loadedFrom(chunks, OPTIONS);
  expect(d.kv.stateHash()).toBe(hash);
  d.run(cmd.setRange('k', MIB, 'changed'));
  expect(d.kv.stateHash()).toBe(edited);
});

test("the buffer of one long string's result is hardly larger than what its client is charged for", () => {
  const d = new KvDriver(OPTIONS);
  applyInSteps(d, cmd.set('k', Buffer.alloc(8 * MIB)));
  const entry = encodeEntry(d.nowMs, [GET]);
  let spareBytes = Infinity;
  d.kv.apply(d.log.push(entry), 1, entry, {
    onResult: (_, bytes) => void (spareBytes = bytes.length - 8 * MIB),
  });
  while (d.kv.isApplying) d.kv.continueApply();
  expect(spareBytes).toBeGreaterThan(0);
  expect(spareBytes).toBeLessThan(MIB);
});
