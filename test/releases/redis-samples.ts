/** The commands that write a release's sample keys with Redis' protocol: every type, encoding and kind of write. */

/** The year 2200, so that the recorded keys never expire in a test. */
const EXPIRY_MS = 7_258_118_400_000;
const CENTURY_S = 100 * 365 * 86_400;

/** More elements than the packed encoding holds, so that both encodings of each collection are recorded. */
const LARGE_COUNT = 600;

export const LIBRARY = `#!lua name=lib
redis.register_function('seven', function() return 7 end)
redis.register_function('double', function(keys) return redis.call('INCRBY', keys[1], redis.call('GET', keys[1])) end)`;

const times = (count: number, text: (i: number) => string): string[] =>
  Array.from({ length: count }, (_, i) => text(i));
const many = (element: (i: number) => string): string => times(LARGE_COUNT, element).join(' ');

/** Returns commands whose arguments are separated by spaces. Each character is one byte. */
export function redisWrites(prefix: string): string[] {
  return [
    ...underRules(prefix),
    ...strings(prefix),
    ...collections(prefix),
    ...streams(prefix),
    ...severalKeys(prefix),
    ...databases(prefix),
  ];
}

/** record.ts sets the rules and the placement. */
function underRules(prefix: string): string[] {
  return [
    ...times(30, (i) => `SETRANGE {evicted}:${prefix}${i} 1000 end`),
    `SET limited:${prefix} indexed`,
    `SET placed:${prefix} together`,
    `HSET cold:${prefix}hash field value`,
    `SET cold:${prefix}expiring value PXAT ${EXPIRY_MS}`,
    ...times(20, (i) => `SETRANGE cold:${prefix}${i} 5000 end`),
    `SETRANGE cold:${prefix}large 100000 end`,
    `SET cold:${prefix}compressed ${'page'.repeat(500)}`,
  ];
}

function strings(prefix: string): string[] {
  return [
    `SET ${prefix}string h\xc3\xa9llo`,
    `SET ${prefix}binary\xff\x00 \x00\xfe\r\n`,
    `SET ${prefix}empty `,
    `SET ${prefix}expiring value PXAT ${EXPIRY_MS}`,
    `SET ${prefix}relative value EX ${CENTURY_S}`,
    `SET ${prefix}persisted value EX 100`,
    `PERSIST ${prefix}persisted`,
    `SET ${prefix}expired value PX 1`,
    `SET ${prefix}deleted value`,
    `DEL ${prefix}deleted`,
    `INCRBY ${prefix}counter 41`,
    `INCRBYFLOAT ${prefix}float 0.1`,
    `SETRANGE ${prefix}large 300000 end`,
    `APPEND ${prefix}large !`,
    `SET ${prefix}compressed ${'page'.repeat(20_000)} PXAT ${EXPIRY_MS}`,
    `MSET {${prefix}}compressed ${'page'.repeat(500)} {${prefix}}plain value`,
    `SETBIT ${prefix}bits 100 1`,
    `PFADD ${prefix}hyperloglog a b c`,
    `PFADD ${prefix}dense-hyperloglog ${times(3000, String).join(' ')}`,
    // These give every part of a shard some keys to copy in a split.
    ...times(3, (i) => `MSET ${times(50, (j) => `${prefix}small:${i}:${j} ${'v'.repeat(500)}`).join(' ')}`),
  ];
}

function collections(prefix: string): string[] {
  return [
    `RPUSH ${prefix}list popped a b c`,
    `BLPOP ${prefix}list 1`,
    `PEXPIREAT ${prefix}list ${EXPIRY_MS}`,
    `RPUSH ${prefix}large-list ${many((i) => `e${i}`)}`,
    `HSET ${prefix}hash field value`,
    `HSET ${prefix}large-hash ${many((i) => `f${i} v${i}`)}`,
    `HSETEX ${prefix}expiring-hash PXAT ${EXPIRY_MS} FIELDS 1 field value`,
    `HSET ${prefix}expiring-hash lasting value`,
    `HSETEX ${prefix}large-expiring-hash PXAT ${EXPIRY_MS} FIELDS ${LARGE_COUNT} ${many((i) => `f${i} v${i}`)}`,
    `SADD ${prefix}set member`,
    `SADD ${prefix}integers 1 2 3`,
    `SADD ${prefix}large-set ${many((i) => `m${i}`)}`,
    // A replay must choose the same members.
    `SPOP ${prefix}large-set 5`,
    `ZADD ${prefix}zset 1.5 a 2 b -inf c`,
    `ZADD ${prefix}large-zset ${many((i) => `${i} m${i}`)}`,
    `GEOADD ${prefix}places 13.4 52.5 berlin`,
  ];
}

function streams(prefix: string): string[] {
  return [
    ...times(3, (i) => `XADD ${prefix}stream 1-${i + 1} field value${i}`),
    `XADD ${prefix}stream * field timed`,
    `XDEL ${prefix}stream 1-3`,
    `XGROUP CREATE ${prefix}stream workers 0`,
    `XREADGROUP GROUP workers ada COUNT 2 STREAMS ${prefix}stream >`,
    `XACK ${prefix}stream workers 1-1`,
    `XGROUP CREATE ${prefix}empty-stream workers $ MKSTREAM`,
    ...times(150, (i) => `XADD ${prefix}large-stream ${i + 1}-0 field ${'v'.repeat(100)}`),
  ];
}

/** Scripts, and writes that span shards. */
function severalKeys(prefix: string): string[] {
  return [
    `MSET ${times(8, (i) => `${prefix}several:${i} ${i}`).join(' ')}`,
    'MULTI',
    ...times(8, (i) => `INCR ${prefix}several:${i}`),
    'EXEC',
    ...times(4, (i) => `RENAME ${prefix}several:${i} ${prefix}renamed:${i}`),
    `COPY ${prefix}large-zset ${prefix}copied`,
    `SUNIONSTORE ${prefix}union ${prefix}set ${prefix}integers`,
    `EVAL return(redis.call('INCR',KEYS[1])) 1 ${prefix}counter`,
    `EVAL return(redis.call('SET',KEYS[1],cjson.encode({math.random(1e9),redis.call('TIME')}))) 1 ${prefix}scripted`,
    `FCALL double 1 ${prefix}counter`,
  ];
}

function databases(prefix: string): string[] {
  return [
    'SELECT 3',
    `SET ${prefix}string other-database`,
    `SET ${prefix}moved value`,
    `MOVE ${prefix}moved 4`,
    'SWAPDB 4 5',
    'SELECT 6',
    `MSET ${times(8, (i) => `${prefix}flushed:${i} value`).join(' ')}`,
    'FLUSHDB',
    `SET ${prefix}after-flush value`,
    'SELECT 0',
  ];
}
