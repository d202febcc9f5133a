/**
 * Messages that are published on one node reach subscribers on all nodes. recorded-replies.test.ts compares the replies
 * themselves with Redis.
 */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Subscriptions } from '../../../../../../src/server/api/resp/pubsub/subscriptions.js';
import { multibulk, RespHarness } from '../resp-harness.js';
import { HarnessCluster, newsOf } from './harness-cluster.js';

const message = (channel: string, text: string): string => multibulk('message', channel, text);

describe('messages between nodes', () => {
  it('reach the subscribers of every node, and the publisher gets their number', () => {
    const w = new HarnessCluster(3);
    const [a, b, c] = [w.connect(1), w.connect(2), w.connect(2)];
    w.ask(1, a, 'SUBSCRIBE news\r\n');
    w.ask(2, b, 'SUBSCRIBE news other\r\n');
    w.ask(2, c, 'PSUBSCRIBE n*\r\n');
    const news = [a, b, c].map(newsOf);
    const publisher = w.connect(3);
    expect(w.ask(3, publisher, 'PUBLISH news hello\r\n')).toBe(':3\r\n');
    expect(news.map((read) => read())).toEqual([
      message('news', 'hello'),
      message('news', 'hello'),
      multibulk('pmessage', 'n*', 'news', 'hello'),
    ]);
    expect(w.ask(3, publisher, 'SPUBLISH news hello\r\n')).toBe(':0\r\n');
  });

  it('arrive in the order in which one connection published them', () => {
    const w = new HarnessCluster(2);
    const [subscriber, publisher] = [w.connect(2), w.connect(1)];
    w.ask(2, subscriber, 'SUBSCRIBE c\r\n');
    const news = newsOf(subscriber);
    const texts = Array.from({ length: 50 }, (_, i) => String(i));
    const replies = w.ask(
      1,
      publisher,
      texts.map((text) => `PUBLISH c ${text}\r\nSET k ${text}\r\n`).join(''),
    );
    expect(replies).toBe(':1\r\n+OK\r\n'.repeat(50));
    expect(news()).toBe(texts.map((text) => message('c', text)).join(''));
  });

  it('count in PUBSUB, wherever their subscribers are', () => {
    const w = new HarnessCluster(2);
    const [a, b, asker] = [w.connect(1), w.connect(2), w.connect(2)];
    w.ask(1, a, 'SUBSCRIBE x y\r\nPSUBSCRIBE p* q*\r\n');
    w.ask(2, b, 'SUBSCRIBE x\r\nPSUBSCRIBE p*\r\nSSUBSCRIBE s\r\n');
    expect(w.ask(2, asker, 'PUBSUB NUMSUB x y z\r\n')).toBe(
      '*6\r\n$1\r\nx\r\n:2\r\n$1\r\ny\r\n:1\r\n$1\r\nz\r\n:0\r\n',
    );
    expect(w.ask(2, asker, 'PUBSUB CHANNELS\r\n')).toBe(multibulk('x', 'y'));
    expect(w.ask(2, asker, 'PUBSUB NUMPAT\r\nPUBSUB SHARDCHANNELS\r\n')).toBe(`:2\r\n${multibulk('s')}`);
  });

  it('are confirmed without an unreachable node only once the majority knows', () => {
    const w = new HarnessCluster(3);
    const publisher = w.connect(1);
    const publish = (waitMs: number): string => {
      const news = newsOf(publisher);
      expect(w.ask(1, publisher, 'PUBLISH c lost\r\n')).toBe('');
      for (let ms = 0; ms < waitMs; ms += 100) w.advance(100);
      return news();
    };
    w.buses.cut(2);
    expect(publish(2_100)).toBe(':0\r\n');
    w.buses.cut(3);
    expect(publish(5_500)).toMatch(/^-OUTCOMEUNKNOWN/);
  });

  it('wait for room in the window of a slow node, and none is dropped', () => {
    const w = new HarnessCluster(2);
    const [subscriber, publisher] = [w.connect(2), w.connect(1)];
    w.ask(2, subscriber, 'SUBSCRIBE c\r\n');
    w.buses.sent.length = 0;
    w.node(1).ask(publisher, multibulk('PUBLISH', 'c', 'x'.repeat(2 ** 20)).repeat(6));
    expect(w.buses.sent).toHaveLength(4);
    w.settle();
    expect(publisher.text).toBe(':1\r\n'.repeat(6));
  });

  it('are not sent to nodes without subscribers', () => {
    const w = new HarnessCluster(2);
    const [subscriber, publisher] = [w.connect(2), w.connect(1)];
    const sent = (): boolean => {
      w.node(1).ask(publisher, 'PUBLISH c x\r\n');
      return w.buses.deliver();
    };
    expect(sent()).toBe(false);
    w.ask(2, subscriber, 'SUBSCRIBE c\r\n');
    expect(sent()).toBe(true);
    w.settle();
    w.ask(2, subscriber, 'UNSUBSCRIBE\r\n');
    for (let i = 0; i < 30; i++) w.advance(500);
    expect(sent()).toBe(false);
  });
});

describe('a message', () => {
  it('is published after the writes before it, so that its receivers see them', () => {
    const harness = new RespHarness();
    const [subscriber, publisher] = [harness.connect(), harness.connect()];
    harness.ask(subscriber, 'SUBSCRIBE c\r\n');
    const news = newsOf(subscriber);
    harness.send(publisher, 'SET k 1\r\nPUBLISH c set\r\nGET k\r\n');
    while (harness.time.runTurn());
    expect(news()).toBe('');
    harness.settle();
    expect(news()).toBe(message('c', 'set'));
    expect(publisher.text).toBe('+OK\r\n:1\r\n$1\r\n1\r\n');
  });

  it('never comes before the reply to SUBSCRIBE, nor within another reply', () => {
    const harness = new RespHarness();
    const [subscriber, publisher] = [harness.connect(), harness.connect()];
    harness.ask(subscriber, 'HELLO 3\r\n');
    const news = newsOf(subscriber);
    harness.send(subscriber, 'GET a\r\nSUBSCRIBE c\r\n');
    harness.send(publisher, 'PUBLISH c 1\r\nPUBLISH c 2\r\n');
    harness.send(subscriber, 'GET b\r\n');
    harness.send(publisher, 'PUBLISH c 3\r\n');
    harness.settle((count) => count - 1);
    const push = (text: string): string => message('c', text).replace('*', '>');
    expect(news()).toBe(
      `_\r\n>3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n${push('1')}${push('2')}_\r\n${push('3')}`,
    );
  });
});

describe('a subscriber that does not read', () => {
  it('is cut off at the hard limit, and leaves no subscription behind', () => {
    const harness = new RespHarness({ outputBytesMax: 1024 * 1024, outputSoftBytesMax: 512 * 1024 });
    const [subscriber, publisher] = [harness.connect(false), harness.connect()];
    harness.ask(subscriber, 'SUBSCRIBE c\r\n');
    const text = 'x'.repeat(64 * 1024);
    let published = 0;
    while (!subscriber.destroyed && published < 100) {
      harness.ask(publisher, multibulk('PUBLISH', 'c', text));
      published++;
    }
    expect(published).toBeLessThan(20);
    expect(harness.counter('connections_cut_off_total', { reason: 'output_limit' })).toBe(1);
    expect(harness.ask(publisher, 'PUBLISH c x\r\nPUBSUB CHANNELS\r\n')).toBe(':0\r\n*0\r\n');
  });

  it('is cut off at the soft limit after ten seconds', () => {
    const harness = new RespHarness({ outputSoftBytesMax: 128 * 1024 });
    const [subscriber, publisher] = [harness.connect(false), harness.connect()];
    harness.ask(subscriber, 'SUBSCRIBE c\r\n');
    for (let i = 0; i < 4; i++) harness.ask(publisher, multibulk('PUBLISH', 'c', 'x'.repeat(64 * 1024)));
    for (let i = 0; i < 9; i++) harness.time.advance(1_000);
    expect(subscriber.destroyed).toBe(false);
    for (let i = 0; i < 3; i++) harness.time.advance(1_000);
    expect(subscriber.destroyed).toBe(true);
  });
});

describe('subscriptions', () => {
  it("end after the commands in flight if a script's message doesn't fit in the queue", () => {
    const harness = new RespHarness();
    const [subscriber, publisher] = [harness.connect(), harness.connect()];
    harness.ask(subscriber, 'HELLO 3\r\nSUBSCRIBE c\r\n');
    const news = newsOf(subscriber);
    const isOverloaded = vi.spyOn(Subscriptions.prototype, 'isOverloaded', 'get').mockReturnValue(true);
    onTestFinished(() => isOverloaded.mockRestore());
    harness.send(subscriber, 'INCR n\r\n');
    harness.ask(publisher, multibulk('EVAL', "redis.call('PUBLISH', 'c', 'm')", '1', 'k'));
    expect([news(), subscriber.ended, publisher.ended]).toEqual([':1\r\n', true, false]);
    expect(harness.counter('connections_cut_off_total', { reason: 'missed_messages' })).toBe(1);
  });

  it('of one client take bounded memory', () => {
    const harness = new RespHarness();
    const stream = harness.connect();
    const subscribe = (round: number): string => {
      const names = Array.from({ length: 250 }, (_, i) => `${round}:${i}`.padEnd(16_000, '.'));
      return harness.ask(stream, multibulk('SUBSCRIBE', ...names));
    };
    for (let round = 0; round < 12; round++) subscribe(round);
    expect(subscribe(12)).toBe('-ERR too many subscriptions: the limit is 50331648 bytes per client\r\n');
    expect(harness.ask(harness.connect(), 'PUBSUB CHANNELS 12:*\r\n')).toBe('*0\r\n');
    expect(harness.ask(harness.connect(), 'PUBSUB CHANNELS\r\n')).toBe(
      '-ERR the list of matching names is larger than 8388608 bytes\r\n',
    );
  });

  it('end with the connection', () => {
    const w = new HarnessCluster(2);
    const [subscriber, asker] = [w.connect(1), w.connect(2)];
    w.ask(1, subscriber, 'SUBSCRIBE c\r\nPSUBSCRIBE p\r\nSSUBSCRIBE s\r\n');
    subscriber.closed();
    const questions = 'PUBSUB CHANNELS\r\nPUBSUB NUMPAT\r\nPUBSUB SHARDCHANNELS\r\n';
    expect(w.ask(2, asker, questions)).toBe('*0\r\n:0\r\n*0\r\n');
  });
});

describe('in a script', () => {
  const evalText = (script: string): string => multibulk('EVAL', script, '1', 'k');

  it('messages are published in order once it has succeeded', () => {
    const w = new HarnessCluster(2);
    const [subscriber, client] = [w.connect(2), w.connect(1)];
    w.ask(2, subscriber, 'SUBSCRIBE c\r\nSSUBSCRIBE s\r\n');
    const news = newsOf(subscriber);
    const script =
      "redis.call('PUBLISH', 'c', 'one') redis.call('SPUBLISH', 's', 'two') " +
      "return {redis.call('PUBLISH', 'c', 'three'), redis.call('SET', KEYS[1], 1)}";
    expect(w.ask(1, client, evalText(script))).toBe('*2\r\n:1\r\n+OK\r\n');
    expect(news()).toBe(message('c', 'one') + multibulk('smessage', 's', 'two') + message('c', 'three'));
    expect(w.ask(1, client, `MULTI\r\n${evalText(script)}EXEC\r\n`)).toContain('*1\r\n*2\r\n:1\r\n+OK\r\n');
    expect(news()).toContain(message('c', 'three'));
  });

  it('nothing is published if it fails or is read-only', () => {
    const harness = new RespHarness();
    const [subscriber, client] = [harness.connect(), harness.connect()];
    harness.ask(subscriber, 'SUBSCRIBE c\r\n');
    const news = newsOf(subscriber);
    const failing = "redis.call('PUBLISH', 'c', 'never') error('failed')";
    expect(harness.ask(client, evalText(failing))).toMatch(/^-/);
    expect(harness.ask(client, evalText(failing).replace('$4\r\nEVAL', '$7\r\nEVAL_RO'))).toContain(
      'Write commands are not allowed from read-only scripts',
    );
    const long = "for i = 1, 3 do redis.call('PUBLISH', 'c', string.rep('x', 22 * 2^20)) end";
    expect(harness.ask(client, evalText(long))).toContain('may publish at most');
    expect(news()).toBe('');
  });
});

describe('in a transaction', () => {
  it('a message is published when the transaction has taken effect, and its receivers are counted', () => {
    const w = new HarnessCluster(2);
    const [subscriber, publisher] = [w.connect(2), w.connect(1)];
    w.ask(2, subscriber, 'SUBSCRIBE c\r\n');
    const news = newsOf(subscriber);
    const queued = '+QUEUED\r\n'.repeat(2);
    expect(w.ask(1, publisher, 'MULTI\r\nSET k 1\r\nPUBLISH c done\r\nEXEC\r\n')).toBe(
      `+OK\r\n${queued}*2\r\n+OK\r\n:1\r\n`,
    );
    expect(news()).toBe(message('c', 'done'));
    w.ask(1, publisher, 'MULTI\r\nPUBLISH c never\r\nDISCARD\r\n');
    w.ask(1, publisher, 'WATCH k\r\nSET k 2\r\nMULTI\r\nPUBLISH c never\r\nEXEC\r\n');
    expect(news()).toBe('');
  });

  it('a client gets its own message whole, before or after the reply to EXEC', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'HELLO 3\r\nSUBSCRIBE c\r\n');
    const commands = 'MULTI\r\nSET k 1\r\nPUBLISH c x\r\nECHO y\r\nEXEC\r\n';
    const push = message('c', 'x').replace('*', '>');
    const reply = harness.ask(client, commands);
    expect(reply.split(push)).toHaveLength(2);
    expect(reply.replace(push, '')).toBe(`+OK\r\n${'+QUEUED\r\n'.repeat(3)}*3\r\n+OK\r\n:1\r\n$1\r\ny\r\n`);
  });

  it('a client may subscribe', () => {
    const harness = new RespHarness();
    const [subscriber, publisher] = [harness.connect(), harness.connect()];
    const reply = harness.ask(subscriber, 'MULTI\r\nSUBSCRIBE c\r\nGET k\r\nEXEC\r\n');
    expect(reply).toBe(
      '+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n$-1\r\n',
    );
    expect(harness.ask(publisher, 'PUBLISH c x\r\n')).toBe(':1\r\n');
  });
});

it.each([
  ['NUMSUB c', '*2\r\n$1\r\nc\r\n:0\r\n'],
  ['CHANNELS', '*0\r\n'],
  ['NUMPAT', ':0\r\n'],
])('PUBSUB %s leaves out a node that is down, but not one that is only silent', (query, nobody) => {
  const w = new HarnessCluster(2);
  w.ask(2, w.connect(2), 'SUBSCRIBE c\r\nPSUBSCRIBE p*\r\n');
  const client = w.connect(1);
  const news = newsOf(client);
  w.node(1).send(client, `PUBSUB ${query}\r\n`);
  w.buses.drop();
  w.advance(6_000);
  expect(news()).toMatch(/^-TRYAGAIN /);
  w.node(1).send(client, `PUBSUB ${query}\r\n`);
  w.buses.cut(2);
  w.settle();
  expect(news()).toBe(nobody);
});

it('PUBSUB on a moved listener covers one node, since cluster clients add up the answers', () => {
  const w = new HarnessCluster(2);
  w.ask(1, w.connect(1), 'SUBSCRIBE a\r\n');
  w.ask(2, w.connect(2), 'SUBSCRIBE a b\r\n');
  const client = w.node(1).connect(true, 'moved');
  expect(w.ask(1, client, 'PUBSUB NUMSUB a\r\n')).toBe('*2\r\n$1\r\na\r\n:1\r\n');
  expect(w.ask(1, client, 'PUBSUB CHANNELS\r\n')).toBe('*1\r\n$1\r\na\r\n');
});

it('a client that half-closes is unsubscribed, and still gets its replies', () => {
  const w = new HarnessCluster(1);
  const [subscriber, publisher] = [w.connect(1), w.connect(1)];
  w.ask(1, subscriber, 'HELLO 3\r\nSUBSCRIBE c\r\n');
  const news = newsOf(subscriber);
  w.node(1).send(subscriber, 'INCR n\r\n');
  subscriber.handler?.onEnd?.();
  expect(w.ask(1, publisher, 'PUBLISH c m\r\n')).toBe(':0\r\n');
  expect([news(), subscriber.ended, w.node(1).server.connectionCount]).toEqual([':1\r\n', true, 1]);
});
