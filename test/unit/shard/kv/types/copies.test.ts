/** DUMP and RESTORE of collections, and the commands that copy collections in pieces. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { PieceWriter, type CollectionType } from '../../../../../src/foundation/base/index.js';
import { RdbReader, Crc64 } from '../../../../../src/shard/rdb/index.js';
import { describeCollection, describeKeys } from '../../../../support/clients/cluster-keys.js';
import { payloadsOf, SAMPLE_COMMANDS } from '../../../../support/clients/sample-collections.js';
import { chunksOf, KvDriver, loadedFrom, type Shown } from '../kv-driver.js';
import { command, isCorrupt, liveBlocks, range, TypesDriver } from './types-driver.js';

const BAD_FORMAT = '-ERR Bad data format';
const drivers: TypesDriver[] = [];

function newDriver(): TypesDriver {
  drivers.push(new TypesDriver());
  return drivers.at(-1) as TypesDriver;
}

/** Other test files leave trees in the process. */
let blocksBefore = 0;
beforeEach(() => void (blocksBefore = liveBlocks()));

afterEach(() => {
  for (const { kv } of drivers.splice(0)) kv.close();
  expect(liveBlocks()).toBe(blocksBefore);
});

const bytesOf = (shown: Shown | undefined): Buffer => Buffer.from((shown as string).slice(1), 'latin1');

/** Each element is a space-separated list of words. */
function pieceOf(type: CollectionType, ...elements: string[]): Uint8Array {
  const writer = new PieceWriter(type);
  for (const element of elements) writer.add(element.split(' ').map((word) => Buffer.from(word)));
  return writer.take(true).value;
}

function readRange(d: TypesDriver, key: string, index = 0, version = 0, keeps = 0) {
  const result = d.read(command(`read-range ${key} 0 1000000 ${index} ${version} ${keeps}`)) as
    | Shown[]
    | null;
  return result && { version: Number(result[0]), next: Number(result[3]), piece: bytesOf(result[4]) };
}

function contentOf(d: TypesDriver, key: string): string {
  const pieces: Uint8Array[] = [];
  for (
    let read = readRange(d, key);
    read !== null;
    read = read.next === 0 ? null : readRange(d, key, read.next)
  )
    pieces.push(read.piece);
  return pieces.length === 0 ? 'absent' : describeCollection(pieces);
}

function withFooter(body: Iterable<number>, version = 10): Buffer {
  const payload = Buffer.from([...body, version, 0, ...new Uint8Array(8)]);
  new Crc64().add(payload, 0, payload.length - 8).writeTo(payload, payload.length - 8);
  return payload;
}

test('a hash at the thresholds of Redis keeps its order in every kind of copy', () => {
  const d = newDriver();
  const [first = '', second = '', ...rest] = range(512, (i) => String(i).padEnd(64, '.'));
  d.do('hset h', [first, '', second, '', ...rest.flatMap((field) => [field, field])]);
  d.apply(command('hdel h', [first]), command('hset h', [first, first, second, second]));
  expect(d.script(`redis.call('HSET', 'h', 'more', 1) error('undone')`)).toContain('undone');
  d.do('copy h copied');
  d.do('restore restored 0', [bytesOf(d.do('dump h'))]);
  d.do('load-piece loaded', [readRange(d, 'h')?.piece ?? '', 0, 0]);
  const chunks = chunksOf(d.kv);
  d.kv.close();
  d.kv = loadedFrom(chunks);
  const expected = [second, ...rest, first].flatMap((field) => [`$${field}`, `$${field}`]);
  for (const key of ['h', 'copied', 'restored', 'loaded'])
    expect(d.do(`hgetall ${key}`), key).toEqual(expected);
});

describe('RESTORE', () => {
  test.each(['redis-6.2', 'redis-7.0', 'redis-8.8', 'valkey-9.1'])(
    'of a dump from %s matches running the same commands here, and so does an import',
    (server) => {
      const d = newDriver();
      for (const [name = '', ...words] of SAMPLE_COMMANDS)
        d.do(name.toLowerCase() + (name === 'XGROUP' ? '|create' : ''), words);
      // The consumers' times differ. Group counters were added in Redis 7.0, and older versions estimate them differently.
      const comparable = (text = ''): string => {
        const timeless = text.replace(/(consumer=\w+=\w+)=\d+(=-?\d+)?/g, '$1');
        return server === 'redis-8.8' ? timeless : timeless.replace(/((stream|group=\w+)=\d+-\d+)\S+/g, '$1');
      };
      expect(payloadsOf(server)).toHaveLength(Number(d.read(command('dbsize'))));
      for (const [key, payload] of payloadsOf(server)) {
        expect([key, d.do('restore copy 0', [payload, 'replace'])]).toEqual([key, 'OK']);
        expect(comparable(contentOf(d, 'copy'))).toBe(comparable(contentOf(d, key)));
        const entries = RdbReader.entriesOfPayload(
          payload,
          { database: 0, key: Buffer.from('k'), expiresAtMs: 0 },
          1e6,
        );
        expect(d.do('load-piece imported', [entries[0]?.value ?? '', 0, 0])).toBe(1n);
        expect(describeKeys(entries)['0 k']?.split(' ')).toHaveLength(contentOf(d, 'copy').split(' ').length);
        expect(contentOf(d, 'imported')).toBe(contentOf(d, 'copy'));
      }
    },
  );

  test('restores a DUMP of a large collection, with one event', () => {
    const d = newDriver();
    for (const type of ['list', 'hash', 'set', 'zset'] as const) d.fill(type, type, 5000);
    d.apply(...range(4500, (i) => command(`xadd stream ${i + 1}-0 f${i % 3 === 0 ? i : ''} ${i}`)));
    for (const group of ['a', 'b']) {
      d.do(`xgroup|create create stream ${group} 0`);
      for (const consumer of ['z', 'y'])
        d.do(`xreadgroup group ${group} ${consumer} count 1500 streams stream >`);
    }
    for (const key of ['list', 'hash', 'set', 'zset', 'stream']) {
      const { version } = d.kv.feed;
      expect(d.do('restore copy 5000', [bytesOf(d.read(command(`dump ${key}`))), 'replace'])).toBe('OK');
      expect([d.eventsAfter(version), d.do('pttl copy')]).toEqual([['restore copy'], 5000n]);
      expect(contentOf(d, 'copy')).toBe(contentOf(d, key));
    }
    expect(contentOf(d, 'stream').split(' ')).toHaveLength(1 + 4500 + 1 + 2 * (1 + 2 + 3000));
    expect(isCorrupt(d.kv)).toBe(false);
  });

  test.each([
    ['a repeated member', [2, 2, 1, 97, 1, 97], BAD_FORMAT],
    ['a number that is repeated as text', [4, 2, 0xc0, 7, 0, 1, 0x37, 0], BAD_FORMAT],
    ['a score that is not a number', [5, 1, 1, 97, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f], BAD_FORMAT],
    ['the same in the old encoding', [3, 1, 1, 97, 253], BAD_FORMAT],
    ['no elements', [1, 0], BAD_FORMAT],
    [
      'a count that the bytes do not have',
      [1, 0x81, 255, 255, 255, 255, 255, 255, 255, 255, 1, 97],
      BAD_FORMAT,
    ],
    ['a stream whose length is wrong', [15, 0, 1, 0, 0, 0], BAD_FORMAT],
    ['a field that is repeated with an expiry', [22, 2, 5, 1, 97, 1, 98, 0, 1, 97, 1, 98], BAD_FORMAT],
  ])('rejects %s, and leaves the key as it was', (_, body, error) => {
    const d = newDriver();
    d.do('rpush k old');
    expect([d.do('restore k 0', [withFooter(body), 'replace']), contentOf(d, 'k')]).toEqual([
      error,
      'list old',
    ]);
  });

  test('of a payload with any byte changed fails, or gives a collection that can be copied again', () => {
    const d = newDriver();
    const outcomes = new Set<Shown>();
    for (const [key, payload] of [...payloadsOf('redis-6.2'), ...payloadsOf('redis-8.8')]) {
      if (/^(list:long|list:nodes|set:large)$/.test(key)) continue;
      const body = payload.subarray(0, -10);
      for (let at = 0; at < body.length; at++) {
        const changed = withFooter(body.map((byte, i) => (i === at ? byte ^ (1 << (at % 8)) : byte)));
        const result = d.do('restore k 0', [changed, 'replace']);
        outcomes.add(result);
        if (result !== 'OK' || changed[0] === 0) continue;
        expect(d.do('restore again 0', [bytesOf(d.read(command('dump k'))), 'replace'])).toBe('OK');
        // The oldest format has no time at which a consumer was last active.
        const [again, first] = ['again', 'k'].map((each) =>
          contentOf(d, each).replace(/(consumer=[^=]*=[^=]*=\d+)=-?\d+/g, '$1'),
        );
        expect(again === first).toBe(true);
      }
    }
    expect([...outcomes]).toEqual(expect.arrayContaining(['OK', BAD_FORMAT]));
  });

  test('stops at its budget when a few bytes stand for very many elements', () => {
    const d = newDriver();
    const repeats = 200;
    const length = 1 + 264 * repeats;
    const string = [
      0xc3,
      0x42,
      0x5a,
      0x80,
      0,
      0,
      length >> 8,
      length & 255,
      0,
      97,
      ...range(repeats, () => [0xe0, 255, 0]).flat(),
    ];
    const payload = withFooter([1, 0x40, 200, ...range(200, () => string).flat()]);
    expect(d.do('restore k 0', [payload])).toBe('OK');
    const small = new KvDriver({ valueBytesMax: 2 ** 20, limits: { requestMemoryBytesMax: 2 ** 20 } });
    expect(small.apply(command('restore k 0', [payload]), command('exists k'))).toEqual([
      '-tooMuchMemory',
      0n,
    ]);
  });
});

describe('a collection that is written in pieces', () => {
  const many = range(200, (i) => `m${i}`);

  test('is visible only once it is complete, and a repeated or invalid piece adds nothing', () => {
    const d = newDriver();
    d.do('set k old');
    const first = d.do('stage-piece s', [pieceOf('set', ...many), 0]) as bigint;
    expect(d.do('stage-piece s', [pieceOf('set', 'new', 'm7'), first])).toContain('invalid or repeated');
    const second = d.do('stage-piece s', [pieceOf('set', 'a'), first]) as bigint;
    expect(d.do('stage-piece s', [pieceOf('set', 'b'), first])).toBe(-1n);
    expect([d.do('get k'), d.do('scard s')]).toEqual(['$old', 201n]);
    d.setBudget(d.kv.charge + 100);
    const last = command('load-piece k', [pieceOf('set', 'c'), 9000, 1, 's', second]);
    expect([d.run(last), d.run(last)]).toEqual([1n, -1n]);
    expect([d.do('scard k'), d.do('pttl k'), d.do('exists s'), isCorrupt(d.kv)]).toEqual([
      202n,
      9000n,
      0n,
      false,
    ]);
  });

  test('expires if it is abandoned', () => {
    const d = newDriver();
    d.do('stage-piece s', [pieceOf('list', ...many), 0]);
    d.nowMs += 600_000;
    expect([d.reap(), d.kv.charge]).toEqual([1n, 0]);
  });

  test.each([
    'entry 0-0 f v',
    'entry 2-0 f v, entry 2-0 f v',
    'entry 2-0 f',
    'entry 2-0 f v, stream 1-0 1 0-0',
    'entry 2-0 f v, stream 2-0 0 0-0',
    'group g 0-0 0, group g 0-0 0',
    'group g 0-0 -2',
    'consumer g c 0',
    'group g 0-0 0, consumer g c 0, consumer g c 0',
    'group g 0-0 0, pending g c 1-0 0 1',
    'group g 0-0 0, consumer g c 0, consumer g d 0, pending g c 1-0 0 1, pending g d 1-0 0 1',
  ])('is not a valid stream with: %s', (elements) => {
    const d = newDriver();
    expect(d.do('load-piece k', [pieceOf('stream', ...elements.split(', ')), 0, 0])).toContain(
      'invalid or repeated',
    );
    expect(d.do('exists k')).toBe(0n);
  });
});

test('a reader keeps its version of a collection while clients change it, but not forever, and not under another key', () => {
  const d = newDriver();
  d.fill('list', 'k', 5000);
  const { version, next } = readRange(d, 'k', 0, 0, 1) ?? expect.unreachable();
  d.do('del k');
  expect(readRange(d, 'other', next, version)).toBeNull();
  expect(describeCollection([readRange(d, 'k', next, version)?.piece as Buffer])).toMatch(
    /^list m4096 .* m4999$/,
  );
  expect(liveBlocks()).toBe(blocksBefore);

  d.fill('list', 'k', 5000);
  readRange(d, 'k', 0, 0, 1);
  d.do('del k');
  expect(liveBlocks()).toBeGreaterThan(blocksBefore);
  d.nowMs += 30_001;
  d.do('set a b');
  expect(liveBlocks()).toBe(blocksBefore);
});
