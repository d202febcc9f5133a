/**
 * What Redis recordings can't show about bit commands and single-shard multi-key commands: limits and digests.
 */
import { expect, it } from 'vitest';
import { multibulk, RespHarness } from '../resp-harness.js';

const client = (harness: RespHarness) => {
  const stream = harness.connect();
  return (...words: string[]): string => harness.ask(stream, multibulk(...words));
};

it('a value of the maximum length can be dumped and restored', () => {
  const valueBytesMax = 100_000;
  const ask = client(new RespHarness({ valueBytesMax }));
  const value = 'v'.repeat(valueBytesMax);
  ask('SET', 'k', value);
  const dump = ask('DUMP', 'k');
  const payload = dump.slice(dump.indexOf('\n') + 1, -2);
  expect(ask('RESTORE', 'copy', '0', payload)).toBe('+OK\r\n');
  expect(ask('GET', 'copy')).toBe(`$${valueBytesMax}\r\n${value}\r\n`);
});

it('bits beyond the longest value can be read, but not written', () => {
  const ask = client(new RespHarness({ valueBytesMax: 100 }));
  const outOfRange = '-ERR bit offset is not an integer or out of range\r\n';
  expect(ask('SETBIT', 'k', '799', '1')).toBe(':0\r\n');
  expect(ask('SETBIT', 'k', '800', '1')).toBe(outOfRange);
  expect(ask('BITFIELD', 'k', 'SET', 'u8', '793', '1')).toBe(outOfRange);
  expect(ask('GETBIT', 'k', '800')).toBe(':0\r\n');
  expect(ask('BITFIELD', 'k', 'GET', 'u8', '793')).toBe('*1\r\n:2\r\n');
});

it('one BITFIELD has at most 10,000 operations', () => {
  const ask = client(new RespHarness());
  const gets = (count: number): string[] => Array.from({ length: count }, () => ['GET', 'u1', '0']).flat();
  expect(ask('BITFIELD', 'k', ...gets(10_000))).toMatch(/^\*10000\r\n/);
  expect(ask('BITFIELD', 'k', ...gets(10_001))).toBe('-ERR more than 10000 operations in one BITFIELD\r\n');
});

it('SET and DELEX take conditions on the value or its digest', () => {
  const ask = client(new RespHarness());
  ask('SET', 'k', 'Hello world');
  expect(ask('DIGEST', 'k')).toBe('$16\r\nb6acb9d84a38ff74\r\n'); // as in the documentation of Redis 8.4
  expect(ask('SET', 'k', 'new', 'IFEQ', 'x')).toBe('$-1\r\n');
  expect(ask('SET', 'k', 'Hello', 'EX', '10', 'ifdeq', 'B6ACB9D84A38FF74', 'GET')).toBe(
    '$11\r\nHello world\r\n',
  );
  expect(ask('TTL', 'k')).toBe(':10\r\n');
  expect(ask('DELEX', 'k', 'IFNE', 'Hello')).toBe(':0\r\n');
  expect(ask('DELIFEQ', 'k', 'Hello')).toBe(':1\r\n');
  expect(ask('SET', 'k', 'v', 'IFNE', 'x')).toBe('+OK\r\n');
  expect(ask('DELEX', 'k')).toBe(':1\r\n');
  expect(ask('DIGEST', 'k')).toBe('$-1\r\n');
  const syntax = '-ERR syntax error\r\n';
  expect(ask('SET', 'k', 'v', 'IFEQ')).toBe(syntax);
  expect(ask('SET', 'k', 'v', 'IFEQ', 'a', 'IFNE', 'b')).toBe(syntax);
  expect(ask('SET', 'k', 'v', 'NX', 'IFEQ', 'a')).toBe(syntax);
  expect(ask('SET', 'k', 'v', 'IFEQ', 'a', 'XX')).toBe(syntax);
  expect(ask('DELEX', 'k', 'EQ', 'a')).toBe(syntax);
  const noDigest = '-ERR a digest must have exactly 16 hexadecimal characters\r\n';
  expect(ask('SET', 'k', 'v', 'IFDEQ', 'b6acb9d84a38ff7g')).toBe(noDigest);
  expect(ask('DELEX', 'k', 'IFDNE', 'b6acb9d84a38ff7')).toBe(noDigest);
});

it.each([
  ['Redis 8.8', '\x00\x05hello\x0e\x00\x11)\x07\t6\x074{'],
  ['Valkey 9.1', '\x00\x05helloP\x00\xacX\x16\xe7\xfbfG\xfe'],
])('RESTORE takes what DUMP returns in %s', (_server, payload) => {
  const harness = new RespHarness();
  const commands = multibulk('RESTORE', 'k', '0', payload) + multibulk('GET', 'k');
  expect(harness.ask(harness.connect(), commands)).toBe('+OK\r\n$5\r\nhello\r\n');
});

it.each(['expire', 'expireat'])('%s keeps the key if its time overflows as milliseconds', (name) => {
  const harness = new RespHarness();
  const client = harness.connect();
  expect(harness.ask(client, `SET k v\r\n${name} k -9223372036854776\r\nEXISTS k\r\n`)).toBe(
    `+OK\r\n-ERR invalid expire time in '${name}' command\r\n:1\r\n`,
  );
  expect(harness.ask(client, `${name} k -9223372036854775\r\nEXISTS k\r\n`)).toBe(':1\r\n:0\r\n');
});
