/** A command or two of each family, through every interface that runs Redis' commands. */
import { fillerOf } from '../load/filler.js';
import type { Case, Prepare } from './case.js';
import type { Clients } from './clients.js';
import { KeySet, objectOf, random, times } from './data.js';

type Command = readonly [name: string, ...args: string[]];
type Send = (command: Command) => Promise<unknown>;

/** For a size: the commands that write the data, and a function that returns the next command to time. */
type Plan = (size: number) => { readonly data?: readonly Command[]; readonly next: () => Command };

const VALUE = fillerOf(100);
const COUNT_SCRIPT = `local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('EXPIRE', KEYS[1], 60) end
return {count, redis.call('TTL', KEYS[1])}`;
const JSON_SCRIPT = `local records = cjson.decode(redis.call('GET', KEYS[1]))
records[1].cents = records[1].cents + 1
return redis.call('SET', KEYS[1], cjson.encode(records))`;

const SENDERS = {
  redis:
    ({ redis }) =>
    ([name, ...args]) =>
      redis.call(name, args),
  resp:
    ({ resp }) =>
    ([name, ...args]) =>
      resp.call(name, args),
  proxy:
    ({ proxy }) =>
    ([name, ...args]) =>
      proxy.call(name, args),
  sdk:
    ({ sdk }) =>
    (command) =>
      sdk.call(...command),
  grpc:
    (clients) =>
    ([command, ...args]) =>
      clients.grpc('Call', { command, args: args.map((arg) => Buffer.from(arg)) }),
  http:
    (clients) =>
    async ([command, ...args]) =>
      JSON.parse(String(await clients.http('POST', '/v1/call', JSON.stringify({ command, args })))),
} satisfies Record<string, (clients: Clients) => Send>;

function commandCase(name: string, unit: string, sizes: number[], callers: number[], plan: Plan): Case {
  const through =
    (via: keyof typeof SENDERS): Prepare =>
    async (clients, size) => {
      const { data = [], next } = plan(size);
      await Promise.all(data.map(SENDERS[via === 'redis' ? via : 'resp'](clients)));
      const send: Send = SENDERS[via](clients);
      return () => send(next());
    };
  const interfaces = (['resp', 'proxy', 'sdk', 'grpc', 'http'] as const).map((via) => [via, through(via)]);
  return { name, unit, sizes, callers, redis: through('redis'), quorate: Object.fromEntries(interfaces) };
}

const member = (i: number): string => `user:${i}`;
const anyMember = (count: number): string => member(random.below(count));
const members = (count: number, first = 0): string[] => times(count, (i) => member(first + i));
const scored = (count: number, first = 0): string[] =>
  members(count, first).flatMap((each) => [String(random.below(1e6)), each]);
const hashOf = (count: number): Command => [
  'HSET',
  'hash',
  ...members(count).flatMap((each) => [each, fillerOf(20)]),
];
const boardOf = (count: number): Command => ['ZADD', 'board', ...scored(count)];
const degrees = (first: number): string => String(first + random.below(30_000) / 10_000);
const keys = new KeySet();

export const COMMAND_CASES: readonly Case[] = [
  commandCase('INCR', '', [1], [32], () => ({ next: () => ['INCR', keys.any()] })),
  commandCase('EXPIRE', '', [1], [32], () => ({
    data: keys.all.map((key) => ['SET', key, VALUE]),
    next: () => ['EXPIRE', keys.any(), '600'],
  })),
  commandCase('HGETALL', 'fields', [20, 2000], [8], (size) => ({
    data: [hashOf(size)],
    next: () => ['HGETALL', 'hash'],
  })),
  commandCase('HSET', 'fields', [20, 20_000], [32], (size) => ({
    data: [hashOf(size)],
    next: () => ['HSET', 'hash', anyMember(size), String(random.below(1e9))],
  })),
  commandCase('LMOVE', 'elements', [20, 20_000], [32], (size) => ({
    data: [['RPUSH', 'list', ...members(size)]],
    next: () => ['LMOVE', 'list', 'list', 'LEFT', 'RIGHT'],
  })),
  commandCase('LRANGE', 'elements', [20, 2000], [8], (size) => ({
    data: [['RPUSH', 'list', ...members(size)]],
    next: () => ['LRANGE', 'list', '0', '-1'],
  })),
  commandCase('SISMEMBER', 'members', [20, 20_000], [32], (size) => ({
    data: [['SADD', 'set', ...members(size)]],
    next: () => ['SISMEMBER', 'set', anyMember(size)],
  })),
  commandCase('SINTER', 'members', [50, 5000], [8, 2], (size) => ({
    data: [
      ['SADD', '{set}1', ...members(size)],
      ['SADD', '{set}2', ...members(size, Math.floor(0.95 * size))],
    ],
    next: () => ['SINTER', '{set}1', '{set}2'],
  })),
  commandCase('ZINCRBY', 'members', [50, 50_000], [32], (size) => ({
    data: [boardOf(size)],
    next: () => ['ZINCRBY', 'board', '1', anyMember(size)],
  })),
  commandCase('ZRANGE', 'members', [10, 1000], [8], (size) => ({
    data: [boardOf(20 * size)],
    next: () => ['ZRANGE', 'board', '0', String(size - 1), 'REV', 'WITHSCORES'],
  })),
  commandCase('ZUNIONSTORE', 'members', [50, 5000], [8, 1], (size) => ({
    data: [
      ['ZADD', '{board}1', ...scored(size)],
      ['ZADD', '{board}2', ...scored(size, size >> 1)],
    ],
    next: () => ['ZUNIONSTORE', '{board}3', '2', '{board}1', '{board}2'],
  })),
  commandCase('XADD', 'B', [100, 10_000], [32], (size) => {
    const body = fillerOf(size);
    return { next: () => ['XADD', 'stream', 'MAXLEN', '~', '1000', '*', 'body', body] };
  }),
  commandCase('XRANGE', 'entries', [10, 1000], [8], (size) => ({
    data: times(size, () => ['XADD', 'stream', '*', 'body', VALUE]),
    next: () => ['XRANGE', 'stream', '-', '+'],
  })),
  commandCase('PFADD', '', [1], [32], () => ({ next: () => ['PFADD', 'count', anyMember(1e9)] })),
  commandCase('PFCOUNT', 'members', [100, 20_000], [4], (size) => ({
    data: times(3, (i) => ['PFADD', `{count}${i}`, ...members(size, (i * size) >> 1)]),
    next: () => ['PFCOUNT', '{count}0', '{count}1', '{count}2'],
  })),
  commandCase('SETBIT', 'B', [100, 1_000_000], [32], (size) => ({
    data: [['SET', 'bits', fillerOf(size)]],
    next: () => ['SETBIT', 'bits', String(random.below(8 * size)), String(random.below(2))],
  })),
  commandCase('BITCOUNT', 'B', [1000, 1_000_000], [8, 4], (size) => ({
    data: [['SET', 'bits', fillerOf(size)]],
    next: () => ['BITCOUNT', 'bits'],
  })),
  commandCase('GEOSEARCH', 'places', [2000, 50_000], [8], (size) => ({
    data: [
      ['GEOADD', 'places', '11.5', '46.5', 'center'],
      ...times(size, (i): Command => ['GEOADD', 'places', degrees(10), degrees(45), member(i)]),
    ],
    next: () => ['GEOSEARCH', 'places', 'FROMLONLAT', '11.5', '46.5', 'BYRADIUS', '15', 'km', 'COUNT', '10'],
  })),
  commandCase('EVAL counter', '', [1], [32], () => ({ next: () => ['EVAL', COUNT_SCRIPT, '1', keys.any()] })),
  commandCase('EVAL cjson', 'B', [500, 50_000], [8], (size) => ({
    data: [['SET', 'json', JSON.stringify(objectOf(size))]],
    next: () => ['EVAL', JSON_SCRIPT, '1', 'json'],
  })),
];
