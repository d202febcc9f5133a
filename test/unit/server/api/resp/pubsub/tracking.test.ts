/**
 * CLIENT TRACKING: a client that caches values is notified when one changes, whichever nodes it and the writer use.
 * recorded-replies.test.ts compares the replies themselves with Redis'.
 */
import { describe, expect, it } from 'vitest';
import { CATCH_UP_MS_MAX } from '../../../../../../src/server/api/resp/pubsub/write-invalidations.js';
import { multibulk, type FakeStream } from '../resp-harness.js';
import { HarnessCluster, newsOf } from './harness-cluster.js';

const invalidate = (...keys: string[]): string =>
  `>2\r\n$10\r\ninvalidate\r\n*${keys.length}\r\n${keys.map((key) => `$${key.length}\r\n${key}\r\n`).join('')}`;
const ALL = '>2\r\n$10\r\ninvalidate\r\n_\r\n';

/** Connects a tracking client with these options to the second node. The first node leads all shards. */
function tracking(options = ''): { w: HarnessCluster; client: FakeStream; writer: FakeStream } {
  const w = new HarnessCluster(2);
  const client = w.connect(2);
  expect(w.ask(2, client, `HELLO 3\r\nCLIENT TRACKING on ${options}\r\n`)).toContain('+OK\r\n');
  return { w, client, writer: w.connect(1) };
}

describe('a tracking client', () => {
  it('is notified once about a key that it has read, and not about other keys', () => {
    const { w, client, writer } = tracking();
    w.ask(2, client, 'GET a\r\nMGET b c\r\n');
    const news = newsOf(client);
    w.ask(1, writer, 'SET a 1\r\nSET a 2\r\nSET x 1\r\n');
    w.ask(1, writer, 'SET c 1\r\n');
    expect(news()).toBe(invalidate('a') + invalidate('c'));
    w.ask(2, client, 'GET a\r\n');
    news();
    w.ask(1, writer, 'DEL a\r\n');
    expect(news()).toBe(invalidate('a'));
  });

  it.each([
    ['LRANGE k 0 -1', 'RPUSH k a', 'LPOP k'],
    ['HGET k f', 'HSET k f v', 'HDEL k f'],
    ['SINTERCARD 1 k', 'SADD k a', 'SPOP k'],
    ['ZSCORE k a', 'ZADD k 1 a', 'ZINCRBY k 1 a'],
    ['XREAD COUNT 1 STREAMS k 0', 'XADD k 1 f v', 'XDEL k 1'],
  ])('is notified of changes after %s, which also abort a transaction under WATCH', (read, ...writes) => {
    const { w, client, writer } = tracking();
    for (const write of writes) {
      w.ask(2, client, `WATCH k\r\n${read}\r\n`);
      const news = newsOf(client);
      w.ask(1, writer, `${write}\r\n`);
      expect(news()).toBe(invalidate('k'));
      expect(w.ask(2, client, 'MULTI\r\nDEL k\r\nEXEC\r\n')).toBe('+OK\r\n+QUEUED\r\n_\r\n');
    }
  });

  it("gets the reply to a read before that value's invalidation", () => {
    const { w, client, writer } = tracking();
    w.node(2).send(client, 'GET a\r\n');
    w.node(1).send(writer, 'SET a 1\r\n');
    const news = newsOf(client);
    // The change comes first, and the reply some time later.
    while (w.node(1).time.runTurn() || w.buses.deliver());
    expect(news()).toBe('');
    w.settle();
    expect(news()).toBe(`_\r\n${invalidate('a')}`);
  });

  it('gets one full invalidation after FLUSHALL, and when changes may have been missed', () => {
    const { w, client, writer } = tracking();
    w.ask(2, client, 'GET a\r\n');
    const news = newsOf(client);
    w.ask(1, writer, 'FLUSHALL\r\n');
    w.advance(20);
    expect(news()).toBe(ALL);
    w.ask(2, client, 'GET a\r\n');
    news();
    w.buses.cut(1);
    w.advance(20);
    expect(news()).toBe(ALL);
    w.advance(5_000);
    expect(news()).toBe('');
  });

  it('gets a full invalidation immediately while a reply is pending, and again after that reply', () => {
    const { w, client } = tracking();
    w.ask(2, client, 'GET a\r\n');
    const news = newsOf(client);
    w.node(2).send(client, 'GET b\r\n');
    w.buses.cut(1);
    w.node(2).time.advance(20);
    while (w.node(2).time.runTurn());
    expect(news()).toBe(ALL);
    w.settle();
    expect(news()).toBe(`_\r\n${ALL}`);
  });

  it('is still notified about a key whose value arrived together with a full invalidation', () => {
    const { w, client, writer } = tracking();
    w.node(2).send(client, 'GET a\r\n');
    w.ask(1, writer, 'FLUSHALL\r\n');
    w.advance(20);
    const news = newsOf(client);
    w.ask(1, writer, 'SET a 1\r\n');
    expect(news()).toBe(invalidate('a'));
  });

  it('with prefixes is notified about every matching key, whether or not it has read it', () => {
    const { w, client, writer } = tracking('BCAST PREFIX user: PREFIX item:');
    const news = newsOf(client);
    w.ask(1, writer, 'SET user:1 1\r\nSET other 1\r\n');
    w.ask(1, writer, 'SET item:1 1\r\n');
    expect(news()).toBe(invalidate('user:1') + invalidate('item:1'));
    w.ask(1, writer, 'FLUSHALL\r\n');
    w.advance(20);
    expect(news()).toBe(ALL);
  });

  it('with OPTIN or OPTOUT chooses the reads that count', () => {
    for (const [options, word, told] of [
      ['OPTIN', 'yes', 'a'],
      ['OPTOUT', 'no', 'b'],
    ] as const) {
      const { w, client, writer } = tracking(options);
      w.ask(2, client, `CLIENT CACHING ${word}\r\nGET a\r\nGET b\r\n`);
      const news = newsOf(client);
      w.ask(1, writer, 'SET a 1\r\nSET b 1\r\n');
      expect(news()).toBe(invalidate(told));
    }
  });

  it('is notified about keys that it has read in a transaction', () => {
    const { w, client, writer } = tracking('OPTIN');
    w.ask(2, client, 'CLIENT CACHING yes\r\nMULTI\r\nGET a\r\nGET b\r\nEXEC\r\nGET c\r\n');
    const news = newsOf(client);
    for (const key of ['a', 'b', 'c']) w.ask(1, writer, `SET ${key} 1\r\n`);
    expect(news()).toBe(invalidate('a') + invalidate('b'));
  });

  it("with NOLOOP is notified of other clients' changes, but not its own", () => {
    for (const options of ['NOLOOP', 'BCAST NOLOOP']) {
      const { w, client, writer } = tracking(options);
      w.ask(2, client, 'GET a\r\nGET b\r\n');
      const news = newsOf(client);
      w.ask(2, client, 'SET a 1\r\nSET b 2 XX\r\n');
      expect(news()).toBe('+OK\r\n_\r\n');
      w.ask(1, writer, 'SET b 1\r\n');
      expect(news()).toBe(invalidate('b'));
    }
  });

  it('is notified about the keys of its scripts', () => {
    const { w, client, writer } = tracking();
    w.ask(2, client, multibulk('EVAL_RO', "return redis.call('GET', KEYS[1])", '1', 'a', 'b'));
    const news = newsOf(client);
    w.ask(1, writer, 'SET a 1\r\nSET b 1\r\n');
    expect(news()).toBe(invalidate('a'));
  });

  it('may redirect invalidations to another connection that uses RESP2', () => {
    const w = new HarnessCluster(2);
    const [listener, client, writer] = [w.connect(2), w.connect(2), w.connect(1)];
    w.ask(2, listener, 'SUBSCRIBE __redis__:invalidate\r\n');
    w.ask(2, client, `CLIENT TRACKING on REDIRECT ${w.node(2).clientId(listener)}\r\nGET a\r\n`);
    const news = newsOf(listener);
    w.ask(1, writer, 'SET a 1\r\n');
    expect(news()).toBe('*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*1\r\n$1\r\na\r\n');
    listener.closed();
    w.ask(2, client, 'GET a\r\n');
    w.ask(1, writer, 'SET a 2\r\n');
    expect(w.ask(2, client, 'CLIENT TRACKINGINFO\r\n')).toContain('broken_redirect');
  });

  it('gets no more invalidations after it turns tracking off or is reset', () => {
    for (const end of ['CLIENT TRACKING off', 'RESET']) {
      const { w, client, writer } = tracking();
      w.ask(2, client, `GET a\r\n${end}\r\n`);
      const news = newsOf(client);
      w.ask(1, writer, 'SET a 1\r\nFLUSHALL\r\n');
      w.advance(20);
      expect(news()).toBe('');
    }
  });
});

it('the shards stop sending changes some time after the last client has gone', () => {
  const { w, client } = tracking();
  expect(w.node(1).streams.openCount).toBe(4);
  client.closed();
  for (let i = 0; i < 12; i++) w.advance(1_000);
  expect(w.node(1).streams.openCount).toBe(0);
});

it('tracking-table-max-keys invalidates the oldest keys beyond it', () => {
  const { w, client } = tracking();
  w.ask(2, client, 'GET a\r\nGET b\r\nGET c\r\n');
  const news = newsOf(client);
  expect(w.ask(2, w.connect(2), 'CONFIG SET tracking-table-max-keys 2\r\n')).toBe('+OK\r\n');
  expect(news()).toBe(invalidate('a'));
  expect(w.ask(2, client, 'GET d\r\n')).toContain(invalidate('b'));
});

it('the table counts toward the memory for clients, and takes at most a quarter of it', () => {
  const w = new HarnessCluster(1, {}, 1_000_000);
  const client = w.connect(1);
  w.ask(1, client, 'HELLO 3\r\nCLIENT TRACKING on\r\n');
  const keys = Array.from({ length: 200 }, (_, i) => String(i).padEnd(1000, '.'));
  expect(keys.map((key) => w.ask(1, client, `GET ${key}\r\n`)).join()).toContain(
    invalidate(keys[0] as string),
  );
  expect(w.gateway.memory.bytes / 1_000_000).toBeCloseTo(1 / 4, 2);
  w.ask(1, client, 'CLIENT TRACKING off\r\n');
  expect(w.gateway.memory.bytes).toBe(0);
});

describe('tracking of scripts', () => {
  it.each([
    ["return redis.call('GET', '{t}other')", invalidate('{t}declared') + invalidate('{t}other')],
    ["return redis.call('INCR', KEYS[1])", ''],
  ])('covers what %s can read', (script, expected) => {
    const { w, client, writer } = tracking();
    w.ask(2, client, multibulk('EVAL', script, '1', '{t}declared'));
    const news = newsOf(client);
    w.ask(1, writer, 'MSET {t}declared 1 {t}other 1 {t}unread 1\r\n');
    w.advance(100);
    expect(news()).toBe(expected);
  });

  it('invalidates everything after too many undeclared keys', () => {
    const { w, client } = tracking();
    w.ask(
      2,
      client,
      multibulk('EVAL', "for i = 1, 200 do redis.call('GET', KEYS[1]:rep(300) .. i) end", '1', '{t}'),
    );
    const news = newsOf(client);
    w.advance(100);
    expect(news()).toBe(ALL);
  });
});

it.each([
  'SET k 1\r\n',
  'HSET k f v\r\n',
  'SADD k a\r\n',
  multibulk('EVAL', "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[1])", '1', 'k'),
])("NOLOOP hides %j, but not another client's next write", (write) => {
  for (const commands of [
    [write, 'TYPE k\r\n'],
    ['TYPE k\r\n', write],
  ]) {
    const { w, client, writer } = tracking('NOLOOP');
    for (const command of commands) expect(w.ask(2, client, command)).not.toContain('invalidate');
    const news = newsOf(client);
    w.ask(1, writer, 'DEL k\r\n');
    expect(news()).toBe(invalidate('k'));
  }
});

it('keys stay tracked when CLIENT TRACKING ON is repeated', () => {
  const { w, client, writer } = tracking();
  w.ask(2, client, 'GET k\r\nCLIENT TRACKING on NOLOOP\r\n');
  const news = newsOf(client);
  w.ask(1, writer, 'SET k 1\r\n');
  expect(news()).toBe(invalidate('k'));
});

it.each([1, 2])('a redirect to node %i breaks at QUIT, before the socket closes', (node) => {
  const { w, client, writer } = tracking();
  const target = w.node(node).connect(false);
  w.ask(2, client, `CLIENT TRACKING on REDIRECT ${w.node(node).clientId(target)}\r\nGET k\r\n`);
  w.ask(node, target, 'QUIT\r\n');
  const news = newsOf(client);
  w.ask(1, writer, 'SET k 1\r\n');
  expect(news()).toContain('tracking-redir-broken');
});

it("on the leader's node, a finished write is reported before the reply to the next command", () => {
  const node = new HarnessCluster(1).node(1);
  const client = node.connect();
  node.ask(client, 'HELLO 3\r\nCLIENT TRACKING on\r\nGET k\r\n');
  node.send(node.connect(), 'SET k 1\r\n');
  node.gateway.deliverAll();
  expect(node.ask(client, 'PING\r\n')).toBe(`${invalidate('k')}+PONG\r\n`);
});

describe("PS7 a client's own write", () => {
  /** Runs the nodes, but delivers nothing over the bus. */
  function withoutBus(w: HarnessCluster, client: FakeStream, commands: string): string {
    const news = newsOf(client);
    w.node(2).send(client, commands);
    for (const id of [2, 1, 2]) w.node(id).settle();
    return news();
  }

  it.each(['', 'BCAST'])(
    'is answered once its invalidation is there, without another request (%j)',
    (mode) => {
      const { w, client } = tracking(mode);
      w.ask(2, client, 'GET a\r\n');
      const { gateway } = w.node(2);
      const before = gateway.submitted;
      expect(withoutBus(w, client, 'SET a 1\r\n')).toBe('');
      const news = newsOf(client);
      w.settle();
      expect(news()).toBe(`+OK\r\n${invalidate('a')}`);
      w.advance(CATCH_UP_MS_MAX);
      expect([news(), gateway.submitted - before]).toEqual(['', 1]);
    },
  );

  it.each([
    ['', 'SET b 1\r\n'],
    ['BCAST PREFIX a', 'SET b 1\r\n'],
    ['NOLOOP', 'SET a 1\r\n'],
  ])('does not wait if it causes no invalidation (%j)', (mode, write) => {
    const { w, client } = tracking(mode);
    w.ask(2, client, 'GET a\r\n');
    expect(withoutBus(w, client, write)).toBe('+OK\r\n');
  });

  it('causes no invalidation if it changes nothing', () => {
    const { w, client } = tracking();
    w.ask(2, client, 'GET a\r\n');
    const news = newsOf(client);
    w.ask(2, client, 'DEL a\r\n');
    for (const ms of [10, CATCH_UP_MS_MAX]) w.advance(ms);
    expect(news()).toBe(':0\r\n');
  });

  it('invalidates everything if its change does not arrive', () => {
    const { w, client } = tracking();
    w.ask(2, client, 'GET a\r\n');
    const news = newsOf(client);
    withoutBus(w, client, 'SET a 1\r\n');
    for (const ms of [10, CATCH_UP_MS_MAX]) {
      w.node(2).time.advance(ms);
      w.node(2).settle();
    }
    expect(news()).toBe(`${ALL}+OK\r\n${ALL}`);
  });

  it.each([
    ['FLUSHALL\r\n', '+OK\r\n'],
    ['MULTI\r\nFLUSHDB\r\nEXEC\r\n', '+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n'],
  ])('is followed by one full invalidation if it is %j', (write, replies) => {
    const { w, client } = tracking();
    w.ask(2, client, 'MSET a 1 b 1 c 1\r\nGET a\r\n');
    w.advance(10);
    const news = newsOf(client);
    expect(w.ask(2, client, write)).not.toBe(replies);
    w.advance(20);
    expect(news()).toBe(replies + ALL);
  });
});
