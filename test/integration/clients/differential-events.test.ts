/** All write commands cause the same keyspace notifications as in Redis 8.8, in the same order. */
import { expect, it } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { COMMANDS } from '../../../src/shard/kv/index.js';
import { RawClient, type Command } from '../../differential/raw-client.js';
import { hasRedis, NO_REDIS, startRedis } from '../../differential/servers.js';
import { KvGateway } from '../../unit/server/api/resp/kv-gateway.js';
import { multibulk, RespHarness } from '../../unit/server/api/resp/resp-harness.js';

const CLASSES = 'EAmnoc';
const linesOf = (text: string): string[][] =>
  text
    .trim()
    .split(/\s*[;\n]\s*/)
    .map((line) => line.split(' '));

/** A key whose name ends in 1 has a single element. */
const SET_UP = linesOf(`
  flushall; set s 1; set s1 1 ex 1000; rpush l 1 2; rpush l1 1; hset h a 1 b 2; hset h1 a 1; sadd t a b; sadd t1 a
  zadd z 1 a 2 b; zadd z1 1 a; xadd x 1 a 1; xadd x 2 a 1; xgroup create x g 0; xreadgroup group g c count 1 streams x >
  xadd x1 1 a 1`);

/** `@l` stands for each of the two lists, a missing key and a key of another type. */
const TEMPLATES = linesOf(`
  set @s 1; set @s 2 ex 100; set @s 2 keepttl; set @s 2 nx; set @s 2 xx get; set @s 2 pxat 1; set @s 2 ifeq 1; setnx @s 2
  setex @s 100 2; psetex @s 100000 2; getset @s 2; getdel @s; getex @s; getex @s ex 100; getex @s persist; getex @s pxat 1
  mset @s 1 @s 2; msetnx @s 1; msetex 1 @s 1 ex 100; msetex 1 @s 1; incr @s; decr @s; incrby @s 0; decrby @s 2
  incrbyfloat @s 1.5; append @s a; setrange @s 0 1; delex @s ifeq 1; setbit @s 0 1; setbit @s 0 0; setbit @s 99 0
  bitfield @s set u8 0 49; bitfield @s incrby u8 0 1; bitfield @s get u8 0; bitop or @s @s
  del @s @l; unlink @s; expire @s 100; pexpire @s -1; expireat @s 1; pexpireat @s 99999999999999 gt; persist @s
  rename @s @s; renamenx @l @l; copy @s @s replace; copy @l @l; move @s 1; flushdb; flushall; swapdb 0 1
  restore @s 0 PAYLOAD; restore @s 100000 PAYLOAD replace; restore @s 1 PAYLOAD replace absttl
  lpush @l a b; rpush @l a; lpushx @l a; rpushx @l a; lpop @l; rpop @l 2; lpop @l 0; lset @l 0 1; linsert @l after 2 a
  lrem @l 0 1; ltrim @l 1 1; ltrim @l 0 -1; lmove @l @l left right; rpoplpush @l @l; lmpop 2 @l @l left count 2
  blpop @l l 0; brpop @l l 0; blmove l1 @l left left 0; brpoplpush l @l 0; blmpop 0 2 @l l right
  hset @h a 1; hmset @h a 1; hsetnx @h b 1; hdel @h a; hincrby @h a 0; hincrbyfloat @h a 0
  sadd @t b; srem @t a; spop @t; spop @t 2; spop @t 0; smove @t @t a; smove @t @t b
  sinterstore @t @t t; sunionstore @t @t; sdiffstore @t @t t1
  zadd @z 2 b; zadd @z xx 3 a; zadd @z incr 1 a; zincrby @z 0 a; zrem @z a; zpopmin @z; zpopmax @z 2; zmpop 1 @z min
  bzpopmin @z z 0; bzpopmax @z z 0; bzmpop 0 2 @z z max; zremrangebyrank @z 0 0; zremrangebyscore @z 2 2
  zremrangebylex @z - +; zunionstore @z 1 @z; zinterstore @z 2 @z z; zdiffstore @z 2 @z z1; zrangestore @z @z 1 1
  xadd @x 5 a 1; xadd @x maxlen 2 5 a 1; xadd @x nomkstream 5 a 1; xtrim @x maxlen 1; xdel @x 2; xsetid @x 9; xack @x g 1
  xgroup create @x n 0 mkstream; xgroup setid @x g 0; xgroup setid @x g 1; xgroup destroy @x g; xgroup createconsumer @x g d
  xgroup createconsumer @x g c; xgroup delconsumer @x g c; xgroup delconsumer @x g d; xreadgroup group g c streams @x >
  xreadgroup group g d streams @x 0; xclaim @x g d 0 1; xclaim @x g d 0 2; xautoclaim @x g d 0 0; xautoclaim @x g d 0 2
  pfadd @s a; pfmerge missing other; sort @l store @l; geoadd @z 1 1 a; georadius z 0 0 30000 km store @z
  georadiusbymember z a 1 km store @z; geosearchstore @z z frommember a byradius 1 km
  hexpire @h 100 fields 1 a; hpexpire @h 0 fields 1 a; hexpireat @h 1 fields 1 b; hpexpireat @h 9999999999999 fields 1 a
  hpersist @h fields 1 a; hgetdel @h fields 1 a; hgetex @h ex 100 fields 1 a; hsetex @h ex 100 fields 1 a 2
  xdelex @x ids 1 2; xackdel @x g ids 1 1; xnack @x g fail ids 1 1; xcfgset @x idmp-maxsize 5; xidmprecord @x p i 1-0
  increx @s; increx @s ex 100; increx @s byfloat 1.5; increx @s persist; increx @s ex 100 enx; increx @s pxat 1
  increx @s ubound 0; increx @s byfloat 1 ex 100; increx @s byfloat 1 persist; increx @s ubound 1 saturate
  get @s; mget @s @s; exists @s; ttl @s; type @s; object encoding @s; lrange @l 0 1; hget @h a; sinter @t @t; zscore @z a`);

/** One is only in Valkey, and the other is for debugging. */
const NOT_COMPARED = ['delifeq', 'pfdebug'];

function expand(words: Command): Command[] {
  const at = words.findIndex((word) => word.startsWith('@'));
  const key = words[at]?.slice(1);
  if (key === undefined) return [words];
  return [key, `${key}1`, 'missing', key === 's' ? 'l' : 's'].flatMap((name) =>
    expand(words.map((word, i) => (i === at ? name : word))),
  );
}

function eventsIn(messages: string): string {
  return Array.from(messages.matchAll(/@(\d+)__:(.*)\r\n.*\r\n(.*)/g), (match) =>
    match.slice(1).join(' '),
  ).join(', ');
}

it('every write command has a template', () => {
  const covered = [...TEMPLATES.map(([name]) => name), ...NOT_COMPARED];
  expect(
    COMMANDS.filter(({ isWrite, id, name }) => isWrite && id !== 0 && !covered.includes(name)).map(
      ({ name }) => name,
    ),
  ).toEqual([]);
});

it('commands cause the same notifications as in Redis, alone and in transactions', async (context) => {
  if (!hasRedis()) context.skip(NO_REDIS);
  const sandbox = new Sandbox();
  context.onTestFinished(() => sandbox.close());
  const port = await startRedis(sandbox);
  const [redis, redisListener] = [await RawClient.connect(port), await RawClient.connect(port)];
  context.onTestFinished(() => [redis, redisListener].forEach((each) => each.close()));
  await redis.ask([['config', 'set', 'notify-keyspace-events', CLASSES]]);
  await redisListener.ask([['psubscribe', '*']]);
  const inRedis = async (commands: readonly Command[]): Promise<string> => {
    await redis.ask([...commands, ['publish', 'end', 'END']]);
    let messages = '';
    while (!messages.endsWith('END\r\n')) messages += (await redisListener.nextMessage()) ?? 'END\r\n';
    return eventsIn(messages);
  };

  const harness = new RespHarness({}, new KvGateway(1));
  harness.keyspaceEvents = CLASSES;
  const client = harness.connect();
  const run = (commands: readonly Command[]): string =>
    harness.ask(client, commands.map((words) => multibulk(...words)).join(''));
  run(SET_UP);
  const payload = run([['dump', 's']])
    .replace(/^.*\r\n/, '')
    .slice(0, -2);

  const differences: string[] = [];
  for (const template of TEMPLATES.flatMap(expand)) {
    const command = template.map((word) => (word === 'PAYLOAD' ? payload : word));
    const setUp = SET_UP.filter(
      (words, i) => i === 0 || words.some((word) => /^[slhtzx]1?$/.test(word) && command.includes(word)),
    );
    await inRedis(setUp);
    const expected = await inRedis([command]);
    for (const commands of [[command], [['multi'], command, ['exec']]]) {
      run(setUp);
      const listener = harness.connect();
      harness.ask(listener, 'PSUBSCRIBE *\r\n');
      run(commands);
      const actual = eventsIn(listener.text);
      listener.closed();
      if (actual !== expected)
        differences.push(`${template.join(' ')}: [${actual}] instead of [${expected}]`);
    }
  }
  expect([...new Set(differences)]).toEqual([]);
});
