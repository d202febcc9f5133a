/** A connection settles a pop once its reply is written, and has it put back otherwise. The test plays the gateway's part. */
import { expect, test } from 'vitest';
import type { RespLimits } from '../../../../src/api/resp/server.js';
import { multibulk, RespHarness } from './resp-harness.js';

/** The lists `a` and `b`, in two shards, have this element. */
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
      settle: () => fates.push(`${name} settled`),
      putBack: () => fates.push(`${name} put back`),
    };
    harness.gateway.deliver(position, pop);
    harness.time.runTurn();
  };
  return { harness, client, fates, send, deliver };
}

test('E204 a pop is settled when its reply is written, and not while it is held for its pipeline', () => {
  const { client, fates, send, deliver } = setUp();
  send('LPOP a', 'LPOP b');
  deliver('a');
  expect([fates, client.text]).toEqual([[], '']);
  deliver('b');
  client.closed();
  expect(fates).toEqual(['a settled', 'b settled']);
});

test.each([
  ['held for its pipeline', 0],
  ['waiting for its turn', 1],
])('E204 a reply that is %s is put back when the client closes, or closes its side', (_what, position) => {
  for (const isHalf of [false, true]) {
    const { harness, client, fates, send, deliver } = setUp();
    send('LPOP a', 'LPOP b');
    deliver('first', position);
    if (isHalf) client.handler?.onEnd?.();
    else client.closed();
    harness.settle();
    expect([fates, client.text]).toEqual([['first put back'], '']);
  }
});

test('E204 after the client closed its side, a pop gets an error and is put back, and other commands get their replies', () => {
  const { harness, client, fates, send, deliver } = setUp();
  send('LPOP a', 'LLEN b');
  client.handler?.onEnd?.();
  deliver('a');
  harness.settle();
  expect(fates).toEqual(['a put back']);
  expect(client.text).toMatch(/^-ERR .* put back\r\n:1\r\n$/);
});

test('E204 a reply for a socket that has failed is put back, even before the stream reports its end', () => {
  const { client, fates, send, deliver } = setUp();
  send('LPOP a');
  client.isLost = true;
  deliver('a');
  expect([fates, client.text]).toEqual([['a put back'], '']);
});

test('E204 a reply that was written in part is put back', () => {
  const { client, fates, send, deliver } = setUp('x'.repeat(300_000), false);
  send('LPOP a');
  deliver('a');
  expect(client.text.length).toBeGreaterThan(0);
  client.closed();
  expect(fates).toEqual(['a put back']);
});

test('E204 a reply that the stream still holds is not settled yet, and is never put back', () => {
  const { harness, client, fates, send, deliver } = setUp('job', false);
  send('LPOP a');
  deliver('a');
  harness.time.advance(10);
  expect(fates).toEqual([]);
  client.drain();
  harness.time.advance(10);
  expect(fates).toEqual(['a settled']);
  send('LPOP b');
  deliver('b');
  client.closed();
  expect(fates).toEqual(['a settled', 'b settled']);
});

test('E204 a reply that is too large is an error, and is put back', () => {
  const { client, fates, send, deliver } = setUp('x'.repeat(3000), true, { outputBytesMax: 4096 });
  send('LPOP a');
  deliver('a');
  expect(fates).toEqual(['a put back']);
  expect(client.text).toMatch(/^-ERR the reply is too large .* put back\r\n$/);
});

test('a pop whose client wants no reply stays popped', () => {
  const { client, fates, send, deliver } = setUp();
  send('CLIENT REPLY OFF', 'LPOP a');
  client.handler?.onEnd?.();
  deliver('a');
  expect(fates).toEqual(['a settled']);
});
