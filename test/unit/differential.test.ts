/**
 * The comparison with Redis allows only the differences in docs/internals/redis-differences.md, and is deterministic.
 */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';

import { DATA_COMMAND_LIST } from '../../src/shard/kv/index.js';
import { generatorsOf, TYPE_NAMES } from '../support/collection-commands.js';
import { AllowedDifferences, Verdict } from '../differential/allowed-differences.js';
import { DUMP_AND_RESTORE } from '../differential/collection-streams.js';
import { commandListsOf, streamsOf } from '../differential/streams.js';
import { multibulk } from './server/api/resp/resp-harness.js';

const CROSS_SLOT = '-CROSSSLOT no\r\n';
const NOT_IN_SCRIPT = '-ERR This Redis command is not allowed from script\r\n';
const PARTIAL = "-ERR 'keys' in a script would miss the keys of other shards\r\n";
const ELSEWHERE = '-CROSSSLOT in the other database this key belongs to another shard\r\n';
const NON_LOCAL = '-ERR Script attempted to access a non local key\r\n';
const BAD_FORMAT = '-ERR Bad data format\r\n';
const CALL = 'EVAL|return redis.call(unpack(ARGV))|0';
const array = (words: string): string => multibulk(...words.split(' '));

it.each([
  [8, 'RENAME|a|b', '+OK\r\n', CROSS_SLOT, Verdict.different],
  [8, `${CALL.replace('|0', '|1|a')}|GET|a`, '$-1\r\n', NON_LOCAL, Verdict.different],
  [8, `${CALL}|COPY|a|b|DB|2`, ':1\r\n', ELSEWHERE, Verdict.ends],
  [1, `${CALL}|COPY|a|b|DB|2`, ':1\r\n', ELSEWHERE, Verdict.different],
  [8, `${CALL}|COPY|a|b`, ':1\r\n', CROSS_SLOT, Verdict.different],
  [8, 'MOVE|a|2', ':1\r\n', ELSEWHERE, Verdict.different],
  [1, 'RENAME|a|b', '+OK\r\n', CROSS_SLOT, Verdict.different],
  [8, 'DEL|a|b', ':0\r\n', CROSS_SLOT, Verdict.different],
  [1, `${CALL}|FLUSHDB`, '+OK\r\n', NOT_IN_SCRIPT, Verdict.ends],
  [1, `${CALL}|GET|a`, '$-1\r\n', NOT_IN_SCRIPT, Verdict.different],
  [8, `${CALL}|GET|a`, '$-1\r\n', NON_LOCAL, Verdict.ends],
  [1, `${CALL}|GET|a`, '$-1\r\n', NON_LOCAL, Verdict.different],
  [8, `${CALL}|KEYS|*`, '*0\r\n', PARTIAL, Verdict.ends],
  [1, `${CALL}|KEYS|*`, '*0\r\n', PARTIAL, Verdict.different],
  [8, `${CALL}|KEYS|*`, '*1\r\n$1\r\na\r\n', '*0\r\n', Verdict.different],
  [1, 'GETEX|a|EX|x', '-WRONGTYPE x\r\n', '-ERR value is not an integer\r\n', Verdict.same],
  [1, 'GETEX|a|EX|1', '-WRONGTYPE x\r\n', '-ERR internal error\r\n', Verdict.different],
  [1, 'PTTL|a', ':1000000\r\n', ':996000\r\n', Verdict.same],
  [1, 'PTTL|a', ':1000000\r\n', ':990000\r\n', Verdict.different],
  [1, 'EXPIRETIME|a', ':4102444800\r\n', ':4102444810\r\n', Verdict.different],
  [1, 'HGETALL|a', array('a 1 b 2'), array('b 2 a 1'), Verdict.same],
  [1, 'HGETALL|a', array('a 1 b 2'), array('a 2 b 1'), Verdict.different],
  [1, 'SMEMBERS|a', array('a b').replace('*', '~'), array('b a'), Verdict.different],
  [1, 'LRANGE|a|0|1', array('a b'), array('b a'), Verdict.different],
  [1, 'ZRANGE|a|0|1', array('a b'), array('b a'), Verdict.different],
  [1, 'SPOP|a|2', array('a b'), array('b a'), Verdict.same],
  [1, 'SPOP|a|2', array('a b'), array('a c'), Verdict.ends],
  [1, 'SPOP|a|2', array('a b'), array('a'), Verdict.different],
  [1, 'SRANDMEMBER|a', '$1\r\na\r\n', '$-1\r\n', Verdict.different],
  [1, 'SSCAN|a|0', `*2\r\n$1\r\n0\r\n${array('a b')}`, `*2\r\n$1\r\n0\r\n${array('a')}`, Verdict.different],
  [1, `EVAL|${DUMP_AND_RESTORE}|1|a`, BAD_FORMAT, '+OK\r\n', Verdict.ends],
  [1, `EVAL|${DUMP_AND_RESTORE}|1|a`, '+OK\r\n', BAD_FORMAT, Verdict.different],
  [1, 'RESTORE|a|0|x', BAD_FORMAT, '+OK\r\n', Verdict.different],
  [1, 'ZRANK|a|b|WITHSCORE', '*2\r\n:7\r\n$2\r\n-0\r\n', '*2\r\n:7\r\n$1\r\n0\r\n', Verdict.same],
  [1, 'ZRANK|a|b|WITHSCORE', '*2\r\n:7\r\n$2\r\n-0\r\n', '*2\r\n:8\r\n$1\r\n0\r\n', Verdict.different],
  [1, 'TTL|a', ':-1\r\n', ':-2\r\n', Verdict.different],
  [1, 'LPOS|a|b|RANK|-1', ':1\r\n', '$-1\r\n', Verdict.different],
  [
    1,
    'FUNCTION|LOAD|x',
    "-ERR Library 'b' already exists\r\n",
    '-ERR No functions registered\r\n',
    Verdict.same,
  ],
  [1, 'FUNCTION|LOAD|x', "-ERR Library 'b' already exists\r\n", '$1\r\nb\r\n', Verdict.different],
])('with %i shards and after 5 s, %s: %j and %j', (shards, words, redis, quorate, verdict) => {
  const exchange = { command: words.split('|'), redis, quorate, elapsedMs: 5000 };
  expect(new AllowedDifferences(shards).compare(exchange)).toBe(verdict);
});

it.each([
  [8, `${CALL}|GET|a`, NON_LOCAL, Verdict.ends],
  [1, `${CALL}|GET|a`, NON_LOCAL, Verdict.different],
  [8, `${CALL.replace('|0', '|1|a')}|GET|a`, NON_LOCAL, Verdict.different],
  [8, 'GET|a', NON_LOCAL, Verdict.different],
  [8, `${CALL}|KEYS|*`, PARTIAL, Verdict.ends],
  [8, `${CALL}|GET|a`, PARTIAL, Verdict.different],
  [1, `${CALL}|FLUSHDB`, NOT_IN_SCRIPT, Verdict.ends],
  [1, `${CALL}|CONFIG|GET|save`, NOT_IN_SCRIPT, Verdict.different],
])(
  'with %i shards, a transaction with %s that fails as a whole with %j',
  (shards, words, quorate, verdict) => {
    const exchange = { command: ['EXEC'], redis: array('x'), quorate, elapsedMs: 0 };
    expect(new AllowedDifferences(shards).compare(exchange, [words.split('|')])).toBe(verdict);
  },
);

async function sample(...commands: string[]): Promise<(readonly string[])[][]> {
  const syntax = new Map(commands.map((command) => [command, fc.constant(command.split(' '))]));
  const streams = await fc.sample(streamsOf(syntax), { seed: 1, numRuns: 20 });
  return streams.map(({ batches }) => batches.flatMap((batch) => batch.commands));
}

it('a seed gives the same streams, in whatever order Redis lists its commands', async () => {
  expect(await sample('get a', 'del a', 'incr a')).toEqual(await sample('incr a', 'get a', 'del a'));
});

it('GT never compares two equal TTLs', async () => {
  for (const commands of await sample('pexpire a 1000000 GT')) {
    const times = commands.filter((words) => /^pexpire a 1\d{6} GT$/.test(words.join(' '))).map(String);
    expect(new Set(times).size).toBe(times.length);
  }
});

it('every command on a collection has a generator, and is compared', () => {
  const groups = ['list', 'hash', 'set', 'sorted-set', 'stream', 'geo', 'hyperloglog'];
  const served = DATA_COMMAND_LIST.filter(
    ({ name, definition }) =>
      (groups.includes(definition?.group ?? '') || name.startsWith('sort')) &&
      !definition?.isInternal &&
      !name.endsWith('|help'),
  ).map(({ name }) => name);
  const generated = TYPE_NAMES.flatMap((type) => [...generatorsOf(type).keys()]);
  expect(generated.filter((name) => new AllowedDifferences(1).isCompared(name)).sort()).toEqual(
    served.sort(),
  );
});

it.each([
  ['zinter 2 a WEIGHTS 1', 'a WEIGHTS'],
  ['zunionstore b 2 a AGGREGATE MIN', 'b a AGGREGATE'],
  ['lmpop 2 a LEFT RIGHT', 'a LEFT'],
  ['xread STREAMS a 0 10 text', 'a 0'],
  ['object encoding text', 'text'],
  ['mset a 1 text 2', 'a text'],
])('a script that runs %s declares every word that is used as a key, or none', async (line, keys) => {
  const lists = await fc.sample(commandListsOf(fc.constant(line.split(' ')), true, false), {
    seed: 1,
    numRuns: 1000,
  });
  const declared = lists
    .flat()
    .filter(([name]) => name === 'EVAL')
    .map((words) => words.slice(3, 3 + Number(words[2])).join(' '));
  expect(new Set(declared)).toEqual(new Set([keys, '']));
});

it('allows only Redis to print a double with more digits than necessary', () => {
  const verdict = (redis: string, quorate: string): Verdict =>
    new AllowedDifferences(1).compare({ command: ['ZSCORE'], redis, quorate, elapsedMs: 0 });
  expect(verdict(',99999999999999990000000\r\n', ',1e+23\r\n')).toBe(Verdict.same);
  expect(verdict(',5080060379673919000\r\n', ',5080060379673920000\r\n')).toBe(Verdict.same);
  expect(verdict(',5080060379673918000\r\n', ',5080060379673920000\r\n')).toBe(Verdict.different);
  expect(verdict(',0.10000000000000002\r\n', ',0.1\r\n')).toBe(Verdict.different);
  expect(verdict(',0.1\r\n', ',0.10000000000000001\r\n')).toBe(Verdict.different);
  expect(verdict(',0.1\r\n', '$3\r\n0.1\r\n')).toBe(Verdict.different);
});

it.each([
  [128, Verdict.same],
  [127, Verdict.different],
])('an error that quotes %i bytes of a long argument is %s', (bytes, verdict) => {
  const word = 'x'.repeat(200);
  const [redis, quorate] = [`-ERR ${word}\r\n`, `-ERR ${word.slice(0, bytes)}\r\n`];
  expect(new AllowedDifferences(1).compare({ command: ['HGETEX', word], redis, quorate, elapsedMs: 0 })).toBe(
    verdict,
  );
});
