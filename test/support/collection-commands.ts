/**
 * Generates random commands for lists, hashes, sets, sorted sets and streams. Most are valid and refer to existing keys
 * and elements. The collections are close to the size at which packed values become trees. Words use one character per
 * byte.
 */
import type { Prng } from '../../src/foundation/base/index.js';

export type Words = readonly string[];

/** `[a]` is optional, `(a | b)` is a choice, and `{a}` repeats. Words in lower case are placeholders (`WORDS`). */
const SYNTAX = {
  list: `
    LPUSH list {element}; RPUSH list {element}; LPUSHX list {element}; RPUSHX list {element}; LPOP list [count]
    RPOP list [count]; LLEN list; LINDEX list index; LRANGE list index index; LSET list index element
    LINSERT list (BEFORE | AFTER) element element; LREM list index element; LTRIM list (index index | few -1 | 0 -2)
    LPOS list element [RANK signed] [COUNT count] [MAXLEN count]; LMOVE list list side side; RPOPLPUSH list list
    SORT list [DESC] limit [GET #] (ALPHA STORE list | BY NOSORT | [BY weights] [GET weights] [STORE list])
    LMPOP (1 list | 2 list list) side [COUNT count]; BLMPOP timeout (1 list | 2 list list) side [COUNT count]
    BLPOP {list} timeout; BRPOP {list} timeout; BLMOVE list list side side timeout; BRPOPLPUSH list list timeout`,
  hash: `
    HSET hash {element element}; HMSET hash {element element}; HSETNX hash element element; HDEL hash {element}
    HGET hash element; HMGET hash {element}; HEXISTS hash element; HSTRLEN hash element; HLEN hash; HGETALL hash; HKEYS hash
    HVALS hash; HINCRBY hash element index; HINCRBYFLOAT hash (element | FLOAT) (signed | 0.25 | -1.5e1 | inf)
    HRANDFIELD hash [signed [WITHVALUES]]; HSCAN hash 0 [MATCH pattern] [COUNT count]
    HEXPIRE hash (0 | 1000000) [(NX | XX)] fields; HPEXPIRE hash (0 | 1000000000) fields [(NX | XX)]
    HEXPIREAT hash seconds [(NX | XX | GT | LT)] fields; HPEXPIREAT hash (1 | milliseconds | milliseconds) [(GT | LT)] fields
    HTTL hash fields; HPTTL hash fields; HEXPIRETIME hash fields; HPEXPIRETIME hash fields; HPERSIST hash fields
    HGETEX hash [(lifetime | PERSIST | PXAT 1)] fields; HGETDEL hash fields
    HSETEX hash ([(FNX | FXX)] [(lifetime | KEEPTTL)] | lifetime | FXX PX 0) FIELDS (1 | 2 element element) element element
    HSCAN hash 0 [NOVALUES] [MATCH pattern] [COUNT count]`,
  set: `
    SADD set {element}; SREM set {element}; SCARD set; SISMEMBER set element; SMISMEMBER set {element}; SMEMBERS set
    SPOP set (0 | 100000 | 100000 | [count]); SRANDMEMBER set [signed]; SMOVE set set element
    SSCAN set 0 [MATCH pattern] [COUNT count]; SUNION {set}; SINTER {set}; SDIFF {set}; SUNIONSTORE set {set}
    PFADD hll [{element}]; PFCOUNT {hll}; PFMERGE {hll}; PFDEBUG (ENCODING | DECODE | TODENSE) hll
    SINTERSTORE set {set}; SDIFFSTORE set {set}; SINTERCARD (1 set | 2 set set) [LIMIT count]`,
  zset: `
    ZADD zset ([NX] | [XX] [(GT | LT)]) [CH] ({score element} | INCR score element); ZINCRBY zset score element
    ZREM zset {element}; ZCARD zset; ZSCORE zset element; ZMSCORE zset {element}; ZRANK zset element [WITHSCORE]
    ZREVRANK zset element [WITHSCORE]
    ZCOUNT zset bound bound; ZLEXCOUNT lex item item; ZREVRANGE zset index index [WITHSCORES]
    ZRANGE (zset index index [WITHSCORES] | zset bound bound BYSCORE limit [WITHSCORES] | lex item item BYLEX limit) [REV]
    ZRANGESTORE zset (zset index index | zset bound bound BYSCORE limit | lex item item BYLEX limit) [REV]
    ZRANGEBYSCORE zset (bound bound | -inf bound | bound +inf) [WITHSCORES] limit
    ZREVRANGEBYSCORE zset (bound bound | bound -inf | +inf bound) limit [WITHSCORES]
    ZRANGEBYLEX lex item item limit; ZREVRANGEBYLEX lex item item limit; ZREMRANGEBYRANK zset index index
    ZREMRANGEBYSCORE zset bound bound; ZREMRANGEBYLEX lex item item; ZPOPMIN zset [count]; ZPOPMAX zset [count]
    BZPOPMIN {zset} timeout; BZPOPMAX {zset} timeout; ZMPOP (1 zset | 2 zset zset) (MIN | MAX) [COUNT count]
    BZMPOP timeout (1 zset | 2 zset zset) (MIN | MAX) [COUNT count]; ZRANDMEMBER zset [signed [WITHSCORES]]
    ZSCAN zset 0 [MATCH pattern] [COUNT count]; ZUNION weighted [WITHSCORES]; ZINTER weighted [WITHSCORES]
    ZDIFF sources [WITHSCORES]; ZUNIONSTORE zset weighted; ZINTERSTORE zset weighted; ZDIFFSTORE zset sources
    GEOADD geo [(NX | XX)] [CH] {point element}; GEOPOS geo {element}; GEOHASH geo {element}; GEODIST geo element element [unit]
    GEOSEARCH geo area details; GEOSEARCHSTORE (zset geo area nearest | distances geo area STOREDIST)
    GEORADIUS geo point length unit (details | nearest STORE zset); GEORADIUS_RO geo point length unit details
    GEORADIUSBYMEMBER geo element length unit (details | STOREDIST distances)
    GEORADIUSBYMEMBER_RO geo element length unit details; SORT_RO source [BY (NOSORT | weights)] [DESC] limit
    ZINTERCARD sources [LIMIT count]
    ZUNION counted WITHSCORES; ZINTER counted WITHSCORES; ZUNIONSTORE zset counted; ZINTERSTORE zset counted`,
  stream: `
    XADD stream [NOMKSTREAM] [trim] newid {element element}; XLEN stream; XDEL stream {id}; XTRIM stream trim
    XRANGE stream from to [COUNT count]; XREVRANGE stream to from [COUNT count]
    XSETID stream (id | newid) [ENTRIESADDED count] [MAXDELETEDID id]
    XREAD [COUNT count] [BLOCK 2] STREAMS (stream (id | $) | stream stream id id)
    XREADGROUP GROUP group consumer [COUNT count] [BLOCK 2] [NOACK] STREAMS (stream > | stream > | stream id | stream stream > id)
    XACK stream group {id}; XPENDING stream group [[IDLE idle] from to count [consumer]]
    XCLAIM stream group consumer idle {id} [IDLE 0] [RETRYCOUNT few] [FORCE] [JUSTID] [LASTID id]
    XAUTOCLAIM stream group consumer idle from [COUNT count] [JUSTID]
    XGROUP CREATE stream group (id | $) [MKSTREAM] [ENTRIESREAD signed]; XGROUP DESTROY stream group
    XGROUP SETID stream group (id | $) [ENTRIESREAD signed]; XGROUP CREATECONSUMER stream group consumer
    XGROUP DELCONSUMER stream group consumer; XINFO STREAM stream [FULL [COUNT count]]; XINFO GROUPS stream
    XINFO CONSUMERS stream group
    XADD (stream [policy] [trim] newid | future NOMKSTREAM (IDMP consumer few | IDMPAUTO consumer) *) few few [few few]
    XTRIM stream trim [policy]; XDELEX stream [policy] ids; XACKDEL stream group [policy] ids
    XNACK stream group (SILENT | FAIL | FATAL) ids [RETRYCOUNT few] [FORCE]; XREAD [COUNT count] STREAMS stream stream + (+ | id)
    XREADGROUP GROUP group consumer [COUNT count] [CLAIM 1000000] [NOACK] STREAMS (stream > | stream stream > id)
    XGROUP CREATE stream g2 id; XCFGSET future [IDMP-DURATION (100 | 1000)] [IDMP-MAXSIZE few]
    XIDMPRECORD future consumer few 9000000000000-0`,
} as const;

export type TypeName = keyof typeof SYNTAX;
export const TYPE_NAMES = Object.keys(SYNTAX) as readonly TypeName[];

/** Commands that replace, copy or reject a collection. `key` is a key of the type under test. */
const ON_KEYS = `(DEL key | RENAME key key | RENAMENX key key | COPY key key [REPLACE] | TYPE key | EXISTS key key
  | EXPIRE key 1000000 | PERSIST key | SET key V [(GET | NX)] | GET key | MGET key key | APPEND key V)`;

/** Parts of the syntax that several commands share. */
const PHRASES: Readonly<Record<string, string>> = {
  fields: 'FIELDS (1 | 2 element | 5 element element element element) element',
  seconds: '(4000000000 | 4000000010 | 4100000000)',
  milliseconds: '(4000000000000 | 4000000005001 | 4200000000000)',
  lifetime: '(EX 1000000 | PX 1000000000 | EXAT seconds | PXAT milliseconds)',
  side: '(LEFT | RIGHT)',
  point: 'degrees degrees',
  unit: '(M | KM | KM | MI | FT)',
  area: '(FROMMEMBER element | FROMLONLAT point) (BYRADIUS length | BYBOX length length) unit',
  nearest: '[(ASC | DESC)] [COUNT count]',
  details: '(nearest | nearest | COUNT few ANY) [WITHDIST] [WITHHASH] [WITHCOORD]',
  limit: '[LIMIT (few | signed) signed]',
  source: '(zset | zset | set)',
  sources: '(1 source | 2 source source | 3 source source source)',
  weighted: '(sources | 2 source source WEIGHTS score score) [AGGREGATE (SUM | MIN | MAX)]',
  trim: '(MAXLEN [=] (count | 100 | 300) | MINID [=] id)',
  counted: '(sources | 2 source source WEIGHTS few signed) AGGREGATE COUNT',
  policy: '(KEEPREF | DELREF | ACKED)',
  ids: 'IDS (1 id | 2 id id | 5 id id id id id)',
  from: '(- | id | id | after)',
  to: '(+ | + | id | after)',
};

/** All keys have this hash tag. */
export const KEY_PREFIX = '{c}';
/** A sorted set whose scores are all 0, because lexicographical ranges are undefined if scores differ. */
export const LEX_KEY = `${KEY_PREFIX}lex`;
/** A stream whose last ID is in the future, so that `XADD *` gives the same ID on every server. */
export const FUTURE_KEY = `${KEY_PREFIX}future`;
const GEO_KEY = `${KEY_PREFIX}geo`;
/** Short enough that a blocking command with nothing to return barely waits. */
const SHORT_TIMEOUT_S = '0.002';

const INT64_MAX = '9223372036854775807';
const ID_PART_MAX = '18446744073709551615';
/** Lengths near the thresholds at which records change their encoding. */
const LONG_LENGTHS = [64, 65, 127, 128, 245, 250, 254, 255, 256, 2100, 4090, 4097, 17_000];
const ODD_ELEMENTS = ['', '-1', '03', INT64_MAX, '9223372036854775808', '\x00\xff\r\n', 'm1\x00'];
const ODD_SCORES = ['inf', '-inf', '-0', '0.1', '-2.5', '1e-7', '1e300', '9007199254740993', '0x10'];
/** Sizes below, at and above the maximum number of elements in a packed value. */
const SIZES = [1, 4, 10, 60, 100, 125, 127, 128, 129, 140, 400];
/** A hash also changes its form when it stops keeping its order. */
const HASH_SIZES = [...SIZES, 511, 513];
/** Enough for a tree of three levels. */
const LARGE_SIZE = 3000;

export function keysOf(type: TypeName): string[] {
  return [1, 2, 3].map((number) => `${KEY_PREFIX}${type}${number}`);
}

function drawKey(prng: Prng, type: TypeName): string {
  const keys = keysOf(prng.chance(0.04) ? prng.pick(TYPE_NAMES) : type);
  return keys[prng.pick([0, 0, 0, 1, 1, 2])] as string;
}

const drawNumber = (prng: Prng): number => prng.below(prng.pick([4, 12, 12, 140, 140, 450]));
const elementOf = (number: number): string => (number % 3 === 0 ? String(number) : `m${number}`);

function drawElement(prng: Prng): string {
  if (prng.chance(0.06)) return 'm1'.padEnd(prng.pick(LONG_LENGTHS), '.');
  return prng.chance(0.06) ? prng.pick(ODD_ELEMENTS) : elementOf(drawNumber(prng));
}

const drawScore = (prng: Prng): string =>
  prng.chance(0.15) ? prng.pick(ODD_SCORES) : String(drawNumber(prng) / 2 - 1);
const drawSigned = (prng: Prng): string =>
  String(prng.chance(0.3) ? -1 - drawNumber(prng) : drawNumber(prng));
const drawDegrees = (prng: Prng): string => String((prng.below(2e6) - 1e6) / prng.pick([12_500, 1e6]));
const drawId = (prng: Prng): string => `${drawNumber(prng)}${prng.pick(['', '-0', '-0', '-0', '-1'])}`;

const WORDS: Readonly<Record<string, (prng: Prng) => string>> = {
  ...Object.fromEntries(TYPE_NAMES.map((type) => [type, (prng: Prng) => drawKey(prng, type)])),
  lex: () => LEX_KEY,
  future: () => FUTURE_KEY,
  hll: (prng) => `${KEY_PREFIX}hll${prng.below(3)}`,
  geo: () => GEO_KEY,
  // This key is never read, because the last bits of its scores depend on Redis' math library.
  distances: () => `${KEY_PREFIX}distances`,
  degrees: drawDegrees,
  length: (prng) => String(prng.below(prng.pick([1, 300, 3000, 30_000]))),
  weights: (prng) => KEY_PREFIX + prng.pick(['weight*', 'hash*->0']),
  element: drawElement,
  score: drawScore,
  signed: drawSigned,
  few: (prng) => String(prng.below(4)),
  count: (prng) => (prng.chance(0.03) ? INT64_MAX : String(drawNumber(prng))),
  index: (prng) => (prng.chance(0.04) ? prng.pick([INT64_MAX, `-${INT64_MAX}`]) : drawSigned(prng)),
  bound: (prng) =>
    prng.pick(['', '', '(']) + (prng.chance(0.2) ? prng.pick(['-inf', '+inf']) : drawScore(prng)),
  item: (prng) => (prng.chance(0.3) ? prng.pick(['-', '+']) : prng.pick(['[', '(']) + drawElement(prng)),
  pattern: (prng) => prng.pick(['*', 'm1*', '*[27]', '?', 'm*.']),
  timeout: () => SHORT_TIMEOUT_S,
  id: (prng) => (prng.chance(0.03) ? `${ID_PART_MAX}-${ID_PART_MAX}` : drawId(prng)),
  after: (prng) => `(${drawId(prng)}`,
  // Ids that are generated from the clock would differ between servers.
  newid: (prng) =>
    prng.chance(0.05)
      ? prng.pick(['0-0', `9007199254740993-${ID_PART_MAX}`, `${ID_PART_MAX}-*`])
      : `${prng.pick([0, 5, 450, 4000, 4000, 4000]) + prng.below(2)}${prng.pick(['-*', '-*', '-*', '', '-7'])}`,
  group: (prng) => prng.pick(['g1', 'g1', 'g1', 'g1', 'g2']),
  consumer: (prng) => prng.pick(['c1', 'c2', 'c3']),
  idle: (prng) => prng.pick(['0', '0', '0', '1000000']),
};

/** Splits `tokens` at each `|`, and picks one of the parts. */
function choose(prng: Prng, tokens: readonly string[]): string[] {
  const choices: string[][] = [[]];
  let depth = 0;
  for (const token of tokens) {
    depth += depthChangeOf(token);
    if (token === '|' && depth === 0) choices.push([]);
    else choices.at(-1)?.push(token);
  }
  return prng.pick(choices);
}

const depthChangeOf = (token: string): number => ('[({'.includes(token) ? 1 : '])}'.includes(token) ? -1 : 0);
const tokensOf = (syntax: string): string[] => syntax.match(/[[\](){}|]|[^\s[\](){}|]+/g) ?? [];

function expand(prng: Prng, tokens: readonly string[]): string[] {
  const words: string[] = [];
  for (let at = 0; at < tokens.length;) {
    const token = tokens[at++] as string;
    const from = at;
    for (let depth = depthChangeOf(token); depth > 0;) depth += depthChangeOf(tokens[at++] as string);
    const phrase = PHRASES[token];
    if (phrase !== undefined) words.push(...expand(prng, tokensOf(phrase)));
    else if (at === from) words.push(WORDS[token]?.(prng) ?? token);
    else {
      const times = token === '[' ? prng.below(2) : token === '{' ? prng.pick([1, 1, 2, 3, 8]) : 1;
      for (let i = 0; i < times; i++) words.push(...expand(prng, choose(prng, tokens.slice(from, at - 1))));
    }
  }
  return words;
}

/**
 * Returns a generator of random calls for each of a type's commands, by command name (`container|name` for a
 * subcommand).
 */
export function generatorsOf(type: TypeName): Map<string, (prng: Prng) => Words> {
  const lines = linesOf(SYNTAX[type]);
  return new Map(
    lines.map(nameOf).map((name) => {
      const forms = lines.filter((tokens) => nameOf(tokens) === name);
      return [name, (prng) => expand(prng, prng.pick(forms))];
    }),
  );
}

const linesOf = (syntax: string): string[][] => syntax.trim().split(/[;\n]/).map(tokensOf);
const nameOf = (tokens: readonly string[]): string =>
  tokens
    .slice(0, /^X(GROUP|INFO)$/.test(tokens[0] ?? '') ? 2 : 1)
    .join('|')
    .toLowerCase();

export function drawKeyCommand(prng: Prng, type: TypeName): Words {
  return expand(prng, tokensOf(ON_KEYS.replaceAll('key', type)));
}

/** Returns commands that fill some keys of this type with elements. */
export function drawFill(prng: Prng, type: TypeName): Words[] {
  const fill = (key: string): Words[] => {
    const size = prng.chance(0.02) ? LARGE_SIZE : prng.pick(type === 'hash' ? HASH_SIZES : SIZES);
    const style = prng.pick([
      elementOf,
      elementOf,
      elementOf,
      (i: number) => String(3 * i),
      (i: number) => elementOf(i % 7),
      (i: number) => elementOf(i).padEnd(i % 2 === 0 ? 0 : 60, '.'),
      (i: number) => elementOf(i).padEnd(i % 9 === 8 ? 300 : 0, '.'),
    ]);
    const elements = Array.from({ length: size }, (_, i) => style(i));
    if (key === GEO_KEY)
      return [
        ['GEOADD', key, ...elements.flatMap((member) => [drawDegrees(prng), drawDegrees(prng), member])],
      ];
    if (type === 'list' || type === 'set') return [[type === 'list' ? 'RPUSH' : 'SADD', key, ...elements]];
    if (type === 'hash')
      return [['HSET', key, ...elements.flatMap((field, i) => [field, elementOf(i >> 1)])]];
    if (type === 'zset')
      return [
        ['ZADD', key, ...elements.flatMap((member, i) => [key === LEX_KEY ? '0' : `${i >> 1}`, member])],
      ];
    return [
      ...elements.slice(0, 300).map((value, i) => ['XADD', key, `${i + 1}-0`, 'f', value]),
      ['XGROUP', 'CREATE', key, 'g1', '0'],
      ['XREADGROUP', 'GROUP', 'g1', 'c1', 'COUNT', String(1 + drawNumber(prng)), 'STREAMS', key, '>'],
    ];
  };
  const own = keysOf(type).filter((_, i) => prng.chance(0.9 - 0.3 * i));
  if (type === 'stream') return [...own.flatMap(fill), ['XADD', FUTURE_KEY, '9000000000000-0', 'f', 'v']];
  return type === 'zset'
    ? [...[...own, LEX_KEY, GEO_KEY].flatMap(fill), ...drawFill(prng, 'set')]
    : own.flatMap(fill);
}

/** Gives a blocking command a short timeout, unless its existing timeout matches `kept`. */
export function withShortTimeout(words: Words, kept: RegExp | null = null): Words {
  const [name = ''] = words;
  const isLast = /^(b[lr]pop|bzpopm(in|ax)|blmove|brpoplpush)$/i.test(name);
  const secondsAt = /^b[lz]mpop$/i.test(name) ? 1 : isLast ? words.length - 1 : 0;
  return words.map((word, at) => {
    if (at === 0 || kept?.test(word)) return word;
    if (at === secondsAt) return SHORT_TIMEOUT_S;
    return /^xread/i.test(name) && /^block$/i.test(words[at - 1] ?? '') ? '2' : word;
  });
}
