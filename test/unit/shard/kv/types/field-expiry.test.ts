/** Hash field expiry in one shard. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import {
  appendCommand,
  ByteReader,
  ByteWriter,
  PieceWriter,
  Prng,
} from '../../../../../src/foundation/base/index.js';
import { beginReadPart } from '../../../../../src/shard/protocol/transaction-encoding.js';
import { KeyObservers } from '../../../../../src/shard/kv/index.js';
import { readStamp } from '../../../../../src/shard/kv/transactions/parts.js';
import { SLICE_STEPS } from '../../../../../src/shard/compute/work-budget.js';
import { chunksOf, cmd, loadedFrom, stampOf, encodeDue, type Shown } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';
import { command, isCorrupt, liveBlocks, range, stateOf, TypesDriver } from './types-driver.js';

let d: TypesDriver;
let blocksBefore = 0;

beforeEach(() => {
  blocksBefore = liveBlocks();
  d = new TypesDriver();
});

afterEach(() => {
  expect(isCorrupt(d.kv)).toBe(false);
  d.kv.close();
  expect(liveBlocks()).toBe(blocksBefore);
});

const bytesOf = (shown: Shown | undefined): Buffer => Buffer.from((shown as string).slice(1), 'latin1');
const fields = (from: number, to: number): string[] => [
  'fields',
  `${to - from}`,
  ...range(to - from, (i) => `m${from + i}`),
];
const nextReap = (): Uint8Array => encoded((w) => encodeDue(d.kv, d.nowMs, 256, w));
/** A packed hash, a numbered tree, and a plain tree. */
const SIZES = [30, 200, 600];

test('a hash without field expiry stores only its fields and values', () => {
  const valueBytesOf = (count: number): number => {
    d.do('del h');
    d.do('hset h', range(count, (i) => [`f${1000 + i}`, 'value']).flat());
    d.do('hsetex h keepttl fields 1 f1000 value');
    d.do('hpersist h fields 1 f1000');
    d.do('hexpire h 10 xx fields 2 f1000 absent');
    return d.kv.bytes - 'h'.length;
  };
  // A tree is charged two pages, its objects, and 1.5 times each record's cell.
  expect(SIZES.map(valueBytesOf)).toEqual([30 * 12, 200 * 12, 4096 + 768 + 600 * 27]);
});

test.each([8, 140, 600])(
  'a hash of up to %i fields matches a model, whenever it is reaped or copied',
  (size) => {
    const prng = new Prng(size);
    const model = new Map<string, { value: string; expiryMs: number }>();
    for (let step = 0; step < 300; step++) {
      d.nowMs += prng.below(8);
      for (const [field, { expiryMs }] of model) if (expiryMs <= d.nowMs) model.delete(field);
      const some = range(prng.between(1, prng.pick([3, size >> 1])), () => `m${prng.below(size)}`);
      const present = some.flatMap((field) => model.get(field) ?? []);
      const value = `${step}`.padEnd(prng.chance(0.05) ? 300 : 0, '.');
      const pairs = some.flatMap((field) => [field, value]);
      const expiryMs = d.nowMs + prng.between(1, 80);
      prng.pick<() => unknown>([
        () => [d.do('hset h', pairs), some.map((field) => model.set(field, { value, expiryMs: Infinity }))],
        () => [
          d.do(`hsetex h pxat ${expiryMs} fields ${some.length}`, pairs),
          some.map((field) => model.set(field, { value, expiryMs })),
        ],
        () => [
          d.do(`hpexpireat h ${expiryMs} fields ${some.length}`, some),
          present.map((each) => (each.expiryMs = expiryMs)),
        ],
        () => [
          d.do(`hpersist h fields ${some.length}`, some),
          present.map((each) => (each.expiryMs = Infinity)),
        ],
        () => [d.do('hdel h', some), some.map((field) => model.delete(field))],
        () => d.script(`redis.call('HSETEX', 'h', 'PX', 5, 'FIELDS', 1, 'm1', 'x') error('undone')`),
        () => prng.chance(0.3) && d.reap(),
        () => prng.chance(0.2) && model.size > 0 && d.do('restore h 0', [bytesOf(d.do('dump h')), 'replace']),
      ])();
      const expected = some.map((field) => model.get(field));
      expect(
        [
          d.do('hlen h'),
          d.do('exists h'),
          d.do('hmget h', some),
          d.do(`hpexpiretime h fields ${some.length}`, some),
        ].join(),
      ).toBe(
        [
          model.size,
          Math.min(1, model.size),
          expected.map((each) => each && `$${each.value}`),
          expected.map((each) => (each?.expiryMs === Infinity ? -1 : (each?.expiryMs ?? -2))),
        ].join(),
      );
      if (step % 10 !== 0) continue;
      const scanned: string[] = [];
      let cursor = '$0';
      do {
        const [next, page] = d.do(`hscan h ${cursor.slice(1)} count 30`) as [string, string[]];
        scanned.push(...page.filter((_, i) => i % 2 === 0));
        cursor = next;
      } while (cursor !== '$0');
      const names = [...model.keys()].map((field) => `$${field}`).sort();
      expect([scanned.sort(), (d.do('hkeys h') as string[]).sort()]).toEqual([names, names]);
    }
  },
);

test.each(SIZES)('a hash of %i fields expires by log time, and vanishes with its last field', (size) => {
  d.fill('hash', 'h', size);
  d.do('hpexpire h 10', fields(1, size));
  d.do('hpexpire h 20 fields 1 m0');
  const chunks = chunksOf(d.kv);
  d.kv.close();
  d.kv = loadedFrom(chunks);
  expect(d.kv.nextDueMs()).toBe(d.nowMs + 10);
  expect([9, 10].map((ms) => d.read(command('hlen h'), d.nowMs + ms))).toEqual([BigInt(size), 'needs_time']);
  d.nowMs += 10;
  expect([d.do('hrandfield h'), d.do('scan 0 type hash')]).toEqual(['$m0', ['$0', ['$h']]]);
  expect([9, 10].map((ms) => d.read(command('exists h'), d.nowMs + ms))).toEqual([1n, 'needs_time']);
  d.nowMs += 10;
  expect([d.do('exists h'), d.do('keys *'), d.reap(), d.do('dbsize')]).toEqual([0n, [], 1n, 0n]);
});

test.each(SIZES)('removing the last live field of %i deletes the key, even after a pause', (size) => {
  d.kv.close();
  d = new TypesDriver({}, { sliceSteps: 500 });
  d.fill('hash', 'h', size);
  d.do('hpexpire h 1 fields 1 m0');
  d.nowMs++;
  d.do('hgetdel h', fields(0, size + 50));
  expect(d.do('dbsize')).toBe(0n);
});

test.each(SIZES)('SORT sees only the live fields of a hash of %i, and waits for the log time', (size) => {
  d.fill('hash', 'h1', size);
  d.do('hsetex h1 px 10 fields 1 f one');
  d.do('hsetex h2 px 20 fields 1 f two');
  d.do('rpush ids 1 2');
  const sort = 'sort_ro ids get h*->f';
  expect([9, 10].map((ms) => d.read(command(sort), d.nowMs + ms))).toEqual([['$one', '$two'], 'needs_time']);
  d.nowMs += 10;
  expect(d.do(sort)).toEqual([null, '$two']);
  d.nowMs += 10;
  expect(d.do(sort)).toEqual([null, null]);
});

test('WATCH and reads across shards notice a field that has expired, before it is reaped', () => {
  d.fill('hash', 'h', 3);
  d.do('hpexpire h 10 fields 1 m0');
  d.do('hpexpire h 20 fields 1 m1');
  const read = command('hlen h');
  const part = encoded((w) => (beginReadPart(w), appendCommand(w, read, 0, read.length)));
  for (let round = 0; round < 2; round++) {
    const exec = cmd.transaction([], [['h', stampOf(d.do('watch-stamp h'))]]);
    expect(readStamp(new ByteReader(bytesOf((d.read(part) as Shown[])[1]))).untilMs).toBe(d.nowMs + 10);
    d.nowMs += 9;
    expect(d.run(exec)).toEqual([]);
    d.nowMs++;
    expect(d.run(exec)).toBeNull();
  }
});

test('fields that expire together are reaped in bounded steps, although the hash keeps changing', () => {
  d.fill('hash', 'h', 10_000);
  d.do('hpexpire h 10', fields(1, 10_000));
  d.nowMs += 10;
  let reaps = 0;
  for (let reap = nextReap(); reap.length > 0; reap = nextReap()) {
    d.do('hincrby h m0 1');
    expect(stateOf(d.kv).work.usedSteps).toBeLessThan(1000);
    const { lastVersion } = d.kv;
    d.run(reap);
    expect(d.eventsAfter(lastVersion)).toEqual(['hexpired h']);
    expect(stateOf(d.kv).work.usedSteps).toBeLessThan(1.1 * SLICE_STEPS);
    reaps++;
  }
  expect([reaps > 5, d.kv.bytes < 7000, d.kv.nextDueMs()]).toEqual([true, true, Infinity]);
});

function recordFields(): void {
  stateOf(d.kv).observers = Object.assign(new KeyObservers(), { wantsFields: true });
}

function changedFields(version = d.kv.lastVersion): string[] {
  const names: string[] = [];
  for (const r = new ByteReader(d.kv.feed.fields?.of(version) ?? Buffer.of()); r.remaining > 0;)
    names.push(Buffer.from(r.view(r.u16())).toString());
  return names;
}

test.each([
  [3, 0],
  [3, 1],
  [3000, 0],
  [3000, 1],
])('reaps name each expired field of %i once, if %i remain', (count, from) => {
  const long = 'f'.repeat(300);
  d.fill('hash', 'h', count);
  d.do(`hsetex h px 5 fields 1 ${long} v`);
  d.do('hpexpire h 10', fields(from, count));
  expect(d.kv.feed.fields).toBeNull();
  recordFields();
  d.nowMs += 10;
  const names: string[] = [];
  for (let reap = nextReap(); reap.length > 0; reap = nextReap()) {
    d.run(reap);
    names.push(...changedFields());
  }
  expect(names.toSorted()).toEqual([long, ...fields(from, count).slice(2)].toSorted());
});

test('the names of changed fields are bounded, and are rolled back', () => {
  recordFields();
  const names = range(40, (i) => `${i}`.padEnd(40_000, 'f')) as string[];
  for (const name of names) d.do(`hset h ${name} v ${name}2 v`);
  const { lastVersion } = d.kv;
  expect([changedFields(lastVersion - 39), changedFields(lastVersion - 20)]).toEqual([[], [names[19]]]);
  const state = stateOf(d.kv);
  const savepoint = state.savepoint();
  const list = new ByteWriter();
  list.u16(0);
  state.feed.recordFields(lastVersion + 1, list);
  Array.from(state.rollBack(savepoint));
  state.commit();
  expect([changedFields(), changedFields(lastVersion + 1)]).toEqual([[names[39]], []]);
});

test('fields expire and are reaped in the cold tier', () => {
  d.setRules({ h: { bytesMax: 100, diskBytesMax: 100_000 } });
  d.do('hsetex h px 1000 fields 1 a', ['x'.repeat(3000)]);
  d.do('hsetex h px 5000 fields 1 b 1');
  d.settle();
  d.nowMs += 2000;
  expect([d.kv.isCold(Buffer.from('h')), d.do('hkeys h'), d.reap()]).toEqual([true, ['$b'], 0n]);
  expect(d.usedBytes('h')).toBeLessThan(100);
  d.nowMs += 4000;
  expect([d.do('exists h'), d.reap(), d.usedBytes('h')]).toEqual([0n, 1n, 0]);
});

test.each(SIZES)('a hash of %i fields is volatile only if all of them expire', (size) => {
  for (const from of [0, 1]) {
    d.fill('hash', `h${from}`, size);
    d.do(`hexpire h${from} 100`, fields(from, size));
  }
  d.setRules({ h: { bytesMax: 100, eviction: 'volatile-lru' } });
  d.settle();
  expect(d.do('keys *')).toEqual(['$h1']);
});

test('fields that expire during a copy do not restart it', () => {
  const pieceOf = (...element: string[]): Uint8Array => {
    const writer = new PieceWriter('hash');
    writer.add(element.map((word) => Buffer.from(word)));
    return writer.take(true).value;
  };
  const version = d.do('stage-piece staging', [pieceOf('a', '1', `${d.nowMs + 5}`), 0]) as bigint;
  d.nowMs += 10;
  d.reap();
  expect(d.do('load-piece h', [pieceOf('b', '2', `${d.nowMs + 5}`), 0, 0, 'staging', version])).toBe(1n);
  expect(d.do('hpttl h fields 2 a b')).toEqual([-2n, 5n]);
});

test("HSETEX has Valkey's conditions on the key", () => {
  const replies = ['xx', 'nx', 'nx', 'xx fnx', 'xx fxx', 'nx xx'].map((words) =>
    d.do(`hsetex h ${words} fields 1 a 1`),
  );
  expect(replies).toEqual([0n, 1n, 0n, 0n, 1n, '-ERR syntax error']);
});

test('an error quotes an argument up to its first zero byte', () => {
  expect(d.do('hgetex h fields 1 a b\0c')).toBe('-ERR unknown argument: b');
});
