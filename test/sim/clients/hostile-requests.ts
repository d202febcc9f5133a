/**
 * What hostile clients send (hostile-client.ts). Each set of keys has two databases of its own, and holds:
 *
 * - two counters. Every request that succeeds increments both or neither, with a long computation in between.
 * - a value that is large enough to be edited in place. Only requests that must fail set any of its bits.
 * - a key that only requests that must fail create.
 */
import { createHash } from 'node:crypto';
import type { Prng } from '../../../src/foundation/base/index.js';
import { SMALL_BYTES_MAX } from '../../../src/shard/store/table/segment-store.js';

export type Command = readonly string[];

export interface KeySet {
  readonly database: number;
  /** A database that stays empty. */
  readonly spareDatabase: number;
  readonly first: string;
  readonly second: string;
  readonly large: string;
  readonly poison: string;
  readonly expiring: string;
}

export interface HostileRequest {
  readonly name: string;
  readonly commands: readonly Command[];
  /**
   * For `increment` and `read`, the last reply begins with the first counter. It ends with the second counter, the bits
   * set in the large value, and whether the poison key exists. For a pattern, the request must fail with a matching
   * error.
   */
  readonly expected: 'increment' | 'read' | RegExp;
}

/** With `spansShards`, the second counter has a different hash tag from the other keys. */
export function keySet(number: number, spansShards: boolean): KeySet {
  const tag = `{hostile${number}}`;
  return {
    database: 2 + 2 * number,
    spareDatabase: 3 + 2 * number,
    first: `${tag}first`,
    second: spansShards ? 'second' : `${tag}second`,
    large: `${tag}large`,
    poison: `${tag}poison`,
    expiring: `${tag}expiring`,
  };
}

const OVER_BUDGET = /^ERR the request exceeded its (work|memory) budget/;
const OVER_MEMORY = /^ERR the request exceeded its memory budget/;
const SCRIPT_ERROR = /^(ERR (?!the request exceeded)|WRONGTYPE )/;
/** Any error is accepted, because the interpreter's charges determine which limit is reached first. */
const ANY_ERROR = /^ERR /;

const SPIN = 'for i = 1, tonumber(ARGV[1]) do end';
const REPORT = "redis.call('BITCOUNT', KEYS[3], -64, -1), redis.call('EXISTS', KEYS[4])";
const READ = `local a = redis.call('GET', KEYS[1]) ${SPIN} return {a, redis.call('GET', KEYS[2]), ${REPORT}}`;
const INCREMENT = `local a = redis.call('INCR', KEYS[1]) ${SPIN}
  redis.call('SET', KEYS[5], math.random(1000), 'PX', 300)
  return {a, redis.call('TIME'), redis.call('PEXPIRETIME', KEYS[5]), redis.call('INCR', KEYS[2]), ${REPORT}}`;
const DAMAGE = `redis.call('INCR', KEYS[1]) redis.call('SET', KEYS[4], 1) redis.call('APPEND', KEYS[3], 'x')
  redis.call('RENAME', KEYS[1], KEYS[5]) redis.call('DEL', KEYS[2]) ${SPIN}`;
const ENDLESS = 'while true do end';

const FAILURES: readonly (readonly [name: string, code: string, error: RegExp])[] = [
  ['endless loop', ENDLESS, OVER_BUDGET],
  ['endless pcall', `while true do pcall(function() ${ENDLESS} end) end`, OVER_BUDGET],
  ['endless coroutine', `coroutine.resume(coroutine.create(function() ${ENDLESS} end))`, OVER_BUDGET],
  ['endless error handler', `xpcall(error, function() ${ENDLESS} end)`, OVER_BUDGET],
  ['endless calls', "while true do redis.call('KEYS', '*') end", ANY_ERROR],
  ['endless lookups', "while true do redis.pcall('GET', KEYS[1]) end", OVER_BUDGET],
  ['growing table', 'local t = {} while true do t[#t + 1] = {t} end', OVER_BUDGET],
  ['doubling string', "local s = 'x' while true do s = s .. s end", OVER_MEMORY],
  ['backtracking', "string.find(('a'):rep(40), ('a*'):rep(20) .. 'b')", OVER_BUDGET],
  ['recursion', 'local function f() return 1 + f() end f()', ANY_ERROR],
  ['cyclic JSON', 'local t = {} t[1] = t cjson.encode(t)', ANY_ERROR],
  [
    'cyclic JSON in a handler',
    'local t = {} t[1] = t xpcall(error, function() cjson.encode(t) end) error()',
    ANY_ERROR,
  ],
  ['error in a handler', "error(select(2, xpcall(error, function() error('again') end)))", ANY_ERROR],
  ['error with an address', 'error(tostring({}) .. math.random())', SCRIPT_ERROR],
  ['failing command', "redis.call('SET')", SCRIPT_ERROR],
];

/** Variants per script. In total there are more scripts than a shard can store, so it has to drop some. */
const SCRIPT_VARIANTS = 3;

export function drawRequest(prng: Prng, keys: KeySet): HostileRequest {
  const { first, second, large, poison, expiring } = keys;
  const [failure, code, error] = prng.pick(FAILURES);
  const script = (text: string, suffix = ''): Command => {
    const spins = String(prng.pick([0, 30, 1000]));
    return [`EVAL${suffix}`, text, '5', first, second, large, poison, expiring, spins];
  };
  const asFunction = (text: string, suffix: string): Command[] => {
    const name = `hostile${suffix}`;
    const fields = `function_name = '${name}', flags = {${suffix && "'no-writes'"}}, callback = function(KEYS, ARGV) ${text} end`;
    return [
      ['FUNCTION', 'LOAD', 'REPLACE', `#!lua name=${name}\nredis.register_function{${fields}}`],
      [`FCALL${suffix}`, ...script(name).slice(1)],
    ];
  };
  const byDigest = (text: string, suffix = ''): Command[] => {
    const number = prng.below(SCRIPT_VARIANTS);
    if (number === 0) return asFunction(text, suffix);
    const variant = `${text} -- ${number}`;
    const digest = createHash('sha1').update(variant).digest('hex');
    return [
      ['SCRIPT', 'LOAD', variant],
      [`EVALSHA${suffix}`, ...script(digest).slice(1)],
    ];
  };
  const multi = (...commands: Command[]): Command[] => [['MULTI'], ...commands, ['EXEC']];
  const report: Command[] = [
    ['BITCOUNT', large, '-64', '-1'],
    ['EXISTS', poison],
  ];
  const increment = (...between: Command[]): Command[] =>
    multi(['INCR', first], ...between, ['INCR', second], ...report);
  const manyKeys = (): string[] => Array.from({ length: prng.between(20, 150) }, (_, i) => poison + i);
  const damage: Command[] = [
    ['INCR', first],
    ['SET', poison, '1'],
    ['SETRANGE', large, String(SMALL_BYTES_MAX), 'x'],
  ];

  return prng.pick<() => HostileRequest>([
    () => ({ name: 'script', commands: [script(INCREMENT)], expected: 'increment' }),
    () => ({ name: 'stored script', commands: byDigest(INCREMENT), expected: 'increment' }),
    () => ({
      name: 'transaction that reads clocks and local counters',
      commands: increment(
        ['SET', expiring, '1', 'PX', '300'],
        ['PEXPIRETIME', expiring],
        ['TIME'],
        ['OBJECT', 'FREQ', first],
      ),
      expected: 'increment',
    }),
    () => ({
      name: 'transaction with an edit and a failing script',
      commands: increment(['SETRANGE', large, String(SMALL_BYTES_MAX), '\0'], script(`${DAMAGE} error()`)),
      expected: 'increment',
    }),
    () => ({
      name: 'transaction with a long key list',
      commands: increment(['DEL', ...manyKeys()]),
      expected: 'increment',
    }),
    () => ({ name: 'read-only script', commands: [script(READ, '_RO')], expected: 'read' }),
    () => ({ name: 'stored read-only script', commands: byDigest(READ, '_RO'), expected: 'read' }),
    () => ({
      name: 'long key list',
      commands: [['MGET', first, ...manyKeys(), second, `${poison}0`, poison]],
      expected: 'read',
    }),
    () => ({
      name: 'read-only transaction',
      commands: multi(['GET', first], ['EXISTS', ...manyKeys()], ['GET', second], ...report),
      expected: 'read',
    }),
    () => ({ name: failure, commands: [script(`${DAMAGE} ${code}`)], expected: error }),
    () => ({ name: `read-only ${failure}`, commands: [script(code, '_RO')], expected: error }),
    () => ({
      name: 'transaction over budget',
      commands: multi(...damage, ['MSET', ...manyKeys().flatMap((key) => [key, '1'])], script(ENDLESS)),
      expected: OVER_BUDGET,
    }),
    () => {
      const wipe = prng.pick([['FLUSHDB'], ['SWAPDB', String(keys.database), String(keys.spareDatabase)]]);
      // In a transaction, SWAPDB needs a cluster with one shard, and FLUSHDB needs the script's keys in one shard.
      const mayCrossShards = wipe[0] === 'SWAPDB' || !second.startsWith('{');
      return {
        name: 'transaction over budget that flushes and swaps',
        commands: multi(...damage, wipe, ...damage, script(ENDLESS)),
        expected: mayCrossShards ? /^(ERR|CROSSSLOT) / : ANY_ERROR,
      };
    },
  ])();
}

export function lastRead({ first, second, large, poison }: KeySet): HostileRequest {
  const commands = [
    ['MULTI'],
    ['GET', first],
    ['GET', second],
    ['BITCOUNT', large],
    ['EXISTS', poison],
    ['EXEC'],
  ];
  return { name: 'last read', commands, expected: 'read' };
}
