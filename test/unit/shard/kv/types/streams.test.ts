/** What recordings can't show about streams: time, sizes, limits and failures. */
import { readFileSync } from 'node:fs';
import { describe, expect, test, vi } from 'vitest';

import {
  ByteWriter,
  encodeUtf8,
  FIRST_CLUSTER_VERSION,
  withWallOffset,
  NO_WALL_OFFSET,
} from '../../../../../src/foundation/base/index.js';
import { createKv, encodeRaiseVersion } from '../../../../../src/shard/kv/index.js';
import { DRAIN_OVERDRAFT_BYTES } from '../../../../../src/shard/kv/rules/shard-rules.js';
import { StreamEntries } from '../../../../../src/shard/store/types/stream-entries.js';
import { RecordCursor, StreamId } from '../../../../../src/shard/store/types/stream-id.js';
import { checkRuleUsage } from '../../../../sim/checks/rule-usage.js';
import { applyTo, chunksOf, cmd, DEFAULTS, encodeEntry, loadedFrom, type Shown } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';
import { command, liveBlocks, range, TypesDriver } from './types-driver.js';

const U64_MAX = 2n ** 64n - 1n;

/** Gives each key the entries 1-0 to `count`-0, and the group g. */
function withStreams(
  keys: readonly string[],
  count: number,
  d = new TypesDriver(),
  value = 'v',
): TypesDriver {
  for (const key of keys) {
    d.apply(...range(count, (i) => command(`xadd ${key} ${i + 1} f`, [value])));
    d.do(`xgroup create ${key} g 0`);
  }
  return d;
}

function pendingCount(d: TypesDriver, key: string): Shown | undefined {
  return (d.do(`xpending ${key} g`) as Shown[])[0];
}

describe('IDs', () => {
  test('of every length are exact as text and as bytes, and their bytes sort as they do', () => {
    const numbers = [
      0n,
      ...range(63, (bit) => [2n ** BigInt(bit + 1) - 1n, 2n ** BigInt(bit + 1)]).flat(),
      U64_MAX,
    ];
    const ids = numbers.flatMap((ms) =>
      [0n, 128n, 2n ** 53n + 1n, U64_MAX].map((sequence) => [ms, sequence] as const),
    );
    const encodings = ids.map(([ms, sequence]) => {
      const text = encodeUtf8(`${ms}-${sequence}`);
      const id = new StreamId();
      expect(id.parse(text, 0, text.length, 0)).toBe(true);
      const w = new ByteWriter();
      id.write(w);
      const read = new RecordCursor().reset({ bytes: w.buffer, start: 0, end: w.length }).id();
      const printed = new Uint8Array(text.length);
      expect([read.print(printed), printed.toHex()]).toEqual([0, text.toHex()]);
      expect(read.compare(StreamId.of(ms, sequence))).toBe(0);
      return w.view().toHex();
    });
    expect(encodings).toEqual(encodings.toSorted());
  });

  test('increase after the clock went back, and after the newest entry was deleted', () => {
    const d = new TypesDriver();
    const add = command('xadd s * f v');
    expect(d.apply(add, add)).toEqual(['$1000000-0', '$1000000-1']);
    d.do('xdel s 1000000-1');
    d.nowMs -= 5000;
    expect(d.run(add)).toBe('$1000000-2');
    d.do('xtrim s maxlen 0');
    expect(
      d.applyEntry(withWallOffset(encodeEntry(1_000_010, [add]), { ...NO_WALL_OFFSET, aheadMs: 60_000 })),
    ).toEqual(['$1000000-3']);
    // IDs follow the wall clock. The shard's time stays ahead after all clocks have been wrong.
    expect(
      d.applyEntry(withWallOffset(encodeEntry(9_000_000, [add]), { ...NO_WALL_OFFSET, aheadMs: 7_000_000 })),
    ).toEqual(['$2000000-0']);
  });

  test('above 2^53 are exact, and never wrap around', () => {
    const d = new TypesDriver();
    const add = (id: string): Shown => d.do(`xadd s ${id} f v`);
    add('9007199254740993-4294967295');
    expect(add('*')).toBe('$9007199254740993-4294967296');
    add(`9007199254740993-${U64_MAX}`);
    expect(add('9007199254740993-*')).toContain('equal or smaller');
    expect(add('*')).toBe('$9007199254740994-0');
    add(`${U64_MAX}-${U64_MAX}`);
    expect(add('*')).toContain('exhausted');
  });
});

describe('trimming', () => {
  test('with ~ removes whole blocks, up to its limit', () => {
    const d = withStreams(['s'], 11_050);
    const trim = (options: string): Shown => d.do(`xtrim s ${options}`);
    expect([
      trim('maxlen ~ 10951'),
      trim('maxlen ~ 0 limit 99'),
      trim('maxlen ~ 0 limit 250'),
      trim('minid ~ 350'),
      trim('maxlen ~ 0'),
      trim('maxlen ~ 1 limit 0'),
      trim('maxlen ~ 0'),
    ]).toEqual([0n, 0n, 200n, 100n, 10_000n, 700n, 50n]);
  });

  test('with ~ is the same on a replica that has restarted, and on a copy', () => {
    const [d, restarted] = [new TypesDriver(), new TypesDriver()];
    for (let i = 1; i <= 300; i++) {
      const add = (key: string) => command(`xadd ${key} maxlen ~ 20 ${i} f`, ['v'.repeat((i * 37) % 500)]);
      if (i % 7 === 0) restarted.kv = loadedFrom(chunksOf(restarted.kv), { valueBytesMax: 1 << 20 });
      for (const each of [d, restarted]) {
        const payload = each.do('dump s');
        if (payload !== null)
          each.do('restore t 0', [Buffer.from(String(payload).slice(1), 'latin1'), 'replace']);
        each.apply(add('s'), add('t'));
      }
      expect(d.do('xlen t')).toBe(d.do('xlen s'));
    }
    expect(restarted.kv.stateHash()).toBe(d.kv.stateHash());
    expect(d.do('xlen s')).toBeLessThan(40n);
  });

  test('with ~ does not measure the next block again while it is too long to remove', () => {
    const d = withStreams(['s'], 1000);
    expect(d.do('xtrim s maxlen ~ 900')).toBe(100n);
    const open = vi.spyOn(StreamEntries.prototype, 'open');
    expect(d.do('xtrim s maxlen ~ 801')).toBe(0n);
    expect(open).not.toHaveBeenCalled();
    expect(d.do('xtrim s maxlen ~ 800')).toBe(100n);
    expect(open).toHaveBeenCalled();
    open.mockRestore();
  });

  test('and destroying a group take few steps, whatever they remove', () => {
    const d = withStreams(['s'], 20_000);
    d.do('xreadgroup group g c streams s >');
    const kv = loadedFrom(chunksOf(d.kv, 1 << 20), { limits: { requestStepsMax: 5000, stepsPerElement: 0 } });
    const both = cmd.transaction([command('xtrim s minid 19999'), command('xgroup destroy s g')]);
    expect(applyTo(kv, encodeEntry(d.nowMs, [both]), 100)).toEqual([[19_998n, 1n]]);
    expect(kv.charge).toBeLessThan(5000);
    for (const each of [kv, d.kv]) each.close();
  });

  test('leaves pending entries, which have no content, and an empty stream keeps its groups', () => {
    const d = withStreams(['s'], 3);
    d.do('xreadgroup group g a streams s >');
    d.do('xtrim s maxlen 1');
    expect(d.do('xreadgroup group g a streams s 1')).toEqual([
      '$s',
      [
        ['$2-0', null],
        ['$3-0', ['$f', '$v']],
      ],
    ]);
    expect(d.do('xclaim s g b 0 1')).toEqual([]);
    expect(d.do('xautoclaim s g b 0 - justid')).toEqual(['$0-0', ['$3-0'], ['$2-0']]);
    d.do('xtrim s maxlen 0');
    d.kv = loadedFrom(chunksOf(d.kv));
    expect([d.do('xlen s'), pendingCount(d, 's'), d.do('xack s g 3'), d.do('exists s')]).toEqual([
      0n,
      1n,
      1n,
      1n,
    ]);
  });
});

describe('consumer groups', () => {
  test('measure idle times by the log, and count deliveries', () => {
    const d = withStreams(['s'], 2);
    d.do('xreadgroup group g a count 1 streams s >');
    d.nowMs += 100;
    d.do('xreadgroup group g a streams s >');
    d.nowMs += 50;
    expect(d.do('xpending s g idle 51 - + 10')).toEqual([['$1-0', '$a', 150n, 1n]]);
    expect(d.do('xautoclaim s g b 150 0')).toEqual(['$0-0', [['$1-0', ['$f', '$v']]], []]);
    d.nowMs += 7;
    expect(d.do('xpending s g - + 10')).toEqual([
      ['$1-0', '$b', 7n, 2n],
      ['$2-0', '$a', 57n, 1n],
    ]);
    expect(d.do('xinfo consumers s g')).toEqual([
      ['$name', '$a', '$pending', 1n, '$idle', 57n, '$inactive', 57n],
      ['$name', '$b', '$pending', 1n, '$idle', 7n, '$inactive', 7n],
    ]);
    d.kv.aheadOfWallMs = 1000;
    expect(d.do('xpending s g - + 1')).toEqual([['$1-0', '$b', 0n, 2n]]);
  });

  test('tell when a consumer was last seen from when it last got an entry, also in a copy', () => {
    const d = withStreams(['s'], 2);
    d.do('xreadgroup group g a count 1 streams s >');
    d.do('xreadgroup group g b noack streams s >');
    const polls = [
      'xreadgroup group g a streams s >',
      'xreadgroup group g a streams s 0',
      'xautoclaim s g a 9999 0',
    ];
    for (const [i, line] of polls.entries()) {
      d.nowMs += 1000;
      d.do(line);
      d.do('copy s t replace');
      const elapsedMs = BigInt(1000 * (i + 1));
      for (const key of ['s', 't'])
        expect(d.do(`xinfo consumers ${key} g`)).toEqual([
          ['$name', '$a', '$pending', 1n, '$idle', 0n, '$inactive', elapsedMs],
          ['$name', '$b', '$pending', 0n, '$idle', elapsedMs, '$inactive', -1n],
        ]);
    }
  });

  test('get no error from an empty read when memory is full', () => {
    const d = withStreams(['s'], 1);
    d.do('xreadgroup group g a streams s >');
    d.do('rpush filler', [new Uint8Array(2 * DRAIN_OVERDRAFT_BYTES)]);
    d.setBudget(1000);
    d.nowMs += 1000;
    for (const name of ['a', 'new']) expect(d.do(`xreadgroup group g ${name} streams s >`)).toBeNull();
    expect(d.do('xinfo consumers s g')).toEqual([
      ['$name', '$a', '$pending', 1n, '$idle', 0n, '$inactive', 1000n],
    ]);
  });

  test('keep consumers apart, whatever their names and however many there are', () => {
    const names = ['', '\0', '\0\0', '\0\x01', 'a', 'a\0', ...range(300, (i) => `c${1000 + i}`)];
    const d = withStreams(['s'], 2 * names.length);
    for (const name of [...names.toReversed(), ...names])
      d.do('xreadgroup group g', [name, 'count', 1, 'streams', 's', '>']);
    expect(d.do('xgroup delconsumer s g', ['\0'])).toBe(2n);
    expect((d.do('xpending s g') as Shown[])[3]).toEqual(
      names.toSpliced(1, 1).map((name) => [`$${name}`, '$2']),
    );
    expect(d.do('xgroup createconsumer s g', ['n'.repeat(70_000)])).toContain('is longer than');
  });

  test('emit the same events as Redis, and no new version if nothing changes', () => {
    const d = withStreams(['s'], 2);
    const { lastVersion } = d.kv;
    const lines = `xreadgroup group g a count 1 streams s >; xreadgroup group g a streams s >; xreadgroup group g b streams s >
      xack s g 1; xack s g 1; xautoclaim s g a 5 0; xtrim s maxlen 2; xdel s 9; xadd s maxlen 2 * f v; xgroup delconsumer s g b`;
    for (const line of lines.split(/\s*[;\n]\s*/)) d.do(line);
    expect(d.eventsAfter(lastVersion)).toEqual([
      'xgroup-createconsumer s',
      'silent s',
      'xgroup-createconsumer s',
      'silent s',
      'xadd xtrim s',
      'xgroup-delconsumer s',
    ]);
  });
});

describe('limits', () => {
  test('a read that exceeds its budget in the second stream delivers nothing from the first, and leaks no page', () => {
    const blocks = liveBlocks();
    const d = new TypesDriver({}, { limits: { requestStepsMax: 100_000, stepsPerElement: 0 } });
    withStreams(['b'], 2000, withStreams(['a'], 5, d));
    const described = (): unknown => [
      d.kv.lastVersion,
      d.kv.charge,
      d.do('xinfo stream a full'),
      d.do('xinfo stream b full'),
    ];
    const before = described();
    expect([d.do('xreadgroup group g c streams a b > >'), described()]).toEqual(['-tooMuchWork', before]);
    d.kv.close();
    expect(liveBlocks()).toBe(blocks);
  });

  test('the same holds inside a transaction, when the second stream is rejected for memory', () => {
    const d = withStreams(['a', 'b'], 1);
    d.do('rpush filler', [new Uint8Array(DRAIN_OVERDRAFT_BYTES)]);
    // Each new consumer with this name takes 128 KB, and only one fits in the overdraft.
    d.setBudget(d.kv.charge - DRAIN_OVERDRAFT_BYTES + 200_000);
    const read = command('xreadgroup group g', ['c'.repeat(60_000), 'streams', 'a', 'b', '>', '>']);
    expect(d.run(cmd.transaction([read, command('xlen a')]))).toBe('-outOfMemory');
    expect([pendingCount(d, 'a'), pendingCount(d, 'b')]).toEqual([0n, 0n]);
    expect(d.do('xreadgroup group g', ['c'.repeat(60_000), 'streams', 'a', '>'])).toHaveLength(2);
  });

  test('a full prefix rejects entries, and its consumers can still read, claim, acknowledge and trim', () => {
    const d = withStreams(['q:s'], 200, new TypesDriver(), 'v'.repeat(100));
    d.setRules({ 'q:': { bytesMax: 10_000, eviction: 'never' } });
    d.settle();
    expect(d.do('xadd q:s * f v')).toBe('-prefixFull');
    d.do('xreadgroup group g a streams q:s >');
    expect(d.do('xclaim q:s g b 0 1 justid')).toEqual(['$1-0']);
    expect([d.do('xack q:s g 1 2'), d.do('xdel q:s 200'), pendingCount(d, 'q:s')]).toEqual([2n, 1n, 198n]);
    expect([d.do('xgroup setid q:s g $ entriesread 200'), d.do('xtrim q:s maxlen 0')]).toEqual(['OK', 199n]);
    checkRuleUsage(d.kv);
  });

  test('an entry that no reply could hold is rejected', () => {
    const d = new TypesDriver();
    const half = new Uint8Array(32 * 1024 * 1024);
    expect(d.do('xadd s * a', [half, 'b', half])).toBe('-ERR Elements are too large to be stored');
  });
});

test('the bytes of streams match test/golden/kv-streams-v1.json', () => {
  const d = withStreams(['s'], 2, new TypesDriver({}, { initialClusterVersion: 7 }));
  d.apply(command('xadd s * a b c d'), command('xadd s * a 1000 c -1'));
  d.apply(command('xadd s * a b'), command(`xadd s ${U64_MAX}-300 e f`), command('xdel s 2'));
  d.apply(command('xreadgroup group g', ['c\0d', 'count', 2, 'streams', 's', '>']));
  const made = {
    'kv snapshot': chunksOf(d.kv).map((chunk) => chunk.toHex()),
    'kv state hash': d.kv.stateHash(),
  };
  const golden = JSON.parse(readFileSync('test/golden/kv-streams-v1.json', 'utf8')) as typeof made;
  expect(made).toEqual(golden);
  expect(loadedFrom(golden['kv snapshot'].map((text) => Uint8Array.fromHex(text))).stateHash()).toBe(
    golden['kv state hash'],
  );
});

test('CLAIM delivers released entries in order, then the longest idle ones, then new ones', () => {
  const d = withStreams(['s'], 6);
  const claim = (options: string): string =>
    String(String(d.do(`xreadgroup group g b ${options} streams s >`)).match(/\d(?=-0)/g));
  d.do('xreadgroup group g a count 5 streams s >');
  d.nowMs += 100;
  d.do('xclaim s g a 0 1');
  d.do('xnack s g fail ids 2 5 3');
  d.do('xdel s 2');
  expect(claim('claim 0')).toBe('5,3,4,1,6');
  const counts = (d.do('xpending s g - + 9') as Shown[][]).map((pending) => pending[3]);
  expect(counts).toEqual([3n, 1n, 2n, 2n, 2n, 1n]);
  d.do('xack s g 2 3');
  d.nowMs += 49;
  expect(claim('claim 50')).toBe('null');
  d.nowMs += 1;
  expect([claim('claim 50 count 3'), claim('claim 50')]).toEqual(['1,4,5', '6']);
});

test("a producer's messages are forgotten in their order of arrival, whatever their IDs", () => {
  const d = new TypesDriver();
  const idOf = (n: number): string => `9000000000000-${n}`;
  for (let n = 0; n < 4; n++) d.do(`xadd s ${idOf(n)} f v`);
  d.do('xcfgset s idmp-maxsize 3');
  const dump = (): Uint8Array => Buffer.from(String(d.do('dump s')).slice(1), 'latin1');
  const sequences = [3, 3, 0, 2, 2, 1, 0, 0, 3, 1];
  for (const [i, n] of sequences.entries()) {
    d.do(`xidmprecord s p m${9 - i} ${idOf(n)}`);
    if (i % 2 === 1) expect(d.do('restore s 0', [dump(), 'replace'])).toBe('OK');
    for (let kept = Math.max(0, i - 2); kept <= i; kept++)
      expect(d.do(`xadd s idmp p m${9 - kept} * f v`)).toBe(`$${idOf(sequences[kept] as number)}`);
  }
  expect(String(d.do('xinfo stream s'))).toContain('$pids-tracked,1,$iids-tracked,3,');
  expect(d.do('xadd s idmp p m3 * f v')).toBe(`$${idOf(4)}`);
});

// The names are from DUMP on Redis 8.8. The numbers are the lengths of the fields and values.
test.each([
  [[0, 0], '1a9f7ebbaea1d61d30b6b8daa3e38da7'],
  [[0, 1], 'd3927470daeddf988c394d289d8ec11f'],
  [[3, 5], '1923ef6c38fa844d40fa8c69d921fedd'],
  [[4, 5], '1b30bcf3cc603cb14db72eeea59c9739'],
  [[20, 100], 'f5f2525e2daeff75f186027f5ae93a1e'],
  [[21, 100], 'c5b68c2c0de1c9290faa1e10de4327f4'],
  [[100, 60], 'cc2ec22823289caa2b3cb614230fd63e'],
  [[32, 200], '79b1041eeaf797686f565d8ef441f9bb'],
  [[33, 200], '384e303060375b704016b2d3e7b49325'],
  [[1000, 16], 'c03c8d9e7ed28e6ef928382b4b12656b'],
  [[5, 2000000], '70809299abaeb80e7d8e112fe6b300c4'],
  [[600000, 700000], '3654618dc04a452cc4d0eda1e9a3bf36'],
  [[1, 2, 3, 4, 5, 600], '0f1ad8ef420abcceab943341ef4f0a3b'],
  [[1, 1, 1, 1], '10fc6569c462e5c73ea81d0fcb33e505'],
])('IDMPAUTO recognizes a message that Redis has named: %j', (lengths, name) => {
  const d = new TypesDriver();
  const fields = lengths.map((length) => ''.padEnd(length, '0123456789abcdefghijklmnopqrstuvwxyz_'));
  const id = d.do('xadd s idmp p', [Uint8Array.fromHex(name), '*', 'f', 'v']);
  expect(d.do('xadd s idmpauto p *', fields)).toBe(id);
  expect(d.do('xlen s')).toBe(1n);
});

test('IDMPAUTO recognizes a message from before cluster version 8', () => {
  const d = new TypesDriver();
  d.kv = createKv({ ...DEFAULTS, initialClusterVersion: FIRST_CLUSTER_VERSION });
  const add = (value: string): Shown => d.do(`xadd s idmpauto p * f ${value}`);
  const old = add('old');
  d.run(encoded((w) => encodeRaiseVersion(w, 8)));
  const added = add('new');
  expect([add('old'), add('new'), d.do('xlen s')]).toEqual([old, added, 2n]);
});

test('an idempotent message expires, and producers that have left take no memory', () => {
  const d = new TypesDriver();
  const add = (producer: number): Shown => d.do(`xadd s maxlen 0 idmp ${producer} m * f v`);
  const id = add(1000);
  const { charge } = d.kv;
  d.nowMs += 100_000;
  expect(add(1000)).toBe(id);
  d.nowMs += 1;
  expect(add(1000)).not.toBe(id);
  for (let producer = 1001; producer < 1050; producer++) {
    d.nowMs += 100_001;
    add(producer);
  }
  expect(d.kv.charge).toBeLessThan(charge + 20);
  expect(String(d.do('xinfo stream s'))).toContain('$pids-tracked,1,$iids-tracked,1,');
});

test('MAXLEN with ACKED skips any number of pending entries, and keeps the unread ones', () => {
  const d = withStreams(['s'], 300);
  d.do('xreadgroup group g c count 150 streams s >');
  d.do('xreadgroup group g c count 100 noack streams s >');
  expect(d.do('xtrim s maxlen 290 acked')).toBe(10n);
  expect(d.do('xtrim s maxlen 0 acked')).toBe(90n);
  expect([d.do('xrange s 151 250'), d.do('xlen s')]).toEqual([[], 200n]);
  d.kv.close();
});
