/** The `redis` library, and the conversions between Lua and RESP. */
import { createHash } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/foundation/base/index.js';
import { createSha1 } from '../../../../src/adapters/hashes.js';
import { beginReply, endReply, ResultEncoder } from '../../../../src/shard/protocol/index.js';
import { KvError, putBytes, putErrorText, putString, Tag } from '../../../../src/shard/protocol/result.js';
import type { ScriptHost } from '../../../../src/shard/lua/host.js';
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
const slowEcho = (result = new ByteWriter()): ScriptHost => ({
  result,
  *call(args) {
    yield;
    result.reset();
    putBytes(result, args.bytes, args.start(args.count - 1), args.end(args.count - 1));
  },
  createSha1,
  onLimit: () => undefined,
  randomSeed: () => 1,
  isAllowed: (args) => (args.count === 1 ? 'unknown' : args.count === 2),
});

describe('the reply of a script', () => {
  it.each<[string, string, string?]>([
    ['{1, -3.9, -0.5, "a\\r\\n", true, nil, 2}', '*5|:1|:-3|:0|$3|a||:1'],
    ['{2^62, 2^63, 0/0}', '*3|:4611686018427387904|:-9223372036854775808|:-9223372036854775808'],
    ['{false, type, {}, cjson.null}', '*4|_|_|*0|_', '*4|$-1|$-1|*0|$-1'],
    ['{redis.setresp(3) or true, false}', '*2|#t|#f', '*2|:1|:0'],
    ['{ok = "a\\r\\n+b\\0c", 1}', '+a  +b'],
    ['{{err = "E a\\r\\n:1\\r\\n", ok = "b"}, {err = 1}}', '*2|-E a  :1|*0'],
    ['{{double = 0.1}, {double = -1/0}}', '*2|,0.1|,-inf', '*2|$3|0.1|$4|-inf'],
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
  const text = (value: string): number[] => [...Buffer.from(value)];
  const head = (tag: number, count: number): number[] => [tag, 0, 0, 0, count];
  const string = (value: string): number[] => [...head(Tag.bytes, value.length), ...text(value)];
  const ones = Array.from({ length: 6 }, () => 255);
  const double = [Tag.double, 3, ...text('1.5')];

  it.each<[string, string, (number | number[])[]]>([
    [
      '[-7,"",false,false,[{}]]',
      '[-7,"",null,null,[{}]]',
      [
        head(Tag.array, 5),
        Tag.int,
        255,
        ones,
        249,
        string(''),
        Tag.nil,
        Tag.nullArray,
        head(Tag.array, 1),
        head(Tag.array, 0),
      ],
    ],
    [
      '[{"ok":"OK"},{"ok":"set"},{"err":"E a"}]',
      'the same',
      [head(Tag.array, 3), Tag.ok, Tag.text, 3, text('set'), Tag.error, KvError.other, 0, 3, text('E\na')],
    ],
    ['9.2233720368548e+18', 'the same', [Tag.int, 127, ones, 255]],
    [
      '["a",["b"],"c",{}]',
      '{"map":{"a":{"set":{"b":true}},"c":{"map":{}}}}',
      [head(Tag.map, 2), string('a'), head(Tag.set, 1), string('b'), string('c'), head(Tag.map, 0)],
    ],
    [
      '["a","1.5","b","1.5"]',
      '[["a",{"double":1.5}],["b",{"double":1.5}]]',
      [head(Tag.pairs, 2), string('a'), double, string('b'), double],
    ],
    [
      '[["a",{}],["b",["c"]]]',
      '{"map":{"a":{},"b":["c"]}}',
      [head(Tag.table, 2), string('a'), head(Tag.array, 0), string('b'), head(Tag.array, 1), string('c')],
    ],
    ['"a"', '{"verbatim_string":{"format":"txt","string":"a"}}', [Tag.verbatim, 0, 1, text('a')]],
  ])('converts a result to %s, and with RESP3 to %s', (resp2, resp3, bytes) => {
    const call = (result: ByteWriter): void => result.bytes(Uint8Array.from(bytes.flat()));
    const source = 'return cjson.encode(redis.call("x"))';
    expect(evalLua(source, { call })).toBe(resp2);
    expect(evalLua(`redis.setresp(3) ${source}`, { call })).toBe(resp3 === 'the same' ? resp2 : resp3);
  });

  it.each([0, 20_000])('passes numbers with 17 digits, after a string of %i bytes', (length) => {
    const call = (result: ByteWriter, args: string[]): void => putString(result, args.slice(1).join(' '));
    const source = `return redis.call(("x"):rep(${length}), -1, 0.1, 2^53, 1e17)`;
    expect(evalLua(source, { call })).toBe('-1 0.1 9007199254740992 100000000000000000');
  });

  it.each([
    ['redis.call("x")', 'error: E failed'],
    ['(function() redis.call("x") end)()', 'error: E failed'],
    ['redis.pcall("x").err', 'E failed'],
    ['redis.call()', 'error: Please specify at least one argument for this redis lib call'],
    ['redis.pcall("x", nil).err', 'ERR Lua redis lib command arguments must be strings or integers'],
    ['redis.setresp(4)', 'error: RESP version must be 2 or 3.'],
    ['redis.log(9, "x")', 'error: Invalid log level.'],
    [
      'redis.log(redis.LOG_WARNING, "x"), redis.set_repl(redis.REPL_NONE), redis.breakpoint()',
      'nil, nil, false',
    ],
  ])('%s gives %s', (expression, expected) => {
    expect(evalLua(`return ${expression}`, { call: (result) => putErrorText(result, 'E failed') })).toBe(
      expected,
    );
  });

  it('asks the host for permissions', () => {
    const source = 'local f = redis.acl_check_cmd return f("a", "b"), f("a", "b", "c"), pcall(f, "a")';
    expect(evalLua(source, { host: slowEcho() })).toBe(
      'true, false, false, ERR Invalid command passed to redis.acl_check_cmd()',
    );
  });

  it('rejects a command of more than 64 MiB', () => {
    expect(evalLua('local s = ("x"):rep(22 * 2^20) redis.call(s, s, s)')).toMatch(/larger than the limit/);
  });

  it.each([1, 100_000])('keeps the commands of interleaved scripts apart (%i bytes)', (length) => {
    const source = 'redis.call("echo", "") return redis.call("echo", ARGV[1])';
    const texts = ['a', '\xff'].map((byte) => byte.repeat(length));
    const runs = texts.map((text) => startLua(source, { argv: [text], host: slowEcho(), sliceSteps: 1 }));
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
