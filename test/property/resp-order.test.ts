/**
 * Goal: replies don't depend on how the bytes were split, the order in which shards replied, when turns ran, or how
 * fast the client reads. Method: the same random pipeline is sent through an ideal connection and a disrupted one.
 */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { KvGateway } from '../unit/server/api/resp/kv-gateway.js';
import { multibulk, RespHarness } from '../unit/server/api/resp/resp-harness.js';
import { seedsToPlay } from '../support/runner/run-length.js';

const key = fc.integer({ min: 0, max: 12 }).map((n) => `key${n}`);
const value = fc.oneof(
  fc.string({ maxLength: 20 }),
  fc.integer().map(String),
  fc.integer({ min: 1000, max: 90_000 }).map((n) => 'v'.repeat(n)),
);
const command = fc.oneof(
  { weight: 4, arbitrary: fc.tuple(fc.constant('SET'), key, value) },
  { weight: 4, arbitrary: fc.tuple(fc.constant('GET'), key) },
  fc.tuple(fc.constant('INCR'), key),
  fc.tuple(fc.constant('ECHO'), value),
  fc.array(key, { minLength: 1, maxLength: 8 }).map((keys) => ['MGET', ...keys]),
  fc.array(key, { minLength: 1, maxLength: 4 }).map((keys) => ['DEL', ...keys]),
  fc.array(fc.tuple(key, value), { minLength: 1, maxLength: 4 }).map((pairs) => ['MSET', ...pairs.flat()]),
  key.map((name) => ['KEYS', name]),
  fc.constantFrom(['RANDOMKEY'], ['SCAN', '0', 'COUNT', '10000']),
  fc.constantFrom(['DBSIZE'], ['FLUSHALL'], ['HELLO', '3'], ['HELLO', '2'], ['NOSUCH', 'x'], ['GET']),
);
/**
 * More shards than a command queries at once. The shards that it queries later must reflect the same point in the
 * pipeline.
 */
const SHARDS = 20;
/** This limit is so low that most replies to a long pipeline don't fit at first. */
const OUTPUT_BYTES_MAX = 2 * 1024 * 1024;
const pipeline = fc.array(command, { minLength: 1, maxLength: 40 });

describe('a pipeline', () => {
  it('gets the same replies as its commands sent one by one, however it is split, whichever shard is slow, and however the client reads', async () => {
    await fc.assert(
      fc.property(pipeline, fc.array(fc.nat(), { minLength: 1, maxLength: 50 }), (commands, choices) => {
        const bytes = commands.map((words) => multibulk(...words.map(latin1))).join('');
        const calm = new RespHarness({}, new KvGateway(SHARDS));
        const patient = calm.connect();
        const expected = commands.map((words) => calm.ask(patient, multibulk(...words.map(latin1)))).join('');

        let next = 0;
        const choose = (below: number): number => (choices[next++ % choices.length] as number) % below;
        const rough = new RespHarness({ outputBytesMax: OUTPUT_BYTES_MAX }, new KvGateway(SHARDS));
        const client = rough.connect(false);
        for (let at = 0; at < bytes.length;) {
          const size = 1 + choose(choose(4) === 0 ? 200_000 : 40);
          rough.send(client, bytes.slice(at, at + size));
          at += size;
          for (let i = choose(3); i > 0 && rough.gateway.waiting.length > 0; i--) {
            rough.gateway.deliver(choose(rough.gateway.waiting.length));
          }
          if (choose(3) === 0) rough.time.runTurn();
          if (choose(5) === 0) client.drain();
        }
        rough.takeAll(client, choose);
        expect(client.text).toBe(expected);
      }),
      { numRuns: seedsToPlay(60) },
    );
  });
});

describe('arbitrary bytes', () => {
  it('never break the server, which replies, closes the connection, or waits', async () => {
    const piece = fc.oneof(
      fc.constantFrom(
        '*',
        '$',
        '\r\n',
        '\n',
        '"',
        "'",
        '\\x',
        '-1',
        '0',
        '3',
        '$3\r\nGET\r\n',
        '*2\r\n',
        '$-1\r\n',
        ' ',
      ),
      fc.string({ maxLength: 6 }),
    );
    await fc.assert(
      fc.property(fc.array(piece, { maxLength: 40 }), (pieces) => {
        const harness = new RespHarness();
        const client = harness.connect();
        const bytes = latin1(pieces.join(''));
        const split = Math.floor(bytes.length / 2);
        harness.send(client, bytes.slice(0, split));
        harness.send(client, bytes.slice(split));
        harness.settle();
        if (!client.ended) harness.send(client, '\r\n');
        harness.settle();
        expect(client.text).toMatch(/^([-+:$*%_][^]*\r\n)?$/);
      }),
      { numRuns: seedsToPlay(300) },
    );
  });
});

/** Keeps only single-byte characters, because requests are built as byte strings here. */
function latin1(text: string): string {
  return Buffer.from(text, 'utf8').toString('latin1');
}
