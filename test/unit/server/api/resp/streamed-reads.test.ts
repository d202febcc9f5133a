/** Reads whose results exceed the limit on a whole result (docs/design/requests.md#long-replies). */
import { describe, expect, test } from 'vitest';

import { liveBlocks } from '../../../shard/kv/types/types-driver.js';
import { KvGateway } from './kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from './resp-harness.js';

const KIB = 1024;
/** Each collection exceeds this. A slice has 4 KiB. */
const REPLY_BYTES_MAX = 32 * KIB;
const OUTPUT_BYTES_MAX = 256 * KIB;
const members = Array.from({ length: 150 }, (_, i) => `m${i}`.padEnd(i % 50 === 0 ? 9000 : 300, '.'));
const fields = members.map((_, i) => `f${i}`);
/** In a node with two shards, `{a}` and `{b}` are in different ones. */
const strings = members.map((_, i) => `{${'ab'[i % 2]}}s${i}`);

type Command = readonly string[];

const FILL: Command[] = [
  ['RPUSH', '{b}list', ...members],
  ['HSET', '{a}hash', ...members.flatMap((each, i) => [`f${i}`, each])],
  ['SADD', '{a}set', ...members],
  ['SADD', '{b}small', 'x'],
  ['MSET', ...members.flatMap((each, i) => [strings[i] as string, each])],
  ...['{a}x', '{a}y'].flatMap((key) => members.map((each, i) => ['XADD', key, `${i + 1}`, 'f', each])),
  ['XGROUP', 'CREATE', '{a}x', 'group', '0'],
  ...[1, 2, 3].map(() => [
    'XREADGROUP',
    'GROUP',
    'group',
    'c'.repeat(300),
    'COUNT',
    '50',
    'STREAMS',
    '{a}x',
    '>',
  ]),
];
const HGETALL = ['HGETALL', '{a}hash'];
const LRANGE = ['LRANGE', '{b}list', '0', '-1'];
const GETS = strings.map((key) => ['GET', key]);
/** Each result is too short for a handle, and together they exceed the limits of a shard and of the node. */
const SHORT_GETS = Array.from({ length: 600 }, (_, i) => GETS[1 + (i % 48)] as Command);
const multi = (...commands: Command[]): Command[] => [['MULTI'], ...commands, ['EXEC']];

class Node {
  readonly gateway: KvGateway;
  readonly harness: RespHarness;
  readonly client: FakeStream;

  constructor(shards: number, isTiny = true, clientBytesMax = Infinity) {
    const limits = { replyBytesMax: REPLY_BYTES_MAX, slicedReplyBytesMax: REPLY_BYTES_MAX };
    this.gateway = new KvGateway(shards, undefined, isTiny ? limits : {});
    this.gateway.clientBytesMax = clientBytesMax;
    if (isTiny) this.gateway.slicedReplyBytesMax = 2 * REPLY_BYTES_MAX;
    this.harness = new RespHarness(isTiny ? { outputBytesMax: OUTPUT_BYTES_MAX } : {}, this.gateway);
    this.client = this.harness.connect();
    this.ask(FILL);
  }

  ask(commands: readonly Command[], client = this.client): string {
    client.writes = [];
    return this.harness.ask(client, commands.map((each) => multibulk(...each)).join(''));
  }

  /** Also checks that the commands leave nothing behind. */
  read(commands: readonly Command[]): string {
    const blocks = liveBlocks();
    const reply = this.ask(commands);
    expect([this.gateway.sources.count, this.gateway.memory.bytes, liveBlocks()]).toEqual([0, 0, blocks]);
    return reply;
  }
}

describe.each([1, 2])('with %d shards', (shards) => {
  const [node, reference] = [new Node(shards), new Node(shards, false)];

  test.each<[string, Command[]]>([
    ['XREAD', [['XREAD', 'STREAMS', '{a}x', '{a}none', '{a}y', '0', '0', '7']]],
    ['a blocking XREAD', [['XREAD', 'BLOCK', '0', 'STREAMS', '{a}x', '{a}y', '0', '149']]],
    ['HMGET', [['HMGET', '{a}hash', 'none', ...fields, 'none', 'f0']]],
    ['XPENDING', [['XPENDING', '{a}x', 'group', '-', '+', '1000']]],
    ['XINFO STREAM', [['XINFO', 'STREAM', '{a}x', 'FULL', 'COUNT', '0']]],
    ['HRANDFIELD', [['HRANDFIELD', '{a}hash', '149', 'WITHVALUES']]],
    ['DUMP', [['DUMP', '{b}list']]],
    ['a transaction of collections', multi(HGETALL, ['SCARD', '{a}set'], LRANGE, ['SUNION', '{a}set'])],
    ['a transaction of strings', multi(...GETS, ['DUMP', '{b}list'])],
    ['a transaction of short strings', multi(...SHORT_GETS, LRANGE)],
    ['a transaction of divided commands', multi(['MGET', ...strings], ['EXISTS', ...strings], LRANGE)],
    [
      'a transaction that copies keys',
      multi(['SDIFF', '{a}set', '{b}small', ...fields.slice(0, 9)], HGETALL),
    ],
    [
      'a transaction with commands for the node',
      [['WATCH', '{a}set'], ...multi(['PING'], HGETALL, ['ECHO', 'x'], ['GET', '{b}list'], LRANGE, ['PING'])],
    ],
  ])('%s gets the same reply as without limits', (_name, commands) => {
    const reply = node.read(commands);
    expect(reply.length, reply.slice(0, 200)).toBeGreaterThan(REPLY_BYTES_MAX);
    expect(reply === reference.ask(commands)).toBe(true);
  });

  test('a slow client gets one version of all keys of a transaction', () => {
    const changed = new Node(shards);
    const commands = multi(HGETALL, LRANGE, HGETALL, LRANGE);
    const slow = changed.harness.connect(false);
    changed.ask(commands, slow);
    expect(changed.gateway.sources.count).toBeGreaterThan(0);
    changed.ask([['HSET', '{a}hash', 'f1', 'new'], ['FLUSHALL']]);
    while (slow.bufferedBytes() > 0) {
      slow.drain();
      changed.harness.settle();
    }
    expect(slow.text === reference.ask(commands)).toBe(true);
  });

  test('a command that fails after it has left out elements releases them', () => {
    const failing = ['XREAD', 'STREAMS', '{a}x', '{a}hash', '0', '0'];
    expect(node.read([failing])).toMatch(/^-WRONGTYPE/);
    const commands = multi(LRANGE, failing, HGETALL, failing);
    expect(node.read(commands) === reference.ask(commands)).toBe(true);
  });

  test('a transaction that another shard aborts leaves no stream', () => {
    for (const key of ['{a}set', '{b}small']) {
      node.ask([['WATCH', key]]);
      for (const name of ['SADD', 'SREM']) node.ask([[name, key, 'new']], node.harness.connect());
      expect(node.read(multi(HGETALL, LRANGE))).toMatch(/\*-1\r\n$/);
    }
  });

  test('a transaction that closes its own connection leaves no stream', () => {
    const client = node.harness.connect();
    node.ask(
      multi(HGETALL, LRANGE, ['CLIENT', 'KILL', 'ID', `${node.harness.clientId(client)}`, 'SKIPME', 'no']),
      client,
    );
    expect([client.ended || client.destroyed, node.gateway.sources.count]).toEqual([true, 0]);
  });

  test('a negative count stays limited', () => {
    expect(node.read([['SRANDMEMBER', '{a}set', '-1000']])).toMatch(/^-ERR .*larger than this server/);
  });
});

test("a result that is written in full is limited by the node's free memory for clients", () => {
  const node = new Node(1, true, 100 * KIB);
  expect(node.read([['DUMP', '{b}list']])).toMatch(/^-ERR .*larger than this server/);
  expect(node.read(multi(LRANGE, ...GETS))).toMatch(
    /\r\nm149\.+\r\n\$9000.*replies of the transaction are larger/s,
  );
  expect(node.read([['HMGET', '{a}hash', ...fields]])).toBe(multibulk(...members));
});

test("short strings from several shards are limited by the node's memory for clients", () => {
  for (const clientBytesMax of [100 * KIB, 300 * KIB])
    expect(new Node(2, true, clientBytesMax).read(multi(...SHORT_GETS))).toMatch(/larger than this server/);
});

test('a long collection is streamed after thousands of shorter results', () => {
  const ranges = Array.from({ length: 8200 }, () => ['LRANGE', '{b}list', '1', '4']);
  const commands = multi(...ranges, HGETALL, LRANGE);
  expect(new Node(2).read(commands) === new Node(2, false).ask(commands)).toBe(true);
});

test('the written part of a streamed result counts toward the memory for clients', () => {
  const node = new Node(1);
  const slow = node.harness.connect(false);
  node.ask(multi(...GETS, ...GETS, ...GETS), slow);
  expect(node.gateway.memory.bytes).toBeGreaterThan(3 * members.join('').length);
  slow.destroy();
  node.harness.settle();
  expect([node.gateway.sources.count, node.gateway.memory.bytes]).toEqual([0, 0]);
});

test("a script's reply is converted to RESP2 inside a streamed transaction", () => {
  const script = "return {redis.call('LRANGE', KEYS[1], 0, 20), false}";
  const commands = multi(HGETALL, ['EVAL_RO', script, '1', '{b}list'], LRANGE);
  expect(new Node(1).read(commands) === new Node(1, false).ask(commands)).toBe(true);
});

test('a transaction with a write is returned whole', () => {
  const commands = multi(['LRANGE', '{b}list', '0', '40'], ['KEYS', '*'], ['DEL', 'none']);
  expect(new Node(1).read(commands) === new Node(1, false).ask(commands)).toBe(true);
});

describe.each([
  ['one shard', 1],
  ['three shards', 3],
])('with %s', (_name, shards) => {
  const [node, reference] = [new Node(shards), new Node(shards, false)];
  for (const each of [node, reference]) {
    each.ask([
      ['SELECT', '1'],
      ['SET', 'only'.repeat(3000), ''],
      ['SELECT', '2'],
    ]);
    for (const suffix of 'abcdef') each.ask([['MSET', ...members.flatMap((key) => [key + suffix, ''])]]);
    each.ask([['SELECT', '0']]);
  }
  const script = ['EVAL_RO', "return {redis.call('LRANGE', KEYS[1], 0, 20), false}", '1', '{b}list'];
  const inDatabase = (index: number, command: Command): Command[] => [
    ['SELECT', `${index}`],
    command,
    ['SELECT', '0'],
  ];

  test.each<[string, Command[]]>([
    ['DBSIZE and SCAN', [['DBSIZE'], HGETALL, ['SCAN', '0'], LRANGE, ['KEYS', 'none'], ['DBSIZE']]],
    ['RANDOMKEY', [...inDatabase(1, ['RANDOMKEY']), HGETALL, LRANGE]],
    ['a long KEYS', [LRANGE, ...inDatabase(2, ['KEYS', '*']), HGETALL]],
    [
      'RESP3',
      [
        ['HELLO', '3'],
        ['KEYS', '{a}h*'],
        HGETALL,
        script,
        ['MGET', 'none', '{a}s2', '{b}s1'],
        LRANGE,
        ['HELLO', '2'],
      ],
    ],
    [
      'a script that fails',
      [
        HGETALL,
        ['EVAL_RO', "return redis.call('GET', KEYS[1])", '1', '{b}list'],
        ['PING'],
        ['DBSIZE'],
        LRANGE,
      ],
    ],
    ['scripts', [script, HGETALL, script, script, LRANGE, script]],
    [
      'divided commands',
      [['EXISTS', ...strings], LRANGE, ['MGET', 'none', ...strings], ['GET', '{b}list'], HGETALL],
    ],
    ['one long part', [['MGET', '{a}s2', '{b}s1', '{a}s4'], LRANGE, ['EXISTS', '{a}set', '{b}list']]],
  ])('%s: the transaction gets the same reply as without limits', (_title, commands) => {
    const reply = node.read(multi(...commands));
    expect(reply.length, reply.slice(-200)).toBeGreaterThan(REPLY_BYTES_MAX);
    expect(reply === reference.ask(multi(...commands))).toBe(true);
  });
});

test.each([
  ['declares', '2'],
  ['does not declare', '1'],
])('a script that %s a key of another shard gets the same reply as without limits', (_name, keyCount) => {
  const text = "return {redis.call('GET', KEYS[1]), redis.call('GET', KEYS[2] or ARGV[1])}";
  const commands = multi(HGETALL, ['EVAL_RO', text, keyCount, '{a}s2', '{b}s1'], LRANGE);
  const reply = new Node(2).read(commands);
  expect(reply === new Node(2, false).ask(commands), reply.slice(0, 300)).toBe(true);
});
