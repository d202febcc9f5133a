/**
 * A cross-shard request must behave exactly as it does in a single shard, whatever happens to the shards between its
 * steps.
 */
import { expect, test } from 'vitest';

import { ByteReader, ByteWriter, NO_PLACEMENTS, Prng } from '../../../../../src/foundation/base/index.js';
import {
  appendCommand,
  beginNestedCommands,
  beginTransaction,
  finishTransaction,
  isWriteOp,
  REMOTE_KEY_BYTES_MAX,
} from '../../../../../src/shard/protocol/index.js';
import { createKv, type Kv } from '../../../../../src/shard/kv/index.js';
import { slotRanges } from '../../../../../src/foundation/topology/index.js';
import { expectEqual } from '../../../../support/expect-equal.js';
import { freeClosedTables } from '../../../../support/table-memory.js';
import { DirectTransactions } from '../../../../support/direct-transactions.js';
import { seedsToPlay } from '../../../../support/runner/run-length.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { call, chunksOf, encodeEntry, loadedFrom, showResult, type Shown } from '../kv-driver.js';

const OPTIONS = { hashSeed: 42, valueBytesMax: 1024 * 1024, scripts: scriptRunner };
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
const SCRIPTS = [
  "local v = redis.pcall('GET', KEYS[1]) if type(v) == 'string' then redis.call('SET', KEYS[2], v .. '+', 'PX', 90000) end return v",
  "redis.pcall('RPUSH', KEYS[1], 'x') redis.pcall('PEXPIRE', KEYS[2], 80000) return redis.call('EXISTS', KEYS[1], KEYS[2])",
  "redis.call('DEL', KEYS[1]) redis.call('HSET', KEYS[2], 'f', 'v') return redis.call('PTTL', KEYS[2])",
];

/** A leader that pauses often, and a follower that is repeatedly reloaded from a snapshot. */
class Shard {
  leader: Kv;
  private follower: Kv;
  private index = 0;
  private readonly out = new ByteWriter();
  /** The state hash at the follower's last reload, or '' if it has applied a write since. */
  private reloadedHash = '';

  constructor(range: { firstSlot: number; lastSlot: number }) {
    this.leader = createKv({ ...OPTIONS, ...range, sliceSteps: 300 });
    this.follower = createKv({ ...OPTIONS, ...range });
  }

  run(request: Uint8Array, nowMs: number): Uint8Array {
    const { out } = this;
    out.reset();
    const isWrite = isWriteOp(request[0] as number);
    if (isWrite) this.reloadedHash = '';
    const entry = encodeEntry(nowMs, isWrite ? [request] : []);
    this.leader.apply(++this.index, 1, entry, {
      onResult: (_, bytes, start, end) => out.bytes(bytes, start, end),
    });
    while (this.leader.isApplying) this.leader.continueApply();
    this.follower.apply(this.index, 1, entry, null);
    if (this.follower.stateHash() !== this.leader.stateHash()) throw new Error('the replicas differ');
    if (!isWrite)
      for (let status = this.leader.read(request, 0, request.length, nowMs, out); status !== 'done';)
        status = this.leader.continueRead();
    return out.take();
  }

  reloadFollower(): void {
    const hash = this.leader.stateHash();
    if (hash === this.reloadedHash) return;
    this.reloadedHash = hash;
    this.follower.close();
    freeClosedTables();
    this.follower = loadedFrom(chunksOf(this.leader), OPTIONS);
  }

  close(): void {
    for (const kv of [this.leader, this.follower]) kv.discardState();
  }
}

function drawCommand(prng: Prng): Uint8Array {
  const [a, b, c] = [prng.pick(KEYS), prng.pick(KEYS), prng.pick(KEYS)];
  const member = `m${prng.below(4)}`;
  const many = (count: number): string[] => Array.from({ length: count }, (_, i) => `m${i}`);
  const side = (): string => prng.pick(['LEFT', 'RIGHT']);
  const commands = [
    () => call('set', a, member.repeat(prng.pick([1, 1, 1, 100_000]))),
    () => call('pexpire', a, '70000'),
    () => call('rpush', a, ...many(prng.pick([2, 2, 300]))),
    () => call('sadd', a, ...many(prng.pick([2, 3, 300]))),
    () => call('zadd', a, '1', member, '2.5', 'z'),
    () => call('xadd', a, '*', 'field', member),
    () => call('mset', a, '1', b, '2', c, '3'),
    () => call('msetnx', a, '4', b, '5'),
    () => call('mget', a, b, c),
    () => call('del', a, b),
    () => call('del', a, b, c),
    () => call('exists', a, b, a),
    () => call(prng.pick(['rename', 'renamenx', 'copy', 'rpoplpush', 'lcs']), a, prng.below(9) === 0 ? a : b),
    () => call('copy', a, b, 'REPLACE'),
    () => call('lmove', a, b, side(), side()),
    () => call('blmove', a, b, side(), side(), prng.pick(['0', 'x'])),
    () => call('smove', a, b, member),
    () => call('lmpop', '2', a, b, side()),
    () => call('zmpop', '2', a, b, 'MIN', 'COUNT', '2'),
    () => call(prng.pick(['sunionstore', 'sinterstore', 'sdiffstore']), a, b, c),
    () => call('sintercard', '2', a, b),
    () => call(prng.pick(['zunionstore', 'zinterstore']), a, '2', b, c),
    () => call('zunion', '2', a, b, 'WITHSCORES'),
    () => call('xread', 'STREAMS', a, b, '0', '0'),
    () => call('xgroup|create', 'CREATE', a, 'g', '0', 'MKSTREAM'),
    () => call('xreadgroup', 'GROUP', 'g', member, 'COUNT', '1', 'STREAMS', a, b, '>', prng.pick(['>', '0'])),
    () => evalCommand(prng.pick(SCRIPTS), [a, b]),
  ];
  return prng.pick(commands)();
}

function drawRequest(prng: Prng): Uint8Array {
  if (prng.below(4) > 0) return drawCommand(prng);
  return transactionOf(Array.from({ length: 1 + prng.below(4) }, () => drawCommand(prng)));
}

function transactionOf(commands: readonly Uint8Array[]): Uint8Array {
  const w = new ByteWriter();
  beginTransaction(w, 0);
  const commandsAt = beginNestedCommands(w);
  for (const command of commands) appendCommand(w, command, 0, command.length);
  finishTransaction(w, 0, commandsAt, commands.length, !commands.some(([op = 0]) => isWriteOp(op)));
  return w.view();
}

const shown = (result: Uint8Array): Shown => showResult(new ByteReader(result));

/** A cluster with four shards and a cluster with one. `compare` runs a request in both. */
class Clusters {
  nowMs = 1_000_000;
  readonly shards: Shard[];
  private readonly single = new Shard({ firstSlot: 0, lastSlot: 16_383 });
  private readonly across: DirectTransactions;

  constructor(prng: Prng) {
    const ranges = slotRanges(4).map((range, i) => ({ shard: i + 1, ...range }));
    this.shards = ranges.map((range) => new Shard(range));
    this.across = new DirectTransactions(ranges, (id, request) => {
      const shard = this.shards[id - 1] as Shard;
      if (prng.below(8) === 0) shard.reloadFollower();
      return shard.run(request, this.nowMs);
    });
  }

  readonly compare = (request: Uint8Array, what: string): void => {
    const actual = shown(this.across.run(request, NO_PLACEMENTS));
    const expected = shown(this.single.run(request, this.nowMs));
    expectEqual(actual, expected, what);
  };

  close(): void {
    for (const shard of [...this.shards, this.single]) shard.close();
  }
}

const SEEDS = [1, 2, 3].slice(0, seedsToPlay(3));

test.each(SEEDS)('four shards answer and store what one shard does (seed %i)', (seed) => {
  const prng = new Prng(seed);
  const clusters = new Clusters(prng);
  const { compare, shards } = clusters;

  for (let step = 0; step < seedsToPlay(500); step++, clusters.nowMs += prng.below(2000)) {
    const request = drawRequest(prng);
    compare(request, `step ${step}: ${Buffer.from(request.subarray(0, 200)).toString('latin1')}`);
    for (const key of KEYS) {
      for (const words of [
        ['type'],
        ['pttl'],
        ['strlen'],
        ['lrange', '0', '9'],
        ['scard'],
        ['zrange', '0', '-1', 'WITHSCORES'],
        ['xlen'],
      ])
        compare(call(words[0] as string, key, ...words.slice(1)), `after step ${step}: ${words[0]} ${key}`);
    }
    for (const { leader } of shards)
      expect(leader.transactions.prepared.size + leader.transactions.commits.size).toBe(0);
  }
  clusters.close();
});

const callOf = ([name = '', ...args]: readonly string[]): Uint8Array => call(name, ...args);
const STREAMS = 'xadd a 1-1 f v; xadd b 1-1 f v; xgroup|create CREATE a g 0; xgroup|create CREATE b g 0';

// The generic call in the gRPC and HTTP APIs checks only the number of arguments.
test.each([
  [STREAMS, 'xread COUNT 1 BLOCK 1 STREAMS a b 0 0'],
  [STREAMS, 'xreadgroup GROUP g me COUNT 1 NOACK STREAMS a b > 0'],
  ['rpush b 1 2 3', 'lmpop 2 a b LEFT COUNT 1'],
  ['rpush b 1 2 3', 'blmpop 0 2 a b LEFT COUNT 1'],
  ['rpush a 1 2 3', 'blmove a b LEFT LEFT 0'],
  ['rpush b 1 2 3', 'blpop a b 0'],
  ['zadd b 1 m', 'zmpop 2 a b MIN COUNT 1'],
  ['zadd b 1 m', 'zunionstore c 2 a b WEIGHTS 1 2'],
  ['sadd a m; sadd b m', 'sintercard 2 a b LIMIT 1'],
  ['set a 1', 'copy a b DB 0 REPLACE'],
])('a wrong argument gets the same answer as in one shard: %s; %s', (setup, text) => {
  const clusters = new Clusters(new Prng(1));
  const words = text.split(' ');
  for (let at = 1; at < words.length; at++) {
    for (const wrong of ['x', '', '-1', '1', '3', '$', 'STREAMS', 'GROUP']) {
      for (const each of `del a b c x; ${setup}`.split('; ')) clusters.compare(callOf(each.split(' ')), each);
      clusters.compare(callOf(words.with(at, wrong)), words.with(at, wrong).join(' '));
    }
  }
  clusters.close();
});

test('a string that is changed without a notification returns to its shard as a string', () => {
  for (const key of KEYS) {
    const clusters = new Clusters(new Prng(1));
    const [from = '', to = ''] = KEYS.filter((other) => other !== key);
    clusters.compare(call('sadd', from, ...Array.from({ length: 300 }, (_, i) => `m${i}`)), 'sadd');
    clusters.compare(call('pfadd', key, 'a'), 'pfadd');
    const commands = [call('sunionstore', to, from), call('pfdebug', 'TODENSE', key)];
    clusters.compare(transactionOf(commands), `todense ${key}`);
    clusters.compare(call('get', key), `get ${key}`);
    clusters.close();
  }
});

test('XREADGROUP reads streams that are too large to be copied between shards', () => {
  const ranges = slotRanges(4).map((range, i) => ({ shard: i + 1, ...range }));
  const shards = ranges.map((range) => new Shard(range));
  const across = new DirectTransactions(ranges, (id, request) =>
    (shards[id - 1] as Shard).run(request, 1000),
  );
  const run = (...words: string[]): Shown => shown(across.run(callOf(words), NO_PLACEMENTS));
  const large = 'x'.repeat(1024 * 1024);
  for (const key of ['a', 'b']) {
    run('xadd', key, '1-1', 'f', key);
    for (let bytes = 0; bytes <= REMOTE_KEY_BYTES_MAX; bytes += large.length)
      run('xadd', key, '*', 'f', large);
    run('xgroup|create', 'CREATE', key, 'g', '0');
  }
  const reply = run(...'xreadgroup GROUP g me COUNT 1 STREAMS a b > >'.split(' '));
  expect(JSON.stringify(reply).match(/1-1/g)).toHaveLength(2);
  for (const shard of shards) shard.close();
});

test("the limit on copied values counts the field names that a stream's entries share", () => {
  const ranges = slotRanges(2).map((range, i) => ({ shard: i + 1, ...range }));
  const shards = ranges.map((range) => new Shard(range));
  let largestBytes = 0;
  const across = new DirectTransactions(ranges, (id, request) => {
    largestBytes = Math.max(largestBytes, request.length);
    return (shards[id - 1] as Shard).run(request, 1000);
  });
  const run = (script: string, ...keys: string[]): Shown =>
    shown(across.run(evalCommand(script, keys), NO_PLACEMENTS));
  /** Adds about 9 MiB of names, which take less than 1 MiB. */
  const fill = (key: string): string =>
    `local name = string.rep('n', 4000) for i = 1, 2400 do redis.call('XADD', ${key}, '*', name, i) end `;
  // The scripts run in the shard that has the larger values. The keys with the tag are in the other one.
  for (const key of ['b', 'c', 'f', 'g']) across.run(call('set', key, 'x'.repeat(2 ** 20)), NO_PLACEMENTS);
  const runAcross = (script: string, ...keys: string[]): Shown => run(script, ...keys, 'b', 'c', 'f', 'g');
  const replies = [runAcross(fill('KEYS[1]').repeat(2), '{a}1')];
  for (const key of ['{a}1', '{a}2']) run(fill('KEYS[1]'), key);
  replies.push(runAcross('return 1', '{a}1', '{a}2'));
  run(fill('KEYS[1]'), '{a}1');
  replies.push(runAcross('return 1', '{a}1'));
  expect(replies).toEqual(Array(3).fill('-tooLargeAcrossShards'));
  expect(largestBytes).toBeLessThan(REMOTE_KEY_BYTES_MAX);
  for (const shard of shards) shard.close();
});

test('a request that copies values between shards is rejected if it has too many keys', () => {
  const ranges = slotRanges(2).map((range, i) => ({ shard: i + 1, ...range }));
  const across = new DirectTransactions(ranges, () => expect.unreachable());
  const keys = Array.from({ length: 32 * 1024 + 1 }, (_, i) => `k${i}`);
  expect(shown(across.run(call('sunion', ...keys), NO_PLACEMENTS))).toBe('-tooLargeAcrossShards');
});
