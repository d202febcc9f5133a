/** The commands that fill large collections, and the fixed steps that then read and change them. */
import { createHash } from 'node:crypto';

import type { Command } from '../raw-client.js';

/** Commands that are pipelined on one connection. */
export type Step = readonly Command[];

/** This argument stands for the payload of Redis' latest reply to `DUMP`. */
export const PAYLOAD = '(payload)';

/** With fewer elements, some steps would find their collection empty. */
export const ELEMENTS_MIN = 1000;

/** The supported commands that have no step, besides those that are documented as not compared, and the reasons. */
export const WITHOUT_STEP: Readonly<Record<string, string>> = {
  delifeq: 'only Valkey has it, and it is another name for DELEX with IFEQ',
  session: 'only Quorate has it',
  'function|kill': 'it fails unless a function is running',
  'script|kill': 'it fails unless a script is running',
};

const FILL_BATCH_ELEMENTS = 5000;
/** Keeps the longest commands within the documented limits on arguments and on the size of a value. */
const ARGUMENTS_MAX = 100_000;
const VALUE_ELEMENTS_MAX = 1_000_000;
const YEAR_2100_SECONDS = 4_102_444_800;

/** Words are separated by spaces, so scripts have tabs instead. */
const lua = (source: string): string => source.replaceAll(' ', '\t');
const COUNT_BYTES = lua(
  "local n = 0 for _, e in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do n = n + #e end return n",
);
const COUNT_BYTES_SHA = createHash('sha1').update(COUNT_BYTES).digest('hex');
/** This argument stands for `LIBRARY_CODE`, which has a line break. */
const LIBRARY = '(library)';
const LIBRARY_CODE = `#!lua name=large
redis.register_function{function_name = 'bytes', flags = {'no-writes'}, callback = function(KEYS) ${COUNT_BYTES} end}`;
const READ_ALL = lua("return redis.call('ZRANGE', KEYS[1], 0, -1)");
const REMOVE_EACH = lua(
  "local n = 0 for _, e in ipairs(redis.call('HKEYS', KEYS[1])) do n = n + redis.call('HDEL', KEYS[1], e) end return n",
);

/** Elements have 8 bytes, and sort in the order of their numbers. */
const element = (i: number): string => `e${String(i).padStart(7, '0')}`;
const positionOf = (i: number): string[] =>
  [(i * Math.SQRT2) % 10, (i * Math.PI) % 10].map((n) => n.toFixed(6));
const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, i) => from + i);

/** Besides one key of each type, there is `evens`, a set with every second element. */
export function* fillSteps(elements: number): Generator<Step> {
  for (let from = 0; from < elements; from += FILL_BATCH_ELEMENTS) {
    const numbers = range(from, Math.min(from + FILL_BATCH_ELEMENTS, elements));
    const names = numbers.map(element);
    yield [
      ['APPEND', 'string', names.join('')],
      ['RPUSH', 'list', ...names],
      ['HSET', 'hash', ...numbers.flatMap((i) => [element(i), `${i}`])],
      ['SADD', 'set', ...names],
      ['PFADD', 'counter', ...names],
      ['GEOADD', 'places', ...numbers.flatMap((i) => [...positionOf(i), element(i)])],
      ['SADD', 'evens', ...names.filter((_, i) => i % 2 === 0)],
      ['ZADD', 'zset', ...numbers.flatMap((i) => [`${i}`, element(i)])],
      ...numbers.map((i) => ['XADD', 'stream', `${i + 1}-0`, 'f', element(i)]),
    ];
  }
}

/** The values that the steps use, for collections of `all` elements. */
function argumentsFor(all: number) {
  const half = Math.floor(all / 2);
  const tenth = Math.floor(all / 10);
  const numbers = range(0, Math.min(tenth, ARGUMENTS_MAX));
  return {
    all,
    half,
    tenth,
    middle: element(half),
    last: element(all - 1),
    many: numbers.map(element).join(' '),
    manyCount: numbers.length,
    manyPairs: numbers.map((i) => `${-i - 1} ${element(i)}`).join(' '),
    manyIds: numbers.map((i) => `${i + 1}-0`).join(' '),
    value: range(0, Math.min(all, VALUE_ELEMENTS_MAX)).map(element).join(''),
  };
}
type Arguments = ReturnType<typeof argumentsFor>;

/**
 * Each line is one step, and semicolons separate its commands. Steps depend on the data that earlier ones left.
 */
export function stepsFor(elements: number): Step[] {
  const values = argumentsFor(elements);
  return [
    wholeReads,
    scripts,
    keys,
    strings,
    counters,
    places,
    sorting,
    lists,
    fieldExpiry,
    hashes,
    algebra,
    nameRanges,
    sets,
    sortedSets,
    newerStreams,
    streams,
    server,
  ]
    .flatMap((linesOf) => linesOf(values).trim().split('\n'))
    .map((line) =>
      line.split(';').map((command) =>
        command
          .trim()
          .split(' ')
          .map((word) => (word === LIBRARY ? LIBRARY_CODE : word)),
      ),
    );
}

const wholeReads = (): string => `
  LRANGE list 0 -1
  HGETALL hash
  HKEYS hash
  HVALS hash
  SMEMBERS set
  ZRANGE zset 0 -1 WITHSCORES
  XRANGE stream - +
  HELLO 3; HGETALL hash; SMEMBERS set; ZRANGE zset 0 -1 WITHSCORES; XREAD STREAMS stream 0; HELLO 2
  HSCAN hash 0 COUNT 10000
  HSCAN hash 0 COUNT 10000 NOVALUES
  SSCAN set 0 COUNT 10000
  ZSCAN zset 0 COUNT 10000`;

const scripts = (): string => `
  EVAL_RO ${READ_ALL} 1 zset
  SCRIPT LOAD ${COUNT_BYTES}; SCRIPT EXISTS ${COUNT_BYTES_SHA}; EVALSHA ${COUNT_BYTES_SHA} 1 list
  EVALSHA_RO ${COUNT_BYTES_SHA} 1 list; SCRIPT FLUSH; SCRIPT HELP
  FUNCTION FLUSH; FUNCTION LOAD ${LIBRARY}; FUNCTION LIST; FUNCTION STATS; FUNCTION HELP
  FUNCTION DUMP
  FUNCTION RESTORE ${PAYLOAD} REPLACE; FCALL bytes 1 list; FCALL_RO bytes 1 list; FUNCTION DELETE large
  COPY hash copy
  EVAL ${REMOVE_EACH} 1 copy; EXISTS copy`;

const keys = (): string => `
  EXISTS list hash set zset stream string; TOUCH list hash; TYPE stream; KEYS *; RANDOMKEY; DBSIZE
  OBJECT ENCODING zset; OBJECT REFCOUNT zset; OBJECT HELP
  EXPIRE set 100000; TTL set; PEXPIRE set 200000000; PTTL set
  EXPIREAT set ${YEAR_2100_SECONDS}; EXPIRETIME set; PEXPIREAT set ${YEAR_2100_SECONDS}001; PEXPIRETIME set; PERSIST set
  RENAME zset renamed; RENAMENX renamed zset
  MOVE hash 1; SWAPDB 0 1; HLEN hash; SWAPDB 0 1; SELECT 1; MOVE hash 0; SELECT 0
  COPY stream copy; XINFO STREAM copy; UNLINK copy
  COPY set copy; SCARD copy; PEXPIREAT copy 1; EXISTS copy
  DUMP zset
  DUMP list
  RESTORE copy 0 ${PAYLOAD}
  WATCH copy; MULTI; LRANGE copy 0 -1; DEL copy; EXEC
  WATCH list; UNWATCH; MULTI; DEL list; DISCARD`;

const strings = ({ all, half, value }: Arguments): string => `
  GET string; STRLEN string; GETRANGE string 1 -2; SUBSTR string ${half} -1
  SET a ${value}; SETNX b ${value}; MGET a b string
  SETEX a 100000 ${value}; PSETEX b 100000000 ${value}; GETEX a PERSIST; GETDEL b
  MSET a ${value} b x; MSETNX c ${value} d ${value}; GETSET c y; SET d z GET
  APPEND a ${value}; SETRANGE a ${half} ${value}; COPY a b REPLACE; GET b
  SETBIT a ${all * 64} 1; GETBIT a ${all * 64}; BITCOUNT a; BITCOUNT a 3 -3 BIT
  BITFIELD a INCRBY u16 #${all} 7 GET i64 ${all}; BITFIELD_RO a GET u16 #${all}
  BITOP XOR b a string; BITOP NOT c b; BITOP AND d c string; BITOP OR d d b; GET d
  BITOP DIFF e a string c; BITOP DIFF1 f e a; BITOP ANDOR e a f; BITOP ONE f a e c; MGET e f; INCREX g UBOUND 5; DEL e f g
  SETBIT zeros ${all * 64} 1; BITPOS zeros 1
  MSET a ${value.slice(0, 800)} b ${value.slice(-800)}; LCS a b IDX
  MSETEX 2 a ${value} b ${value} EX 100000; DIGEST a; DELEX a IFEQ ${value}; SET b x IFNE y; MGET a b
  INCR n; INCRBY n 5; DECR n; DECRBY n 2; INCRBYFLOAT n 0.5; DEL a b c d n zeros`;

const counters = ({ many, value }: Arguments): string => `
  GET counter; PFCOUNT counter; PFADD a ${many}; PFADD b ${value}; GET b; PFCOUNT a b counter
  PFMERGE b a counter; PFDEBUG GETREG b; DEL a b counter`;

const places = ({ middle, last, many }: Arguments): string => `
  GEOADD places CH 1 2 ${last}; GEOPOS places ${many}; GEOHASH places ${many}; GEODIST places ${middle} ${last}
  GEOSEARCH places FROMLONLAT 4 3 BYRADIUS 2000 km
  GEOSEARCHSTORE copy places FROMMEMBER ${last} BYBOX 900 900 km; ZRANGE copy 0 -1 WITHSCORES
  GEORADIUS places 4 3 2000 km DESC COUNT 100 WITHDIST; GEORADIUS_RO places 4 3 100 km WITHCOORD
  GEORADIUSBYMEMBER places ${last} 300 km STOREDIST copy; GEORADIUSBYMEMBER_RO places ${middle} 100 mi; DEL copy places`;

const sorting = ({ half, tenth }: Arguments): string => `
  SORT_RO set ALPHA DESC
  SORT list BY weight:* GET # GET name:* LIMIT ${half} ${tenth}
  SORT zset BY nosort DESC STORE copy; LRANGE copy 0 -1; DEL copy`;

const lists = ({ all, half, tenth, middle, last, many }: Arguments): string => `
  LLEN list; LINDEX list ${half}; LPOS list ${last}; LPOS list ${middle} RANK -1 COUNT 0
  COPY list copy; RPOP copy ${all}; EXISTS copy
  LSET list ${half + 1} changed; LINSERT list BEFORE ${last} inserted
  LPUSH list ${many}; RPUSH list ${many}; LPUSHX list ${many}; RPUSHX list ${many}
  LREM list 0 ${element(1)}
  LMOVE list list LEFT RIGHT; BLMOVE list list RIGHT LEFT 1; RPOPLPUSH list list; BRPOPLPUSH list list 1
  BLPOP list 1; BRPOP list 1; LPOP list ${tenth}; LMPOP 1 list RIGHT COUNT ${tenth}; BLMPOP 1 1 list LEFT COUNT ${tenth}
  LTRIM list ${half} -${tenth}; LRANGE list 0 -1`;

const fieldExpiry = (
  { many, manyCount, manyPairs }: Arguments,
  fields = `FIELDS ${manyCount} ${many}`,
): string => `
  COPY hash copy; HEXPIRE copy 100000 ${fields}; HTTL copy ${fields}
  HPEXPIRE copy 200000000 GT ${fields}; HPTTL copy ${fields}; HPERSIST copy ${fields}
  HEXPIREAT copy ${YEAR_2100_SECONDS} ${fields}; HEXPIRETIME copy ${fields}
  HPEXPIREAT copy ${YEAR_2100_SECONDS}001 ${fields}; HPEXPIRETIME copy ${fields}
  HSETEX copy FNX EX 100000 FIELDS ${manyCount} ${manyPairs}; HGETEX copy EX 100000 ${fields}
  HGETDEL copy ${fields}; HGETALL copy; DEL copy`;

const hashes = ({ all, half, middle, last, many, manyPairs }: Arguments): string => `
  HLEN hash; HGET hash ${last}; HEXISTS hash ${middle}; HSTRLEN hash ${last}; HMGET hash ${many}
  HRANDFIELD hash ${half}; HRANDFIELD hash ${all} WITHVALUES
  HSETNX hash new 1; HINCRBY hash ${last} 2; HINCRBYFLOAT hash ${middle} 0.5
  HSET hash ${manyPairs}; HMSET hash ${manyPairs}; HDEL hash ${many}; HGETALL hash`;

const algebra = (): string => `
  SUNION set evens
  SINTER set evens; SINTERCARD 2 set evens
  SDIFF set evens
  SINTERSTORE copy set evens; SINTERCARD 2 copy evens
  SDIFFSTORE copy set evens; SINTERCARD 2 copy evens
  SUNIONSTORE copy copy evens; SINTERCARD 2 copy set
  ZUNION 2 zset evens WITHSCORES
  ZINTER 2 zset evens AGGREGATE MAX WITHSCORES; ZINTERCARD 2 zset set
  ZUNION 2 zset evens AGGREGATE COUNT WITHSCORES; ZREVRANK zset ${element(1)} WITHSCORE
  ZDIFF 2 zset evens WITHSCORES
  ZINTERSTORE sorted 2 zset evens WEIGHTS 2 3; ZRANGE sorted 0 -1 WITHSCORES
  ZDIFFSTORE sorted 2 zset evens; ZRANGE sorted 0 -1 WITHSCORES
  ZUNIONSTORE sorted 2 zset evens WEIGHTS -1 1; ZRANGE sorted 0 -1 WITHSCORES; DEL sorted`;

/** Ranges by name are defined only if all members have the same score. */
const nameRanges = ({ half, tenth, middle, last }: Arguments): string => `
  ZUNIONSTORE names 1 set; ZLEXCOUNT names [${middle} +
  ZRANGEBYLEX names - +
  ZREVRANGEBYLEX names (${last} - LIMIT ${half} ${tenth}
  ZREMRANGEBYLEX names [${element(tenth)} (${last}; ZRANGE names 0 -1; DEL names`;

const sets = ({ all, half, middle, last, many }: Arguments): string => `
  SCARD set; SISMEMBER set ${last}; SMISMEMBER evens ${many}; SRANDMEMBER set ${half}
  SMOVE set evens ${middle}; SREM set ${many}; SADD evens ${many}; SMEMBERS evens
  SPOP set ${all}; EXISTS set
  SPOP copy ${half}; SCARD copy; DEL copy`;

const sortedSets = ({ all, half, tenth, middle, last, many, manyPairs }: Arguments): string => `
  ZCARD zset; ZSCORE zset ${last}; ZMSCORE zset ${many}; ZRANK zset ${middle}; ZREVRANK zset ${middle}
  ZCOUNT zset (1 +inf; ZRANDMEMBER zset ${half} WITHSCORES
  ZREVRANGE zset 0 -1
  ZRANGEBYSCORE zset -inf +inf
  ZREVRANGEBYSCORE zset +inf -inf WITHSCORES LIMIT ${half} -1
  ZRANGESTORE copy zset 0 -1; ZPOPMIN copy ${all}; EXISTS copy
  ZADD zset CH ${manyPairs}; ZINCRBY zset 0.5 ${last}; ZREM zset ${many}
  BZPOPMIN zset 1; BZPOPMAX zset 1; ZPOPMAX zset ${tenth}; ZMPOP 1 zset MIN COUNT ${tenth}; BZMPOP 1 1 zset MAX COUNT ${tenth}
  ZREMRANGEBYSCORE zset ${3 * tenth} ${half}; ZREMRANGEBYRANK zset 1 ${tenth}; ZRANGE zset 0 -1 WITHSCORES`;

const newerStreams = ({ all, half, tenth, manyCount, manyIds }: Arguments): string => `
  COPY stream jobs; XGROUP CREATE jobs group 0; XREADGROUP GROUP group first COUNT ${half} STREAMS jobs >
  XNACK jobs group FAIL IDS ${manyCount} ${manyIds}; XPENDING jobs group; XREAD STREAMS jobs +
  XREADGROUP GROUP group second CLAIM 0 NOACK STREAMS jobs >
  XDELEX jobs ACKED IDS ${manyCount} ${manyIds}; XACKDEL jobs group DELREF IDS ${manyCount} ${manyIds}
  XTRIM jobs MINID ${all} ACKED; XTRIM jobs MAXLEN ${tenth} DELREF; XPENDING jobs group; XRANGE jobs - +
  XADD jobs 9000000000000 f v; XCFGSET jobs IDMP-MAXSIZE 5; XIDMPRECORD jobs p m 9000000000000; XADD jobs IDMP p m * f v
  XADD jobs IDMPAUTO p * ${manyIds} ${manyIds}; XINFO STREAM jobs; DEL jobs`;

const streams = ({ all, half, tenth, manyIds }: Arguments): string => `
  XLEN stream; XREVRANGE stream + -
  XGROUP CREATE stream group 0; XGROUP CREATECONSUMER stream group second; XGROUP HELP; XINFO HELP
  XREADGROUP GROUP group first STREAMS stream >
  XPENDING stream group; XPENDING stream group - + ${all}
  XAUTOCLAIM stream group second 0 0 COUNT ${all} JUSTID
  XCLAIM stream group first 0 ${manyIds}
  XREADGROUP GROUP group first STREAMS stream 0
  XACK stream group ${manyIds}; XDEL stream ${manyIds}; XINFO GROUPS stream; XINFO CONSUMERS stream group
  XTRIM stream MINID ${half}; XINFO STREAM stream FULL COUNT 0
  XGROUP DELCONSUMER stream group second; XGROUP SETID stream group 0
  XREADGROUP GROUP group first COUNT ${tenth} STREAMS stream >; XGROUP DESTROY stream group
  XSETID stream ${all + 1}-0; XADD stream MAXLEN ${tenth} ${all + 2}-0 f v; XRANGE stream - +`;

const server = ({ value }: Arguments): string => `
  PING; ECHO ${value}; TIME; PUBLISH channel ${value}; SPUBLISH channel ${value}
  PUBSUB CHANNELS; PUBSUB NUMPAT; PUBSUB NUMSUB channel; PUBSUB SHARDCHANNELS; PUBSUB SHARDNUMSUB channel; PUBSUB HELP
  MOVE hash 1; FLUSHDB; KEYS *; FLUSHALL; SELECT 1; KEYS *; SELECT 0`;
