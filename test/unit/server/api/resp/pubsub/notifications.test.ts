/** Keyspace notifications: a change in any shard reaches the subscribed clients on every node. */
import { describe, expect, it } from 'vitest';
import { readKeyspaceEvents } from '../../../../../../src/foundation/settings/index.js';
import { multibulk } from '../resp-harness.js';
import { HarnessCluster, newsOf } from './harness-cluster.js';

/** A client of each node that is subscribed to everything about keys. */
function subscribed(events: string, pattern = '__key*'): [HarnessCluster, (() => string)[]] {
  const w = new HarnessCluster(2);
  for (const node of w.nodes) node.keyspaceEvents = events;
  const news = [1, 2].map((id) => {
    const stream = w.connect(id);
    w.ask(id, stream, `PSUBSCRIBE ${pattern}\r\n`);
    return newsOf(stream);
  });
  return [w, news];
}

const push = (channel: string, text: string): string => multibulk('pmessage', '__key*', channel, text);

/** The messages for a list such as `set a, del b`. */
function keyEvents(events: string): string {
  const pairs = [...events.matchAll(/([\w-]+) ([^,]+)/g)];
  return pairs.map(([, event, key = '']) => push(`__keyevent@0__:${event}`, key)).join('');
}

describe('keyspace notifications', () => {
  it('report writes, expiries and deletions on both kinds of channels', () => {
    const [w, news] = subscribed('KEA');
    w.ask(2, w.connect(2), 'SET k 1\r\nEXPIRE k 10\r\nSELECT 3\r\nSET k 1\r\nDEL k\r\n');
    const expected = [
      push('__keyspace@0__:k', 'set'),
      push('__keyevent@0__:set', 'k'),
      push('__keyspace@0__:k', 'expire'),
      push('__keyevent@0__:expire', 'k'),
      push('__keyspace@3__:k', 'set'),
      push('__keyevent@3__:set', 'k'),
      push('__keyspace@3__:k', 'del'),
      push('__keyevent@3__:del', 'k'),
    ].join('');
    expect(news.map((read) => read())).toEqual([expected, expected]);
  });

  it('reach a cluster client once, although it subscribes at every leader', () => {
    const [w, plain] = subscribed('E$');
    for (const id of [1, 2]) w.node(id).directory.leaders.set(1, 2); // not the shard of `k`
    const news = [1, 2].map((id) => {
      const stream = w.node(id).connect(true, 'moved');
      w.ask(id, stream, 'PSUBSCRIBE __key*\r\n');
      return newsOf(stream);
    });
    w.ask(2, w.connect(2), 'SET k 1\r\n');
    const event = push('__keyevent@0__:set', 'k');
    expect(news.map((read) => read())).toEqual([event, '']);
    expect(plain.map((read) => read())).toEqual([event, event]);
  });

  it('reach a cluster client at a node that is listed as a replica', () => {
    const [w] = subscribed('E$');
    const stream = w.node(2).connect(true, 'moved');
    w.ask(2, stream, 'PSUBSCRIBE __key*\r\n');
    const news = newsOf(stream);
    w.ask(2, w.connect(2), 'SET k 1\r\n');
    expect(news()).toBe(push('__keyevent@0__:set', 'k'));
  });

  it('are limited to the classes in the setting', () => {
    const [w, [news]] = subscribed('Eg');
    w.ask(1, w.connect(1), 'SET k 1\r\nDEL k\r\n');
    expect(news?.()).toBe(push('__keyevent@0__:del', 'k'));
  });

  it.each([
    ['l', 'lpush l, rpush l, lset l, lpop l, rpop l'],
    ['h', 'hset h, hincrby h, hdel h'],
    ['s', 'sadd s, srem s'],
    ['z', 'zadd z, zincr z, zpopmin z'],
    ['t', 'xadd x, xadd x, xtrim x, xgroup-create x, xgroup-createconsumer x, xdel x'],
    ['g', 'del l, del h, del s, del z'],
    ['$', ''],
  ])('of collections are in the class %s', (eventClass, events) => {
    const [w, [news]] = subscribed(`E${eventClass}`);
    const commands = `LPUSH l a, RPUSH l b, LSET l 0 c, LPOP l, RPOP l, RPOP l, HSET h f 1, HINCRBY h f 1, HDEL h f,
      SADD s a, SADD s a, SREM s a, ZADD z 1 a, ZINCRBY z 1 a, ZPOPMIN z,
      XADD x 1 f v, XADD x MAXLEN 1 2 f v, XGROUP CREATE x g 0, XREADGROUP GROUP g c STREAMS x >, XACK x g 2, XDEL x 2`;
    const client = w.connect(1);
    for (const command of commands.split(/,\s*/)) w.ask(1, client, `${command}\r\n`);
    expect(news?.()).toBe(keyEvents(events));
  });

  it('name both keys of RENAME, COPY and MOVE', () => {
    const [w, [news]] = subscribed('Eg');
    w.ask(1, w.connect(1), 'SET {t}a 1\r\nRENAME {t}a {t}b\r\nCOPY {t}b {t}c\r\nMOVE {t}c 1\r\n');
    expect(news?.()).toBe(
      keyEvents('rename_from {t}a, rename_to {t}b, copy_to {t}c, move_from {t}c') +
        push('__keyevent@1__:move_to', '{t}c'),
    );
  });

  it('report misses and new keys on every node, but not in the class A', () => {
    for (const [events, expected] of [
      ['EAmn', 'keymiss k, new k, set k'],
      ['EA', 'set k'],
    ] as const) {
      const [w, news] = subscribed(events);
      w.ask(1, w.connect(1), 'GETSET k 1\r\n');
      for (const read of news) expect(read()).toBe(keyEvents(expected));
    }
  });

  it('report the expiry of a key that is written before it is reaped', () => {
    const [w, [news]] = subscribed('Exn');
    w.ask(1, w.connect(1), 'SET k 1 PX 5\r\n');
    w.node(1).gateway.nowMs += 10;
    w.ask(1, w.connect(1), 'MULTI\r\nINCR k\r\nEXEC\r\n');
    expect(news?.()).toBe(keyEvents('new k, expired k, new k'));
  });

  it('name hash fields on four kinds of channels, on every node', () => {
    const [w, news] = subscribed('hSTIV', '__sub*');
    w.ask(2, w.connect(2), 'HSET k a 1 bb 2\r\n');
    const expected = [
      ['space@0__:k', 'hset|1:a,2:bb'],
      ['event@0__:hset', '1:k|1:a,2:bb'],
      ['spaceitem@0__:k\na', 'hset'],
      ['spaceitem@0__:k\nbb', 'hset'],
      ['spaceevent@0__:hset|k', '1:a,2:bb'],
    ].map(([channel, text = '']) => multibulk('pmessage', '__sub*', `__subkey${channel}`, text));
    for (const read of news) expect(read()).toBe(expected.join(''));
  });

  it('name only the hash fields that have changed', () => {
    const [w, [news]] = subscribed('AS', '*');
    const commands = `HSETEX none EXAT 1 FIELDS 1 q 1, HSET k a 1 b 1, HSETNX k a 1, HINCRBY k z 1, HDEL k z no z,
      MULTI, HEXPIRE k 100 FIELDS 3 a no a, SET other 1, HPERSIST k FIELDS 3 a b a, EXEC,
      HSETEX k EXAT 1 FIELDS 2 a 1 w 1, HGETDEL k FIELDS 2 a b`;
    const client = w.connect(1);
    for (const command of commands.split(/,\s*/)) w.ask(1, client, `${command}\r\n`);
    expect(
      news?.()
        .match(/\w+\|.*/g)
        ?.join(' '),
    ).toBe(
      'hset|1:a,1:b hincrby|1:z hdel|1:z hexpire|1:a,1:a hpersist|1:a hset|1:a,1:w hdel|1:a,1:w hdel|1:b',
    );
  });

  it('cost nothing while nobody is subscribed to them, or the setting is empty', () => {
    for (const [events, pattern] of [
      ['KEA', 'news*'],
      ['', '__key*'],
    ] as const) {
      const [w] = subscribed(events, pattern);
      w.ask(1, w.connect(1), 'SET k 1\r\n');
      w.settle();
      expect(w.nodes.map((node) => node.streams.openCount)).toEqual([0, 0]);
    }
  });

  it('begin when the setting changes', () => {
    const [w, [news]] = subscribed('');
    for (const node of w.nodes) node.keyspaceEvents = 'KA';
    w.advance(500);
    w.ask(1, w.connect(1), 'SET k 1\r\n');
    expect(news?.()).toBe(push('__keyspace@0__:k', 'set'));
  });
});

it.each([
  ['KEx', 'xKE'],
  ['g$lshzxetdKE', 'AKE'],
  ['g$lshzxetKE', 'g$lshzxetKE'],
  ['AKEmn', 'AnKEm'],
  ['Ex$d', '$xdE'],
  ['', ''],
  ['AocSKE', 'AocKES'],
  ['foo', null],
])('the letters %s are stored as %s', (text, shown) => {
  expect(readKeyspaceEvents(text)).toBe(shown);
});
