/** The console's pure functions: command parsing, reply and value formatting, and setting units. */
import { expect, it } from 'vitest';
import { formatReply, isDestructive, parseCommand, type Reply } from '../../../console/data/commands.js';
import { formatValue } from '../../../console/data/js-value.js';
import { withUnit } from '../../../console/data/setting-units.js';
import { COMMANDS } from '../../../src/shard/kv/index.js';
import { CLUSTER_SETTINGS } from '../../../src/foundation/settings/index.js';

const parse = (line: string): string[] =>
  parseCommand(line).map((word) => Buffer.from(word).toString('latin1'));

it('splits a command line like redis-cli', () => {
  expect(parse(String.raw`  SET "a b" 'it\'s \n' "\xff\n\"\\" "" k"e y" a\n é `)).toEqual([
    'SET',
    'a b',
    "it's \\n",
    '\xff\n"\\',
    '',
    'ke y',
    'a\\n',
    '\xc3\xa9',
  ]);
  for (const line of ['GET "a', "GET 'a", 'GET "a"b', String.raw`GET "a\"`])
    expect(() => parse(line), line).toThrow(/quote/);
});

it('formats replies like redis-cli', () => {
  const items = [
    { type: 'nil' },
    { type: 'integer', value: '9007199254740993' },
    { type: 'string', valueBase64: '/yIK' },
    {
      type: 'map',
      items: [
        { type: 'string', value: 'é' },
        { type: 'double', value: '1.5' },
      ],
    },
    {
      type: 'set',
      items: [
        { type: 'status', value: 'OK' },
        { type: 'array', items: [] },
      ],
    },
  ];
  expect(formatReply({ type: 'array', items }).split('\n')).toEqual([
    '1) (nil)',
    '2) (integer) 9007199254740993',
    String.raw`3) "\xff\"\n"`,
    '4) 1# "é" => (double) 1.5',
    '5) 1~ OK',
    '   2~ (empty array)',
  ]);
  expect(formatReply({ type: 'array', items: Array(1005).fill({ type: 'nil' }) })).toMatch(
    /\(5 more items\)$/,
  );
});

it('limits the total output of a large reply, and cuts text between characters', () => {
  const listOf = (item: Reply, type = 'array'): Reply => ({ type, items: Array(1000).fill(item) });
  const long = { type: 'string', value: 'x'.repeat(16_000) };
  for (const reply of [listOf(long), listOf(long, 'map'), listOf(listOf({ type: 'nil' }))]) {
    const output = formatReply(reply);
    expect(output.length).toBeLessThan(400_000);
    expect(output).toMatch(/\(\d+ more items\)$/);
    expect(output).not.toContain('undefined');
  }
  expect(formatReply({ type: 'string', value: '€'.repeat(6000) })).toMatch(/^"€+" … \(1617 more bytes\)$/);
});

it('asks for confirmation before every write, except those that only add or update part of a key', () => {
  const unconfirmed = COMMANDS.filter(({ isWrite, name }) => isWrite && !isDestructive(parseCommand(name)));
  expect(unconfirmed.map(({ name }) => name).join(' ')).toBe(
    'setnx msetnx incr decr incrby decrby incrbyfloat append setrange setbit bitfield lpush rpush lpushx rpushx lset linsert ' +
      'hset hmset hsetnx hincrby hincrbyfloat hpersist sadd zadd zincrby geoadd georadius georadiusbymember ' +
      'pfadd pfmerge pfdebug sort xadd xsetid xcfgset xidmprecord xreadgroup xclaim xautoclaim xnack persist',
  );
  for (const line of [
    '"D\\x45L" a',
    'XADD s MAXLEN 0 * a b',
    'SORT a STORE b',
    'GEORADIUS g 0 0 1 km STOREDIST b',
  ])
    expect(isDestructive(parseCommand(line))).toBe(true);
});

it('formats cyclic values, and bounds the output for shared references', () => {
  const cyclic = new Map<string, unknown>([['bytes', Uint8Array.of(0, 65)]]);
  cyclic.set('self', cyclic);
  expect(formatValue(cyclic)).toBe('Map {\n  "bytes" => Uint8Array(2) \\x00A,\n  "self" => [Circular]\n}');
  let shared: unknown = 'x';
  for (let i = 0; i < 60; i++) shared = [shared, shared];
  expect(formatValue(shared).length).toBeLessThan(3_000_000);
  for (const long of [10n ** 1000n, new RegExp('a'.repeat(1000))])
    expect(formatValue(Array.from({ length: 10_000 }, () => long)).length).toBeLessThan(3_000_000);
});

it('shows every numeric setting with its exact value and a unit', () => {
  for (const [name, { read }] of Object.entries(CLUSTER_SETTINGS)) {
    const isNumeric = read('text') === null && ['3', '4000', '2097152'].some((value) => read(value) !== null);
    if (isNumeric) expect(withUnit(name, '3'), name).not.toBe('3');
  }
  expect([
    withUnit('repair.afterMs', '300000'),
    withUnit('repair.afterMs', '90500'),
    withUnit('repair.afterMs', 'off'),
    withUnit('memory.max', '1536mb'),
    withUnit('moves.bytesPerSecondMax', '64kb'),
  ]).toEqual(['5 min', '90,500 ms', 'off', '1,536 MiB', '64 KiB/s']);
});

it('shows every setting in a form that can be typed back', () => {
  // This one is a progress report that is shown as the local time of day, and not meant to be typed.
  const settings = Object.entries(CLUSTER_SETTINGS).filter(([name]) => name !== 'readOnly.copiedUpTo');
  for (const [name, { read }] of settings)
    for (const value of ['1', '3', '4000', '90500', '300000', '16777216', '1610612736'])
      if (read(value) !== null) expect(read(withUnit(name, value)), `${name} ${value}`).toEqual(read(value));
});
