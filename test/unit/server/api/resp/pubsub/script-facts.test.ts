/** Subscriber counts and idle times, which aren't part of a shard's state. */
import { expect, it } from 'vitest';
import { needsOf } from '../../../../../../src/server/api/script-needs.js';
import { Prng } from '../../../../../../src/foundation/base/index.js';
import { IdleTimes } from '../../../../../../src/shard/kv/state/idle-times.js';
import { multibulk } from '../resp-harness.js';
import { HarnessCluster } from './harness-cluster.js';

function connected() {
  const w = new HarnessCluster(2);
  const client = w.connect(1);
  const call = (...words: string[]): string => w.ask(1, client, multibulk(...words));
  return { w, call, wait: (seconds: number) => (w.node(1).gateway.nowMs += 1000 * seconds) };
}

it.each([
  [
    "redis.call('publish', 'c', 1) if x then rcall(\"PUBLISH\", 'c', 2) end return redis.call('get', 'k')",
    false,
  ],
  ["if redis.call('PUBLISH', 'c', 1) == 0 then end", true],
  ["return 'n'..redis.pcall('spublish', 'c', 1)", true],
  ["local name = 'publish' return redis.call(name, 'c', 1)", true],
  ['local n =\n redis.call(ARGV[1], KEYS[1], 1)', 'ifNamed'],
  ['redis.call(ARGV[1], KEYS[1], 1)', false],
])('whether %j needs subscriber counts is %s', (text, expected) => {
  expect(needsOf(text).subscribers).toBe(expected);
});

it('PUBLISH in a script counts the subscribers of all nodes, among many channels', () => {
  const { w, call } = connected();
  w.ask(2, w.connect(2), multibulk('SUBSCRIBE', ...Array.from({ length: 500 }, (_, i) => `room:${i}`)));
  w.ask(1, w.connect(1), 'PSUBSCRIBE room:*9\r\nSSUBSCRIBE room:499\r\n');
  const script = "return redis.call(ARGV[1], 'room:' .. ARGV[2], 'hello')";
  expect(call('EVAL', script, '0', 'publish', '499')).toBe(':2\r\n');
  expect(call('EVAL', script, '2', 'a', 'b', 'spublish', '499')).toBe(':1\r\n');
  call('MULTI');
  for (const room of ['498', '499', '500']) call('EVAL', script, '0', 'publish', room);
  expect(call('EXEC')).toBe('*3\r\n:1\r\n:2\r\n:0\r\n');
});

it("a script gets a channel's true count, or fails and is rolled back", () => {
  const { w, call } = connected();
  const subscribe = (first: number, count: number) =>
    w.ask(
      2,
      w.connect(2),
      multibulk('SUBSCRIBE', ...Array.from({ length: count }, (_, i) => `room:${first + i}:in`)),
    );
  const stored = "redis.call('INCR', KEYS[1]) return redis.call('PUBLISH', redis.call('GET', KEYS[2]), 'm')";
  const run = (script: string) => call('EVAL', script, '2', '{k}n', '{k}channel', '299');
  call('SET', '{k}channel', 'room:299:in');
  subscribe(0, 20_000);
  expect(run(stored)).toBe(':1\r\n');
  subscribe(20_000, 2_000);
  expect(run(stored)).toMatch(/^-ERR there are too many subscriptions/);
  expect(call('GET', '{k}n')).toBe('$1\r\n1\r\n');
  w.ask(2, w.connect(2), 'PSUBSCRIBE other:* room:2*\r\n');
  const spelled =
    "local id = ARGV[1]\nlocal room = 'room:' .. id .. ':in'\nreturn redis.call('PUBLISH', room, 'm')";
  expect(run(spelled)).toBe(':2\r\n');
  for (const message of ["'m'", "('m'):rep(1e6)"])
    expect(run(`redis.call('PUBLISH', ('x'):rep(2), ${message}) ${spelled}`)).toBe(':2\r\n');

  const client = w.connect(1);
  w.node(1).send(client, multibulk('EVAL', spelled, '0', '299'));
  w.buses.drop();
  w.advance(6_000);
  expect(client.text).toMatch(/^-TRYAGAIN /);
});

it.each([
  "return redis.call('PUBLISH', string.format('room:%d:in', ARGV[1]), 'm')",
  "local room = 'room:'\n  .. ARGV[1] .. ':in'\nreturn redis.call('PUBLISH', room, 'm')",
  "local room = ARGV[1]\nlocal function tell(room) return redis.call('PUBLISH', room, 'm') end\nreturn tell('room:' .. room .. ':in')",
  "local args = {'room:' .. ARGV[1] .. ':in'}\nreturn redis.call('PUBLISH', args[1], 'm')",
  "ARGV[1] = 'room:' .. ARGV[1] .. ':in'\nreturn redis.call('PUBLISH', ARGV[1], 'm')",
  "local room = 'x'\nfor _, room in ipairs({'room:7:in'}) do return redis.call('PUBLISH', room, 'm') end",
  "return redis.call(ARGV[2], 'room:' .. ARGV[1] .. ':in', 'm')",
])('%j gets its count among many subscriptions', (script) => {
  const { w, call } = connected();
  w.ask(2, w.connect(2), multibulk('SUBSCRIBE', ...Array.from({ length: 600 }, (_, i) => `room:${i}:in`)));
  expect(call('EVAL', script, '0', '7', 'publish')).toBe(':1\r\n');
});

it.each([
  'return redis.call(ARGV[3], KEYS[2], ARGV[1])',
  "local channel = ARGV[2]\n-- Send it.\nlocal n = redis.call(ARGV[1], channel, 'm')",
  "redis.register_function('f', function(keys, args) return redis.call('PUBLISH', args[1], 'm') end)",
])("%j doesn't need a list of all channels", (script) => {
  expect(needsOf(script).hasOtherChannels).toBe(false);
});

it('the scripts of a long transaction get their counts among many subscriptions', () => {
  const { w, call } = connected();
  w.ask(2, w.connect(2), multibulk('SUBSCRIBE', ...Array.from({ length: 200 }, (_, i) => `room:${i}`)));
  call('MULTI');
  for (let i = 0; i < 800; i++)
    call('EVAL', "return redis.call('PUBLISH', ARGV[1], '')", '0', `room:${i % 200}`);
  expect(call('EXEC')).toBe(`*800\r\n${':1\r\n'.repeat(800)}`);
});

it('INFO in a script has only the fixed sections, and says so if another one is named', () => {
  const { call } = connected();
  const info = (...words: string[]) => call('EVAL', "return redis.call('INFO', unpack(ARGV))", '0', ...words);
  for (const words of [[], ['everything']])
    expect(info(...words).match(/^# \w+/gm)).toEqual(['# Server', '# Replication', '# Cluster']);
  for (const words of [['clients'], ['server', 'memory']])
    expect(info(...words)).toMatch(/^-ERR .*Send INFO outside the script/);
});

it.each([
  ['EXISTS k, TYPE k, TTL k, WATCH k, OBJECT ENCODING k', 7],
  ['GET k', 0],
  ['APPEND k x', 0],
  ['CLIENT NO-TOUCH on, GET k, MGET k a b, MULTI, GET k, EXEC', 7],
  ['CLIENT NO-TOUCH on, TOUCH k', 0],
  ['CLIENT NO-TOUCH on, DEL k, SET k 1', 0],
])('after %s, the idle time is %i', (commands, seconds) => {
  const { call, wait } = connected();
  call('SET', 'k', '1');
  wait(7);
  for (const command of commands.split(', ')) expect(call(...command.split(' '))).not.toMatch(/^-/);
  expect(call('OBJECT', 'IDLETIME', 'k')).toBe(`:${seconds}\r\n`);
});

it('RESTORE sets the idle time, which a script that writes gets for its declared keys', () => {
  const { call } = connected();
  call('SET', '{k}2', '1');
  call(
    'RESTORE',
    'k',
    '0',
    call('DUMP', '{k}2')
      .replace(/^.*\r\n/, '')
      .slice(0, -2),
    'IDLETIME',
    '1000',
  );
  const script = "return redis.call('OBJECT', 'IDLETIME', ARGV[1])";
  expect(call('EVAL', script, '1', 'k', 'k')).toBe(':1000\r\n');
  expect(call('EVAL', script, '1', 'k', '{k}2')).toContain('only the declared keys');
  expect(call('EVAL', `redis.call('INCR', 'k') ${script}`, '1', 'k', 'k')).toBe(':0\r\n');
});

it('idle times are never too high, and mostly exact, while the table grows', () => {
  const [times, prng, usedMs] = [new IdleTimes(), new Prng(1), new Map<number, number>()];
  let nowMs = 1e12;
  for (let i = 1; i < 20_000; i++, nowMs += 1000) {
    const lookupHash = Math.imul(prng.below(Math.min(i, 2000)), 0x9e3779b1) >>> 0;
    times.secondsOf(lookupHash, nowMs, usedMs.size);
    times.touch({ lookupHash }, { nowMs });
    usedMs.set(lookupHash, nowMs);
  }
  const errors = [...usedMs].map(([hash, ms]) => times.secondsOf(hash, nowMs, 2000) - (nowMs - ms) / 1000);
  expect(Math.max(...errors)).toBe(0);
  expect(errors.filter((error) => error < 0).length).toBeLessThan(100);
  times.restart();
  expect([...usedMs.keys()].filter((hash) => times.secondsOf(hash, nowMs, 2000) > 0)).toEqual([]);
});
