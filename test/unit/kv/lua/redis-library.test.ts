/** The `redis` library, and the conversions between Lua and RESP. */
import { createHash } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/base/index.js';
import { createSha1 } from '../../../../src/adapters/hashes.js';
import { beginReply, endReply, ResultEncoder } from '../../../../src/kv/index.js';
import type { ScriptHost } from '../../../../src/kv/scripts/lua/host.js';
import { DIGEST, evalLua, runLua, startLua } from './run-lua.js';

const lines = (text: string): string => `${text.replaceAll('|', '\r\n')}\r\n`;
const bulk = (text: string): string => `$${text.length}\r\n${text}\r\n`;

function toResp2(reply: string): string {
  const out = new ByteWriter();
  const result = new ByteWriter();
  const begunAt = beginReply(result);
  result.bytes(Buffer.from(reply, 'latin1'));
  endReply(result, begunAt);
  new ResultEncoder().encode(out, result.buffer, 0, result.length, 2, 'eval');
  return Buffer.from(out.view()).toString('latin1');
}

/** Replies with the last argument, after a pause. */
const SLOW_ECHO: ScriptHost = {
  *call(args, _version, reply) {
    yield;
    const last = args.bytes.subarray(args.start(args.count - 1), args.end(args.count - 1));
    reply.bytes(Buffer.from(bulk(Buffer.from(last).toString('latin1')), 'latin1'));
  },
  createSha1,
  onLimit: () => undefined,
  randomSeed: () => 1,
  isAllowed: (args) => [undefined, true, false][args.count - 1],
};

describe('the reply of a script', () => {
  it.each<[string, string, string?]>([
    ['{1, -3.9, -0.5, "a\\r\\n", true, nil, 2}', '*5|:1|:-3|:0|$3|a||:1'],
    ['{2^62, 2^63, 0/0}', '*3|:4611686018427387904|:-9223372036854775808|:-9223372036854775808'],
    ['{false, type, {}, cjson.null}', '*4|_|_|*0|_', '*4|$-1|$-1|*0|$-1'],
    ['{redis.setresp(3) or true, false}', '*2|#t|#f', '*2|:1|:0'],
    ['{ok = "a\\r\\n+b\\0c", 1}', '+a  +b'],
    ['{{err = "E a\\r\\n:1\\r\\n", ok = "b"}, {err = 1}}', '*2|-E a  :1|*0'],
    [
      '{{double = 0.1}, {double = -1/0}}',
      '*2|,0.10000000000000001|,-inf',
      '*2|$19|0.10000000000000001|$4|-inf',
    ],
    ['{big_number = "1\\r\\n2"}', '(1  2', '$4|1  2'],
    ['{verbatim_string = {format = "\\n", string = "a\\r\\nb"}}', '=8|   :a|b', '$4|a|b'],
    ['{map = {a = {set = {b = 1}}, 7}}', '%2|:1|:7|$1|a|~1|$1|b', '*4|:1|:7|$1|a|*1|$1|b'],
    ['setmetatable({}, {__index = {1, ok = "a"}})', '*0'],
    ['{redis.error_reply("a"), redis.error_reply("-B c\\n"), redis.status_reply("d")}', '*3|-ERR a|-B c|+d'],
    ['redis.status_reply()', '-ERR wrong number or type of arguments'],
  ])('converts %s', (value, resp3, resp2 = resp3) => {
    const { reply } = runLua(`return ${value}`);
    expect([reply, toResp2(reply)]).toEqual([lines(resp3), lines(resp2)]);
  });

  it.each([
    ['{err = "E a\\r\\nb"}', 'E a  b'],
    ['{}', 'ERR unknown error'],
    ['true', 'ERR true'],
    ['("x"):rep(1e6), 0', 'ERR '.padEnd(65536, 'x')],
  ])('reports error(%s)', (value, message) => {
    expect(runLua(`error(${value})`).reply).toBe(`-${message} script: ${DIGEST}, on @user_script:1.\r\n`);
  });

  it('ends a cycle with an error element', () => {
    const { reply } = runLua('local t = {} t[1] = t return t');
    expect(toResp2(reply)).toBe(lines(`${'*1|'.repeat(1000)}-ERR reached lua stack limit`));
  });

  it('charges for each visit of a shared table', () => {
    const source = 'local t = {} for i = 1, 60 do t = {t, t} end return t';
    expect(runLua(source, { steps: 1e6 }).exceeded).toBe('steps');
  });

  it('counts toward the memory budget', () => {
    const source = 'local s, t = ("x"):rep(2^20), {} for i = 1, 1000 do t[i] = s end return t';
    expect(runLua(source).exceeded).toBe('memory');
  });
});

describe('the redis library', () => {
  it.each([
    ['*5|:-7|$0||$-1|*-1|*1|*0', '[-7,"",false,false,[{}]]'],
    ['*2|+OK|-ERR a', '[{"ok":"OK"},{"err":"ERR a"}]'],
    [':9223372036854775807', '9.2233720368548e+18'],
    ['*4|#t|_|#f|,1.5', '[true,null,false,{"double":1.5}]'],
    ['%2|$1|a|~1|$1|b|$1|c|%0', '{"map":{"a":{"set":{"b":true}},"c":{"map":{}}}}'],
    ['*2|(12|=5|txt:a', '[{"big_number":"12"},{"verbatim_string":{"format":"txt","string":"a"}}]'],
  ])('converts the reply %s', (reply, json) => {
    expect(evalLua('return cjson.encode(redis.call("x"))', { call: () => lines(reply) })).toBe(json);
  });

  it('passes numbers with 17 digits, and the version of RESP', () => {
    const call = (args: string[], version: number): string => bulk(`${version}: ${args.join(' ')}`);
    const source = 'local a = redis.call("", -1, 0.1, 2^53, 1e17) redis.setresp(3) return a, redis.call(1)';
    expect(evalLua(source, { call })).toBe('2:  -1 0.10000000000000001 9007199254740992 1e+17, 3: 1');
  });

  it.each([
    ['redis.call("x")', 'error: E failed'],
    ['redis.pcall("x").err', 'E failed'],
    ['redis.call()', 'error: Please specify at least one argument for this redis lib call'],
    ['redis.pcall("x", nil).err', 'ERR Lua redis lib command arguments must be strings or integers'],
    ['redis.setresp(4)', 'error: RESP version must be 2 or 3.'],
    ['redis.log(9, "x")', 'error: Invalid debug level.'],
    [
      'redis.log(redis.LOG_WARNING, "x"), redis.set_repl(redis.REPL_NONE), redis.breakpoint()',
      'nil, nil, false',
    ],
  ])('%s gives %s', (expression, expected) => {
    expect(evalLua(`return ${expression}`, { call: () => '-E failed\r\n' })).toBe(expected);
  });

  it('asks the host for permissions', () => {
    const source = 'local f = redis.acl_check_cmd return f("a", "b"), f("a", "b", "c"), pcall(f, "a")';
    expect(evalLua(source, { host: SLOW_ECHO })).toBe(
      'true, false, false, ERR Invalid command passed to redis.acl_check_cmd()',
    );
  });

  it('rejects a command of more than 64 MiB', () => {
    expect(evalLua('local s = ("x"):rep(22 * 2^20) redis.call(s, s, s)')).toMatch(/larger than the limit/);
  });

  it.each([1, 100_000])('keeps the commands of interleaved scripts apart (%i bytes)', (length) => {
    const source = 'redis.call("echo", "") return redis.call("echo", ARGV[1])';
    const texts = ['a', '\xff'].map((byte) => byte.repeat(length));
    const runs = texts.map((text) => startLua(source, { argv: [text], host: SLOW_ECHO, sliceSteps: 1 }));
    let steps;
    do steps = runs.map((run) => run.next());
    while (steps.some((step) => step.done !== true));
    expect(steps.map((step) => step.value?.reply)).toEqual(texts.map(bulk));
  });

  it.each([0, 55, 56, 64, 4096, 10_000])('computes the SHA-1 of %i bytes', (length) => {
    const bytes = Buffer.from(Array.from({ length }, (_, i) => i * 7));
    const digest = createHash('sha1').update(bytes).digest('hex');
    expect(evalLua('return redis.sha1hex(ARGV[1])', { argv: [bytes.toString('latin1')] })).toBe(digest);
  });
});
