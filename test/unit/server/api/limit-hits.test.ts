/** Every limit on a request is really exceeded, and is then counted once, with the command or script that hit it. */
import { createHash } from 'node:crypto';
import { describe, expect, it, onTestFinished, vi } from 'vitest';

import { STREAM_BLOCKING_CALLS_MAX, WATCHES_MAX } from '../../../../src/server/api/grpc/limits.js';
import { HIT_RECORDS_MAX, HITS_KEPT_MS } from '../../../../src/server/api/limit-hits.js';
import { REQUEST_LIMITS } from '../../../../src/server/api/limit-table.js';
import { Subscriptions } from '../../../../src/server/api/resp/pubsub/subscriptions.js';
import {
  CALL_OPERATION,
  OperationKind,
  UNARY_REQUESTS,
  WATCH_REQUEST,
} from '../../../../src/foundation/cache-codec/index.js';
import type { KvOptions } from '../../../../src/shard/kv/index.js';
import { batch, FakeMessageStream, GrpcHarness, utf8 } from './grpc/grpc-harness.js';
import { KvGateway } from './resp/kv-gateway.js';
import { multibulk, RespHarness } from './resp/resp-harness.js';

const KIB = 1024;
const MIB = 1024 * KIB;
const LOOP = 'while true do end';

type Harness = RespHarness | GrpcHarness;
type Command = readonly string[];

const text = (length: number): string => 'x'.repeat(length);
const names = (count: number): string[] => Array.from({ length: count }, (_, i) => `n${i}:`);
const script = (source: string): string => `script ${createHash('sha1').update(source).digest('hex')}`;
const gatewayWith = (limits: KvOptions['limits']): KvGateway =>
  new KvGateway(4, undefined, { requestStepsMax: 1_000_000, ...limits });
const encode = (command: Command): string =>
  `*${command.length}\r\n${command.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`;

/** Sends the commands one after the other on one connection. */
function redis(commands: readonly Command[], harness = new RespHarness()): Harness {
  const client = harness.connect();
  for (const command of commands) harness.ask(client, encode(command));
  return harness;
}

/** Sends the commands as unary generic calls. */
function grpc(commands: readonly Command[], harness = new GrpcHarness()): Harness {
  for (const [command = '', ...args] of commands)
    harness.call('Call', UNARY_REQUESTS.Call.encode({ command, args: args.map(utf8) }));
  return harness;
}

function hitsOf(harness: Harness): string[] {
  return harness.limitHits.recent().map(({ limit, source, count }) => `${limit}, ${source}, ${count}`);
}

/** The limit, the source of the hit, and what causes it. */
type Case = readonly [limit: string, source: string, run: () => Harness];

function ofCommand(limit: string, command: Command, before: readonly Command[] = []): Case {
  return [limit, `command ${command[0]}`, () => redis([...before, command])];
}

function ofScript(limit: string, source: string, limits?: KvOptions['limits']): Case {
  return [
    limit,
    script(source),
    () => redis([['EVAL', source, '0']], new RespHarness({}, limits && gatewayWith(limits))),
  ];
}

const COUNTING = "return redis.call('PUBLISH', 'n' .. math.random(9), '')";

const REDIS_CASES: readonly Case[] = [
  ofScript('work_steps', LOOP, {}),
  ofScript('work_memory', "return string.rep('x', 2^21)", { requestMemoryBytesMax: MIB }),
  ofScript('script_value_size', "return string.rep('x', 2^25 + 1)"),
  [
    'work_debt',
    script(LOOP),
    () => redis([['EVAL', LOOP, '0']], new RespHarness({}, gatewayWith({ debtStepsMax: 100_000 }))),
  ],
  ofCommand('key_bytes', ['get', text(64 * KIB)]),
  ofCommand('value_bytes', ['set', 'k', text(9 * MIB)]),
  ofCommand('bit_offset', ['setbit', 'k', `${2 ** 31}`, '1']),
  ofScript(
    'stream_entry_bytes',
    "local s = string.rep('x', 2^23 - 99) return redis.call('XADD', 's', '*', s, s, s, s, s, s, s, s)",
  ),
  ofCommand('grown_value_bytes', ['setrange', 'k', `${64 * MIB}`, 'x']),
  [
    'command_bytes',
    'command set',
    () => redis([['set', 'k', text(2 * KIB)]], new RespHarness({ commandBytesMax: KIB })),
  ],
  ofCommand('command_arguments', ['config', 'get', ...names(1024)]),
  ofCommand('command_keys', ['del', ...names(128 * 1024 + 1)]),
  ofCommand('blocking_keys', ['blpop', ...names(4097), '0']),
  ofCommand('bitfield_operations', ['bitfield', 'k', ...names(10_001).flatMap(() => ['get', 'u8', '0'])]),
  ofCommand('compared_bytes', ['lcs', 'k', 'k'], [['set', 'k', text(9000)]]),
  ofCommand('pattern_bytes', ['keys', text(1025)]),
  ofCommand('pattern_steps', ['config', 'get', ...names(1000).map(() => `*[${text(120)}]*`)]),
  ofScript('reply_bytes', "return string.rep('x', 9000)", { replyBytesMax: KIB, slicedReplyBytesMax: KIB }),
  [
    'keys_reply',
    'command keys',
    () =>
      redis(
        [
          ['mset', ...names(200).flatMap((name) => [name + text(600), 'v'])],
          ['keys', '*'],
        ],
        new RespHarness({}, Object.assign(new KvGateway(), { clientBytesMax: 32 * KIB })),
      ),
  ],
  [
    'listing_bytes',
    'command pubsub',
    () => {
      const harness = new RespHarness();
      redis([['subscribe', ...names(250).map((name) => name + text(15_000))]], harness);
      redis([['subscribe', ...names(250).map((name) => text(15_000) + name)]], harness);
      redis([['subscribe', ...names(250).map((name) => name + text(15_001))]], harness);
      return redis([['pubsub', 'channels']], harness);
    },
  ],
  [
    'unread_replies',
    'command get',
    () => {
      const gateway = new KvGateway(16);
      gateway.clientBytesMax = 4 * MIB;
      const harness = new RespHarness({ outputBytesMax: MIB }, gateway);
      redis([['set', 'k', text(5 * MIB)]], harness);
      // The write makes the read unrepeatable, and the first command delays its reply.
      const pipeline = multibulk('set', 'a', '1') + multibulk('get', 'k') + multibulk('set', 'k', '');
      harness.ask(harness.connect(), pipeline, (count) => Math.min(1, count - 1));
      return harness;
    },
  ],
  [
    'transaction_commands',
    'command ping',
    () => {
      const harness = new RespHarness();
      harness.ask(harness.connect(), `MULTI\r\n${'PING\r\n'.repeat(100_001)}`);
      return harness;
    },
  ],
  ofCommand('watched_bytes', ['watch', ...names(20).map((name) => name + text(60_000))]),
  ofCommand('cross_shard_bytes', ['sunion', ...names(50_000)]),
  ofCommand('script_bytes', ['eval', text(MIB + 1), '0']),
  ofCommand('function_bytes', ['function', 'load', text(MIB + 1)]),
  ofCommand('function_load_steps', ['function', 'load', `#!lua name=a\n${LOOP}`]),
  ofScript('script_stack', 'local function f() return 1 + f() end return f()'),
  ofScript('script_pattern_bytes', "return string.match('', string.rep('.', 300000))"),
  ofScript('script_call_bytes', "local s = string.rep('x', 2^25) return redis.call('MSET', 'a', s, 'a', s)"),
  ofScript(
    'script_published_bytes',
    "local s = string.rep('x', 2^23) for i = 1, 9 do redis.call('PUBLISH', 'c', s) end",
  ),
  [
    'script_subscriptions',
    script(COUNTING),
    () => redis([['EVAL', COUNTING, '0']], redis([['subscribe', ...names(22_000)]]) as RespHarness),
  ],
  ofCommand('channel_bytes', ['subscribe', text(16_001)]),
  ofCommand('subscriptions', ['subscribe', ...names(130_000)]),
  ofCommand('tracked_prefixes', ['client', 'tracking', 'on', 'bcast', 'prefix', text(1025)]),
];

const GRPC_CASES: readonly Case[] = [
  ['work_steps', script(LOOP), () => grpc([['eval', LOOP, '0']], new GrpcHarness({}, gatewayWith({})))],
  [
    'work_debt',
    script(LOOP),
    () => grpc([['eval', LOOP, '0']], new GrpcHarness({}, gatewayWith({ debtStepsMax: 100_000 }))),
  ],
  ['value_bytes', 'command rpush', () => grpc([['rpush', 'k', text(9 * MIB)]])],
  [
    'pattern_bytes',
    'command hscan',
    () =>
      grpc([
        ['hset', 'k', 'f', 'v'],
        ['hscan', 'k', '0', 'match', text(1025)],
      ]),
  ],
  [
    'value_bytes',
    'command set',
    () => {
      const harness = new GrpcHarness({ valueBytesMax: KIB });
      harness.call('Set', UNARY_REQUESTS.Set.encode({ key: utf8('k'), value: utf8(text(2 * KIB)) }));
      return harness;
    },
  ],
  [
    'key_bytes',
    'command BatchGet',
    () => {
      const harness = new GrpcHarness();
      harness.call('BatchGet', UNARY_REQUESTS.BatchGet.encode({ keys: [utf8(text(64 * KIB))] }));
      return harness;
    },
  ],
  [
    'grpc_result_bytes',
    'command get',
    () =>
      grpc(
        [
          ['set', 'k', text(MIB)],
          ['get', 'k'],
        ],
        new GrpcHarness({ grpcMessageBytesMax: MIB }),
      ),
  ],
  [
    'grpc_batch_operations',
    'command BatchGet',
    () => {
      const harness = new GrpcHarness();
      harness.call('BatchGet', UNARY_REQUESTS.BatchGet.encode({ keys: names(4097).map(utf8) }));
      return harness;
    },
  ],
  [
    'watch_filters',
    'command Watch',
    () => {
      const harness = new GrpcHarness();
      harness.handler
        .watch(new FakeMessageStream())
        .onMessage(WATCH_REQUEST.encode({ keys: [utf8(text(64 * KIB))] }));
      return harness;
    },
  ],
  [
    'grpc_blocking_calls',
    'command blpop',
    () => {
      const harness = new GrpcHarness();
      const call = CALL_OPERATION.encode({ command: 'blpop', args: ['q', '0'].map(utf8) });
      const message = batch((w) => {
        for (let id = 0; id <= STREAM_BLOCKING_CALLS_MAX; id++)
          w.ofShard(id, utf8(''), OperationKind.call, call);
      });
      harness.open().handler?.onMessage(message);
      harness.settle();
      return harness;
    },
  ],
];

describe.each([
  ['Redis', REDIS_CASES],
  ['gRPC', GRPC_CASES],
])('a %s client', (_protocol, cases) => {
  it.each(cases)('hits %s', (limit, source, run) => {
    const harness = run();
    expect(hitsOf(harness)).toEqual([`${limit}, ${source}, 1`]);
    expect(harness.counter('limit_hits_total', { limit })).toBe(1);
  });
});

it('every limit on a request has a case', () => {
  const tested = new Set([...REDIS_CASES, ...GRPC_CASES].map(([limit]) => limit));
  expect([...tested].sort()).toEqual(REQUEST_LIMITS.map(({ name }) => name).sort());
});

describe('a limit of the node is counted, but not blamed on a command', () => {
  const expectHits = (harness: Harness, limit: string, count: number): void =>
    expect([harness.counter('limit_hits_total', { limit }), hitsOf(harness)]).toEqual([count, []]);

  it('watches', () => {
    const harness = new GrpcHarness();
    for (let i = 0; i <= WATCHES_MAX; i++) harness.handler.watch(new FakeMessageStream());
    expectHits(harness, 'watches', 1);
  });

  it('queued_messages', () => {
    const isOverloaded = vi.spyOn(Subscriptions.prototype, 'isOverloaded', 'get').mockReturnValue(true);
    onTestFinished(() => isOverloaded.mockRestore());
    expectHits(redis([['publish', 'c', 'm']]), 'queued_messages', 1);
  });

  it('tracked_keys', () => {
    const setUp = ['hello 3', 'config set tracking-table-max-keys 2', 'client tracking on'];
    const commands = [...setUp, 'get a', 'get b', 'get b', 'get c'].map((line) => line.split(' '));
    expectHits(redis(commands), 'tracked_keys', 1);
  });
});

it('other errors, and values that look like an error, are not counted', () => {
  const lookalike = 'ERR key is longer than that';
  const harness = redis([['set', 'k', lookalike], ['get', 'k'], ['incr', 'k'], ['nothing']]);
  expect(hitsOf(harness)).toEqual([]);
});

it('each script of a pipeline gets its own hits, whatever the order of the results', () => {
  const harness = new RespHarness({}, gatewayWith({}));
  const sources = [LOOP, 'return 1', `${LOOP} `, LOOP];
  const pipeline = sources.map((source, i) => multibulk('EVAL', source, '1', `k${i}`)).join('');
  harness.ask(harness.connect(), pipeline, (count) => count - 1);
  expect(hitsOf(harness).sort()).toEqual(
    [`work_steps, ${script(LOOP)}, 2`, `work_steps, ${script(`${LOOP} `)}, 1`].sort(),
  );
});

it('the records are bounded, and are forgotten when the hits stop', () => {
  const { limitHits, time } = new RespHarness();
  const hit = (command: string): void => limitHits.onError('ERR key is longer than 1 byte', command);
  for (const command of names(2 * HIT_RECORDS_MAX)) {
    hit('get');
    hit(command);
  }
  expect(limitHits.recent()).toHaveLength(HIT_RECORDS_MAX);
  time.advance(HITS_KEPT_MS - 1);
  hit('get');
  time.advance(1);
  expect(limitHits.recent()).toMatchObject([{ source: 'command get', count: 2 * HIT_RECORDS_MAX + 1 }]);
  time.advance(HITS_KEPT_MS);
  hit('get');
  expect(limitHits.recent()).toMatchObject([{ count: 1 }]);
});
