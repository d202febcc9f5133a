/**
 * Goal: no command on a collection throws, makes replicas differ, works long without a pause, or takes memory beyond the limits.
 * Method: valid commands on filled collections get extreme arguments, on a shard with little memory. A second replica pauses
 * often, and is restored from a checkpoint again and again.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { chargeLimit } from '../../../../src/shard/store/eviction/budget.js';
import { type Kv } from '../../../../src/shard/kv/index.js';
import { growthOf } from '../../../support/growth.js';
import { Tag } from '../../../../src/shard/protocol/index.js';
import { DRAIN_OVERDRAFT_BYTES } from '../../../../src/shard/kv/rules/shard-rules.js';
import { SLICE_STEPS, WorkBudget } from '../../../../src/shard/compute/work-budget.js';
import { EDGE_INTEGERS } from '../../../fuzz/mutations.js';
import {
  drawFill,
  drawKeyCommand,
  generatorsOf,
  keysOf,
  TYPE_NAMES,
  type Words,
} from '../../../support/collection-commands.js';
import { callWith } from '../../../support/loop/commands.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import { latin1Bytes } from '../../../unit/server/api/resp/recorded-calls.js';
import { chunksOf, cmd, encodeEntry, loadedFrom } from '../../../unit/shard/kv/kv-driver.js';
import { isCorrupt, liveBlocks, stateOf, TypesDriver } from '../../../unit/shard/kv/types/types-driver.js';

const MIB = 1024 * 1024;
const LIMITS = { requestStepsMax: 1_000_000, stepsPerElement: 50, requestMemoryBytesMax: 4 * MIB };
const OPTIONS = { valueBytesMax: MIB, scripts: scriptRunner, limits: LIMITS };
const PAUSING = { ...OPTIONS, sliceSteps: 500 };
const CALLS_PER_ROUND = 60;
const HOSTILE = [
  ...EDGE_INTEGERS.map(String),
  ...[
    '-1000000',
    '-13000000',
    '1000000',
    '-0',
    '1e308',
    '-1e308',
    '5e-324',
    '1e-400',
    '1e400',
    'inf',
    '-inf',
    'nan',
  ],
  ...[
    '0x1p-99999999999',
    `0x${'f'.repeat(5000)}`,
    '9'.repeat(5000),
    `0.${'0'.repeat(5000)}1`,
    '(',
    '(nan',
    '[',
    '-',
    '+',
  ],
  ...[
    '18446744073709551615-18446744073709551615',
    '18446744073709551616-0',
    '0-*',
    '(0-0',
    '*',
    '$',
    '>',
    '~',
  ],
  ...['', '\0', 'x'.repeat(255), 'x'.repeat(70_000), `${'*a'.repeat(500)}b`, `*[${'a'.repeat(1000)}]*`],
  ...TYPE_NAMES.flatMap(keysOf),
];
const FAILS = "redis.pcall(unpack(ARGV)) error('undo')";

function damaged(prng: Prng, valid: Words, firstAt: number): Words {
  let words = valid;
  for (let left = prng.below(3); left > 0 && words.length > firstAt; left--) {
    const at = prng.between(firstAt, words.length - 1);
    const numbers = [...words.keys()].filter((i) => /^\(?-?\d/.test(words[i] as string));
    const repeated = words.slice(at, at + prng.between(1, 2));
    words = prng.pick([
      () => words.with(at, prng.pick(HOSTILE)),
      () => words.with(prng.pick([at, ...numbers]), prng.pick(HOSTILE)),
      () => words.with(prng.pick([at, ...numbers]), prng.pick(HOSTILE)),
      () =>
        repeated.join('').length > 100
          ? words
          : words.toSpliced(
              at,
              0,
              ...Array<Words>(prng.pick([1, 20, 1500]))
                .fill(repeated)
                .flat(),
            ),
    ])();
  }
  return words;
}

function requestOf([first = '', ...args]: Words): Uint8Array {
  const name = /^X(GROUP|INFO)$/.test(first) ? `${first}|${args[0]}` : first;
  return callWith(name.toLowerCase(), args.map(latin1Bytes));
}

/**
 * Applies an entry of one request. Returns the result, and the most steps that were spent without a pause. A reply is
 * charged for as a whole when it is complete, so the elements that earlier slices copied into it are subtracted.
 */
function applyInSlices(kv: Kv, index: number, entry: Uint8Array): { result: Buffer; sliceStepsMax: number } {
  const { work } = stateOf(kv);
  let result = Buffer.alloc(0);
  let copiedSteps = 0;
  work.shortenSlice = (steps) => {
    copiedSteps += steps;
    WorkBudget.prototype.shortenSlice.call(work, steps);
  };
  kv.apply(index, 1, entry, {
    onResult: (_at, bytes, start, end) => (result = Buffer.from(bytes.subarray(start, end))),
  });
  let sliceStepsMax = work.sliceEnd - work.stepsLeft;
  while (kv.isPaused) {
    const copiedEarlier = copiedSteps;
    kv.continueApply();
    sliceStepsMax = Math.max(sliceStepsMax, work.sliceEnd - work.stepsLeft - copiedEarlier);
  }
  return { result, sliceStepsMax };
}

test.each(TYPE_NAMES)('commands on a %s survive hostile arguments', (type) => {
  const blocks = liveBlocks();
  const prng = new Prng(1).stream(type);
  const generators = [...generatorsOf(type)];
  const leader = new TypesDriver({}, OPTIONS);
  leader.setBudget(MIB);
  const { kv } = leader;
  let twin = loadedFrom(chunksOf(kv), PAUSING);
  let index = leader.log.length;

  const play = (words: Words, request: Uint8Array, isRandomRead = false): void => {
    const { lastVersion } = kv;
    // Run the checks that a leader runs before it appends a request.
    const growth = growthOf(request, kv);
    if (growth.bytes > 0 && !growth.checksItself && kv.charge + growth.bytes > MIB) return;
    const entry = encodeEntry((leader.nowMs += 50), [request]);
    const { result } = applyInSlices(kv, ++index, entry);
    const paused = applyInSlices(twin, index, entry);
    const problem =
      (!isRandomRead && !result.equals(paused.result) && 'the results differ') ||
      (twin.stateHash() !== kv.stateHash() && 'the states differ') ||
      (result[0] === Tag.error && kv.lastVersion !== lastVersion && 'an error changed the state') ||
      (paused.sliceStepsMax > SLICE_STEPS && `${paused.sliceStepsMax} steps without a pause`) ||
      (kv.charge > chargeLimit(kv.budget) + DRAIN_OVERDRAFT_BYTES && `the charge is ${kv.charge}`);
    if (problem)
      expect.fail(
        `${problem}: ${JSON.stringify(words.slice(0, 12).map((word) => word.slice(0, 40)))} of ${words.length} words`,
      );
  };

  const rounds = seedsToPlay(16, 1000);
  for (let round = 0; round < rounds; round++) {
    play(['FLUSHDB'], cmd.flush());
    for (const words of drawFill(prng, type)) play(words, requestOf(words));
    for (let i = 0; i < CALLS_PER_ROUND; i++) {
      const [name, generate] = prng.pick(generators);
      const words = prng.chance(0.03)
        ? drawKeyCommand(prng, type)
        : damaged(prng, generate(prng), name.split('|').length);
      const request = requestOf(words);
      const form = prng.below(6);
      if (form === 0) play(words, cmd.transaction([request, request]));
      else if (form > 1) play(words, request, name.includes('rand'));
      else {
        const { lastVersion, charge } = kv;
        play(words, evalCommand(FAILS, [], words));
        expect([kv.lastVersion, kv.charge], words.join(' ').slice(0, 200)).toEqual([lastVersion, charge]);
      }
    }
    expect(isCorrupt(twin)).toBe(false);
    const restored = loadedFrom(chunksOf(twin), PAUSING);
    twin.close();
    twin = restored;
  }
  for (const each of [kv, twin]) each.close();
  expect(liveBlocks(), 'pages that were never freed').toBe(blocks);
});

test('each change to a long field of a hash with expiries fits in one slice', () => {
  const d = new TypesDriver({}, PAUSING);
  let index = d.log.length;
  for (const text of [
    'hset h LONG v',
    'hexpire h 100 fields 1 LONG',
    'hexpire h 200 fields 1 LONG',
    'hpersist h fields 1 LONG',
    'hsetnx h LONG2 v',
  ]) {
    const request = requestOf(text.replace('LONG', 'x'.repeat(70_000)).split(' '));
    const { lastVersion } = d.kv;
    const { sliceStepsMax } = applyInSlices(d.kv, ++index, encodeEntry((d.nowMs += 50), [request]));
    expect(sliceStepsMax, text).toBeLessThanOrEqual(SLICE_STEPS);
    expect(d.kv.lastVersion, text).not.toBe(lastVersion);
  }
  d.kv.close();
});

test.each([
  'sunionstore t s',
  'sinterstore t s s',
  'sdiffstore t s',
  'zunionstore t 1 z',
  'zinterstore t 1 z',
  'zdiffstore t 1 z',
  'zrangestore t z 0 -1',
  'geosearchstore t z frommember m0 byradius 1 km',
  'sort s alpha get # get # store t',
])('%s is rejected if its result does not fit', (text) => {
  const d = new TypesDriver({});
  d.fill('set', 's', 1000);
  d.fill('zset', 'z', 1000);
  d.setBudget(d.kv.charge + 1000);
  expect([d.do(text), d.do('exists t')]).toEqual(['-outOfMemory', 0n]);
  d.kv.close();
});

test('a scan is charged for its pattern, and rejects a match that would take too long', () => {
  const d = new TypesDriver({}, OPTIONS);
  const allBytes = Uint8Array.from({ length: 256 }, (_, i) => i);
  for (let i = 0; i < 5; i++) d.do('sadd varied', [allBytes.with(0, i)]);
  expect(d.do('sscan varied 0 match', [`*[${'a'.repeat(1000)}][b]*`])).not.toBe('-tooMuchWork');
  expect(stateOf(d.kv).work.usedSteps).toBeGreaterThan(5 * 97 * 1000);
  d.do('sadd long', [new Uint8Array(200_000)]);
  expect(d.do('sscan long 0 match a*')).toEqual(['$0', []]);
  expect(d.do('sscan long 0 match', [`*${'a'.repeat(1000)}*`])).toMatch(/^-ERR the pattern is too long/);
  d.kv.close();
});
