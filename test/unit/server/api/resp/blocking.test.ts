/** Blocking commands on one node, over real state machines: replies, pipelines, permissions, limits and statistics. */
import { expect, test } from 'vitest';

import { BLOCKED_KEYS_MAX } from '../../../../../src/server/gateway/blocking/blocked-command.js';
import { KvError, Tag } from '../../../../../src/shard/protocol/index.js';
import { INPUT_BYTES_MAX, multibulk, RespHarness, type FakeStream } from './resp-harness.js';

const NIL = '*-1\r\n';
const pair = (key: string, element: string): string => multibulk(key, element);

/** With four shards, the keys b, c and a are in shards 1, 2 and 4. */
class Harness extends RespHarness {
  private readonly admin = this.connect();

  call(...commands: string[]): string {
    return this.ask(this.admin, commands.map((command) => `${command}\r\n`).join(''));
  }

  /** A new client that has sent these commands. */
  client(...commands: string[]): FakeStream {
    const stream = this.connect();
    this.ask(stream, commands.map((command) => `${command}\r\n`).join(''));
    return stream;
  }

  pass(ms: number): void {
    for (let left = ms; left > 0; left -= 50) {
      this.time.advance(Math.min(50, left));
      this.settle();
    }
  }

  /** Pushes, and stops after the woken client's attempt has run but before its result is delivered. */
  pushUntilTried(command: string): void {
    this.send(this.admin, `${command}\r\n`);
    this.gateway.deliverAll();
    while (this.time.runTurn());
    expect(this.gateway.waiting).toHaveLength(1);
  }

  get blocked(): number {
    return Number(/blocked_clients:(\d+)/.exec(this.call('INFO clients'))?.[1]);
  }
}

test.each([
  ['BLPOP q 0', 'RPUSH q x y', pair('q', 'x')],
  ['BRPOP other q 0', 'RPUSH q x y', pair('q', 'y')],
  ['BLPOP q q 0', 'RPUSH q x', pair('q', 'x')],
  ['BLMOVE q {q}2 RIGHT LEFT 0', 'RPUSH q x y', '$1\r\ny\r\n'],
  ['BRPOPLPUSH q q 0', 'RPUSH q x', '$1\r\nx\r\n'],
  ['BLMPOP 0 2 other q LEFT COUNT 5', 'RPUSH q x y', `*2\r\n$1\r\nq\r\n${pair('x', 'y')}`],
  ['BZPOPMIN other q 0', 'ZADD q 1 x 2 y', multibulk('q', 'x', '1')],
  ['BZPOPMAX q 0', 'ZADD q 1 x 2 y', multibulk('q', 'y', '2')],
  ['BZMPOP 0 2 other q MAX', 'ZADD q 1 x 2 y', `*2\r\n$1\r\nq\r\n*1\r\n${pair('y', '2')}`],
])('%s waits for %s, and needs no wait once it has happened', (command, push, reply) => {
  const h = new Harness();
  const client = h.client(command);
  h.pass(20_000);
  expect([client.text, h.blocked, h.waitQueues.waiterCount > 0]).toEqual(['', 1, true]);
  h.call(push);
  expect([client.text, h.blocked, h.waitQueues.waiterCount]).toEqual([reply, 0, 0]);
  h.call('FLUSHALL', push);
  expect(h.client(command).text).toBe(reply);
});

test('a timeout returns a null array, and a tiny timeout still finds existing elements', () => {
  const h = new Harness();
  const clients = [
    h.client('BLPOP q 1.5'),
    h.client('BRPOPLPUSH q q 1.5'),
    h.client('HELLO 3', 'BLPOP a b 1.5'),
  ];
  const before = clients.map(({ text }) => text.length);
  expect(h.call('INFO clients')).toContain('clients_in_timeout_table:3');
  h.pass(1499);
  expect(h.blocked).toBe(3);
  h.pass(1);
  expect(clients.map(({ text }, i) => text.slice(before[i]))).toEqual([NIL, NIL, '_\r\n']);
  expect(h.call('INFO clients')).toContain('clients_in_timeout_table:0');

  h.call('RPUSH q x');
  const client = h.connect();
  h.send(client, 'BLPOP q 0.001\r\n');
  h.time.advance(300);
  h.settle();
  expect(client.text).toBe(pair('q', 'x'));
});

test('bad arguments and keys of another type fail immediately, even across shards', () => {
  const h = new Harness();
  h.call('SET b string', 'RPUSH c x');
  expect(h.call('BLPOP a b -1')).toBe('-ERR timeout is negative\r\n');
  expect(h.call('BLMOVE a a UP LEFT 0')).toBe('-ERR syntax error\r\n');
  expect(h.call('BLPOP a b c 0')).toMatch(/^-WRONGTYPE/);
  expect(h.call('BLPOP a c b 0')).toBe(pair('c', 'x'));
  expect(h.ask(h.connect(), multibulk('BLPOP', 'k'.repeat(70_000), '0'))).toMatch(/^-ERR key is longer/);
});

test('a blocked client ignores a key that gets another type, and keys of other databases', () => {
  const h = new Harness();
  const client = h.client('BLPOP {q}1 {q}2 0');
  h.call('SET {q}1 string', 'SELECT 1', 'RPUSH {q}2 other', 'SELECT 0');
  expect(client.text).toBe('');
  h.call('RPUSH {q}2 x');
  expect(client.text).toBe(pair('{q}2', 'x'));
});

test('replies before a blocked command are written, and later commands wait', () => {
  const h = new Harness();
  const client = h.client('SET k 1', 'GET k', 'BLPOP q 0', 'INCR k', 'BLPOP q 0');
  h.ask(client, 'PING\r\n');
  expect([client.text, client.paused, h.call('GET k')]).toEqual(['+OK\r\n$1\r\n1\r\n', false, '$1\r\n1\r\n']);
  h.call('RPUSH q x y');
  expect(client.text).toBe(`+OK\r\n$1\r\n1\r\n${pair('q', 'x')}:2\r\n${pair('q', 'y')}+PONG\r\n`);
});

test('reading pauses when too much is queued behind a blocked command, and resumes afterward', () => {
  const h = new Harness();
  const client = h.client('BLPOP q 0');
  h.ask(client, multibulk('SET', 'k', 'v'.repeat(100_000)));
  expect(client.paused).toBe(true);
  h.call('RPUSH q x');
  expect([client.text, client.paused]).toEqual([`${pair('q', 'x')}+OK\r\n`, false]);
});

test('a busy worker sends its command without checking first, and an idle one only checks', () => {
  const h = new Harness();
  h.call('RPUSH q 1 2 3');
  const client = h.connect();
  const requestsOf = (): number => {
    const before = h.gateway.submitted;
    h.ask(client, 'BLPOP q 1\r\n');
    return h.gateway.submitted - before;
  };
  expect([requestsOf(), requestsOf(), requestsOf(), requestsOf()]).toEqual([2, 1, 1, 1]);
  h.pass(1000);
  expect([requestsOf(), h.gateway.waiting.length, h.gateway.flags.at(-1)]).toEqual([1, 0, 0]);
});

test('a timeout or CLIENT UNBLOCK during an attempt still returns the element', () => {
  const h = new Harness();
  const client = h.client('BLPOP q 1');
  h.pushUntilTried('RPUSH q x');
  h.send(h.connect(), `CLIENT UNBLOCK ${h.clientId(client)} ERROR\r\n`);
  h.time.advance(10_000);
  while (h.time.runTurn());
  expect(client.text).toBe('');
  h.settle();
  expect(client.text).toBe(pair('q', 'x'));
});

test('a transaction that pushes and pops serves nobody, and nothing blocks in a transaction or a script', () => {
  const h = new Harness();
  const client = h.client('BLPOP q 0');
  h.call('MULTI', 'RPUSH q x', 'LPOP q', 'EXEC');
  expect([client.text, h.blocked]).toEqual(['', 1]);
  expect(h.call('MULTI', 'BLPOP q 0', 'BRPOPLPUSH q q 0', 'EXEC')).toMatch(/\*2\r\n\*-1\r\n\$-1\r\n$/);
  const script = multibulk('EVAL', "return redis.call('blmpop', 0, 1, KEYS[1], 'left')", '1', 'q');
  expect(h.ask(h.connect(), script)).toBe('$-1\r\n');
});

test.each([
  [['RPUSH {q}2 x', 'RENAME {q}2 q']],
  [['RPUSH {q}2 x', 'COPY {q}2 q']],
  [['SELECT 1', 'RPUSH q x', 'MOVE q 0']],
  [['SELECT 1', 'RPUSH q x', 'SWAPDB 1 0']],
  [['RPUSH {q}2 x', 'LMOVE {q}2 q LEFT LEFT']],
  [['FLUSHALL', `EVAL "redis.call('rpush',KEYS[1],'x')" 1 q`]],
])('%j serves a blocked client', (commands) => {
  const h = new Harness();
  const client = h.client('BLPOP q 0');
  for (const command of commands) h.call(command);
  expect(client.text).toBe(pair('q', 'x'));
});

const entries = (key: string, ...ids: string[]): string =>
  `*2\r\n$${key.length}\r\n${key}\r\n*${ids.length}\r\n` +
  ids.map((id) => `*2\r\n$${id.length}\r\n${id}\r\n${pair('f', 'v')}`).join('');

test('one entry serves every XREAD that waits for it, and $ stays the last ID at the start', () => {
  const h = new Harness();
  h.call('XADD a 5-0 f v');
  const readers = ['a $', 'a 5', 'b a $ $', 'a 6', 'b $'].map((rest) =>
    h.client(`XREAD BLOCK 0 STREAMS ${rest}`),
  );
  h.call('MULTI', 'XADD a 5-1 f v', 'XDEL a 5-1', 'EXEC');
  h.pass(6000);
  expect(h.blocked).toBe(5);
  h.call('XADD a 6-0 f v');
  const reply = `*1\r\n${entries('a', '6-0')}`;
  expect(readers.map(({ text }) => text)).toEqual([reply, reply, reply, '', '']);
  h.call('SET b string', 'DEL b', 'XADD b 0-1 f v');
  expect(readers[4]?.text).toBe(`*1\r\n${entries('b', '0-1')}`);
});

test.each(['', 'BLOCK 100 '])(
  'XREAD %sreads streams of several shards, in the order of its keys',
  (block) => {
    const h = new Harness();
    for (const key of ['a', 'b', 'c', '{a}2']) h.call(`XADD ${key} 1-0 f v`, `XADD ${key} 2-0 f v`);
    h.call('SET {b}2 string');
    expect(h.call(`XREAD COUNT 1 ${block}STREAMS a b none c {a}2 0 1 0 $ 0`)).toBe(
      `*3\r\n${entries('a', '1-0')}${entries('b', '2-0')}${entries('{a}2', '1-0')}`,
    );
    expect(h.call(`XREAD ${block}STREAMS a {b}2 0 $`)).toMatch(/^-WRONGTYPE/);
    expect(h.call(`XREAD ${block}STREAMS a b 0 bad`)).toMatch(/^-ERR Invalid stream ID/);
    const client = h.client(`XREAD ${block}STREAMS a b 2 $`);
    h.pass(100);
    expect(client.text).toBe(NIL);
    h.gateway.failing.set(1, { reason: 'SHARD_LEADER_UNKNOWN', message: '' });
    const reader = h.client(`XREAD ${block}STREAMS a b 1 1`);
    if (block === '') return expect(reader.text).toMatch(/^-CLUSTERDOWN/);
    expect(reader.text).toBe('');
    h.gateway.failing.clear();
    h.pass(250);
    expect(reader.text).toBe(`*2\r\n${entries('a', '2-0')}${entries('b', '2-0')}`);
  },
);

test('the consumers of a group get new entries in turn, and idle ones change nothing', () => {
  const h = new Harness();
  h.call('XGROUP CREATE b g $ MKSTREAM', 'XGROUP CREATE b other $', 'XGROUP CREATE {b}2 g $ MKSTREAM');
  const clients = ['g one COUNT 1', 'g two', 'g three', 'other one'].map((who) =>
    h.client(`XREADGROUP GROUP ${who} BLOCK 0 STREAMS ${who === 'g two' ? '{b}2 b > >' : 'b >'}`),
  );
  const version = h.gateway.lastVersion(1);
  h.pass(12_000);
  expect(h.gateway.lastVersion(1)).toBe(version);
  h.call('MULTI', 'XADD b 1-0 f v', 'XADD b 2-0 f v', 'XADD b 3-0 f v', 'EXEC');
  const reply = (...ids: string[]): string => `*1\r\n${entries('b', ...ids)}`;
  expect(clients.map(({ text }) => text)).toEqual([
    reply('1-0'),
    reply('2-0', '3-0'),
    '',
    reply('1-0', '2-0', '3-0'),
  ]);
  h.call('XGROUP SETID b g 2');
  expect(clients[2]?.text).toBe(reply('3-0'));
  expect(h.call('XREADGROUP GROUP g new BLOCK 0 STREAMS b 0')).toBe(reply());
  expect(h.call('XREADGROUP GROUP none c BLOCK 0 STREAMS b >')).toMatch(/^-NOGROUP No such key 'b'/);
  const acrossShards = 'XREADGROUP GROUP g c BLOCK 0 STREAMS a b > >';
  expect(h.call(acrossShards)).toMatch(/^-NOGROUP No such key 'a'/);
});

test.each([
  ['SET s string', '-WRONGTYPE Operation against a key holding the wrong kind of value'],
  ...['XGROUP DESTROY s g', 'DEL s', 'FLUSHALL', 'SWAPDB 0 1'].map((each) => [
    each,
    "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option",
  ]),
])('%s ends the wait of all consumers of a group', (command, error) => {
  const h = new Harness();
  h.call('XGROUP CREATE s g $ MKSTREAM');
  const clients = ['one', 'two'].map((name) => h.client(`XREADGROUP GROUP g ${name} BLOCK 0 STREAMS s >`));
  h.call(command);
  expect(clients.map(({ text }) => text)).toEqual([`${error}\r\n`, `${error}\r\n`]);
});

test.each([
  'BLOCK 100 STREAMS b >',
  'BLOCK 100 CLAIM 5 STREAMS b >',
  'BLOCK 100 STREAMS a b > >',
  'STREAMS b >',
])(
  'a consumer that polls with %s exists and is seen, but changes its stream at most once a second',
  (options) => {
    const h = new Harness();
    h.call('XGROUP CREATE a g $ MKSTREAM', 'XGROUP CREATE b g $ MKSTREAM');
    const version = h.gateway.lastVersion(1);
    for (let round = 0; round < 25; round++) {
      const client = h.client(`XREADGROUP GROUP g one ${options}`);
      h.pass(200);
      h.gateway.nowMs += 200;
      expect(client.text).toBe(NIL);
      const [, idleMs] = /idle\r\n:(\d+)\r\n\$8\r\ninactive\r\n:-1/.exec(h.call('XINFO CONSUMERS b g')) ?? [];
      expect(Number(idleMs)).toBeLessThanOrEqual(1000);
    }
    expect(h.gateway.lastVersion(1) - version).toBe(5);
  },
);

test('a move to a key of another type gets WRONGTYPE, and the element goes to the next client', () => {
  const h = new Harness();
  h.call('SET {q}2 string');
  const [mover, next] = [h.client('BLMOVE q {q}2 LEFT LEFT 0'), h.client('BLPOP q 0')];
  h.call('RPUSH q x');
  expect([mover.text, next.text]).toEqual([expect.stringMatching(/^-WRONGTYPE/), pair('q', 'x')]);
});

test('a blocked user who loses permission or is deleted pops nothing', () => {
  const h = new Harness();
  const clients = ['ann', 'bob'].map((name) => {
    h.call(`ACL SETUSER ${name} on nopass +@all ~*`);
    const client = h.connect();
    h.askAndWait(client, `AUTH ${name} x\r\nBLPOP q 0\r\n`);
    return client;
  });
  expect(h.blocked).toBe(2);
  h.call('ACL SETUSER ann resetkeys ~other', 'ACL DELUSER bob', 'RPUSH q x');
  expect(clients.map(({ text, ended }) => [text, ended])).toEqual([
    [expect.stringMatching(/^\+OK\r\n-NOPERM/), false],
    ['+OK\r\n', true],
  ]);
  expect(h.call('LLEN q')).toBe(':1\r\n');
});

test('a client that half-closes is unblocked immediately, and its later commands never run', () => {
  const h = new Harness();
  const client = h.client('BRPOPLPUSH q {q}2 0', 'SET k v');
  client.handler?.onEnd?.();
  expect([h.blocked, client.text, client.ended]).toEqual([0, '', true]);
  expect(h.call('RPUSH q x', 'EXISTS {q}2 k')).toBe(':1\r\n:0\r\n');
  expect(h.waitQueues.waiterCount).toBe(0);
});

test.each(['OVERLOADED', 'SHARD_LEADER_UNKNOWN', 'SESSIONS_FULL', 'RESTORING', 'DISK_FULL'] as const)(
  'a client waits through %s',
  (reason) => {
    const h = new Harness();
    h.call('RPUSH b x');
    h.gateway.failing.set(1, { reason, message: '' });
    const [patient, hasty] = [h.client('BLPOP a b 0'), h.client('BLPOP b 2')];
    h.pass(2000);
    expect([patient.text, hasty.text]).toEqual(['', NIL]);
    h.gateway.failing.clear();
    h.pass(250);
    expect(patient.text).toBe(pair('b', 'x'));
  },
);

test('an attempt with an unknown outcome closes the connection without an error', () => {
  const h = new Harness();
  h.call('RPUSH b x');
  const client = h.client('BLPOP b 0');
  h.gateway.failing.set(1, { reason: 'OUTCOME_UNKNOWN', message: '' });
  expect([h.ask(client, 'BLPOP b 0\r\nPING\r\n'), client.ended]).toEqual(['', true]);
});

test('an attempt whose reply was dropped during a long outage closes the connection without an error', () => {
  const h = new Harness();
  const client = h.client('BLPOP q 0');
  h.pushUntilTried('RPUSH q x');
  const result = Uint8Array.of(Tag.error, KvError.replyDropped);
  h.gateway.waiting = h.gateway.waiting.map((waiting) => ({ ...waiting, result }));
  h.settle();
  expect([client.text, client.ended]).toEqual(['', true]);
});

test('a shard that fails does not keep a pop from the keys of other shards', () => {
  const h = new Harness();
  h.call('RPUSH a x');
  h.gateway.failing.set(1, { reason: 'SHARD_LEADER_UNKNOWN', message: '' });
  expect(h.client('BLPOP b a 0').text).toBe(pair('a', 'x'));
  const client = h.client('BLPOP b a 0');
  h.call('RPUSH a y');
  expect(client.text).toBe(pair('a', 'y'));
});

test('a blocked XREAD returns no entry without an earlier one in a shard that fails', () => {
  const h = new Harness();
  h.call('XADD b 1-0 f v');
  h.gateway.failing.set(1, { reason: 'SHARD_LEADER_UNKNOWN', message: '' });
  const reader = h.client('XREAD BLOCK 0 STREAMS b c 0 $');
  h.call('XADD c 2-0 f v');
  h.pass(1000);
  expect(reader.text).toBe('');
  h.gateway.failing.clear();
  h.pass(250);
  expect(reader.text).toBe(`*2\r\n${entries('b', '1-0')}${entries('c', '2-0')}`);
});

test('CLIENT PAUSE holds back a blocked pop', () => {
  const h = new Harness();
  const client = h.client('BLPOP q 0');
  h.call('RPUSH q x', 'CLIENT PAUSE 1000 WRITE');
  h.pass(900);
  expect([client.text, h.call('LLEN q')]).toEqual(['', ':1\r\n']);
  h.pass(400);
  expect(client.text).toBe(pair('q', 'x'));
});

test('time spent blocked counts as neither idle nor slow', () => {
  const h = new Harness();
  h.call('CONFIG SET timeout 2 latency-monitor-threshold 10');
  const [served, timedOut] = [h.client('BLPOP q 0'), h.client('BLPOP other 10')];
  h.pass(10_000);
  const observer = h.client('RPUSH q x');
  h.pass(1500);
  expect([served, timedOut].map(({ text, destroyed }) => [text, destroyed])).toEqual([
    [pair('q', 'x'), false],
    [NIL, false],
  ]);
  expect(h.ask(observer, 'SLOWLOG LEN\r\nLATENCY LATEST\r\n')).toBe(':0\r\n*0\r\n');
  expect(h.ask(observer, 'INFO commandstats\r\n')).toContain('cmdstat_blpop:calls=2,usec=0,');
});

test('a blocked subscriber gets its messages', () => {
  const h = new Harness();
  const client = h.client('HELLO 3', 'SUBSCRIBE news', 'BLPOP q 0');
  h.call('PUBLISH news hello');
  expect(client.text).toMatch(/hello\r\n$/);
});

test('the keys of a blocked command are limited, and the oldest commands give up their memory', () => {
  const h = new Harness();
  const block = (count: number): FakeStream => {
    const client = h.connect();
    h.ask(client, multibulk('BLPOP', ...Array.from({ length: count }, (_, i) => `key:${i}`), '0'));
    return client;
  };
  expect(block(BLOCKED_KEYS_MAX + 1).text).toMatch(/^-ERR too many keys/);
  const clients = Array.from({ length: 13 }, () => block(BLOCKED_KEYS_MAX));
  expect([clients[0]?.text, clients[12]?.text]).toEqual([
    expect.stringMatching(/^-TRYAGAIN newer blocked commands needed the memory/),
    '',
  ]);
  expect(h.input.bytes).toBeLessThanOrEqual(INPUT_BYTES_MAX / 2);
  for (const client of clients) client.destroy();
  h.settle();
  expect([h.input.bytes, h.waitQueues.waiterCount]).toEqual([0, 0]);
});

test('a client whose waiter is too large to park is served by polling', () => {
  const h = new Harness();
  const client = h.connect();
  const keys = Array.from({ length: 5 }, (_, i) => `{q}${i}`.padEnd(60_000, '.'));
  h.ask(client, multibulk('BLPOP', ...keys, 'q', '0'));
  h.call('RPUSH q x');
  expect([client.text, h.waitQueues.waiterCount]).toEqual(['', 0]);
  h.pass(250);
  expect(client.text).toBe(pair('q', 'x'));
});

test.each([
  ['list-max-listpack-size', '-1'],
  ['list-max-ziplist-size', '5'],
  ['list-compress-depth', '1'],
  ['hash-max-listpack-entries', '0'],
  ['hash-max-ziplist-value', '8'],
  ['set-max-intset-entries', '1'],
  ['zset-max-listpack-entries', '0'],
  ['zset-max-ziplist-value', '8'],
  ['stream-node-max-entries', '10'],
  ['stream-node-max-bytes', '64'],
])('CONFIG SET accepts the encoding threshold %s', (name, value) => {
  expect(new Harness().call(`CONFIG SET ${name} ${value}`, `CONFIG GET ${name}`)).toBe(
    `+OK\r\n${pair(name, value)}`,
  );
});

test('XREAD with + returns the last entry, or waits for all that an empty stream gets', () => {
  const h = new Harness();
  const client = h.client('XREAD BLOCK 0 STREAMS a b + +');
  h.call('MULTI', 'XADD a 1 f v', 'XADD a 2 f v', 'EXEC');
  expect(client.text.match(/\d-0/g)).toEqual(['1-0', '2-0']);
  expect(h.call('XREAD BLOCK 0 STREAMS a b + +').match(/\d-0/g)).toEqual(['2-0']);
});

test('XREADGROUP with CLAIM waits until an entry is released or has become idle', () => {
  const h = new Harness();
  h.call(
    'XADD s 1 f v',
    'XADD s 2 f v',
    'XGROUP CREATE s g 0',
    'XREADGROUP GROUP g a STREAMS s >',
    'XDEL s 1',
  );
  const read = 'XREADGROUP GROUP g b BLOCK 0 CLAIM 2000 STREAMS s >';
  const first = h.client(read);
  expect(h.blocked).toBe(1);
  h.call('XNACK s g FAIL IDS 2 1 2');
  expect(first.text.match(/\d-0/g)).toEqual(['2-0']);
  const second = h.client(read);
  h.pass(1000);
  expect(second.text).toBe('');
  h.gateway.nowMs += 2000;
  h.pass(300);
  expect(second.text.match(/\d-0/g)).toEqual(['2-0']);
});
