/**
 * Goal: MULTI, EXEC and WATCH behave as in Redis, and a transaction takes effect completely or not at all. Method:
 * clients use a server with real state machines. Unless a test notes otherwise, the expected replies come from
 * redis-server 7.0.15.
 */
import { describe, expect, it } from 'vitest';
import { DEFAULT_FEED } from '../../../../../../src/shard/kv/kv.js';
import { KvGateway } from '../kv-gateway.js';
import { LIMITS, multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

/** Sends lines, one command each, in one write. Returns the replies with `|` for each line end. */
function ask(harness: RespHarness, client: FakeStream, ...lines: string[]): string {
  const sent = lines.map((line) => multibulk(...line.split(' '))).join('');
  return harness.ask(client, sent).replaceAll('\r\n', '|');
}

function oneShard(): RespHarness {
  return new RespHarness({}, new KvGateway(1));
}

describe('MULTI and EXEC', () => {
  it('run the queued commands in one step and return their replies as one array', () => {
    const harness = oneShard();
    const client = harness.connect();
    expect(ask(harness, client, 'MULTI', 'SET a 5', 'INCR a', 'GET a', 'MGET a b', 'EXEC')).toBe(
      '+OK|+QUEUED|+QUEUED|+QUEUED|+QUEUED|*4|+OK|:6|$1|6|*2|$1|6|$-1|',
    );
    expect(harness.gateway.submitted).toBe(1);
  });

  it('format each reply as the standalone command would', () => {
    const harness = oneShard();
    const client = harness.connect();
    const queued = ['SETNX a 1', 'SETNX a 2', 'EXPIRE a 100', 'TTL a', 'TYPE a', 'GETSET a x', 'INCR a'];
    expect(ask(harness, client, 'MULTI', ...queued, 'EXEC')).toBe(
      `+OK|${'+QUEUED|'.repeat(7)}*7|:1|:0|:1|:100|+string|$1|1|-ERR value is not an integer or out of range|`,
    );
  });

  it('continue after a failed command, even one that fails before it reaches a shard', () => {
    const harness = oneShard();
    const client = harness.connect();
    expect(ask(harness, client, 'MULTI', 'INCRBY a x', 'SET a 1 EX 0', 'SET a 2', 'EXEC', 'GET a')).toBe(
      '+OK|+QUEUED|+QUEUED|+QUEUED|*3|-ERR value is not an integer or out of range|' +
        "-ERR invalid expire time in 'set' command|+OK|$1|2|",
    );
  });

  it('work with no commands, and with only commands that need no shard', () => {
    const harness = oneShard();
    const client = harness.connect();
    expect(ask(harness, client, 'MULTI', 'EXEC', 'MULTI', 'PING', 'ECHO x', 'EXEC')).toBe(
      '+OK|*0|+OK|+QUEUED|+QUEUED|*2|+PONG|$1|x|',
    );
    expect(harness.gateway.submitted).toBe(0);
  });

  it('keep the reply order for commands that change the protocol or need no shard', () => {
    const harness = oneShard();
    const client = harness.connect();
    const replies = ask(harness, client, 'MULTI', 'GET a', 'HELLO 3', 'GET a', 'PING', 'EXEC', 'GET a');
    expect(replies).toMatch(/^\+OK\|(\+QUEUED\|){4}\*4\|\$-1\|%7\|.*\|_\|\+PONG\|_\|$/);
  });

  it('report misuse as Redis does', () => {
    const harness = oneShard();
    const client = harness.connect();
    expect(ask(harness, client, 'EXEC', 'DISCARD', 'MULTI', 'MULTI', 'WATCH a', 'SET a 1', 'EXEC')).toBe(
      '-ERR EXEC without MULTI|-ERR DISCARD without MULTI|+OK|-ERR MULTI calls can not be nested|' +
        '-ERR WATCH inside MULTI is not allowed|+QUEUED|*1|+OK|',
    );
    expect(ask(harness, client, 'MULTI', 'SET a 2', 'EXEC x', 'EXEC', 'GET a')).toBe(
      '+OK|+QUEUED|-EXECABORT Transaction discarded because of: wrong number of arguments for ' +
        "'exec' command|-ERR EXEC without MULTI|$1|1|",
    );
    expect(ask(harness, client, 'MULTI', 'SET a 2', 'DISCARD', 'MULTI', 'SET a 2', 'RESET', 'GET a')).toBe(
      '+OK|+QUEUED|+OK|+OK|+QUEUED|+RESET|$1|1|',
    );
  });

  it('cover commands on all keys', () => {
    const harness = oneShard();
    const client = harness.connect();
    ask(harness, client, 'SET a 1');
    expect(
      ask(harness, client, 'MULTI', 'KEYS *', 'SCAN 0', 'RANDOMKEY', 'DBSIZE', 'FLUSHALL', 'DBSIZE', 'EXEC'),
    ).toBe(`+OK|${'+QUEUED|'.repeat(6)}*6|*1|$1|a|*2|$1|0|*1|$1|a|$1|a|:1|+OK|:0|`);
  });

  it('queue at most 100,000 commands, however many a client sends', () => {
    const harness = oneShard();
    const client = harness.connect();
    const sent = multibulk('INCR', 'n').repeat(1_000_000);
    const replies = harness.ask(
      client,
      multibulk('MULTI') + sent + multibulk('EXEC') + multibulk('GET', 'n'),
    );
    harness.takeAll(client);
    expect(replies.match(/\+QUEUED/g)).toHaveLength(999_999);
    expect(replies).toContain(
      '-ERR a transaction can have at most 100000 commands; split it into several transactions\r\n',
    );
    expect(replies).toMatch(/-EXECABORT Transaction discarded because of previous errors\.\r\n\$-1\r\n$/);
  });

  it('queue no more than the command size limit', () => {
    const harness = new RespHarness({ commandBytesMax: 1024 * 1024 }, new KvGateway(1));
    const set = multibulk('SET', 'a', 'x'.repeat(400_000));
    const client = harness.connect();
    expect(harness.ask(client, multibulk('MULTI') + set.repeat(3) + multibulk('EXEC'))).toMatch(
      /^\+OK\r\n\+QUEUED\r\n\+QUEUED\r\n-ERR the transaction is larger than .*\r\n-EXECABORT /,
    );
    expect(harness.ask(client, multibulk('MULTI') + set + multibulk('EXEC'))).toMatch(/\*1\r\n\+OK\r\n$/);
    expect(harness.input.bytes).toBe(0);
  });

  it("deliver replies that exceed the client's output limit", () => {
    const harness = new RespHarness({ outputBytesMax: 1024 * 1024 }, new KvGateway(1));
    const client = harness.connect();
    harness.ask(client, multibulk('SET', 'a', 'x'.repeat(300_000)));
    const replies = ask(
      harness,
      client,
      'MULTI',
      ...Array<string>(4).fill('GET a'),
      'INCR n',
      'EXEC',
      'GET n',
    );
    expect(replies.replace(/x+/g, 'x')).toBe(
      `+OK|${'+QUEUED|'.repeat(5)}*5|${'$300000|x|'.repeat(4)}:1|$1|1|`,
    );
  });
});

it('a pipelined read that exceeds the output limit gets its reply if the next command deletes the key', () => {
  const harness = new RespHarness({ outputBytesMax: 1024 * 1024 }, new KvGateway(1));
  const client = harness.connect();
  harness.ask(client, multibulk('SET', 'a', 'x'.repeat(600_000)));
  const reader = harness.connect();
  expect(ask(harness, reader, 'GET a', 'DEL a').replace(/x+/, 'x')).toBe('$600000|x|:1|');
});

it('reads of a transaction count as hits and misses when they have run', () => {
  const harness = oneShard();
  const client = harness.connect();
  ask(harness, client, 'SET a 1', 'GET a', 'MULTI', 'GET a', 'GET b', 'SET c 1 NX', 'SET c 1 NX');
  expect(harness.counter('cache_get_hits_total')).toBe(1);
  ask(harness, client, 'EXEC');
  const counts = ['cache_get_total', 'cache_get_hits_total', 'cache_get_misses_total'];
  expect(counts.map((name) => harness.counter(name))).toEqual([3, 2, 1]);
});

it('CLIENT PAUSE WRITE holds an EXEC that may write, and no other', () => {
  const harness = oneShard();
  const [client, other, reader] = [harness.connect(), harness.connect(), harness.connect()];
  ask(harness, client, 'CLIENT PAUSE 100 WRITE');
  expect(ask(harness, reader, 'MULTI', 'GET a', 'EXEC')).toBe('+OK|+QUEUED|*1|$-1|');
  expect(ask(harness, other, 'MULTI', 'INCR a', 'EXEC')).not.toContain('*1|');
  harness.time.advance(100);
  harness.settle();
  expect(other.text).toContain('*1\r\n:1\r\n');
});

describe('WATCH', () => {
  it('aborts EXEC when a key was changed by this or another client', () => {
    const harness = oneShard();
    const client = harness.connect();
    const other = harness.connect();
    ask(harness, client, 'WATCH a b', 'MULTI', 'INCR n');
    ask(harness, other, 'SET b 1');
    expect(ask(harness, client, 'EXEC')).toBe('*-1|');
    expect(ask(harness, client, 'WATCH a', 'SET a 1', 'HELLO 3', 'MULTI', 'INCR n', 'EXEC')).toMatch(
      /\|_\|$/,
    );
    expect(ask(harness, client, 'MULTI', 'INCR n', 'EXEC')).toBe('+OK|+QUEUED|*1|:1|');
  });

  it('sees keys that expired, and those that were deleted and written again', () => {
    const harness = oneShard();
    const client = harness.connect();
    ask(harness, client, 'SET a 1 PX 100', 'SET b 1', 'WATCH a');
    harness.gateway.nowMs += 100;
    expect(ask(harness, client, 'MULTI', 'INCR n', 'EXEC')).toBe('+OK|+QUEUED|*-1|');
    expect(ask(harness, client, 'WATCH b', 'DEL b', 'SET b 1', 'MULTI', 'EXEC')).toBe('+OK|:1|+OK|+OK|*-1|');
    expect(ask(harness, client, 'WATCH a', 'DEL a', 'MULTI', 'INCR n', 'EXEC')).toBe(
      '+OK|:0|+OK|+QUEUED|*1|:1|',
    );
  });

  it('sees a missing key that existed in between, because the client may have read it', () => {
    const harness = oneShard();
    const client = harness.connect();
    const other = harness.connect();
    const isAbortedBy = (watch: string[], ...lines: string[]): boolean => {
      ask(harness, client, ...watch);
      ask(harness, other, 'SELECT 0', ...lines);
      return ask(harness, client, 'MULTI', 'PING', 'EXEC', 'SELECT 0') === '+OK|+QUEUED|*-1|+OK|';
    };
    expect(isAbortedBy(['WATCH a'], 'SET a 1', 'DEL a')).toBe(true);
    expect(isAbortedBy(['WATCH a'], 'RPUSH a 1', 'LPOP a')).toBe(true);
    expect(isAbortedBy(['WATCH a'], 'SET a 1', 'FLUSHALL')).toBe(true);
    expect(isAbortedBy(['WATCH a'], 'SELECT 1', 'SET a 1', 'SWAPDB 0 1', 'SWAPDB 1 0', 'DEL a')).toBe(true);
    expect(isAbortedBy(['WATCH a', 'SELECT 1', 'WATCH b'], 'SET a 1', 'DEL a')).toBe(true);
    const keys = Array.from({ length: 200 }, (_, i) => `key-${i}`);
    for (const key of ['key-0', 'key-199'])
      expect(isAbortedBy([`WATCH ${keys.join(' ')}`], `SET ${key} 1`, `DEL ${key}`)).toBe(true);

    expect(isAbortedBy([`WATCH ${keys.join(' ')}`], 'SET b 1', 'DEL a b', 'FLUSHALL')).toBe(false);
    expect(isAbortedBy(['WATCH a'], 'SELECT 1', 'SET a 1', 'SWAPDB 1 2', 'FLUSHALL')).toBe(false);
  });

  it('X13 on a missing key is unaffected by more changes than the change feed keeps', () => {
    const harness = oneShard();
    const client = harness.connect();
    const pairs = Array.from({ length: DEFAULT_FEED.eventsMax + 1 }, (_, i) => `k${i} v`);
    ask(harness, client, 'WATCH a', `MSET ${pairs.join(' ')}`);
    expect(ask(harness, client, 'MULTI', 'INCR n', 'EXEC')).toBe('+OK|+QUEUED|*1|:1|');
  });

  it('X2 notices a key that exists only between MULTI and EXEC', () => {
    const harness = oneShard();
    const client = harness.connect();
    ask(harness, client, 'WATCH a', 'MULTI', 'INCR n');
    ask(harness, harness.connect(), 'SET a 1', 'DEL a');
    expect(ask(harness, client, 'EXEC')).toBe('*-1|');
  });

  it('ends with UNWATCH, DISCARD, RESET, and an EXEC that was aborted', () => {
    const harness = oneShard();
    const client = harness.connect();
    for (const end of [['UNWATCH'], ['MULTI', 'DISCARD'], ['RESET'], ['MULTI', 'NOSUCH', 'EXEC']]) {
      ask(harness, client, 'WATCH a', ...end, 'SET a 1');
      expect(ask(harness, client, 'MULTI', 'GET a', 'EXEC')).toBe('+OK|+QUEUED|*1|$1|1|');
    }
  });

  it('X13 that fails makes the following transaction fail with an error', () => {
    const harness = oneShard();
    const client = harness.connect();
    harness.gateway.failing.set(1, { reason: 'UNAVAILABLE', message: '' });
    harness.send(client, multibulk('WATCH', 'a'));
    harness.settle();
    harness.gateway.failing.clear();
    expect(ask(harness, client, 'MULTI', 'INCR n', 'EXEC', 'GET n')).toMatch(/\|-EXECABORT [^|]*\|\$-1\|$/);
    const long = 'k'.repeat(70_000);
    expect(ask(harness, client, `WATCH ${long}`, 'MULTI', 'INCR n', 'EXEC')).toMatch(
      /^-ERR key is longer than 65535 bytes\|\+OK\|\+QUEUED\|-EXECABORT /,
    );
  });

  it('reverts the SELECT of a transaction that did not run', () => {
    const harness = oneShard();
    const client = harness.connect();
    ask(harness, client, 'WATCH a', 'SET a 1');
    expect(ask(harness, client, 'MULTI', 'SELECT 1', 'EXEC', 'GET a')).toBe('+OK|+QUEUED|*-1|$1|1|');
  });

  it('watches many keys', () => {
    const harness = oneShard();
    const client = harness.connect();
    const keys = Array.from({ length: 1000 }, (_, i) => `key-${i}`);
    ask(harness, client, `WATCH ${keys.join(' ')}`);
    expect(ask(harness, client, 'MULTI', 'INCR key-999', 'EXEC')).toBe('+OK|+QUEUED|*1|:1|');
    ask(harness, client, `WATCH ${keys.join(' ')}`, 'DEL key-999');
    expect(ask(harness, client, 'MULTI', 'INCR n', 'EXEC')).toBe('+OK|+QUEUED|*-1|');
  });
});

describe('with keys in several shards', () => {
  // With four shards, a is in shard 4, b in shard 1, and c in shard 2.
  it('the replies are one array in the order of the commands', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const queued = ['SET a 1', 'SET b 2', 'MGET b c a', 'INCR a', 'DEL a b c', 'EXISTS a b c d', 'EXISTS a'];
    const replies = `+OK|${'+QUEUED|'.repeat(7)}*7|+OK|+OK|*3|$1|2|$-1|$1|1|:2|:2|:0|:0|`;
    expect(ask(harness, client, 'MULTI', ...queued, 'EXEC')).toBe(replies);
  });

  it('KEYS and RANDOMKEY read all shards in one step, however many there are', () => {
    const harness = new RespHarness({}, new KvGateway(12));
    const client = harness.connect();
    const lines = ['MULTI', 'KEYS *', 'RANDOMKEY', 'EXEC'];
    expect(ask(harness, client, ...lines)).toBe('+OK|+QUEUED|+QUEUED|*2|*0|$-1|');
    ask(harness, client, 'SET a 1');
    expect(ask(harness, client, ...lines)).toBe('+OK|+QUEUED|+QUEUED|*2|*1|$1|a|$1|a|');
    ask(harness, client, 'SET b 1', 'SET c 1');
    expect(ask(harness, client, ...lines)).toMatch(/\*2\|\*3\|(\$1\|[abc]\|){4}$/);
  });

  it.each(['UNAVAILABLE', 'OUT_OF_MEMORY', 'SESSIONS_FULL', 'OVERLOADED'] as const)(
    'applies nothing if one shard reports %s',
    (reason) => {
      const harness = new RespHarness();
      const client = harness.connect();
      ask(harness, client, 'SET a job');
      harness.gateway.failing.set(1, { reason, message: '' });
      expect(ask(harness, client, 'MULTI', 'GETDEL a', 'SET b 2', 'EXEC')).toMatch(
        /QUEUED\|-(CLUSTERDOWN|OOM|TRYAGAIN) [^|]*\|$/,
      );
      expect(ask(harness, client, 'GET a')).toBe('$3|job|');
    },
  );
});

describe('on a listener that redirects', () => {
  it('EXEC rejects keys in two slots, and aborts for a key on another node', () => {
    const harness = new RespHarness({}, new KvGateway(2));
    harness.directory.leaders.set(1, 3);
    harness.directory.leaders.set(2, 3);
    const client = harness.connect(true, 'moved');
    expect(ask(harness, client, 'MULTI', 'SET a 1', 'SET b 1', 'EXEC', 'EXEC')).toBe(
      "+OK|+QUEUED|+QUEUED|-CROSSSLOT Keys in request don't hash to the same slot. Give the keys a common hash tag, as in " +
        '{user1}:a and {user1}:b, if none of them is placed, or keep them in one shard with: quorate place database 0|-ERR EXEC without MULTI|',
    );
    expect(ask(harness, client, 'MULTI', 'SET {a}1 1', 'SET {a}2 1', 'EXEC')).toMatch(/\*2\|\+OK\|\+OK\|$/);
  });
});

describe('PUBLISH in a transaction', () => {
  it('sends its message only when the transaction took effect, and replies in its place', () => {
    const harness = oneShard();
    const client = harness.connect();
    const subscriber = harness.connect();
    ask(harness, subscriber, 'SUBSCRIBE news');
    const before = subscriber.text.length;
    ask(harness, client, 'WATCH a', 'SET a 1');
    expect(ask(harness, client, 'MULTI', 'SET a 2', 'PUBLISH news old', 'EXEC')).toMatch(/\*-1\|$/);
    expect(ask(harness, client, 'SET b 1', 'MULTI', 'PUBLISH news new', 'INCR a', 'EXEC', 'GET a')).toBe(
      '+OK|+OK|+QUEUED|+QUEUED|*2|:1|:2|$1|2|',
    );
    harness.settle();
    expect(subscriber.text.slice(before).replaceAll('\r\n', '|')).toBe('*3|$7|message|$4|news|$3|new|');
  });

  it('SUBSCRIBE in one gets its confirmation in its place, and messages after the reply', () => {
    const harness = oneShard();
    const client = harness.connect();
    expect(
      ask(harness, client, 'HELLO 3', 'MULTI', 'SUBSCRIBE news', 'PUBLISH news hi', 'GET a', 'EXEC'),
    ).toMatch(/\*3\|>3\|\$9\|subscribe\|\$4\|news\|:1\|:1\|_\|>3\|\$7\|message\|\$4\|news\|\$2\|hi\|$/);
  });
});

it("closing a connection frees its transaction's memory", () => {
  const harness = oneShard();
  const client = harness.connect();
  harness.ask(client, multibulk('MULTI') + multibulk('SET', 'a', 'x'.repeat(100_000)));
  expect(harness.input.bytes).toBeGreaterThan(100_000);
  client.closed();
  expect(harness.input.bytes).toBe(0);
  expect(LIMITS.commandBytesMax).toBeGreaterThan(100_000);
});

it('removes the markers of finished watches as fast as new ones are created', () => {
  const harness = oneShard();
  const { gateway, time } = harness;
  const [clientCount, keyCount, roundCount] = [48, 64, 4];
  const watch = multibulk('WATCH', ...Array.from({ length: keyCount }, (_, i) => `k${i}`));
  const clients = Array.from({ length: clientCount }, () => harness.connect());
  for (const client of clients) harness.send(client, (watch + multibulk('UNWATCH')).repeat(roundCount));
  while (time.runTurn());
  // Every request takes equally long.
  while (clients.some(({ text }) => text !== '+OK\r\n'.repeat(2 * roundCount))) {
    expect(gateway.waiting.length).toBeGreaterThan(0);
    for (let left = gateway.waiting.length; left > 0; left--) gateway.deliver(0);
    while (time.runTurn());
  }
  // A key takes a read, a creation and a removal.
  const unremoved = 3 * clientCount * keyCount * roundCount - gateway.submitted;
  expect(unremoved).toBeLessThanOrEqual(clientCount * keyCount);
});

describe('SESSION WATCH', () => {
  it.each([
    ['the same cluster', null, /\*1\|:1\|$/],
    ['another cluster whose key has the same version', 'other', /-EXECABORT [^|]+\|$/],
  ])('restores a watch only in its own cluster: %s', (_, clusterId, expected) => {
    const [first, second] = [oneShard(), oneShard()];
    if (clusterId !== null) second.directory.clusterId = () => clusterId;
    for (const harness of [first, second]) ask(harness, harness.connect(), 'SET k 1');
    const watcher = first.connect();
    ask(first, watcher, 'SESSION BEGIN');
    const reply = first.ask(watcher, multibulk('WATCH', 'k'));
    const moved = second.connect();
    second.ask(moved, `*3\r\n$7\r\nSESSION\r\n$5\r\nWATCH\r\n${reply}`);
    ask(second, moved, 'SESSION BEGIN WATCHES 1');
    expect(ask(second, moved, 'MULTI', 'EXISTS k', 'EXEC')).toMatch(expected);
  });
});
