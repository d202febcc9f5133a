/**
 * Finds the keys of a command that `cache.call` runs, so that it is ordered with the other calls on all of them. A test
 * compares this file with the server's registry.
 */
import { wordOf } from '../blocking/blocking-commands.js';
import { READ_COMMANDS } from './read-commands.js';

/** Returns the keys' indexes in the arguments, which don't include the command's name. */
type FindKeys = (args: readonly Uint8Array[]) => number[];

const range =
  (firstAt: number, count: number, step = 1): FindKeys =>
  (args) => {
    const indexes: number[] = [];
    for (let at = firstAt; at < args.length && indexes.length < count; at += step) indexes.push(at);
    return indexes;
  };

const counted =
  (countAt: number, step = 1): FindKeys =>
  (args) =>
    range(countAt + 1, Number(wordOf(args[countAt])), step)(args);

const afterStore: FindKeys = (args) =>
  range(2, Infinity)(args).filter((at) => ['store', 'storedist'].includes(wordOf(args[at - 1])));

const streams =
  (optionsAt: number): FindKeys =>
  (args) => {
    const firstAt = 1 + args.findIndex((each, at) => at >= optionsAt && wordOf(each) === 'streams');
    return firstAt === 0 ? [] : range(firstAt, (args.length - firstAt) >> 1)(args);
  };

const LAYOUTS: readonly (readonly [names: string, ...FindKeys[]])[] = [
  ['del exists mget pfcount pfmerge touch unlink', range(0, Infinity)],
  ['sdiff sdiffstore sinter sinterstore sunion sunionstore', range(0, Infinity)],
  ['copy geosearchstore lcs lmove rename renamenx rpoplpush smove zrangestore', range(0, 2)],
  ['mset msetnx', range(0, Infinity, 2)],
  ['bitop', range(1, Infinity)],
  ['memory object pfdebug xgroup xinfo', range(1, 1)],
  ['lmpop sintercard zdiff zinter zintercard zmpop zunion', counted(0)],
  ['msetex', counted(0, 2)],
  ['eval eval_ro fcall fcall_ro', counted(1)],
  ['zdiffstore zinterstore zunionstore', range(0, 1), counted(1)],
  ['georadius georadiusbymember sort', range(0, 1), afterStore],
  ['xread', streams(0)],
  ['xreadgroup', streams(3)],
];

const BY_NAME = new Map(
  LAYOUTS.flatMap(([names, ...parts]) => names.split(' ').map((name) => [name, parts] as const)),
);

/** Returns the keys' indexes, or null if the command's only key is its first argument, or the command is unknown. */
export function keyIndexesOf(name: string, args: readonly Uint8Array[]): number[] | null {
  return BY_NAME.get(name)?.flatMap((find) => find(args)) ?? null;
}

/** A script may use keys that it doesn't declare, and the patterns of SORT_RO name other keys. */
const USE_OTHER_KEYS: ReadonlySet<string> = new Set(['eval', 'eval_ro', 'fcall', 'fcall_ro', 'sort_ro']);

/** The writes whose only key is their first argument. */
const ONE_KEY_WRITES: ReadonlySet<string> = new Set(
  `append bitfield decr decrby delex delifeq expire expireat geoadd getdel getex getset hdel hexpire hexpireat hgetdel
  hgetex hincrby hincrbyfloat hmset hpersist hpexpire hpexpireat hset hsetex hsetnx incr incrby incrbyfloat increx
  linsert lpop lpush lpushx lrem lset ltrim move persist pexpire pexpireat pfadd psetex restore rpop rpush rpushx sadd
  set setbit setex setnx setrange spop srem xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex xidmprecord xnack
  xsetid xtrim zadd zincrby zpopmax zpopmin zrem zremrangebylex zremrangebyrank zremrangebyscore`.split(
    /\s+/,
  ),
);

/**
 * Whether a read of other keys than those in the command's arguments is independent of it. That is false for an unknown
 * command, which a newer server may have.
 */
export function listsAllKeys(name: string): boolean {
  return (
    !USE_OTHER_KEYS.has(name) && (ONE_KEY_WRITES.has(name) || READ_COMMANDS.has(name) || BY_NAME.has(name))
  );
}
