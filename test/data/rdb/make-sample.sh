#!/bin/bash
# Writes an RDB file with a key of each type and encoding that the server has:  make-sample.sh SERVER_PROGRAM FILE
# Commands that the server doesn't know are refused, and leave no key.
set -eu
folder=$(mktemp -d)
(exec -a redis-server "$1" --port 0 --unixsocket "$folder/socket" --dir "$folder" --save '' --maxmemory-policy allkeys-lfu >/dev/null) &
until redis-cli -s "$folder/socket" ping >/dev/null 2>&1; do sleep 0.1; done
long=$(printf 'abc%.0s' {1..100})
redis-cli -s "$folder/socket" >/dev/null <<COMMANDS
SET text hello
SET "\xff\x00" "\x80\r\n"
SET empty ""
MSET int8 -7 int16 -3000 int32 2000000000 int64 9007199254740993
SET compressed $long
SET expiring later PXAT 4102444800000
RPUSH list a 1 $long
SADD set:integers 1 2 3
SADD set:small a b
SADD set:large a $long
ZADD zset:small 1.5 a
ZADD zset:large 1.5 $long inf b
HSET hash:small a 1
HSET hash:large a $long
PEXPIREAT hash:large 4102444800000
HSET hash:expiring:small a 1
HPEXPIREAT hash:expiring:small 4102444800000 FIELDS 1 a
HSET hash:expiring:large a $long b 2
HPEXPIREAT hash:expiring:large 4102444800000 FIELDS 1 a
XADD stream 1700000000000-1 a 1
XADD stream 1700000000000-2 a 2
XADD stream IDMP producer message * a 3
XGROUP CREATE stream group 0
XREADGROUP GROUP group consumer STREAMS stream >
XNACK stream group FAIL IDS 1 1700000000000-2
ARSET array 0 7 1.5 ab $long
ARINSERT array next
VADD vectors VALUES 2 1 0.5 element
FUNCTION LOAD "#!lua name=library\nredis.register_function('f', function() return 1 end)"
SELECT 3
SET text "in database 3"
SAVE
SHUTDOWN NOSAVE
COMMANDS
wait
mv "$folder/dump.rdb" "$2"
rm -r "$folder"
