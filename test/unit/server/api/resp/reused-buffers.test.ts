/** Large replies use buffers from the pool, which the harness overwrites whenever one is given back. */
import { expect, test } from 'vitest';
import { BUFFERS } from '../../../../../src/foundation/base/index.js';
import { multibulk, RespHarness } from './resp-harness.js';

/** Each key is in a different shard. */
const KEYS = ['a', 'b', 'c'];
const GETS = KEYS.map((key) => multibulk('GET', key)).join('');

function setUp(bytes: number) {
  const harness = new RespHarness();
  const writer = harness.connect();
  const store = (letters: string): string => {
    KEYS.forEach((key, i) => harness.send(writer, multibulk('SET', key, letters.charAt(i).repeat(bytes))));
    harness.settle();
    return [...letters].map((letter) => `$${bytes}\r\n${letter.repeat(bytes)}\r\n`).join('');
  };
  return { harness, store, replies: store('abc'), owned: BUFFERS.ownedCount };
}

test.each([10_000, 200_000, 500_000])('replies of %i bytes arrive in order, and keep no buffer', (bytes) => {
  const { harness, replies, owned } = setUp(bytes);
  const client = harness.connect();
  harness.send(client, GETS);
  // The last result comes first, and has to wait in a buffer of its own.
  harness.gateway.deliver(KEYS.length - 1);
  harness.settle();
  expect(client.text === replies).toBe(true);
  expect(BUFFERS.ownedCount).toBe(owned);
});

test('a slow reader gets the values as they were, while others overwrite and read them', () => {
  const { harness, store, replies, owned } = setUp(200_000);
  const [slow, fast] = [harness.connect(), harness.connect()];
  slow.takes = false;
  harness.send(slow, GETS);
  harness.settle();
  for (const letters of ['def', 'ghi', 'jkl', 'mno']) {
    const later = store(letters);
    harness.send(fast, GETS);
    harness.settle();
    expect(fast.text === later).toBe(true);
    fast.writes.length = 0;
    slow.drain();
    harness.settle();
  }
  expect(slow.text === replies).toBe(true);
  expect(BUFFERS.ownedCount).toBe(owned);
});

test('a connection that closes gives back the buffers of its unsent and early replies', () => {
  const { harness, owned } = setUp(200_000);
  const client = harness.connect();
  client.takes = false;
  harness.send(client, GETS + GETS);
  for (const at of [5, 0, 0, 0]) {
    harness.gateway.deliver(at);
    harness.time.runTurn();
  }
  expect(BUFFERS.ownedCount).toBeGreaterThan(owned + 1);
  client.destroy();
  harness.settle();
  expect(BUFFERS.ownedCount).toBe(owned);
});
