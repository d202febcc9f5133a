/**
 * The names of all Redis and Valkey commands. A command that is listed here but missing from the registry is reported
 * as not served yet, rather than as unknown. Scripts see these errors, and must get the same results on every replica.
 * Changing the names therefore needs a new cluster version.
 */

/** The latest Redis version whose data commands Quorate has (docs/design/data.md#commands). */
export const REDIS_VERSION = '8.6.2';

const NAMES = `
  acl append asking auth bgrewriteaof bgsave bitcount bitfield bitfield_ro bitop bitpos blmove blmpop
  blpop brpop brpoplpush bzmpop bzpopmax bzpopmin client cluster command config copy dbsize debug decr
  decrby del discard dump echo eval eval_ro evalsha evalsha_ro exec exists expire expireat expiretime
  failover fcall fcall_ro flushall flushdb function geoadd geodist geohash geopos georadius georadius_ro
  georadiusbymember georadiusbymember_ro geosearch geosearchstore get getbit getdel getex getrange getset
  hdel hello hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset
  hsetnx hstrlen hvals incr incrby incrbyfloat info keys lastsave latency lcs lindex linsert llen lmove
  lmpop lolwut lpop lpos lpush lpushx lrange lrem lset ltrim memory mget migrate module monitor move mset
  msetnx multi object persist pexpire pexpireat pexpiretime pfadd pfcount pfdebug pfmerge pfselftest ping
  psetex psubscribe psync pttl publish pubsub punsubscribe quit randomkey readonly readwrite rename
  renamenx replconf replicaof reset restore restore-asking role rpop rpoplpush rpush rpushx sadd save
  scan scard script sdiff sdiffstore select sentinel set setbit setex setnx setrange shutdown sinter sintercard
  sinterstore sismember slaveof slowlog smembers smismember smove sort sort_ro spop spublish srandmember
  srem sscan ssubscribe strlen subscribe substr sunion sunionstore sunsubscribe swapdb sync time touch
  ttl type unlink unsubscribe unwatch wait watch xack xadd xautoclaim xclaim xdel xgroup xinfo xlen
  xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff zdiffstore zincrby
  zinter zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex
  zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange
  zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore
`;
/** Added after Redis 7.0, up to Redis 8.8 and Valkey 9.1. */
const NEWER_NAMES = `
  arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext
  arop arring arscan arseek arset clusterscan commandlog delex delifeq digest hexpire hexpireat
  hexpiretime hgetdel hgetex hotkeys hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl increx
  msetex trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr
  vsim waitaof xackdel xcfgset xdelex xidmprecord xnack
`;
/** Subcommands and ACL categories of Redis and Valkey that have no equivalent in Quorate. */
const UNSERVED_ACL_NAMES = `
  client|capa client|import-source cluster|cancelslotmigrations cluster|flushslot
  cluster|getslotmigrations cluster|migrateslots
  commandlog|get commandlog|help commandlog|len commandlog|reset hotkeys|get
  hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop script|show
  function|delete function|dump function|flush function|help function|kill function|list
  function|load function|restore function|stats @array @bloom @cms @cuckoo @json @search @tdigest @timeseries @topk
`
  .trim()
  .split(/\s+/);
/** Commands of the modules that ship with Redis 8 and Valkey. */
const MODULE_COMMAND = /^(_?ft|bf|cf|cms|json|search|tdigest|timeseries|topk|ts)\.[\w|-]+$/;

const REDIS_COMMANDS: ReadonlySet<string> = new Set(`${NAMES} ${NEWER_NAMES}`.trim().split(/\s+/));

/** Whether Redis has a command of this name (in lower case). */
export function isRedisCommand(name: string): boolean {
  return REDIS_COMMANDS.has(name);
}

/** Whether one of the modules that ship with Redis or Valkey has this command (in lower case). */
export function isModuleCommand(name: string): boolean {
  return MODULE_COMMAND.test(name);
}

/** Whether the name is valid in an ACL rule of Redis or Valkey, although it matches no command in Quorate. */
export function isUnservedAclName(name: string): boolean {
  return UNSERVED_ACL_NAMES.includes(name) || isModuleCommand(name);
}

export const CLUSTER_DISABLED = 'ERR This instance has cluster support disabled';
export const NO_SELECT_IN_CLUSTER = 'ERR SELECT is not allowed in cluster mode';

export function notServedText(name: string): string {
  return `ERR command '${name}' is a Redis command that Quorate does not support`;
}
