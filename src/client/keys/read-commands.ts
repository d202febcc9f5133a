/**
 * The commands that `cache.call` sends as reads. Any other command counts as a write, which is always safe, so an older
 * SDK can call a newer server's commands. A test compares this file with the server's registry.
 */
export const READ_COMMANDS: ReadonlySet<string> = new Set(
  `bitcount bitfield_ro bitpos digest dump eval_ro exists expiretime fcall_ro geodist geohash geopos georadius_ro
  georadiusbymember_ro geosearch get getbit getrange hexists hexpiretime hget hgetall hkeys hlen hmget hpexpiretime hpttl
  hrandfield hscan hstrlen httl hvals lcs lindex llen lpos lrange mget pexpiretime pfcount pttl scard sdiff sinter sintercard
  sismember smembers smismember sort_ro srandmember sscan strlen substr sunion touch ttl type xlen xpending xrange xread
  xrevrange zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank zrevrange
  zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion`.split(/\s+/),
);
