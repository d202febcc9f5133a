/** FUNCTION where it differs from Redis, and with hostile arguments. test/data/resp/functions.txt has the rest. */
import { expect, test } from 'vitest';
import { Crc64 } from '../../../../../../src/shard/rdb/index.js';
import { multibulk, RespHarness } from '../resp-harness.js';

const library = (name: string, top = '', body = 'return 1'): string =>
  `#!lua name=${name}\n${top}\nredis.register_function('${name}', function() ${body} end)`;

function connect(): (...words: string[]) => string {
  const harness = new RespHarness();
  const stream = harness.connect();
  return (...words) => harness.ask(stream, multibulk(...words));
}

test.each([
  ['while true do end', 'LOAD timeout'],
  ["local s = 'x' while true do s = s .. s end", 'LOAD timeout'],
  ['local function f() return 1 + f() end f()', 'stack overflow'],
  ["for i = 1, 1e9 do redis.register_function('f' .. i, redis.log) end", 'LOAD timeout'],
  [
    "redis.register_function{function_name = 'g', callback = redis.log, description = ('x'):rep(1.1e6)}",
    'limited to',
  ],
])('a library is rejected if its top-level code is: %s', (top, error) => {
  const ask = connect();
  expect(ask('FUNCTION', 'LOAD', library('f', top))).toContain(error);
  expect(ask('FUNCTION', 'LIST')).toBe('*0\r\n');
});

test('the size limit applies to all libraries together', () => {
  const ask = connect();
  const comment = '-'.repeat(600_000);
  expect(ask('FUNCTION', 'LOAD', library('f', comment))).toBe('$1\r\nf\r\n');
  expect(ask('FUNCTION', 'LOAD', library('g', comment))).toContain('limited to');
});

test("a transaction can't call a function after changing the libraries", () => {
  const ask = connect();
  ask('MULTI');
  ask('FUNCTION', 'LOAD', library('f'));
  expect(ask('FCALL', 'f', '0')).toContain('before MULTI');
  expect(ask('EXEC')).toMatch(/^-EXECABORT/);
  expect(ask('FCALL', 'f', '0')).toContain('not found');
});

test('a dump can be restored, and a damaged one with a valid checksum gets a reply', () => {
  const ask = connect();
  ask('FUNCTION', 'LOAD', library('f'));
  const dump = ask('FUNCTION', 'DUMP').replace(/^\$\d+\r\n|\r\n$/g, '');
  for (let at = 0; at < dump.length - 10; at++) {
    for (const byte of [0, 0x80, 0x81, 0xc3, 0xff]) {
      const damaged = Buffer.from(dump, 'latin1').fill(byte, at, at + 1);
      new Crc64().add(damaged, 0, dump.length - 8).writeTo(damaged, dump.length - 8);
      expect(ask('FUNCTION', 'RESTORE', damaged.toString('latin1'), 'FLUSH')).toMatch(/^(-ERR|\+OK)/);
    }
  }
  ask('FUNCTION', 'FLUSH');
  expect(ask('FUNCTION', 'RESTORE', dump) + ask('FCALL', 'f', '0')).toBe('+OK\r\n:1\r\n');
});
