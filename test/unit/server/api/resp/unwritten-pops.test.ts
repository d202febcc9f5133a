/**
 * A connection acknowledges a pop once its reply is written. Otherwise the element is requeued. The test acts as the
 * gateway.
 */
import { expect, test } from 'vitest';
import { PROBE_MS } from '../../../../../src/server/api/resp/connection/connection.js';
import type { RespLimits } from '../../../../../src/server/api/resp/server.js';
import { multibulk, RespHarness } from './resp-harness.js';

/** The lists `a` and `b` are in different shards, and both contain `element`. */
function setUp(element = 'job', takes = true, limits: Partial<RespLimits> = {}) {
  const harness = new RespHarness(limits);
  harness.send(harness.connect(), multibulk('RPUSH', 'a', element) + multibulk('RPUSH', 'b', element));
  harness.settle();
  const client = harness.connect(takes);
  const fates: string[] = [];
  const send = (...lines: string[]): void =>
    harness.send(client, lines.map((line) => multibulk(...line.split(' '))).join(''));
  const deliver = (name: string, position = 0): void => {
    const pop = {
      acknowledge: () => fates.push(`${name} acknowledged`),
      requeue: () => fates.push(`${name} requeued`),
    };
    harness.gateway.deliver(position, pop);
    harness.time.runTurn();
  };
  const probe = (count: number): void => {
    for (let i = 0; i < count; i++) {
      harness.time.advance(PROBE_MS);
      harness.settle();
    }
  };
  return { harness, client, fates, send, deliver, probe };
}

test('a pop is acknowledged when its reply is written, and not while it is held for its pipeline', () => {
  const { client, fates, send, deliver } = setUp();
  send('LPOP a', 'LPOP b');
  deliver('a');
  expect([fates, client.text]).toEqual([[], '']);
  deliver('b');
  client.closed();
  expect(fates).toEqual(['a acknowledged', 'b acknowledged']);
});

test.each([
  ['held for its pipeline', 0],
  ['waiting for its turn', 1],
])('a reply that is %s is requeued when the client closes, with or without a reset', (_what, position) => {
  for (const isReset of [true, false]) {
    const { harness, client, fates, send, deliver, probe } = setUp();
    send('LPOP a', 'LPOP b');
    deliver('first', position);
    if (isReset) client.closed();
    else client.handler?.onEnd?.();
    harness.settle();
    client.isLost = true;
    probe(1);
    expect([fates, client.text]).toEqual([['first requeued'], isReset ? '' : '$']);
  }
});

test('a client that closed only its sending side gets its elements, once probes have shown that it still reads', () => {
  const { harness, client, fates, send, deliver, probe } = setUp();
  send('LPOP a', 'LLEN b');
  client.handler?.onEnd?.();
  deliver('a');
  harness.settle();
  probe(4);
  expect([fates, client.text]).toEqual([[], '$3\r\nj']);
  probe(1);
  expect([fates, client.text, client.ended]).toEqual([['a acknowledged'], '$3\r\njob\r\n:1\r\n', true]);
});

test.each([0, 1, 2, 3, 4])('the shortest reply is requeued if a reset follows probe %i', (probes) => {
  const { client, fates, send, deliver, probe } = setUp('');
  send('LPOP a');
  client.handler?.onEnd?.();
  deliver('a');
  probe(probes);
  client.isLost = true;
  probe(1);
  expect([fates, client.destroyed]).toEqual([['a requeued'], true]);
});

test.each([
  ['is gone', 'requeued'],
  ['still reads', 'acknowledged'],
])('a blocked client that %s, and whose stream is paused, has its element %s', (state, fate) => {
  const { harness, client, fates, send, deliver, probe } = setUp();
  send('BLPOP q 0');
  harness.settle();
  send(`SET k ${'v'.repeat(100_000)}`);
  expect(client.paused).toBe(true);
  harness.send(harness.connect(), 'RPUSH q job\r\n');
  harness.gateway.deliverAll();
  while (harness.time.runTurn());
  deliver('q');
  client.isLost = state === 'is gone';
  probe(5);
  expect(fates).toEqual([`q ${fate}`]);
});

test('a reply for a socket that has failed is requeued, even before the stream reports its end', () => {
  const { client, fates, send, deliver } = setUp();
  send('LPOP a');
  client.isLost = true;
  deliver('a');
  expect([fates, client.text]).toEqual([['a requeued'], '']);
});

test('a pop is requeued if the close is reported right after its result, in the same turn of the event loop', () => {
  const { harness, client, fates, send } = setUp();
  const jobs: (() => void)[] = [];
  Object.assign(harness.time, { afterEvent: (run: () => void) => void jobs.push(run) });
  send('LPOP a');
  while (harness.time.runTurn());
  harness.gateway.deliver(0, {
    acknowledge: () => fates.push('acknowledged'),
    requeue: () => fates.push('requeued'),
  });
  expect(jobs).toHaveLength(1);
  jobs[0]?.();
  client.closed();
  expect([fates, client.text]).toEqual([['requeued'], '']);
});

test('a reply that was written in part is requeued', () => {
  const { client, fates, send, deliver } = setUp('x'.repeat(300_000), false);
  send('LPOP a');
  deliver('a');
  expect(client.text.length).toBeGreaterThan(0);
  client.closed();
  expect(fates).toEqual(['a requeued']);
});

test('a reply that the stream still holds is not acknowledged yet, and is never requeued', () => {
  const { harness, client, fates, send, deliver } = setUp('job', false);
  send('LPOP a');
  deliver('a');
  harness.time.advance(10);
  expect(fates).toEqual([]);
  client.drain();
  harness.time.advance(10);
  expect(fates).toEqual(['a acknowledged']);
  send('LPOP b');
  deliver('b');
  client.closed();
  expect(fates).toEqual(['a acknowledged', 'b acknowledged']);
});

test('a reply that is larger than the output limit is delivered', () => {
  const { harness, client, fates, send, deliver } = setUp('x'.repeat(5000), true, { outputBytesMax: 4096 });
  send('LPOP a');
  deliver('a');
  expect(fates).toEqual([]);
  harness.settle();
  expect(fates).toEqual(['a acknowledged']);
  expect(client.text).toContain('x'.repeat(5000));
});

test('a pop whose client wants no reply stays popped', () => {
  const { client, fates, send, deliver } = setUp();
  send('CLIENT REPLY OFF', 'LPOP a');
  client.handler?.onEnd?.();
  deliver('a');
  expect(fates).toEqual(['a acknowledged']);
});
