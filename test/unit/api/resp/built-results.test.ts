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

test.each([
  ['is streamed from one shard', 1, Infinity, true],
  ['is read in pages if the node has no memory for a copy', 1, 300 * KIB, false],
  ['is streamed from several shards', 2, Infinity, true],
  ['is read in pages from several shards if they have no memory for copies', 2, 100 * KIB, false],
])('E334 an MGET beyond the limit on a result %s', (_name, shards, clientBytesMax, isStreamed) => {
  const ask = node(shards, 64 * KIB, clientBytesMax);
  ask('MSET', ...keys.flatMap((key, i) => [key, values[i] as string]));
  expect(ask('MGET', ...keys)).toEqual({ reply: multibulk(...values), isStreamed });
});

test.each([
  [Infinity, true],
  [300 * KIB, false],
])('E335 a union is streamed only if it fits into %d bytes for clients', (clientBytesMax, isStreamed) => {
  const ask = node(1, 1024 * KIB, clientBytesMax);
  ask('SADD', 'set', ...values);
  expect(ask('SUNION', 'set')).toEqual({ reply: ask('SMEMBERS', 'set').reply, isStreamed });
});

test('E309 a transaction applies nothing if its shards together return more than the node allows', () => {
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
