/** RDB files that real servers wrote (test/data/rdb), exports, and how `quorate import` reports corrupt files. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { Readable } from 'node:stream';
import { gzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';

import { entriesOf } from '../../../../src/operations/copies/file-entries.js';
import { ALL_KEYS } from '../../../../src/operations/copies/key-prefixes.js';
import { ExportWriter } from '../../../../src/operations/copies/json-lines.js';
import { StateFile } from '../../../../src/operations/copies/state-file.js';
import { checkEntries } from '../../../../src/operations/copies/file-import.js';
import type { SourceEntry } from '../../../../src/operations/copies/copy-counts.js';
import { NO_PLACEMENTS, slotOfKey } from '../../../../src/foundation/base/index.js';
import { RdbReader } from '../../../../src/shard/rdb/index.js';
import { FakeCluster } from '../../../support/clients/cluster-replies.js';
import { describeKeys, stateOf } from '../../../support/clients/cluster-keys.js';
import { runCommand } from '../../../support/clients/command-line.js';

const STRINGS = {
  '0 text': 'hello',
  '0 \xff\x00': '\x80\r\n',
  '0 empty': '',
  '0 int8': '-7',
  '0 int16': '-3000',
  '0 int32': '2000000000',
  '0 int64': '9007199254740993',
  '0 compressed': 'abc'.repeat(100),
  '0 expiring': 'later until 4102444800000',
  '3 text': 'in database 3',
};
const LONG = 'abc'.repeat(100);
const COLLECTIONS = {
  '0 list': `list a 1 ${LONG}`,
  '0 set:integers': 'set 1 2 3',
  '0 set:small': 'set a b',
  '0 set:large': `set a ${LONG}`,
  '0 zset:small': 'zset a=1.5',
  '0 zset:large': `zset ${LONG}=1.5 b=inf`,
  '0 hash:small': 'hash a=1',
  '0 hash:large': `hash a=${LONG} until 4102444800000`,
  '0 stream': expect.stringMatching(
    /^stream entry=1700000000000-1=a=1 .* pending=group=consumer=1700000000000-1=\d+=1 /,
  ) as string,
};
/** Redis 7.0 has no field expiries, so it stored these keys as ordinary hashes. */
const KEYS_OF_7_0 = {
  ...STRINGS,
  ...COLLECTIONS,
  '0 hash:expiring:small': 'hash a=1',
  '0 hash:expiring:large': `hash a=${LONG} b=2`,
};
const NEWER_KEYS = {
  ...KEYS_OF_7_0,
  '0 hash:expiring:small': 'hash a=1=4102444800000',
  '0 hash:expiring:large': `hash a=${LONG}=4102444800000 b=2`,
};
const COMMON = { string: 10, list: 1, set: 3, zset: 2, hash: 4, stream: 1 };
const SAMPLES = [
  ['redis-7.0', COMMON],
  ['redis-7.4', COMMON],
  ['redis-8.8', { ...COMMON, array: 1, vectorset: 1 }],
  ['valkey-9.1', COMMON],
] as const;

const GOLDEN = JSON.parse(readFileSync('test/golden/migration-v1.json', 'utf8')) as {
  export: string;
  position: string;
};

const sample = (name: string): Buffer => readFileSync(`test/data/rdb/${name}.rdb`);

const rdbOf = (records: string): Buffer => Buffer.from(`REDIS0004${records}\xff`, 'latin1');

async function read(...chunks: Uint8Array[]): Promise<SourceEntry[]> {
  const entries: SourceEntry[] = [];
  for await (const some of entriesOf('it', Readable.from(chunks), () => undefined)) entries.push(...some);
  return entries;
}

const problemOf = (bytes: Uint8Array): Promise<string> =>
  read(bytes).then(
    () => 'accepted',
    (error: { code?: string; message: string }) => `${error.code}: ${error.message}`,
  );

function typesOf(entries: readonly SourceEntry[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { type = '' } of entries) counts[type] = (counts[type] ?? 0) + 1;
  return counts;
}

/** The positions at which a truncation or a flipped bit goes undetected. */
async function unnoticed(whole: Buffer): Promise<string[]> {
  const found: string[] = [];
  for (let at = 0; at < whole.length; at++) {
    const flipped = Buffer.from(whole);
    flipped[at] = (whole[at] as number) ^ (1 << (at % 8));
    if (!(await problemOf(flipped)).startsWith('INVALID_ARGUMENT')) found.push(`flip ${at}`);
    if (!(await problemOf(whole.subarray(0, at))).startsWith('INVALID_ARGUMENT')) found.push(`cut ${at}`);
  }
  return found;
}

describe('an RDB file', () => {
  it.each(SAMPLES)(
    'of %s gives its values, and the types of those that Quorate cannot hold, in pieces of any size',
    async (name, types) => {
      const entries = await read(sample(name));
      expect(describeKeys(entries)).toEqual(name === 'redis-7.0' ? KEYS_OF_7_0 : NEWER_KEYS);
      expect(typesOf(entries)).toEqual(types);
      expect(await read(...[...sample(name)].map((byte) => Uint8Array.of(byte)))).toEqual(entries);
    },
  );

  it('may have the encodings of old servers, data of modules, and the records of a cluster', async () => {
    // Each key is one letter.
    const ziplist = [16, 16, 0, 0, 0, 13, 0, 0, 0, 2, 0, 0, 1, 0x70, 3, 0xf8, 255];
    const packed = [
      [9, 1, 0x41, 8, 1, 1, 0x70, 1, 1, 0x71, 0, 255],
      ...[10, 12, 13].map((type) => [type, 1, 0x38 + type, ...ziplist]),
      [23, 1, 0x46, 14, 14, 0, 0, 0, 3, 0, 0x81, 0x70, 2, 7, 1, 0, 1, 255],
    ];
    const records = [
      [244, 1, 2, 0], // the size of a slot
      [247, 0x81, 1, 2, 3, 4, 5, 6, 7, 8, 2, 2, 3, 1, 2, 3, 4, 0], // a module's auxiliary data
      [243, 1, 1, 2, 3, 4, 5, 1, 0x70, 0], // metadata for a key
      [1, 1, 0x47, 2, 1, 0x70, 0xc0, 7],
      [3, 1, 0x48, 2, 1, 0x70, 1, 0x31, 1, 0x71, 254],
      [14, 1, 0x49, 1, ...ziplist],
      [15, 1, 0x4a, 0, 0, 0, 0, 1, 1, 0x67, 0, 0, 0, 1, 1, 0x63, ...new Array<number>(8).fill(0), 0],
      [22, 1, 0x4b, 1, 0, 1, 0x70, 1, 0x70],
      ...packed,
      [248, 5, 253, 0x00, 0x57, 0x86, 0xf4, 0, 1, 0x6b, 1, 0x76], // idle time, and an expiry in seconds
    ];
    const entries = await read(Buffer.from('REDIS0004'), Uint8Array.from([...records.flat(), 255]));
    expect(typesOf(entries)).toEqual({ list: 3, zset: 2, stream: 1, hash: 4, string: 1 });
    expect(describeKeys(entries)).toEqual({
      '0 A': 'hash p=q',
      '0 B': 'list p 7',
      '0 D': 'zset p=7',
      '0 E': 'hash p=7',
      '0 F': 'hash p=7',
      '0 G': 'list p 7',
      '0 H': 'zset p=1 q=inf',
      '0 I': 'list p 7',
      '0 J': 'stream stream=0-0=0=0-0 group=g=0-0=0 consumer=g=c=0',
      '0 K': 'hash p=p',
      '0 k': 'v until 4102444800000',
    });
  });

  it('keeps no value that is longer than the limit', () => {
    const entries = [...new RdbReader(100).push(sample('redis-7.0'))].flat();
    const tooLarge = entries.filter(
      ({ value, problem }) => value === null && problem === 'the value is too large',
    );
    expect(tooLarge.map(({ key }) => Buffer.from(key).toString()).sort()).toEqual(
      'compressed hash:expiring:large hash:large list set:large zset:large'.split(' '),
    );
  });

  it('I5 is rejected if it is truncated or has a flipped bit anywhere', async () => {
    expect(await unnoticed(sample('redis-8.8'))).toEqual([]);
    expect(await problemOf(sample('redis-7.0').subarray(0, 300))).toContain(
      'the data is truncated after 300 bytes',
    );
  });

  it('of a later version is rejected at its first unknown type, and so is an append-only file', async () => {
    expect(await problemOf(Buffer.from('REDIS0099\x63'))).toContain(
      'unknown value type 99 (RDB version 99), near byte 10',
    );
    expect(await problemOf(Buffer.concat([sample('redis-7.0'), Buffer.from('*1\r\n')]))).toContain(
      'append-only',
    );
  });

  it.each([
    ['an unknown type', 'REDIS0099\x63', '--method scan'],
    ['an AOF', '*2\r\n$6\r\nSELECT\r\n', 'load the whole AOF'],
    ['a truncated file', 'REDIS0011', 'copy the file again'],
  ])('is rejected with the right next step for %s', (_, bytes, advice) =>
    expect(read(Buffer.from(bytes))).rejects.toMatchObject({
      details: { next: expect.stringContaining(advice) },
    }),
  );

  it('may end with the marker that a streaming server adds, and with nothing else', async () => {
    const marker = Buffer.from('0123456789abcdef0123456789abcdef01234567');
    const entries = await read(sample('redis-7.0'), marker.subarray(0, 7), marker.subarray(7));
    expect(describeKeys(entries)).toEqual(KEYS_OF_7_0);
    for (const rest of [marker.subarray(1), Buffer.concat([marker, marker])])
      expect(await problemOf(Buffer.concat([sample('redis-7.0'), rest]))).toContain('it has trailing data');
  });

  it.each([
    ['a base', rdbOf('\xfa\x08aof-base\xc0\x01')],
    ['an increment', Buffer.from('*2\r\n$6\r\nSELECT\r\n')],
    ['a manifest', Buffer.from('file appendonly.aof.1.base.rdb seq 1 type b\n')],
  ])('is not confused with %s of a multi-part AOF', async (_, bytes) =>
    expect(await problemOf(bytes)).toContain('append-only'),
  );

  it('is flagged if a single node of a cluster wrote it', async () => {
    const keys = Array.from({ length: 3000 }, (_, i) => `key:${i}`);
    const fileOf = (names: string[]): Buffer =>
      rdbOf(names.map((key) => `\x00${String.fromCharCode(key.length)}${key}\x01v`).join(''));
    const isInDoubt = async (bytes: Buffer): Promise<boolean> => {
      let found = false;
      await checkEntries(
        'it',
        entriesOf('it', Readable.from([bytes]), (_, isWarning) => (found ||= isWarning)),
        { choice: null, prefixes: ALL_KEYS, mode: 'reject' },
        { placements: NO_PLACEMENTS, clusterMs: 0 },
      );
      return found;
    };
    const third = keys.filter((key) => slotOfKey(Buffer.from(key)) <= 5460);
    const files = [
      fileOf(keys),
      fileOf(third),
      rdbOf('\xf4\x01\x01\x00'),
      rdbOf('\xfa\x09slot-info\x051,1,0'),
    ];
    expect(await Promise.all(files.map(isInDoubt))).toEqual([false, true, true, true]);
  });
});

describe('an export', () => {
  const golden = Buffer.from(GOLDEN.export);
  const states = [
    stateOf('greeting', 'h\xc3\xa9llo\n\x1b'),
    stateOf('\xff\x00', '\x80', 15, 4_102_444_800_000),
    stateOf('', ''),
    { ...stateOf('jobs', '\x01\x01\x01a\x01\x01\xff'), piece: { isFirst: true, isLast: true } },
    { ...stateOf('user', '\x02\x02\x01f\x01v'), piece: { isFirst: true, isLast: true } },
  ].map((state) => ('piece' in state ? { ...state, value: Uint8Array.from(state.value ?? []) } : state));

  it('is written as in its golden sample, and read back from pieces of any size', async () => {
    const writer = new ExportWriter();
    const written = [
      writer.head('c1', 1_700_000_000_000),
      writer.lines([...states, stateOf('gone', null)]),
      writer.end(),
    ];
    expect(Buffer.concat(written).toString()).toBe(golden.toString());
    expect(await read(...[...golden].map((byte) => Uint8Array.of(byte)))).toEqual(states);
  });

  it('I5 is rejected if it is truncated before its last line break, or has a flipped bit anywhere', async () => {
    expect(await unnoticed(golden)).toEqual([`cut ${golden.length - 1}`]);
  });

  it('is the same with a byte order mark, CRLF line ends and blank lines', async () =>
    expect(await read(Buffer.from(`\ufeff\r\n${GOLDEN.export.replaceAll('\n', ' \r\n\r\n')}`))).toEqual(
      states,
    ));

  it.each([
    ['UTF-16', Buffer.from(`\ufeff${GOLDEN.export}`, 'utf16le')],
    ['UTF-16', Buffer.from(GOLDEN.export, 'utf16le').swap16()],
    ['not valid UTF-8', Buffer.from(GOLDEN.export, 'latin1')],
    ['carriage return only', Buffer.from(GOLDEN.export.replaceAll('\n', '\r'))],
    ['compressed with gzip', gzipSync(golden)],
  ])('is rejected with the cause: %s', async (cause, bytes) =>
    expect(await problemOf(bytes)).toContain(cause),
  );

  it.each([
    ['{"format":"quorate-export","version":2}', 'line 1 has version 2, but this build supports version 1'],
    ['{"key":"a","value":"1"}\n{"key":"b"}', 'line 2 must have either a string in "value"'],
    ['{"key":"a","valueBase64":"?"}', 'Base64 in "valueBase64"'],
    ['{"key":"a","value":"1","ttl":5}', 'the unknown field "ttl"'],
    ['{"key":"a","type":"json","elements":["1"]}', 'must have a "type" of list, hash, set, zset or stream'],
    ['{"key":"a","type":"list","elements":[]}', 'must have a non-empty array in "elements"'],
    ['{"key":"a","type":"list","elements":[1]}', 'must have only strings or base64 objects'],
    ['{"key":"a","type":"list","elements":["1"],"more":true}', 'it is truncated'],
    [
      '{"key":"a","type":"list","elements":["1"],"more":true}\n{"key":"a","value":"1"}',
      'line 2 does not continue',
    ],
    [
      '{"key":"a","type":"set","elements":["1"],"more":true}\n{"key":"b","type":"set","elements":["2"]}',
      'line 2 does not continue',
    ],
    [' \r\n\n', 'it is empty'],
    ['\ufeff', 'it is empty'],
    ['{"key":"a","type":"hash","elements":["name","Ada"]}', 'each must be ["FIELD","VALUE"]'],
    ['{"key":"a","type":"zset","elements":[["m","high"]]}', 'invalid or repeated element in a zset'],
    ['{"key":"a","type":"stream","elements":[["entry","x"]]}', 'invalid or repeated element in a stream'],
    [
      '{"key":"a","type":"set","elements":["1"],"more":true}\n{"key":"a","type":"set","elements":["1"]}',
      'line 2 has an invalid or repeated element',
    ],
    ['{\n  "key": "a"\n}', "doesn't have one object on each line"],
    ['{"key":"a","value":"1"}\r\n\n{"key":"b","value":""}', 'accepted'],
  ])('%s: %s', async (text, problem) => expect(await problemOf(Buffer.from(text))).toContain(problem));
});

it("a follower's position is written as in its golden sample, and counts only for its writer", () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-position-'));
  const file = new StateFile(path.join(directory, 'state'), expect.unreachable);
  const position = [[1, { index: 9, term: 2, version: 5 }]];
  file.store(7, position);
  const found = [readFileSync(file.file ?? '', 'utf8'), file.positionOf(7), file.positionOf(8)];
  rmSync(directory, { recursive: true });
  expect(found).toEqual([GOLDEN.position, position, null]);
});

it('a position is of no use to a follower that copies other databases', () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-state-'));
  const fileOf = (choice: { from: number; to: number } | null): StateFile =>
    new StateFile(path.join(directory, 'state'), expect.unreachable, choice);
  fileOf({ from: 3, to: 0 }).store(7, 'here');
  const found = [{ from: 3, to: 0 }, { from: 3, to: 3 }, null].map((choice) => fileOf(choice).positionOf(7));
  rmSync(directory, { recursive: true });
  expect(found).toEqual(['here', null, null]);
});

describe('without asking a cluster', () => {
  const cluster = new FakeCluster(() => expect.unreachable('no cluster is asked'));
  // The clock is frozen. Otherwise it would jump with each progress redraw for as long as the disk takes.
  const run = (line: string) => runCommand(line.split(' '), cluster, { monoMs: () => 0 });

  it('a dry run reports the size, the time and what it would skip', async () => {
    const { code, out } = await run('import test/data/rdb/redis-7.0.rdb --dry-run');
    expect(code).toBe(0);
    expect(out).toMatch(
      /^redis-7.0.rdb has 21 keys \(2.\d KiB\) to import.*\nmemory: 2.\d KiB.*\ntime: about 1 s/,
    );
    const withArray = await run('import test/data/rdb/redis-8.8.rdb --dry-run');
    expect(withArray.code).toBe(1);
    expect(withArray.out).toMatch(/\n {2}1 key +type array +array\n/);
    expect(
      JSON.parse((await run('import test/data/rdb/redis-7.0.rdb --dry-run --database 3 --json')).out),
    ).toMatchObject({ keys: 1, skipped: [] });
  });

  it('a dry run takes a value above limits.valueBytesMax, and skips a key that is too long', async () => {
    const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-dry-run-'));
    const file = path.join(directory, 'keys.jsonl');
    const lineOf = (key: string, bytes: number): string =>
      `${JSON.stringify({ key, value: 'x'.repeat(bytes) })}\n`;
    writeFileSync(file, lineOf('fits', 8 * 2 ** 20 + 1) + lineOf('k'.repeat(65_536), 1));
    const { out } = await run(`import ${file} --dry-run`);
    rmSync(directory, { recursive: true });
    expect(out).toMatch(/has 1 key .*skipped:.*the key is longer than/s);
  });

  it.each([
    'redis://100%@127.0.0.1',
    'package.json/inside',
    'rediss://127.0.0.1 --source-tls-cert LICENSE --source-tls-key LICENSE',
  ])('the source %s is a usage error', async (source) =>
    expect((await run(`import ${source} --dry-run`)).code).toBe(2),
  );

  it('a password in the address is rejected, and not repeated', async () => {
    const { code, err } = await run('import redis://:hunter2@127.0.0.1');
    expect([code, err.includes('--source-password-file'), err.includes('hunter2')]).toEqual([2, true, false]);
  });
});
