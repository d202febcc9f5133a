/** The budget for partially received commands, open transactions and watched keys, across all connections. */
import { describe, expect, it } from 'vitest';
import { KvGateway } from './kv-gateway.js';
import { INPUT_BYTES_MAX, multibulk, RespHarness, type FakeStream } from './resp-harness.js';

describe('partially received commands', () => {
  const LARGE = 'v'.repeat(INPUT_BYTES_MAX / 2);

  /** Sends a SET except for its last bytes. */
  function halfSent(harness: RespHarness, key: string): FakeStream {
    const client = harness.connect();
    harness.send(client, multibulk('SET', key, LARGE).slice(0, -10));
    harness.time.runTurn();
    return client;
  }

  it('share one budget: above it reading stops, but small commands are served and the first large one completes', () => {
    const harness = new RespHarness();
    const [first, second, third] = ['a', 'b', 'c'].map((key) => halfSent(harness, key));
    expect([first?.paused, second?.paused, third?.paused]).toEqual([false, true, true]);
    expect(harness.ask(harness.connect(), multibulk('PING'))).toBe('+PONG\r\n');
    expect(harness.ask(first as FakeStream, LARGE.slice(0, 8) + '\r\n')).toBe('+OK\r\n');
    expect([second?.paused, third?.paused]).toEqual([false, true]);
    expect(harness.ask(second as FakeStream, LARGE.slice(0, 8) + '\r\n')).toBe('+OK\r\n');
    expect(harness.ask(third as FakeStream, LARGE.slice(0, 8) + '\r\n')).toBe('+OK\r\n');
    expect(harness.input.bytes).toBe(0);
  });

  it('a client that stops in the middle of a command is rejected when others wait for its memory', () => {
    const harness = new RespHarness();
    const [silent, , waiting] = ['a', 'b', 'c'].map((key) => halfSent(harness, key)) as FakeStream[];
    for (let i = 0; i < 3; i++) harness.time.advance(1_000);
    harness.settle();
    expect(silent?.text).toBe(
      '-ERR the client sent the command too slowly while the node was low on memory for incoming requests\r\n',
    );
    expect(silent?.ended).toBe(true);
    expect(waiting?.paused).toBe(false);
  });

  it('a large one gets an error if its client is disconnected near the memory limit', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('SET', 'a', 'v'.repeat(INPUT_BYTES_MAX)).slice(0, -10));
    client.handler?.holder?.disconnect();
    harness.settle();
    expect(client.text).toMatch(/^-OOM the node is too near its memory limit .*\r\n$/);
    expect([client.ended, harness.input.bytes]).toEqual([true, 0]);
  });
});

describe('open transactions', () => {
  const SET = multibulk('SET', 'a', 'x'.repeat(INPUT_BYTES_MAX / 16));
  const EXEC = multibulk('EXEC');

  /** Sends SETs one by one, for as long as the node reads. Returns how many SETs are left. */
  function send(harness: RespHarness, client: FakeStream, count: number): number {
    for (; count > 0 && !client.paused; count--) harness.ask(client, SET);
    return count;
  }

  function begin(harness: RespHarness): FakeStream {
    const client = harness.connect();
    harness.ask(client, multibulk('MULTI'));
    return client;
  }

  it('may be larger than the budget, and take turns if they are', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const [first, second] = [begin(harness), begin(harness)] as const;
    expect(send(harness, first, 24)).toBe(0);
    expect(send(harness, second, 24)).toBe(23);
    expect(harness.ask(first, EXEC)).toBe(`*24\r\n${'+OK\r\n'.repeat(24)}`);
    expect(send(harness, second, 23)).toBe(0);
    expect(harness.ask(second, EXEC)).toBe(`*24\r\n${'+OK\r\n'.repeat(24)}`);
    expect(harness.input.bytes).toBe(0);
  });

  it('are kept while they are idle, until another client waits for their memory', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const idle = begin(harness);
    send(harness, idle, 24);
    const { bytes } = harness.input;
    for (let i = 0; i < 60; i++) harness.time.advance(1_000);
    expect(harness.input.bytes).toBe(bytes);

    const active = begin(harness);
    expect(send(harness, active, 2)).toBe(1);
    for (let i = 0; i < 2; i++) {
      // An occasional command doesn't make the transaction active.
      harness.ask(idle, multibulk('PING'));
      harness.time.advance(1_000);
    }
    harness.settle();
    expect(send(harness, active, 1)).toBe(0);
    expect(harness.ask(active, EXEC)).toBe('*2\r\n+OK\r\n+OK\r\n');
    expect(harness.ask(idle, multibulk('SET', 'b', '1') + EXEC + multibulk('GET', 'b'))).toMatch(
      /^\+QUEUED\r\n-EXECABORT Transaction discarded because it was left open .*\r\n\$-1\r\n$/,
    );
    expect(harness.input.bytes).toBe(0);
  });
});

it('the oldest watched keys give up their memory, and their transaction runs nothing', () => {
  const harness = new RespHarness({}, new KvGateway(1));
  const watch = multibulk('WATCH', ...Array.from({ length: 16 }, (_, i) => `${i}`.padEnd(50_000, '.')));
  const clients = Array.from({ length: 8 }, () => harness.connect());
  for (const client of clients) expect(harness.ask(client, watch)).toBe('+OK\r\n');
  expect(harness.input.bytes).toBeLessThanOrEqual(INPUT_BYTES_MAX / 2);
  const transaction = multibulk('MULTI') + multibulk('INCR', 'n') + multibulk('EXEC');
  const replies = clients.map((client) => harness.ask(client, transaction).replace('+OK\r\n+QUEUED\r\n', ''));
  expect(replies).toEqual([
    ...Array<unknown>(6).fill(expect.stringMatching(/^-EXECABORT /)),
    '*1\r\n:1\r\n',
    '*1\r\n:2\r\n',
  ]);
  expect(harness.input.bytes).toBe(0);
});

it('a large command and its buffer count as input until the command is submitted', () => {
  const h = new RespHarness();
  const stream = h.connect();
  const valueBytes = 3 * 1024 * 1024;
  const command = multibulk('SET', 'k', 'v'.repeat(valueBytes));
  h.send(stream, command.slice(0, -10));
  h.send(stream, command.slice(-10));
  expect(h.input.bytes).toBeGreaterThan(2 * valueBytes);
  h.settle();
  expect([stream.text, h.input.bytes]).toEqual(['+OK\r\n', 0]);
});
