/** Messages, listings and invalidations do bounded work in each turn, whatever clients have subscribed to. */
import { describe, expect, it } from 'vitest';
import {
  JobQueue,
  TURN_UNITS_MAX,
  type Job,
} from '../../../../../../src/server/api/resp/pubsub/sliced-work.js';
import { ManualTime, multibulk, RespHarness } from '../resp-harness.js';
import { HarnessCluster, newsOf } from './harness-cluster.js';

const CHANNEL = 'a'.repeat(16_000);
/** Comparing one of these patterns with `CHANNEL` takes about an eighth of a turn. None of them matches. */
const COSTLY = Array.from({ length: 40 }, (_, i) => `*${'a'.repeat(1000)}${i}*`);
const FORGET_ALL = '>2\r\n$10\r\ninvalidate\r\n_\r\n';

function countTurns({ time }: RespHarness): number {
  let turns = 0;
  while (time.runTurn()) turns++;
  return turns;
}

describe('a queue of jobs', () => {
  it('runs them in order, with a budget for each turn, and is full when too many bytes wait', () => {
    const time = new ManualTime();
    const queue = new JobQueue(time);
    const log: string[] = [];
    function* job(name: string, steps: number): Job {
      for (let i = 0; i < steps; i++) {
        log.push(name);
        if (queue.budget.charge(TURN_UNITS_MAX / 2)) yield;
      }
    }
    expect(queue.add(job('a', 1), 0)).toBe(true);
    expect(queue.add(job('b', 2), 0)).toBe(false);
    expect(queue.add(job('c', 2), 64 * 1024 * 1024)).toBe(false);
    expect(queue.isFull).toBe(true);
    do log.push('|');
    while (time.runTurn());
    expect(log.join('')).toBe('ab|bc|c||');
    expect(queue.isFull).toBe(false);
  });
});

describe('a message', () => {
  it('is compared with costly patterns over several turns, while other commands are served', () => {
    const harness = new RespHarness();
    const [subscriber, publisher, other] = [harness.connect(), harness.connect(), harness.connect()];
    harness.ask(subscriber, multibulk('PSUBSCRIBE', ...COSTLY, '*'));
    const news = newsOf(subscriber);
    harness.send(publisher, multibulk('PUBLISH', CHANNEL, 'first') + multibulk('PUBLISH', 'b', 'second'));
    harness.send(other, 'PING\r\n');
    harness.time.runTurn();
    expect([other.text, publisher.text]).toEqual(['+PONG\r\n', '']);
    expect(countTurns(harness)).toBeGreaterThan(3);
    expect(publisher.text).toBe(':1\r\n:1\r\n');
    expect(news().match(/first|second/g)).toEqual(['first', 'second']);
  });

  it('that takes several turns at two nodes is counted at both', () => {
    const w = new HarnessCluster(2);
    for (const id of [1, 2]) w.ask(id, w.connect(id), multibulk('PSUBSCRIBE', ...COSTLY, '*'));
    expect(w.ask(1, w.connect(1), multibulk('PUBLISH', CHANNEL, 'x'))).toBe(':2\r\n');
  });

  it('reaches many subscribers over several turns, and only once if one resubscribes meanwhile', () => {
    const harness = new RespHarness();
    const subscribers = Array.from({ length: 50 }, () => harness.connect());
    for (const subscriber of subscribers) harness.ask(subscriber, 'SUBSCRIBE c\r\n');
    const publisher = harness.connect();
    const received = (): number[] => subscribers.map(({ text }) => text.split('message').length - 1);
    harness.send(publisher, multibulk('PUBLISH', 'c', 'x'.repeat(500_000)));
    harness.send(subscribers[0]!, 'UNSUBSCRIBE c\r\nSUBSCRIBE c\r\n');
    harness.time.runTurn();
    expect(received()).toContain(0);
    harness.settle();
    expect(received()).toEqual(subscribers.map(() => 1));
    expect(publisher.text).toBe(':50\r\n');
  });
});

it('PUBSUB CHANNELS matches long names over several turns, and later commands wait for it', () => {
  const harness = new RespHarness();
  const names = Array.from({ length: 40 }, (_, i) => String(i).padEnd(16_000, 'a'));
  harness.ask(harness.connect(), multibulk('SUBSCRIBE', ...names));
  const client = harness.connect();
  harness.send(client, multibulk('PUBSUB', 'CHANNELS', `*${'a'.repeat(1020)}b*`) + 'PING\r\n');
  expect(countTurns(harness)).toBeGreaterThan(3);
  expect(client.text).toBe('*0\r\n+PONG\r\n');
});

it('keyspace notifications for a command with many keys all arrive, over several turns', () => {
  const harness = new RespHarness();
  harness.keyspaceEvents = 'EA';
  const subscriber = harness.connect();
  harness.ask(subscriber, 'SUBSCRIBE __keyevent@0__:set\r\n');
  const received = (): number => subscriber.text.split('message').length - 1;
  harness.send(harness.connect(), multibulk('MSET', ...Array.from({ length: 30_000 }, (_, i) => String(i))));
  for (let before = 0; harness.time.runTurn(); before = received())
    expect(received() - before).toBeLessThan(9000);
  expect(received()).toBe(15_000);
});

describe('a tracking client gets a full invalidation', () => {
  it('when comparing the changed keys with all prefixes takes too much work', () => {
    const harness = new RespHarness();
    const clients = Array.from({ length: 20 }, (_, id) => {
      const client = harness.connect();
      const prefixes = Array.from({ length: 256 }, (_, i) => `PREFIX ${id}:${i}:`);
      harness.ask(client, `HELLO 3\r\nCLIENT TRACKING on BCAST ${prefixes.join(' ')}\r\n`);
      return newsOf(client);
    });
    harness.ask(harness.connect(), multibulk('MSET', ...Array.from({ length: 4000 }, (_, i) => String(i))));
    harness.time.advance(20);
    harness.settle();
    for (const news of clients) expect(news()).toBe(FORGET_ALL);
  });

  it('when a very long key that it has read changes', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const key = 'k'.repeat(20_000);
    harness.ask(client, `HELLO 3\r\nCLIENT TRACKING on\r\n${multibulk('GET', key)}`);
    const news = newsOf(client);
    harness.ask(harness.connect(), multibulk('SET', key, '1'));
    expect(news()).toBe(FORGET_ALL);
  });
});
