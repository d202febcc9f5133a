/** What scripts guarantee beyond Redis' replies, which are in test/data/resp/scripts.txt. */
import { beforeEach, describe, expect, it } from 'vitest';
import { slotOfKey } from '../../../../../../src/foundation/base/index.js';
import { FakeBuses } from '../fake-bus.js';
import { KvGateway } from '../kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

let harness: RespHarness;
let client: FakeStream;

beforeEach(() => {
  harness = new RespHarness();
  client = harness.connect();
});

const ask = (...words: string[]): string => harness.ask(client, multibulk(...words));
const evaluate = (script: string, ...keys: string[]): string =>
  ask('EVAL', script, String(keys.length), ...keys);

describe('a script that fails', () => {
  beforeEach(() => {
    const limits = { requestStepsMax: 5_000_000, requestMemoryBytesMax: 32 * 1024 * 1024 };
    harness = new RespHarness({}, new KvGateway(4, undefined, limits));
    client = harness.connect();
  });

  it('has changed nothing, whatever it did before', () => {
    ask('SET', 'a', 'before', 'EX', '100');
    ask('SET', 'number', '1');
    const reply = evaluate(
      `redis.call('SET', KEYS[1], 'after') redis.call('APPEND', KEYS[1], '!') redis.call('DEL', KEYS[1])
       redis.call('INCR', '{a}new') redis.call('PERSIST', KEYS[1]) redis.call('SELECT', 2)
       redis.call('SET', KEYS[1], 'elsewhere') error('no')`,
      'a',
    );
    expect(reply).toContain('-ERR user_script:3: no');
    expect(ask('GET', 'a')).toBe('$6\r\nbefore\r\n');
    expect(ask('TTL', 'a')).toBe(':100\r\n');
    expect(ask('EXISTS', '{a}new')).toBe(':0\r\n');
    ask('SELECT', '2');
    expect(ask('EXISTS', 'a')).toBe(':0\r\n');
  });

  it('changes nothing when it hits a limit, and cannot catch that error', () => {
    const endless = `redis.call('SET', KEYS[1], 1) while true do pcall(function() while true do end end) end`;
    expect(evaluate(endless, 'a')).toContain('-ERR the request exceeded its work budget');
    const large = `redis.call('SET', KEYS[1], 1) local s = 'x' while true do s = s .. s end`;
    expect(evaluate(large, 'a')).toContain('-ERR the request exceeded its memory budget');
    const greedy = `while true do pcall(redis.call, 'SETRANGE', '{a}b', 7000000, 'x') redis.call('DEL', '{a}b') end`;
    expect(evaluate(greedy, 'a')).toContain('-ERR the request exceeded its');
    expect(ask('EXISTS', 'a')).toBe(':0\r\n');
    expect(evaluate('return 1')).toBe(':1\r\n');
  });

  it.each([
    ['local function f() return f() + 1 end return f()', 'stack overflow'],
    ['local function f() return pcall(f) end return {f()}', '*'],
    ["return ('x'):rep(300000):find(('.-'):rep(150) .. 'y')", 'work budget'],
    ["return ('a'):rep(100000):find(('a?'):rep(100000))", 'stack overflow'],
    ["return cmsgpack.unpack(('\\145'):rep(100000))", 'stack overflow'],
    ["return cjson.decode(('['):rep(100000))", 'too many nested'],
    ['local t = {} t[1] = t return t', 'reached lua stack limit'],
    ["redis.call('VADD', KEYS[1], 1)", 'Quorate does not support'],
  ])('ends in time: %s', (script, reply) => {
    expect(evaluate(script, 'a')).toContain(reply);
  });
});

describe('the shard of a script', () => {
  const other = ['b', 'c', 'd', 'e', 'f'].find(
    (key) => slotOfKey(Buffer.from(key)) >> 12 !== slotOfKey(Buffer.from('a')) >> 12,
  );

  it('must have its undeclared keys', () => {
    expect(evaluate("return redis.call('GET', '{a}1')", 'a', other as string)).toContain(
      'only use the keys that it declares',
    );
    expect(evaluate(`return redis.call('GET', '${other}')`, 'a')).toContain(
      '-ERR Script attempted to access a non local key',
    );
    expect(evaluate(`return redis.call('SET', '{a}b', 1)`, 'a')).toBe('+OK\r\n');
  });

  const call = (words: string): string =>
    ask('EVAL', 'return redis.call(unpack(ARGV))', '1', 'a', ...words.split(' '));

  it.each([
    'KEYS *',
    'KEYS *{a}',
    'KEYS {a*}',
    'KEYS {}{a}*',
    'KEYS \\{a}*',
    `KEYS {${other}}*`,
    'SCAN 0',
    'SCAN 0 MATCH {a}* MATCH *',
    'SCAN 0 TYPE match {a}*',
    'RANDOMKEY',
    'DBSIZE',
  ])('never represents all shards: %s is rejected', (words) => {
    expect(call(words)).toMatch(
      /^-ERR '\w+' in a script would miss the keys of other shards.*quorate place /,
    );
  });

  it.each(["'KEYS'", "'SCAN', 0, 'MATCH'"])('is not chosen by a pattern that is too long: %s', (words) => {
    expect(evaluate(`return redis.pcall(${words}, string.rep('?', 1025))`, 'a')).toBe(
      '-ERR pattern is longer than 1024 bytes\r\n',
    );
  });

  it('can be searched for keys that no other shard can have', () => {
    ask('MSET', 'a', '1', 'user:{a}:name', '2');
    expect(call('KEYS a')).toBe('*1\r\n$1\r\na\r\n');
    expect(call('KEYS user:{a}*')).toBe('*1\r\n$13\r\nuser:{a}:name\r\n');
    expect(call('SCAN 0 COUNT 5 MATCH user:{a}*')).toBe('*2\r\n$1\r\n0\r\n*1\r\n$13\r\nuser:{a}:name\r\n');
  });

  it('is the only one there is, if the cluster has one shard', () => {
    harness = new RespHarness({}, new KvGateway(1));
    client = harness.connect();
    expect(
      evaluate(`return redis.call('MSET', KEYS[1], 1, KEYS[2], 2, 'third', 3)`, 'a', other as string),
    ).toBe('+OK\r\n');
    expect([call('DBSIZE'), call('KEYS t*')]).toEqual([':3\r\n', '*1\r\n$5\r\nthird\r\n']);
  });
});

it("a script sees its entry's time, and every run gets different random numbers", () => {
  const script = `redis.call('INCR', KEYS[1]) return {redis.call('TIME')[1], math.random(1000000)}`;
  const first = evaluate(script, 'a');
  expect(first).toContain('$10\r\n1700000000\r\n');
  expect(evaluate(script, 'a')).not.toBe(first);
});

describe('EVALSHA at another node', () => {
  const DIGEST = 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db';
  const NO_SCRIPT = '-NOSCRIPT No matching script. Please use EVAL.\r\n';
  let buses: FakeBuses;
  let here: RespHarness;
  let there: RespHarness;

  beforeEach(() => {
    buses = new FakeBuses();
    here = new RespHarness({}, new KvGateway(), buses.bus(3));
    there = new RespHarness({}, new KvGateway(), buses.bus(4));
  });

  it('finds a script whose announcement was lost, and keeps the order of replies', () => {
    const [a, b] = [here.connect(), there.connect()];
    expect(here.ask(a, multibulk('SCRIPT', 'LOAD', 'return 1'))).toContain(DIGEST);
    buses.drop();
    expect(there.ask(b, multibulk('EVALSHA', DIGEST, '0') + multibulk('PING'))).toBe('');
    while (buses.deliver());
    there.settle();
    expect(b.text).toBe(':1\r\n+PONG\r\n');
  });

  it('gives a node that connects the newest scripts that fit in 1 MiB, so they outlive this node', () => {
    const [a, b] = [here.connect(), there.connect()];
    const digests = ['return 1', 'return 2'.padEnd(600_000), 'return 3'.padEnd(600_000)].map((text) =>
      here.ask(a, multibulk('SCRIPT', 'LOAD', text)).slice(5, -2),
    );
    buses.drop();
    buses.bus(3).linkUp(4);
    while (buses.deliver());
    buses.cut(3);
    expect(there.ask(b, multibulk('SCRIPT', 'EXISTS', ...digests))).toBe('*3\r\n:1\r\n:0\r\n:1\r\n');
  });

  it('replies NOSCRIPT when no node has the script, or none responds', () => {
    const b = there.connect();
    there.ask(b, multibulk('EVALSHA', DIGEST, '0'));
    while (buses.deliver());
    there.settle();
    expect(b.text).toBe(NO_SCRIPT);
    there.ask(b, multibulk('EVALSHA', DIGEST, '0'));
    buses.drop();
    there.time.advance(1000);
    there.settle();
    expect(b.text).toBe(NO_SCRIPT + NO_SCRIPT);
  });

  it('no longer finds a script after any node has flushed its scripts', () => {
    const [a, b] = [here.connect(), there.connect()];
    here.ask(a, multibulk('EVAL', 'return 1', '0'));
    while (buses.deliver());
    expect(there.ask(b, multibulk('SCRIPT', 'EXISTS', DIGEST))).toBe('*1\r\n:1\r\n');
    here.ask(a, multibulk('SCRIPT', 'FLUSH'));
    while (buses.deliver());
    there.ask(b, multibulk('SCRIPT', 'EXISTS', DIGEST));
    while (buses.deliver());
    there.settle();
    expect(b.text).toBe('*1\r\n:1\r\n*1\r\n:0\r\n');
  });
});

it('a node with too many scripts evicts the least recently used one', () => {
  const load = (text: string): string => ask('SCRIPT', 'LOAD', text.padEnd(1_000_000)).slice(5, -2);
  const [byDigest = '', byText = '', unused = ''] = ['return 1', 'return 2', 'return 3'].map(load);
  for (let i = 0; i < 16; i++) {
    load(`return -${i}`);
    load('return 2');
    ask('SCRIPT', 'EXISTS', byDigest);
  }
  expect(ask('SCRIPT', 'EXISTS', byDigest, byText, unused)).toBe('*3\r\n:1\r\n:1\r\n:0\r\n');
  expect(ask('INFO', 'stats')).toContain('evicted_scripts:3\r\n');
});

describe('in a transaction', () => {
  it('a script can be loaded, called by its digest, and flushed, in this order', () => {
    const digest = 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db';
    ask('MULTI');
    ask('SCRIPT', 'EXISTS', digest);
    ask('SCRIPT', 'LOAD', 'return 1');
    ask('EVALSHA', digest, '0');
    ask('SCRIPT', 'FLUSH');
    ask('EVALSHA', digest, '0');
    expect(ask('EXEC')).toBe(
      `*5\r\n*1\r\n:0\r\n$40\r\n${digest}\r\n:1\r\n+OK\r\n-NOSCRIPT No matching script. Please use EVAL.\r\n`,
    );
  });

  it('scripts run with the other commands, and one that fails undoes only itself', () => {
    ask('MULTI');
    ask('INCR', 'a');
    ask('EVAL', "return redis.call('INCR', KEYS[1])", '1', 'a');
    ask('EVAL', "redis.call('DEL', KEYS[1]) error('no')", '1', 'a');
    ask('EVAL_RO', "return redis.call('GET', KEYS[1])", '1', 'a');
    expect(ask('EXEC')).toMatch(/^\*4\r\n:1\r\n:2\r\n-ERR user_script:1: no .*\r\n\$1\r\n2\r\n$/);
  });
});

it.each([
  ["'OBJECT', 'ENCODING', KEYS[1]", '$3\r\nint\r\n'],
  ["'OBJECT', 'REFCOUNT', KEYS[1]", ':1\r\n'],
  ["'MEMORY', 'USAGE', KEYS[1]", ':19\r\n'],
  ["'INFO', 'replication', 'SERVER'", '\r\n\r\n# Replication\r\nrole:master\r\n'],
  ["'INFO'", 'redis_version:8.6.2\r\n'],
  ["'MEMORY', 'STATS'", '-ERR This Redis command is not allowed from script'],
  ["'MEMORY', 'DOCTOR'", '-ERR This Redis command is not allowed from script'],
  ["'OBJECT', 'ENCODING'", '-ERR Wrong number of args calling Redis command from script'],
  ["'OBJECT', 'NOSUCH'", '-ERR Unknown Redis command called from script'],
])('a script that calls %s gets only what is the same on all replicas', (call, reply) => {
  const harness = new RespHarness();
  const client = harness.connect();
  harness.ask(client, 'SET k 12\r\n');
  for (const version of [2, 3]) {
    const script = `redis.setresp(${version}) return redis.pcall(${call})`;
    expect(harness.ask(client, multibulk('EVAL', script, '1', 'k'))).toContain(reply);
  }
});
