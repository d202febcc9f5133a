/** Long results that are built for one read: those of MGET and of the set operations. */
import { expect, test } from 'vitest';

import { KvGateway } from './kv-gateway.js';
import { multibulk, RespHarness } from './resp-harness.js';

const KIB = 1024;
const COUNT = 200;
const keys = Array.from({ length: COUNT }, (_, i) => `k${i}`);
const values = keys.map((key) => key.padEnd(2 * KIB, '.'));

/** Returns a function that runs a command, and tells whether its reply was streamed. */
function node(shards: number, replyBytesMax: number, clientBytesMax: number) {
  const gateway = new KvGateway(shards, undefined, { replyBytesMax, slicedReplyBytesMax: replyBytesMax });
  gateway.clientBytesMax = clientBytesMax;
  const harness = new RespHarness({ outputBytesMax: 1024 * KIB }, gateway);
  const client = harness.connect();
  return (...words: string[]): { reply: string; isStreamed: boolean } => {
    const reply = harness.ask(client, multibulk(...words));
    expect(gateway.sources.count).toBe(0);
    return { reply, isStreamed: gateway.sources.oldVersionBytes > 0 };
  };
}

test.each([1, 2])('an MGET beyond the limit on a result is streamed from %i shards', (shards) => {
  const ask = node(shards, 64 * KIB, Infinity);
  ask('MSET', ...keys.flatMap((key, i) => [key, values[i] as string]));
  expect(ask('MGET', ...keys)).toEqual({ reply: multibulk(...values), isStreamed: true });
});

test.each([
  [1, 300 * KIB],
  [2, 100 * KIB],
])('it gets an error if %i shards have no memory for a copy', (shards, clientBytesMax) => {
  const ask = node(shards, 64 * KIB, clientBytesMax);
  ask('MSET', ...keys.flatMap((key, i) => [key, values[i] as string]));
  expect(ask('MGET', ...keys).reply).toMatch(/^-ERR [^\n]*Read fewer keys at a time\r\n$/);
  expect(ask('MGET', ...keys.slice(0, 20)).reply).toBe(multibulk(...values.slice(0, 20)));
});

test.each([
  [Infinity, true],
  [300 * KIB, false],
])('a union is streamed only if it fits into %d bytes for clients', (clientBytesMax, isStreamed) => {
  const ask = node(1, 1024 * KIB, clientBytesMax);
  ask('SADD', 'set', ...values);
  expect(ask('SUNION', 'set')).toEqual({ reply: ask('SMEMBERS', 'set').reply, isStreamed });
});

test('a transaction applies nothing if its shards together return more than the node allows', () => {
  const gateway = new KvGateway(4);
  gateway.slicedReplyBytesMax = 200 * KIB;
  const harness = new RespHarness({}, gateway);
  const client = harness.connect();
  const ask = (...words: string[]): string => harness.ask(client, multibulk(...words));
  ask('MSET', ...keys.flatMap((key, i) => [key, values[i] as string]));
  const take = (count: number): string => {
    ask('MULTI');
    ask('MGET', ...keys.slice(0, count));
    ask('DEL', ...keys);
    return ask('EXEC');
  };
  expect(take(COUNT)).toMatch(/^-ERR .*larger than this server/);
  expect(take(COUNT / 2)).toBe(`*2\r\n${multibulk(...values.slice(0, COUNT / 2))}:${COUNT}\r\n`);
});
