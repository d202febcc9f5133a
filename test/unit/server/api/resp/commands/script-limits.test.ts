/** A request that writes applies nothing if one of its scripts hits a limit that Redis doesn't have. */
import { beforeEach, describe, expect, it } from 'vitest';
import { multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

const JOB = '$3\r\njob\r\n';

let harness: RespHarness;
let client: FakeStream;

const ask = (...words: string[]): string => harness.ask(client, multibulk(...words));

function transact(...commands: string[][]): string {
  for (const command of [['MULTI'], ...commands]) ask(...command);
  return ask('EXEC');
}

function expectRolledBack(reply: string, error: string): void {
  expect(ask('GET', 'a')).toBe(JOB);
  expect(reply).toMatch(new RegExp(`^-ERR .*${error}`));
}

// The keys a and b are in different shards.
beforeEach(() => {
  harness = new RespHarness();
  client = harness.connect();
  ask('SET', 'a', 'job');
});

const MANY_VALUES = `local function f(n, ...) if n > 0 then return f(n - 1, ${'1, '.repeat(200)}...) end end f(170)`;
const LARGE_FRAMES = `local function f(n) local ${'x, '.repeat(150)}y if n > 0 then f(n - 1) end end f(10000)`;

describe.each([
  ['a key of another shard', "redis.call('GET', 'b')", ['a'], 'non local key'],
  ['all keys', "redis.call('KEYS', '*')", ['a'], 'would miss the keys'],
  ['an undeclared key across shards', "redis.call('GET', 'c')", ['a', 'b'], 'keys that it declares'],
  ['all keys across shards', "redis.call('KEYS', '*')", ['a', 'b'], 'keys that it declares'],
  ['a long pattern', "string.find('a', ('a'):rep(300000))", ['a'], 'pattern too long'],
  ['deep backtracking', "string.match(('a'):rep(3000), ('a?'):rep(3000))", ['a'], 'stack overflow'],
  ['deeply nested data', "cmsgpack.unpack(('\\145'):rep(2500) .. '\\1')", ['a'], 'stack overflow'],
  ['many values in a call', MANY_VALUES, ['a'], 'stack overflow'],
  ['a large stack', LARGE_FRAMES, ['a'], 'stack overflow'],
  ['a long source text', "assert(loadstring((' '):rep(2e6)))", ['a'], 'script is longer'],
  [
    'a large command',
    "local s = ('x'):rep(23e6) redis.call('RPUSH', '{a}l', s, s, s)",
    ['a'],
    'arguments are larger',
  ],
])('a script that uses %s', (_what, code, keys, error) => {
  const declared = [String(keys.length), ...keys];

  it('cannot catch the error and delete the key', () => {
    const script = `pcall(function() ${code} end) redis.call('DEL', KEYS[1])`;
    expectRolledBack(ask('EVAL', script, ...declared), error);
  });

  it('fails a transaction that writes', () => {
    expectRolledBack(transact(['EVAL_RO', code, ...declared], ['DEL', 'a']), error);
  });

  it('can catch the error if the request only reads, unless moving the keys would fix it', () => {
    const reply = ask('EVAL_RO', `return tostring((pcall(function() ${code} end)))`, ...declared);
    if (error.includes('key')) expectRolledBack(reply, error);
    else expect(reply).toBe('$5\r\nfalse\r\n');
  });
});

it("a script's undeclared key also stops the transaction's writes in other shards", () => {
  const read = ['EVAL_RO', "return redis.call('GET', 'a')", '1', 'b'];
  expectRolledBack(transact(read, ['DEL', 'a']), 'non local key');
});

it('a script whose reply is nested too deeply is rolled back', () => {
  const script = "local t = redis.call('GETDEL', KEYS[1]) for i = 1, 1500 do t = {t} end return t";
  expectRolledBack(ask('EVAL', script, '1', 'a'), 'stack limit');
});

it.each([
  ['too complex', `return a${'+a'.repeat(500_000)}`],
  ['name is longer', `local ${'a'.repeat(5000)}`],
])("a script that exceeds a compiler's limit fails a transaction that writes: %s", (error, script) => {
  expectRolledBack(transact(['EVAL', script, '1', 'a'], ['DEL', 'a']), error);
});

it('an unsupported command fails a transaction that writes, unless the script handles the error', () => {
  const count = (call: string): string[] => ['EVAL', `redis.${call}('VCARD', KEYS[1]) return 7`, '1', 'a'];
  expectRolledBack(transact(count('call'), ['DEL', 'a']), 'does not support');
  expect(transact(count('pcall'), ['DEL', 'a'])).toBe('*2\r\n:7\r\n:1\r\n');
});

it.each([
  ["return redis.pcall('VCARD', KEYS[1])", 'does not support'],
  ["redis.pcall('VCARD', KEYS[1]) error('my own')", 'my own'],
  ["redis.call('LASTSAVE')", 'not allowed'],
  ["redis.call('FLUSHDB')", 'not allowed'],
])('a script that fails after an unsupported call gives the transaction its error: %s', (code, error) => {
  expectRolledBack(transact(['EVAL', code, '1', 'a'], ['DEL', 'a']), error);
});

it.each([
  'unpack({}, 1, 8001)',
  "string.find('a', ('()'):rep(33))",
  'local function f() f() end f()',
  "redis.call('LPOP', KEYS[1])",
  "redis.call('NOSUCH')",
  "redis.call('CONFIG', 'GET', 'save')",
])('an error that Redis has too can be caught, and lets a transaction continue: %s', (code) => {
  expect(ask('EVAL', `pcall(function() ${code} end) return 7`, '1', 'a')).toBe(':7\r\n');
  expect(transact(['EVAL', code, '1', 'a'], ['DEL', 'a'])).toMatch(/^\*2\r\n-.*\r\n:1\r\n$/);
});
