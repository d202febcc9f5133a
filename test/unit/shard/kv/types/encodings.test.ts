/** Compares compact strings, packed hashes and sets, and shared field names with plain models. */
import { expect, test } from 'vitest';

import { ByteWriter, Prng } from '../../../../../src/foundation/base/index.js';
import { estimateValueCharge } from '../../../../../src/shard/store/index.js';
import {
  endOfString,
  stringBytesMax,
  StringReader,
  writeLastString,
  writeString,
} from '../../../../../src/shard/store/table/compact-strings.js';
import { chunksOf, loadedFrom } from '../kv-driver.js';
import { command, isCorrupt, range, stateOf, TypesDriver } from './types-driver.js';

/** Around every power of 2 and 10, including some that don't fit into 64 bits. */
const NUMBERS = [...range(66, (i) => 2n ** BigInt(i)), ...range(21, (i) => 10n ** BigInt(i))]
  .flatMap((power) => [power - 1n, power, power + 1n])
  .flatMap((each) => [String(each), String(-each)]);
const TEXTS = [
  ...'- -0 00 007 -07 +7 --7 7- 1.0 1e3 0x10 1234567890123456x 7: /7'.split(' '),
  '',
  ' 7',
  '7 ',
  ...range(34, (i) => String.fromCharCode(i)).flatMap((head) => [head, `${head}123`]),
];
const HOSTILE = [...NUMBERS, ...TEXTS];

function isInteger(text: string): boolean {
  return /^(0|-?[1-9]\d*)$/.test(text) && BigInt.asIntN(64, BigInt(text)) === BigInt(text);
}

function byValue(a: string, b: string): number {
  return Number(BigInt(a) - BigInt(b));
}

function written(write: typeof writeString, text: string): Buffer {
  const w = new ByteWriter();
  write(w, Buffer.from(`1${text}1`), 1, 1 + text.length);
  return Buffer.from(w.view());
}

test('a compact string is read back as it was written, and integers sort by value before all text', () => {
  const random = new Prng(1);
  const digits = range(
    3000,
    (i) => (i % 2 === 0 ? '' : '-') + range(1 + (i % 20), () => random.below(10)).join(''),
  );
  const texts = [...HOSTILE, ...digits, ...[223, 224, 65_535, 65_536].map((length) => '1'.repeat(length))];
  const reader = new StringReader();
  const shown = (): string => Buffer.from(reader.bytes.subarray(reader.start, reader.end)).toString();
  for (const text of texts) {
    const bytes = written(writeString, text);
    expect([reader.read(bytes, 0), endOfString(bytes, 0), shown()]).toEqual([
      bytes.length,
      bytes.length,
      text,
    ]);
    const last = written(writeLastString, text);
    reader.readLast(last, 0, last.length);
    expect([shown(), bytes.length <= stringBytesMax(text.length), last.length <= 1 + text.length]).toEqual([
      text,
      true,
      true,
    ]);
  }
  const integers = texts.filter(isInteger).sort(byValue);
  const sorted = texts.toSorted((a, b) => Buffer.compare(written(writeString, a), written(writeString, b)));
  expect(sorted.slice(0, integers.length)).toEqual(integers);
});

test.each([
  ['stays packed', 400, false],
  ['becomes a tree', 512, false],
  ['gets an expiry while packed', 60, true],
  ['becomes a tree for an expiry', 400, true],
])('a hash that %s follows its model', (_name, fieldCount, hasExpiry) => {
  const random = new Prng(fieldCount);
  const d = new TypesDriver();
  const fields = [...new Set(range(3000, () => random.pick(HOSTILE)))].slice(0, fieldCount);
  const model = new Map<string, string>();
  for (let step = 0; step < 2000; step++) {
    const field = random.pick(fields);
    const value = fieldCount === 512 && step % 2 === 0 ? 'v'.repeat(30) : random.pick(HOSTILE);
    if (random.chance(0.1)) expect(d.do('hdel h', [field])).toBe(BigInt(model.delete(field)));
    else if (hasExpiry && step > 1500 && step % 3 === 0) d.do('hexpire h 9000 fields 1', [field]);
    else {
      expect(d.do('hget h', [field])).toBe(model.has(field) ? `$${model.get(field)}` : null);
      d.do('hset h', [field, value]);
      model.set(field, value);
    }
  }
  expect(d.do('hmget h', [...model.keys()])).toEqual([...model.values()].map((value) => `$${value}`));
  if (!hasExpiry) expect(d.do('hgetall h')).toEqual([...model].flat().map((text) => `$${text}`));
  const isPacked = fieldCount === 60 || (fieldCount === 400 && !hasExpiry);
  expect([d.do('hlen h'), d.kv.charge < 8300]).toEqual([BigInt(model.size), isPacked]);
  d.kv.close();
});

test('a set of up to 512 integers is sorted, and keeps its members when it becomes a tree', () => {
  const d = new TypesDriver();
  const integers = [...new Set([...NUMBERS.filter(isInteger), ...range(100, (i) => `${5000 + i}`)])].slice(
    0,
    512,
  );
  const encodingOf = (key: string): unknown => d.do(`object|encoding encoding ${key}`);
  for (const [key, extra] of Object.entries({ more: '77777', text: '007', wide: `${2n ** 63n}` })) {
    const members = integers.slice(0, key === 'more' ? 512 : 128);
    expect([d.do(`sadd ${key}`, [...members, ...members]), encodingOf(key)]).toEqual([
      BigInt(members.length),
      '$intset',
    ]);
    expect(d.do(`sscan ${key} 0`)).toEqual(['$0', members.toSorted(byValue).map((text) => `$${text}`)]);
    expect([d.do(`sadd ${key} ${extra}`), encodingOf(key)]).toEqual([1n, '$hashtable']);
    expect(new Set(d.do(`smembers ${key}`) as string[])).toEqual(
      new Set([...members, extra].map((text) => `$${text}`)),
    );
  }
  d.do('sadd mixed 07 7 -0 0 -7');
  expect([d.do('smembers mixed'), encodingOf('mixed')]).toEqual([
    ['$-7', '$0', '$7', '$07', '$-0'],
    '$listpack',
  ]);
  d.kv.close();
});

test.each([1, 2])(
  'a stream follows its model, and stores no name that its entries have lost, seed %i',
  (seed) => {
    const random = new Prng(seed);
    const d = new TypesDriver();
    const model: [id: string, strings: string[]][] = [];
    const shown = (entries: typeof model): unknown =>
      entries.map(([id, strings]) => [`$${id}`, strings.map((text) => `$${text}`)]);
    const usedNames: string[] = [];
    let names = ['a'];
    for (let step = 1; step <= 1000; step++) {
      if (random.chance(0.03)) {
        usedNames.push(`<name ${step}>`.padEnd(random.pick([0, 0, 300, 4000]), '.'));
        names = [...range(random.below(3), () => random.pick(HOSTILE)), usedNames.at(-1) as string];
      }
      const own = random.chance(0.03) ? random.pick([[...names, 'more'], names.slice(0, 1)]) : names;
      const strings = own.flatMap((name) => [
        name,
        random.chance(0.02) ? 'v'.repeat(random.below(5000)) : random.pick(HOSTILE),
      ]);
      const id = `${BigInt(step) ** 5n}-${random.below(300)}`;
      d.do(`xadd s ${id}`, strings);
      model.push([id, strings]);
      const { charge } = d.kv;
      if (random.chance(0.3))
        d.do(
          'xdel s',
          model.splice(random.below(model.length), random.between(1, 3)).map(([each]) => each),
        );
      else if (random.chance(0.1)) {
        model.splice(0, random.below(8));
        d.do(`xtrim s maxlen ${model.length}`);
      }
      expect(d.kv.charge).toBeLessThanOrEqual(charge);
      if (step % 50 !== 0) continue;
      expect([d.do('xrange s - +'), d.do('xrevrange s + -')]).toEqual([
        shown(model),
        shown(model.toReversed()),
      ]);
      const stored = Buffer.concat(chunksOf(d.kv, 1 << 24));
      const live = new Set(model.flatMap(([, each]) => each));
      expect(usedNames.filter((name) => stored.includes(name) !== live.has(name))).toEqual([]);
    }
    const loaded = loadedFrom(chunksOf(d.kv));
    expect([loaded.stateHash(), isCorrupt(d.kv)]).toEqual([d.kv.stateHash(), false]);
    for (const kv of [loaded, d.kv]) kv.close();
  },
);

const READING = (i: number): string[] =>
  `entry 1800000000000-${i} sensor_id ${i % 1000} temperature ${20 + (i % 10)} humidity ${40 + (i % 30)} status ok`.split(
    ' ',
  );

test.each([
  ['set', 400, 5, (i: number) => [`${i * 100_003}`]],
  ['hash', 400, 7, (i: number) => [`${i}`, `${4_000_000 + i}`]],
  ['stream', 5000, 29, READING],
] as const)(
  'a %s of %i numbers is charged %i bytes for each, which a sample predicts',
  (type, count, bytes, elementOf) => {
    const d = new TypesDriver();
    const elements = range(count, elementOf);
    if (type === 'stream') d.apply(...elements.map((element) => command('xadd k', element.slice(1))));
    else d.do(type === 'set' ? 'sadd k' : 'hset k', elements.flat());
    expect(Math.round(d.kv.charge / count)).toBe(bytes);
    const sample = elements.slice(0, 512).map((element) => element.map((text) => Buffer.from(text)));
    expect(estimateValueCharge(type, sample, count) / d.kv.charge).toBeCloseTo(1, 1);
    d.kv.close();
  },
);

test('the work for intersecting packed sets of integers is about linear', () => {
  const stepsFor = (count: number): number => {
    const d = new TypesDriver();
    for (const factor of [2, 3])
      d.do(
        `sadd s${factor}`,
        range(count, (i) => factor * (i - 100)),
      );
    d.do('sinterstore both s2 s3');
    return stateOf(d.kv).work.usedSteps;
  };
  expect(stepsFor(512) / stepsFor(128)).toBeLessThan(4.5);
});
