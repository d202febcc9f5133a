/** How collections interact with expiry, versions, undo, checkpoints, memory limits and the cold tier. */
import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';

import { encodeUtf8 } from '../../../../../src/foundation/base/index.js';
import { growthOf } from '../../../../support/growth.js';
import { SLICE_STEPS } from '../../../../../src/shard/compute/index.js';
import { blockCounts } from '../../../../../src/shard/store/table/blocks.js';
import { emptyRecordView } from '../../../../../src/shard/store/table/pages.js';
import { TreeReader, type Tree } from '../../../../../src/shard/store/table/tree.js';
import { checkRuleUsage } from '../../../../sim/checks/rule-usage.js';
import { evalCommand } from '../../../../support/script-engine.js';
import {
  applyTo,
  chunksOf,
  cmd,
  encodeEntry,
  loadedFrom,
  restOf,
  stampOf,
  type Shown,
} from '../kv-driver.js';
import { command, isCorrupt, liveBlocks, range, stateOf, TypesDriver } from './types-driver.js';

const TYPES = ['list', 'hash', 'set', 'zset'] as const;
const FORMS = [
  ['packed', 3],
  ['large', 600],
] as const;

describe.each(FORMS)('a %s collection', (_form, count) => {
  test('loses its key, expiry and charge with its last element', () => {
    const blocks = liveBlocks();
    const d = new TypesDriver();
    const members = range(count, (i) => `m${i}`);
    for (const type of TYPES) {
      d.fill(type, type, count);
      expect([d.do(`type ${type}`), d.do(`pexpire ${type} 5000`)]).toEqual([`+${type}`, 1n]);
    }
    d.do(`lpop list ${count}`);
    d.do('hdel hash', members);
    d.do(`spop set ${count}`);
    d.do('zremrangebyrank zset 0 -1');
    expect([d.do('dbsize'), d.kv.charge, liveBlocks()]).toEqual([0n, 0, blocks]);
    d.do('rpush list a');
    expect(d.do('pttl list')).toBe(-1n);
  });

  test('expires, and is then replaced by any type', () => {
    const blocks = liveBlocks();
    const d = new TypesDriver();
    for (const key of ['a', 'b']) d.fill('list', key, count);
    d.apply(command('pexpire a 10'), command('pexpire b 10'), command('rpush a kept'));
    d.nowMs += 10;
    expect([d.do('llen a'), d.do('sadd a x'), d.do('pttl a'), d.reap()]).toEqual([0n, 1n, -1n, 1n]);
    expect(liveBlocks()).toBe(blocks);
  });

  test('is the wrong type for GET, nil for MGET, replaced by SET, and can be watched', () => {
    const d = new TypesDriver();
    d.fill('list', 'k', count);
    for (const text of [
      'get k',
      'append k x',
      'incr k',
      'strlen k',
      'setbit k 1 1',
      'set k v get',
      'hget k f',
    ])
      expect(d.do(text), text).toBe('-wrongType');
    expect(d.do('mget k')).toEqual([null]);
    const watched = [['k', stampOf(d.do('watch-stamp k'))]] as const;
    expect(d.run(cmd.transaction([command('rpush k x')], watched))).toEqual([BigInt(count + 1)]);
    expect(d.run(cmd.transaction([command('rpush k x')], watched))).toBeNull();
    expect([d.do('set k v'), d.do('get k'), d.do('llen k')]).toEqual(['OK', '$v', '-wrongType']);
  });

  test('gets no version and no event from a command that changes nothing', () => {
    const d = new TypesDriver();
    for (const type of TYPES) d.fill(type, type, count);
    const version = d.kv.lastVersion;
    for (const text of ['sadd set m1', 'srem set x', 'zadd zset 1 m1', 'hsetnx hash m1 x', 'lrem list 0 x'])
      d.do(text);
    expect(d.run(cmd.transaction([command('sadd set new other')], [['zset', version]]))).toEqual([2n]);
    expect(d.eventsAfter(version)).toEqual(['sadd set']);
  });

  test('is independent of its copy', () => {
    const d = new TypesDriver();
    d.fill('zset', 'a', count);
    d.apply(command('copy a b'), command('zrem a m0'), command('zadd b -1 m2'), command('move b 3'));
    expect(d.do('zrange a 0 1')).toEqual(['$m1', '$m2']);
    expect(d.run(cmd.inDatabase(3, command('zrange b 0 1')))).toEqual(['$m2', '$m0']);
  });
});

test('a hash gives up its order beyond 512 fields, or with a long value beyond 4 KiB, and never regains it', () => {
  const d = new TypesDriver();
  const encodingOf = (key: string): Shown => d.do(`object|encoding encoding ${key}`);
  d.fill('hash', 'many', 512);
  d.do('hset long f', ['v'.repeat(4000)]);
  d.do('hset many m5 changed');
  expect([encodingOf('many'), encodingOf('long')]).toEqual(['$listpack', '$listpack']);
  d.apply(command('hset many more v'), command('hset long g', ['v'.repeat(100)]), command('hdel long f'));
  expect([encodingOf('many'), encodingOf('long')]).toEqual(['$hashtable', '$hashtable']);
});

test('a hash keeps its order when its sequence numbers run out', () => {
  const d = new TypesDriver();
  const fields = range(200, (i) => `m${i}`.padEnd(40, '.'));
  d.do(
    'hset h',
    fields.flatMap((field) => [field, field.slice(1)]),
  );
  for (let round = 0; round < 50; round++) {
    const moved = fields.splice(round, 90).reverse();
    fields.push(...moved);
    d.apply(
      command('hdel h', moved),
      command(
        'hset h',
        moved.flatMap((field) => [field, field.slice(1)]),
      ),
    );
    expect(d.do('hgetall h')).toEqual(fields.flatMap((field) => [`$${field}`, `$${field.slice(1)}`]));
  }
  d.kv.close();
});

test.each([
  ['one field too many', 'new', 'v'],
  ['a long value', 'm7', 'v'.repeat(65)],
])('a hash that gives up its order for %s keeps its fields', (_why, field, value) => {
  const d = new TypesDriver();
  d.fill('hash', 'h', 512);
  d.do('hset h', [field, value]);
  const expected = new Map(range(512, (i) => [`m${i}`, `$${i}`])).set(field, `$${value}`);
  expect([d.do('hlen h'), d.do('hmget h', [...expected.keys()]), d.do('object|encoding encoding h')]).toEqual(
    [BigInt(expected.size), [...expected.values()], '$hashtable'],
  );
  d.kv.close();
});

test('a scan returns every persistent field, although the hash becomes a tree and the replica changes', () => {
  const d = new TypesDriver();
  d.fill('hash', 'h', 100);
  const scan = (cursor: string): [string, string[]] =>
    d.read(command(`hscan h ${cursor} count 7`)) as [string, string[]];
  expect(scan('0')).toMatchObject(['$0', { length: 200 }]);
  d.fill('hash', 'h', 600);
  const seen = new Set<string>();
  let calls = 0;
  for (let cursor = '0'; calls++ === 0 || cursor !== '0';) {
    const [next, page] = scan(cursor);
    cursor = next.slice(1);
    for (const word of page) seen.add(word);
    d.apply(command(`hset h added${calls} v`), command(`hdel h m${599 - calls}`));
    if (calls % 10 === 0) d.kv = loadedFrom(chunksOf(d.kv));
  }
  expect(calls).toBeGreaterThan(50);
  expect(range(490, (i) => `$m${i}`).filter((field) => !seen.has(field))).toEqual([]);
});

test('the rehash finds two list elements that were exchanged in memory', () => {
  const d = new TypesDriver();
  d.fill('list', 'k', 1000);
  const { found } = stateOf(d.kv);
  d.do('llen k');
  const reader = new TreeReader().reset(found.forest?.trees[0] as Tree);
  const [a, b] = [emptyRecordView(), emptyRecordView()];
  reader.read(200, a);
  reader.read(800, b);
  const exchange = (): void => {
    const saved = a.bytes.slice(a.start, a.end);
    a.bytes.set(b.bytes.subarray(b.start, b.end), a.start);
    b.bytes.set(saved, b.start);
  };
  exchange();
  expect(isCorrupt(d.kv)).toBe(true);
  expect(() => loadedFrom(chunksOf(d.kv))).toThrow('its items are not those that were written');
  reader.read(200, a);
  reader.read(800, b);
  exchange();
  expect(isCorrupt(d.kv)).toBe(false);
});

test('a checkpoint has the state of its index despite pushes, trims and deletes, and then pins nothing', () => {
  const blocks = liveBlocks();
  const d = new TypesDriver();
  for (const key of ['pushed', 'trimmed', 'deleted', 'flushed']) d.fill('list', key, 20_000);
  const hash = d.kv.stateHash();
  const source = d.kv.snapshot();
  const chunks = range(3, () => source.next(1000)?.slice() as Uint8Array);
  for (let i = 0; i < 100; i++) d.apply(command('lpush pushed x'), command('rpop pushed'));
  // Only the pages at both ends were replaced.
  expect(d.kv.pinnedBytes).toBeLessThan(20_000);
  d.apply(command('ltrim trimmed 5 10'), command('del deleted'));
  expect(d.kv.pinnedBytes).toBeGreaterThan(300_000);
  d.do('flushall');
  liveBlocks();
  const loaded = loadedFrom([...chunks, ...restOf(source, 1000)]);
  expect([loaded.stateHash(), d.kv.pinnedBytes]).toEqual([hash, 0]);
  loaded.close();
  expect(liveBlocks()).toBe(blocks);
});

test('a checkpoint that ends inside a collection is rejected, and leaks no page', () => {
  const d = new TypesDriver();
  d.fill('zset', 'k', 2000);
  const blocks = liveBlocks();
  expect(() => loadedFrom(chunksOf(d.kv).slice(0, -1))).toThrow('its last collection is incomplete');
  expect(liveBlocks()).toBe(blocks);
});

test.each([false, true])(
  'a script that fails leaves trees as they were (during a checkpoint: %s)',
  (isFrozen) => {
    const blocks = liveBlocks();
    const d = new TypesDriver({}, { limits: { freeSteps: Infinity } });
    d.fill('zset', 'z', 3000);
    d.fill('list', 'l', 3000);
    d.fill('hash', 'h', 5);
    const before = [d.kv.stateHash(), d.kv.charge, d.kv.lastVersion];
    const source = isFrozen ? d.kv.snapshot() : null;
    const script = `
    for i = 1, 500 do redis.call('ZADD', 'z', -i, i) redis.call('LPOP', 'l') redis.call('HSET', 'h', i, i) end
    redis.call('RENAME', 'z', 'l') redis.call('ZREMRANGEBYRANK', 'l', 10, 2000) redis.call('DEL', 'l', 'h')
    redis.call('SADD', 'h', 'other type') error('failed on purpose')`;
    expect(d.script(script)).toContain('failed on purpose');
    expect([d.kv.stateHash(), d.kv.charge, d.kv.lastVersion]).toEqual(before);
    expect([d.eventsAfter(before[2] as number), isCorrupt(d.kv)]).toEqual([[], false]);
    expect([d.do('zcard z'), d.do('lindex l 0'), d.do('hlen h')]).toEqual([3000n, '$m0', 5n]);
    if (source !== null) {
      const loaded = loadedFrom(restOf(source, 4096));
      expect(loaded.stateHash()).toBe(before[0]);
      loaded.close();
    }
    d.kv.close();
    expect(liveBlocks()).toBe(blocks);
  },
);

test('scripts that change a few elements copy no pages, alone or in a transaction', () => {
  const d = new TypesDriver();
  for (const type of TYPES) d.fill(type, type, 1000);
  d.do('xadd stream * f v');
  const script = evalCommand(
    `redis.call('RPUSH', 'list', redis.call('LPOP', 'list')) redis.call('ZPOPMIN', 'zset')
    redis.call('PEXPIRE', 'hash', 5000) redis.call('HINCRBY', 'hash', 'm500', 1) redis.call('SPOP', 'set')
    redis.call('XADD', 'stream', '*', 'f', 'v') return 7`,
    ['list'],
  );
  const { allocated } = blockCounts;
  expect(d.apply(script, cmd.transaction([script, script])).flat()).toEqual(range(3, () => '=:7\r\n'));
  expect(blockCounts.allocated).toBe(allocated);
  d.kv.close();
});

test('a script that moves long elements through many lists keeps no copies of them for the undo', () => {
  const d = new TypesDriver({}, { sliceSteps: 1000 });
  for (let i = 0; i <= 40; i++) d.fill('list', `l${i}`, 130);
  // A long element has its own block.
  const script = `
    for i = 1, 40 do
      for _ = 1, 20 do redis.call('LMOVE', 'l' .. i - 1, 'l' .. i, 'RIGHT', 'RIGHT') end
    end`;
  d.do(
    'rpush l0',
    range(20, () => 'v'.repeat(5000)),
  );
  const blocks = liveBlocks();
  let addedBlocks = 0;
  d.kv.apply(d.log.length + 1, 1, encodeEntry(d.nowMs, [evalCommand(script, ['l0'])]), null);
  for (; d.kv.isApplying; d.kv.continueApply()) addedBlocks = Math.max(addedBlocks, liveBlocks() - blocks);
  expect(d.read(command('llen l40'))).toBe(150n);
  expect(addedBlocks).toBeGreaterThan(0);
  expect(addedBlocks).toBeLessThan(2 * 40);
  d.kv.close();
});

test('a score with few digits is parsed to the same double as any other', () => {
  const d = new TypesDriver();
  const texts = '0.1 -0.3 1. 007 1234567890.123456 9007199254740991 9007199254740993 0.000000000000000001';
  for (const text of texts.split(' ')) {
    d.do(`zadd z ${text} short ${text}e0 long`);
    expect([d.do('zscore z short'), d.do(`zcount z ${text} ${text}`)]).toEqual([d.do('zscore z long'), 2n]);
  }
  for (const text of ['-', '.', '-.', '1.2.3', '1-', ''])
    expect(d.do('zadd z', [text, 'm'])).toBe('-ERR value is not a valid float');
});

test('a script saves each collection once, however often it changes it', () => {
  const d = new TypesDriver({}, { limits: { requestMemoryBytesMax: 4 * 1024 * 1024 } });
  d.fill('list', 'large', 1000);
  d.do('hset packed f', ['v'.repeat(3000)]);
  const script = `for i = 1, 2000 do redis.call('RPUSH', 'large', i) redis.call('HINCRBY', 'packed', 'n', 1) end return 7`;
  expect(d.script(script)).toContain(':7');
});

test('removing most of a collection is done in slices, or takes constant time', () => {
  const d = new TypesDriver();
  d.fill('zset', 'z', 60_000);
  d.fill('list', 'l', 60_000);
  const kv = loadedFrom(chunksOf(d.kv, 1 << 20), {
    sliceSteps: SLICE_STEPS / 10,
    limits: { requestStepsMax: 100_000, stepsPerElement: 0 },
  });
  let index = 100;
  const slicesOf = (text: string): number => {
    let slices = 1;
    for (kv.apply(++index, 1, encodeEntry(d.nowMs, [command(text)]), null); kv.isApplying; slices++) {
      expect(() => kv.stateHash()).toThrow('partly applied');
      kv.continueApply();
    }
    return slices;
  };
  expect(slicesOf('zremrangebyscore z 0 (5000')).toBeGreaterThan(10);
  expect(slicesOf('zremrangebyscore z 6000 50000')).toBeGreaterThan(10);
  expect(
    applyTo(
      kv,
      encodeEntry(d.nowMs, [command('zcard z'), command('zmscore z m5999 m6000 m50000 m50001')]),
      ++index,
    ),
  ).toEqual([10_999n, [',5999', null, null, ',50001']]);
  expect([slicesOf('ltrim l 30000 30001'), slicesOf('del z l'), kv.charge]).toEqual([1, 1, 0]);
  d.kv.close();
});

test('a pop whose reply is too large removes nothing', () => {
  const d = new TypesDriver();
  const large = new Uint8Array(1024 * 1024);
  for (let i = 0; i < 65; i++) d.do('rpush k', [large]);
  expect([d.do('lpop k 65'), d.do('llen k')]).toEqual(['-tooLarge', 65n]);
  d.kv.close();
});

test('a pop has the same limit as other writes', () => {
  const d = new TypesDriver({}, { valueBytesMax: 32 * 1024 * 1024 });
  d.do('rpush k', [new Uint8Array(16 * 1024 * 1024), 'small']);
  expect(d.script(`return #redis.call('LPOP', 'k', 2)`)).toContain(':2');
  d.kv.close();
});

test('the fields and the values of a reply both count as its elements', () => {
  const d = new TypesDriver();
  d.do('hset h f v');
  expect(String(d.do('hrandfield h -1000001 withvalues')).slice(0, 20)).toBe('-tooLarge');
});

test.each([
  ['a reply that turns out too large', `'SRANDMEMBER', 'big', -100`, 2],
  [
    'a pattern that is slow to match',
    `'SSCAN', 'small', 0, 'COUNT', 999, 'MATCH', '*[' .. ('z'):rep(999) .. ']'`,
    30,
  ],
])('a script pays for %s', (_name, call, count) => {
  const d = new TypesDriver({}, { limits: { requestStepsMax: 10_000_000, stepsPerElement: 0 } });
  d.do('sadd big', [new Uint8Array(1024 * 1024)]);
  d.fill('set', 'small', 999);
  // Only a read-only script continues after a reply that is too large.
  const source = `for i = 1, ${count} do redis.pcall(${call}) end`;
  expect(d.run(evalCommand(source, ['big'], [], { isRead: true }))).toBe('-tooMuchWork');
  d.kv.close();
});

test('small writes that turn packed collections into trees stay near the budget', () => {
  const d = new TypesDriver();
  const keys = range(300, (i) => `z${i}`);
  for (const key of keys) d.fill('zset', key, 128);
  const bytesMax = d.kv.charge + 300 * 200;
  d.setBudget(bytesMax);
  const results = keys.map((key) => d.do(`zadd ${key} 0 new`));
  expect([results[0], results.at(-1), d.do('zcard z299')]).toEqual([1n, '-outOfMemory', 128n]);
  expect(d.kv.charge).toBeLessThan(1.1 * bytesMax + 1024 * 1024);
  d.kv.close();
});

test('a full shard rejects pushes, and workers can still drain its queue', () => {
  const d = new TypesDriver();
  const job = 'j'.repeat(100_000);
  for (let i = 0; i < 30; i++) d.do('rpush wait', [job]);
  d.setBudget(1_000_000);
  const needsMemory = (request: Uint8Array): boolean => growthOf(request).items > 0;
  expect(
    ['lpush wait x', 'lpop wait', 'rpoplpush wait active'].map((text) => needsMemory(command(text))),
  ).toEqual([true, false, false]);
  expect(d.script(`redis.call('LPUSH', 'wait', 'job')`)).toContain('OOM');
  expect(d.do('rpoplpush wait active')).toBe(`$${job}`);
  expect(
    d.script(`redis.call('RPOPLPUSH', 'wait', 'active') return redis.call('SET', 'lock', 'token')`),
  ).toContain('+OK');
  d.do(
    'rpush wait',
    range(40, () => job),
  );
  expect([d.do('rpoplpush wait active'), d.do('rpop wait')]).toEqual(['-outOfMemory', `$${job}`]);
});

test('a full prefix rejects pushes without changing the list, and lets elements move', () => {
  const d = new TypesDriver({ 'q:': { bytesMax: 20_000, eviction: 'never' } });
  let length = 0n;
  for (
    let result: Shown = 0n;
    result !== '-prefixFull';
    result = d.do(
      'rpush q:wait',
      range(10, () => 'j'.repeat(50)),
    )
  )
    length = result as bigint;
  expect([length > 200n, d.do('llen q:wait')]).toEqual([true, length]);
  for (let i = 0n; i < length; i++) d.do('rpoplpush q:wait q:active');
  expect([d.do('exists q:wait'), d.do('llen q:active')]).toEqual([0n, length]);
  checkRuleUsage(d.kv);
});

test('collections are evicted whole, by their charge', () => {
  const d = new TypesDriver({ 'c:': { bytesMax: 100_000, eviction: 'lru' } });
  for (let i = 0; i < 20; i++) {
    d.fill('set', `c:${i}`, 1000);
    d.settle();
  }
  expect(d.usedBytes('c:')).toBeLessThanOrEqual(100_000);
  expect(new Set(range(20, (i) => d.do(`scard c:${i}`)))).toEqual(new Set([0n, 1000n]));
});

test('extreme scores have the order, the text and the errors of Redis', () => {
  const d = new TypesDriver();
  d.do('zadd z -0 b 0 a inf top -inf bottom 9007199254740992 big 1e-5 small -1.5 negative');
  expect((d.do('zrange z 0 -1 withscores') as string[]).join(' ')).toBe(
    '$bottom ,-inf $negative ,-1.5 $a ,0 $b ,0 $small ,0.00001 $big ,9007199254740992 $top ,inf',
  );
  expect(d.do('zincrby z -inf top')).toBe('-ERR resulting score is not a number (NaN)');
  expect(['(-inf (inf', '-0 0', '(0 inf', '-inf (-0'].map((bounds) => d.do(`zcount z ${bounds}`))).toEqual([
    5n,
    2n,
    3n,
    2n,
  ]);
});

test('a packed hash can be on disk, and is in memory once it outgrows its form', () => {
  const d = new TypesDriver({ 'k:': { bytesMax: 30_000, diskBytesMax: 1_000_000 } });
  for (let i = 0; i < 30; i++) {
    d.do(`hset k:${i} f`, ['v'.repeat(3000)]);
    d.settle();
  }
  const key = range(30, (i) => `k:${i}`).find((each) => d.kv.isCold(encodeUtf8(each))) as string;
  expect([d.do(`hstrlen ${key} f`), d.do(`hset ${key} g 1`), d.kv.isCold(encodeUtf8(key))]).toEqual([
    3000n,
    1n,
    true,
  ]);
  expect(d.do('scan 0 count 100 type hash')).toMatchObject(['$0', { length: 30 }]);
  const other = loadedFrom(chunksOf(d.kv));
  d.do(`hset ${key} h`, ['v'.repeat(3000)]);
  applyTo(other, d.log.at(-1) as Uint8Array, d.log.length);
  expect(other.stateHash()).toBe(d.kv.stateHash());
  d.settle();
  expect([d.kv.isCold(encodeUtf8(key)), other.isCold(encodeUtf8(key)), d.do(`hlen ${key}`)]).toEqual([
    false,
    false,
    3n,
  ]);
  checkRuleUsage(d.kv);
});

test('trees are rejected when memory is full, although the shard has a cold tier', () => {
  const d = new TypesDriver({ '': { diskBytesMax: 10_000_000 } });
  d.setBudget(50_000);
  const results = range(30, (i) => d.do(`rpush k${i}`, ['v'.repeat(5000)]));
  expect(results.at(-1)).toBe('-outOfMemory');
  expect(d.kv.charge).toBeLessThan(55_000);
});

test('to a script, a command that is newer than the cluster version is the same error on every build', () => {
  const entry = encodeEntry(1000, [evalCommand(`return redis.pcall('LPUSH', KEYS[1], 'x').err`, ['k'])]);
  const results = [6, 7].map((max) => {
    const d = new TypesDriver({}, { initialClusterVersion: 6, versions: { min: 6, max } });
    return [d.applyEntry(entry), d.kv.stateHash()];
  });
  expect(results[0]).toEqual(results[1]);
  expect(String(results[0]?.[0])).toContain("'lpush' is a Redis command that Quorate does not support");
});

test('the bytes of collections match test/golden/kv-types-v1.json', () => {
  const d = new TypesDriver({}, { initialClusterVersion: 7 });
  d.apply(
    command('rpush list a b'),
    command('hset hash f v'),
    command('sadd set x 2 1'),
    command('hset integers -5 1024 007 9223372036854775807 0', ['\n']),
    command('zadd zset -1.5 a 2 b'),
  );
  d.apply(
    command('zadd large 1 short 2', ['m'.repeat(4100)]),
    command('zrem large', ['m'.repeat(4100)]),
    command('zadd large 3', ['m'.repeat(255)]),
  );
  d.apply(command('spop set'), command('zpopmin zset 1'));
  const made = {
    'kv entries': d.log
      .slice(1)
      .filter(({ length }) => length < 1000)
      .map((entry) => entry.toHex()),
    'kv snapshot': chunksOf(d.kv).map((chunk) => chunk.toHex()),
    'kv state hash': d.kv.stateHash(),
  };
  const golden = JSON.parse(readFileSync('test/golden/kv-types-v1.json', 'utf8')) as typeof made;
  expect(made).toEqual(golden);
  expect(loadedFrom(golden['kv snapshot'].map((text) => Uint8Array.fromHex(text))).stateHash()).toBe(
    golden['kv state hash'],
  );
});
