/** Multi-shard requests on a regular listener. The keys b, c, d and a are in shards 1 to 4, in that order. */
import { expect, test } from 'vitest';

import { multibulk, RespHarness } from '../resp-harness.js';

/** Commands are separated by `; `, and arguments by a space. The replies have `|` for each line end. */
function connect(harness = new RespHarness()): (text: string) => string {
  const client = harness.connect();
  return (text) => {
    const commands = text.split('; ').map((command) => multibulk(...command.split(' ')));
    return harness.ask(client, commands.join('')).replaceAll('\r\n', '|');
  };
}

const SWAP = "redis.call('MSET',KEYS[1],redis.call('GET',KEYS[2]),KEYS[2],redis.call('GET',KEYS[1]))";

test.each([
  ['MSET a 1 b 2', '+OK|'],
  ['MGET b c a', '*3|$1|y|$-1|$1|x|'],
  ['EXISTS a b c a', ':3|'],
  ['DEL a b c', ':2|'],
  ['MSETNX c 1 b 2', ':0|'],
  ['RENAME a b; MGET b', '+OK|*1|$1|x|'],
  ['BITOP OR c a b', ':1|'],
  ['XREAD STREAMS c d 0 0', '*-1|'],
  [`EVAL ${SWAP} 2 a b; GET a`, '$-1|$1|y|'],
  ['MULTI; SET a 1; DEL b; DBSIZE; EXEC', '+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|:1|:1|'],
  ['MULTI; FLUSHDB; SET c 1; KEYS *; EXEC', '+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|+OK|*1|$1|c|'],
  ['WATCH a; MULTI; GET b; EXEC', '+OK|+OK|+QUEUED|*1|$1|y|'],
])('%s is one atomic request, but not within one shard', (text, replies) => {
  const harness = new RespHarness();
  const ask = connect(harness);
  ask('SET a x; SET b y');
  expect([ask(text), harness.gateway.atomicCount]).toEqual([replies, 1]);
  if (/DBSIZE|FLUSHDB/.test(text)) return;
  ask(text.replace(/ ([a-d])\b/g, ' {t}$1'));
  expect(harness.gateway.atomicCount).toBe(1);
});

test('a change of a watched key in any shard aborts the whole transaction', () => {
  const ask = connect();
  for (const key of ['a', 'b', 'c'])
    expect(ask(`WATCH a b c; SET ${key} 0; MULTI; SET a 1; SET d 1; EXEC; EXISTS d`)).toMatch(/\*-1\|:0\|$/);
});

test('a transaction that uses all keys and moves a value to another shard is rejected with an explanation', () => {
  expect(connect()('SET a 1; MULTI; RENAME a b; DBSIZE; EXEC; EXISTS a')).toMatch(
    /\|-CROSSSLOT .*all keys.*\|:1\|$/,
  );
});

test('a shard that fails leaves the others unchanged', () => {
  const harness = new RespHarness();
  const ask = connect(harness);
  for (const shard of [1, 4]) {
    harness.gateway.failing.set(shard, { reason: 'DISK_FULL', message: '' });
    expect(ask('MSET a 1 b 1 c 1')).toMatch(/^-MISCONF .*nothing was applied/);
    expect(ask('MULTI; SET a 1; SET b 1; SET c 1; EXEC')).toMatch(/\|-MISCONF .*nothing was applied/);
    harness.gateway.failing.clear();
    expect(ask('EXISTS a b c')).toBe(':0|');
  }
});

test('each shard gets the text of a script, even if the node forgets it in the same transaction', () => {
  const count = "EVAL return(redis.call('INCR',KEYS[1])) 1";
  expect(connect()(`MULTI; ${count} a; ${count} b; ${count} a; SCRIPT FLUSH; EXEC`)).toMatch(
    /\*4\|:1\|:1\|:2\|\+OK\|$/,
  );
});

test('what a script publishes is sent once', () => {
  const harness = new RespHarness();
  const subscriber = harness.connect();
  harness.ask(subscriber, 'SUBSCRIBE news\r\n');
  const script = "EVAL redis.call('SET',KEYS[1],1)redis.call('PUBLISH','news','hello')";
  connect(harness)(`${script} 2 a b; MULTI; ${script} 1 b; SET a 1; EXEC`);
  expect(subscriber.text.match(/hello/g)).toHaveLength(2);
});

test('a retried MGET is still atomic', () => {
  const harness = new RespHarness();
  const client = harness.connect();
  harness.gateway.failing.set(1, { reason: 'OVERLOADED', message: '' });
  harness.send(client, 'MGET a b\r\n');
  harness.gateway.failing.clear();
  harness.settle();
  expect([client.text, harness.gateway.atomicCount]).toEqual(['*2\r\n$-1\r\n$-1\r\n', 2]);
});

test('LMPOP and ZMPOP pop from one key, without a transaction', () => {
  const harness = new RespHarness();
  const ask = connect(harness);
  expect(ask('LMPOP 2 a b LEFT; LMPOP 2 a b UP')).toBe('*-1|-ERR syntax error|');
  ask('RPUSH b 1 2; RPUSH c 3; ZADD d 1 m');
  expect(ask('LMPOP 3 a c b LEFT; LMPOP 3 a c b RIGHT COUNT 5')).toBe(
    '*2|$1|c|*1|$1|3|*2|$1|b|*2|$1|2|$1|1|',
  );
  expect(ask('LMPOP 2 a d LEFT; ZMPOP 2 a d MIN')).toMatch(/^-WRONGTYPE[^|]*\|\*2\|\$1\|d\|/);
  expect(harness.gateway.atomicCount).toBe(0);
});

test('a blocked move gets its element from another shard, and a group read takes from all its streams', () => {
  const harness = new RespHarness();
  const ask = connect(harness);
  const mover = harness.connect();
  expect(harness.ask(mover, 'BLMOVE a b LEFT LEFT 0\r\n')).toBe('');
  ask('RPUSH a job');
  expect([mover.text, ask('LLEN a; LLEN b')]).toEqual(['$3\r\njob\r\n', ':0|:1|']);
  for (const key of ['c', 'd']) ask(`XADD ${key} 1-0 f v; XGROUP CREATE ${key} g 0`);
  const read = 'XREADGROUP GROUP g me BLOCK 0 STREAMS c d > >';
  expect(ask(read)).toMatch(/^\*2\|\*2\|\$1\|c\|.*\$1\|d\|/);
  harness.ask(mover, `${read}\r\n`);
  ask('XADD d 2-0 f v');
  expect(mover.text).toContain('2-0');
});
