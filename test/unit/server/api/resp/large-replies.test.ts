/**
 * A client that reads gets all replies in order, however much it requests at once, and little is buffered for it. Uses
 * small limits and a client that reads in occasional pieces.
 */
import { describe, expect, it } from 'vitest';
import { KvGateway } from './kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from './resp-harness.js';

const LIMIT_BYTES = 1024 * 1024;
const VALUE_BYTES = 10_000;

function valueOf(i: number): string {
  return String.fromCharCode(97 + (i % 26)).repeat(VALUE_BYTES + i);
}

function bulkOf(value: string): string {
  return `$${value.length}\r\n${value}\r\n`;
}

/** A server with keys `k0` to `k<count - 1>`, and a client that reads only when the test makes it. */
function withValues(
  count: number,
  shards = 16,
  replyBytesMax = LIMIT_BYTES / 2,
): { harness: RespHarness; client: FakeStream } {
  const gateway = new KvGateway(shards, undefined, { replyBytesMax, slicedReplyBytesMax: replyBytesMax });
  const harness = new RespHarness({ outputBytesMax: LIMIT_BYTES }, gateway);
  const client = harness.connect();
  for (let i = 0; i < count; i++) harness.ask(client, multibulk('SET', `k${i}`, valueOf(i)));
  client.writes = [];
  client.takes = false;
  return { harness, client };
}

/** Lets the client read everything. Returns the most that was buffered for it. */
function readAll(harness: RespHarness, client: FakeStream, pick?: (count: number) => number): number {
  const watcher = harness.connect();
  let keptMax = 0;
  do {
    client.drain();
    harness.settle(pick);
    const row = new RegExp(`id=${harness.clientId(client)} .* omem=(\\d+) `).exec(
      harness.ask(watcher, 'CLIENT LIST\r\n'),
    );
    keptMax = Math.max(keptMax, Number(row?.[1]));
  } while (client.bufferedBytes() > 0);
  return keptMax;
}

describe('a client that reads gets all that it asked for', () => {
  it.each([
    ['in order', undefined],
    ['backwards', (count: number) => count - 1],
  ])('two thousand values at once, answered %s', (_name, pick) => {
    const { harness, client } = withValues(50);
    const asked = Array.from({ length: 2_000 }, (_, i) => i % 50);
    harness.send(client, asked.map((i) => multibulk('GET', `k${i}`) + multibulk('PING')).join(''));
    expect(readAll(harness, client, pick)).toBeLessThan(LIMIT_BYTES);
    expect(client.text === asked.map((i) => `${bulkOf(valueOf(i))}+PONG\r\n`).join('')).toBe(true);
    expect(client.destroyed).toBe(false);
  });

  it('and no read shows a write that was sent after it', () => {
    const { harness, client } = withValues(50);
    const asked = Array.from({ length: 500 }, (_, i) => i);
    harness.send(
      client,
      asked.map((i) => multibulk('GET', 'k1') + multibulk('SET', 'k1', valueOf(i))).join(''),
    );
    expect(readAll(harness, client)).toBeLessThan(LIMIT_BYTES);
    const expected = asked.map((i) => `${bulkOf(valueOf(i === 0 ? 1 : i - 1))}+OK\r\n`).join('');
    expect(client.text === expected).toBe(true);
  });

  it('and never an earlier state after a later one, whatever other clients write meanwhile', () => {
    const { harness, client } = withValues(1, 1);
    const writer = harness.connect();
    harness.send(client, (multibulk('GET', 'k0') + multibulk('STRLEN', 'k0')).repeat(500));
    for (let i = 1; client.text === '' || client.bufferedBytes() > 0; i++) {
      harness.ask(writer, multibulk('SET', 'k0', valueOf(i)));
      client.drain();
      harness.settle();
    }
    const lengths = [...client.text.matchAll(/^[$:](\d+)\r$/gm)].map((match) => Number(match[1]));
    expect(lengths).toHaveLength(1_000);
    expect(lengths).toEqual([...lengths].sort((x, y) => x - y));
    expect(new Set(lengths).size).toBeGreaterThan(5);
  });

  it('however slowly it reads', () => {
    const { harness, client } = withValues(50);
    harness.send(client, multibulk('GET', 'k0').repeat(300));
    for (let second = 0; second < 120; second++) {
      harness.settle();
      if (second % 9 === 0) client.drain();
      harness.time.advance(1_000);
    }
    expect(client.destroyed).toBe(false);
    readAll(harness, client);
    expect(client.text.length).toBe(300 * bulkOf(valueOf(0)).length);
  });
});

it('a count from several shards is delivered however full the buffer is', () => {
  const { harness, client } = withValues(16, 4);
  const count = multibulk('EXISTS', ...Array.from({ length: 16 }, (_, i) => `k${i}`));
  const value = valueOf(0);
  harness.send(client, (count + multibulk('ECHO', value)).repeat(70));
  readAll(harness, client);
  expect(client.text.replaceAll(bulkOf(value), '|')).toBe(':16\r\n|'.repeat(70));
});

describe('a pipeline that reads values and then writes their keys', () => {
  const BIG = 'x'.repeat(900_000);
  const keys = Array.from({ length: 8 }, (_, i) => `k${i}`);
  const reads = keys.map((key) => `GET ${key}`);

  /** Returns the replies, and the most that was buffered. */
  function run(clientBytesMax: number, commands: readonly string[]): { text: string; keptMax: number } {
    const gateway = new KvGateway(1);
    gateway.clientBytesMax = clientBytesMax;
    const harness = new RespHarness({ outputBytesMax: LIMIT_BYTES, valueBytesMax: LIMIT_BYTES }, gateway);
    const writer = harness.connect();
    for (const key of keys) harness.ask(writer, multibulk('SET', key, BIG));
    // This client hasn't seen any value, so it sends all of its reads at once.
    const client = harness.connect(false);
    harness.send(client, commands.map((command) => multibulk(...command.split(' '))).join(''));
    const keptMax = readAll(harness, client, (count) => count - 1);
    return { text: client.text.replaceAll(bulkOf(BIG), '|'), keptMax };
  }

  const overwrites = keys.flatMap((key) => [`GET ${key}`, `SET ${key} new`]);

  it("gets every value while the node has memory, however far that exceeds the client's limit", () => {
    expect(run(16 * LIMIT_BYTES, overwrites).text).toBe('|+OK\r\n'.repeat(8));
  });

  it("gets errors instead of exceeding the node's memory too", () => {
    const { text, keptMax } = run(4 * LIMIT_BYTES, overwrites);
    expect(text).toContain('-ERR the unread replies of this connection');
    expect(keptMax).toBeLessThan(6 * LIMIT_BYTES);
  });

  it.each([
    ['DEL', keys.flatMap((key) => [`GET ${key}`, `DEL ${key}`]), '|:1\r\n'.repeat(8)],
    ['one UNLINK', [...reads, `UNLINK ${keys.join(' ')}`], '||||||||:8\r\n'],
    ['FLUSHDB', [...reads, 'FLUSHDB'], '||||||||+OK\r\n'],
    ['a transaction', [...reads, 'MULTI', 'DEL k1', 'EXEC'], '||||||||+OK\r\n+QUEUED\r\n*1\r\n:1\r\n'],
  ])(
    'gets every value that it removes with %s, even if the node has little memory',
    (_name, commands, replies) => {
      const { text, keptMax } = run(4 * LIMIT_BYTES, commands);
      expect(text).toBe(replies);
      expect(keptMax).toBeLessThan(5 * LIMIT_BYTES);
    },
  );

  it("doesn't wait for the reads if any values would fit", () => {
    const harness = new RespHarness({ outputBytesMax: LIMIT_BYTES });
    harness.send(harness.connect(), [...reads, 'DEL k0', ''].join('\r\n'));
    expect(harness.gateway.waiting).toHaveLength(keys.length + 1);
  });
});

describe("an MGET's reply may exceed the client's output limit", () => {
  const keys = Array.from({ length: 1_000 }, (_, i) => `k${i}`);

  it.each([1, 16])('over %i shards, with commands before and after it', (shards) => {
    const { harness, client } = withValues(900, shards);
    harness.send(client, multibulk('GET', 'k0') + multibulk('MGET', ...keys));
    harness.send(client, multibulk('SET', 'k5', 'new') + multibulk('GET', 'k5'));
    expect(readAll(harness, client)).toBeLessThan(LIMIT_BYTES);
    const values = keys.map((_, i) => (i < 900 ? bulkOf(valueOf(i)) : '$-1\r\n')).join('');
    expect(client.text === `${bulkOf(valueOf(0))}*1000\r\n${values}+OK\r\n$3\r\nnew\r\n`).toBe(true);
    expect(client.destroyed).toBe(false);
  });

  it.each([LIMIT_BYTES / 2, 16 * LIMIT_BYTES])(
    'and shows one version of its keys (limit on a result: %i)',
    (replyBytesMax) => {
      const { harness, client } = withValues(900, 1, replyBytesMax);
      harness.ask(client, multibulk('MGET', ...keys));
      harness.ask(harness.connect(), multibulk('FLUSHALL'));
      readAll(harness, client);
      const values = keys.map((_, i) => (i < 900 ? bulkOf(valueOf(i)) : '$-1\r\n')).join('');
      expect(client.text === `*1000\r\n${values}`).toBe(true);
    },
  );

  it("the replies to many of them stay within the client's limit", () => {
    const { harness } = withValues(16, 4);
    // This client hasn't seen any value, so it sends all of its reads at once.
    const client = harness.connect(false);
    const some = keys.slice(0, 16);
    harness.send(client, multibulk('MGET', ...some).repeat(50));
    expect(readAll(harness, client)).toBeLessThan(LIMIT_BYTES);
    expect(client.text === `*16\r\n${some.map((_, i) => bulkOf(valueOf(i))).join('')}`.repeat(50)).toBe(true);
  });
});

it('a lower output limit applies to an open connection once its buffered replies have been read', () => {
  const { harness, client } = withValues(1);
  const requests = multibulk('GET', 'k0').repeat(200);
  harness.send(client, requests);
  harness.settle();
  harness.limits.outputBytesMax = LIMIT_BYTES / 16;
  harness.send(client, multibulk('PING'));
  readAll(harness, client);
  expect(client.text === `${bulkOf(valueOf(0)).repeat(200)}+PONG\r\n`).toBe(true);
  harness.send(client, requests);
  expect(readAll(harness, client)).toBeLessThan(LIMIT_BYTES / 16);
  expect(client.text.length).toBeGreaterThan(400 * VALUE_BYTES);
});
