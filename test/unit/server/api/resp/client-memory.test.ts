/** One budget bounds the memory of all clients: first by backpressure, then by disconnecting (docs/design/guarantees.md, B16). */
import { expect, test, vi } from 'vitest';

import { ByteWriter, READ_GRACE_MS, WRITE_GRACE_MS } from '../../../../../src/foundation/base/index.js';
import { KvGateway } from './kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from './resp-harness.js';

const MIB = 1024 * 1024;
const BUDGET_BYTES = 4 * MIB;
const VALUE = 'x'.repeat(1.25 * MIB);
const REPLY_BYTES = `$${VALUE.length}\r\n`.length + VALUE.length + 2;

class Node {
  readonly gateway = Object.assign(new KvGateway(1), { clientBytesMax: BUDGET_BYTES });
  readonly harness = new RespHarness({}, this.gateway);
  readonly writer = this.harness.connect();
  peakBytes = 0;

  constructor() {
    this.harness.ask(this.writer, multibulk('SET', 'big', VALUE));
  }

  /** Connects clients that read only during `run`. */
  clients(count: number, commandOf: (index: number) => string): FakeStream[] {
    return Array.from({ length: count }, (_, index) => {
      const client = this.harness.connect(false);
      this.harness.ask(client, commandOf(index));
      this.measure();
      return client;
    });
  }

  run(ms: number, readers: readonly FakeStream[] = []): void {
    for (let left = ms; left > 0; left -= 10) {
      for (const reader of readers) reader.drain();
      this.harness.settle();
      this.harness.time.advance(10);
      this.measure();
    }
  }

  measure(): void {
    this.peakBytes = Math.max(this.peakBytes, this.gateway.memory.bytes);
  }
}

const isDestroyed = ({ destroyed }: FakeStream): boolean => destroyed;
const receivedBytes = ({ writes }: FakeStream): number => writes.reduce((sum, { length }) => sum + length, 0);

test('many clients that read large values take turns, and none is disconnected', () => {
  const node = new Node();
  const readers = node.clients(20, () => multibulk('GET', 'big'));
  node.run(3000, readers);
  expect(readers.map(receivedBytes)).toEqual(readers.map(() => REPLY_BYTES));
  expect(node.peakBytes).toBeLessThan(1.5 * BUDGET_BYTES);
  expect(node.gateway.memory.bytes).toBe(0);
});

test("many clients' pipelines aren't all read at once, only for the results to be dropped", () => {
  const node = new Node();
  const value = 'x'.repeat(100_000);
  node.harness.ask(node.writer, multibulk('SET', 'medium', value));
  const submit = vi.spyOn(node.gateway, 'submit');
  const readers = Array.from({ length: 30 }, () => node.harness.connect(false));
  for (const reader of readers) node.harness.send(reader, multibulk('GET', 'medium').repeat(20));
  expect(submit.mock.calls.length).toBeLessThan(200);
  node.run(10_000, readers);
  expect(readers.map(receivedBytes)).toEqual(readers.map(() => 20 * `$100000\r\n${value}\r\n`.length));
  expect(node.gateway.memory.expectedBytes).toBe(0);
});

test("clients that don't read are disconnected once others need their memory", () => {
  const node = new Node();
  const stalled = node.clients(2, () => multibulk('GET', 'big'));
  node.run(2 * READ_GRACE_MS);
  expect(stalled.some(isDestroyed)).toBe(false);
  const readers = node.clients(1, () => multibulk('GET', 'big'));
  node.run(READ_GRACE_MS / 2, readers);
  expect([stalled.some(isDestroyed), readers.map(receivedBytes)]).toEqual([false, [0]]);
  node.run(READ_GRACE_MS, readers);
  expect([stalled.filter(isDestroyed).length, readers.map(receivedBytes)]).toEqual([1, [REPLY_BYTES]]);
});

test("one slow reader of a reply above the limit doesn't hold up other clients", () => {
  const node = new Node();
  node.harness.ask(node.writer, multibulk('SET', 'huge', 'x'.repeat(7.5 * MIB)));
  const [slow] = node.clients(1, () => multibulk('GET', 'huge')) as [FakeStream];
  expect(node.gateway.memory.bytes).toBeGreaterThan(BUDGET_BYTES);
  expect(node.gateway.memory.isFull).toBe(false);
  const readers = node.clients(1, () => multibulk('GET', 'big'));
  node.run(READ_GRACE_MS / 2, readers);
  expect([slow.destroyed, readers.map(receivedBytes)]).toEqual([false, [REPLY_BYTES]]);
});

test("a client that is owed a write's reply keeps its grace period, and later writes that return data wait", () => {
  const node = new Node();
  for (const key of ['a', 'b', 'c']) node.harness.ask(node.writer, multibulk('COPY', 'big', key));
  const owed = node.clients(3, (index) => multibulk('GETDEL', 'abc'.charAt(index)));
  expect(node.gateway.memory.isFull).toBe(true);
  node.run(WRITE_GRACE_MS - 500);
  expect(owed.some(isDestroyed)).toBe(false);
  expect(node.harness.ask(node.writer, multibulk('SET', 'k', 'v') + multibulk('GET', 'k'))).toBe(
    '+OK\r\n$1\r\nv\r\n',
  );
  node.run(1000, owed.slice(1));
  expect(owed.slice(1).map(receivedBytes)).toEqual([REPLY_BYTES, REPLY_BYTES]);
});

test("a client that doesn't read a write's reply is disconnected after its grace period", () => {
  const node = new Node();
  for (const key of ['a', 'b', 'c']) node.harness.ask(node.writer, multibulk('COPY', 'big', key));
  const owed = node.clients(3, (index) => multibulk('GETDEL', 'abc'.charAt(index)));
  node.run(WRITE_GRACE_MS + 500);
  expect(owed.some(isDestroyed)).toBe(true);
  expect(node.gateway.memory.isFull).toBe(false);
});

test("subscribers that don't read are disconnected, largest first, and one that reads gets every message", () => {
  const node = new Node();
  const stalled = node.clients(20, () => multibulk('SUBSCRIBE', 'news'));
  const reader = node.harness.connect();
  node.harness.ask(reader, multibulk('SUBSCRIBE', 'news'));
  const message = 'm'.repeat(20_000);
  for (let i = 0; i < 100; i++) {
    node.harness.ask(node.writer, multibulk('PUBLISH', 'news', message));
    node.measure();
  }
  expect(stalled.filter(isDestroyed).length).toBeGreaterThan(16);
  expect(reader.text.split(message)).toHaveLength(101);
  expect(node.peakBytes).toBeLessThan(1.1 * BUDGET_BYTES);
  expect(node.harness.counter('connections_cut_off_total', { reason: 'client_memory' })).toBe(
    stalled.filter(isDestroyed).length,
  );
});

test("the messages of a subscriber that doesn't read stay in order, and don't fill ever larger buffers", () => {
  const node = new Node();
  const [late] = node.clients(1, () => multibulk('SUBSCRIBE', 'news')) as [FakeStream];
  const messages = Array.from({ length: 150 }, (_, i) => String(i).padEnd(i === 100 ? 600_000 : 10_000, '.'));
  const reserve = vi.spyOn(ByteWriter.prototype, 'reserve');
  for (const message of messages) node.harness.ask(node.writer, multibulk('PUBLISH', 'news', message));
  const writers = new Set(reserve.mock.contexts as ByteWriter[]);
  reserve.mockRestore();
  expect(Math.max(...[...writers].map(({ buffer }) => buffer.length))).toBeLessThan(1.5 * MIB);
  node.run(500, [late]);
  expect(late.text.endsWith(messages.map((each) => multibulk('message', 'news', each)).join(''))).toBe(true);
});

test('subscriptions count toward the budget', () => {
  const node = new Node();
  const channels = (client: number, count: number): string[] =>
    Array.from({ length: count }, (_, i) => `${client}:${i}`);
  const subscribers = [50, 4000, 2000, 50].map((count, index) => {
    const client = node.harness.connect();
    node.harness.ask(client, multibulk('SUBSCRIBE', ...channels(index, count)));
    return client;
  });
  node.run(100);
  expect(subscribers.map(isDestroyed)).toEqual([false, true, false, false]);
});

test('a streamed read is dropped if its old version exceeds the budget and the unused memory', () => {
  const node = new Node();
  const { harness, gateway, writer } = node;
  const element = 'e'.repeat(100_000);
  for (let i = 0; i < 80; i++) harness.ask(writer, multibulk('RPUSH', 'list', element));
  const [reader] = node.clients(1, () => multibulk('LRANGE', 'list', '0', '-1')) as [FakeStream];
  const poll = (unusedBytes: number): number => {
    gateway.sources.poll(harness.time.monoMs(), unusedBytes);
    node.run(100);
    return gateway.sources.oldVersionBytes;
  };
  harness.ask(writer, multibulk('RPUSH', 'list', element));
  expect(poll(0)).toBeLessThan(10_000);
  harness.ask(writer, multibulk('DEL', 'list'));
  for (let i = 0; i < 10; i++) harness.ask(writer, multibulk('SET', 'k', 'v'));
  expect(poll(8 * MIB)).toBeGreaterThan(80 * element.length);
  expect(gateway.sources.count).toBe(1);
  poll(0);
  expect(gateway.sources.count).toBe(0);
  node.run(1000, [reader]);
  expect(reader.destroyed).toBe(true);
  expect(harness.counter('connections_cut_off_total', { reason: 'half_reply' })).toBe(1);
});
