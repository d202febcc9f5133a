/** One stream of operations: results, order, backpressure in both directions, and every way that it can end. */
import { describe, expect, it } from 'vitest';

import {
  CacheExpiryKind,
  type PipelineRequestWriter,
} from '../../../../../src/foundation/cache-codec/index.js';
import { slotOfKey } from '../../../../../src/foundation/base/index.js';
import { batch, GrpcHarness, readResponses, utf8, type FakeMessageStream } from './grpc-harness.js';

function put(w: PipelineRequestWriter, id: number, key: string, value: string): void {
  w.set(id, utf8(key), utf8(value), CacheExpiryKind.none, 0, 0, false);
}

function send(stream: FakeMessageStream, message: Uint8Array): void {
  stream.handler?.onMessage(message);
}

function keyOfShard(harness: GrpcHarness, shard: number): string {
  for (let i = 0; ; i++) if (harness.gateway.shardOf(slotOfKey(utf8(`k${i}`))) === shard) return `k${i}`;
}

describe('a pipeline', () => {
  it('answers every kind of operation by its id', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => {
        put(w, 1, 'a', '41');
        w.get(2, utf8('a'), false);
        w.increment(3, utf8('a'), 1);
        w.get(4, utf8('a'), true);
        w.get(5, utf8('none'), true);
        w.touch(6, utf8('a'), CacheExpiryKind.ttl, 1000);
        w.persist(7, utf8('a'));
        w.compareAndSet(8, utf8('a'), 99, utf8('x'), CacheExpiryKind.none, 0, false);
        w.compareAndDelete(9, utf8('none'), 3);
        w.delete(10, utf8('a'));
      }),
    );
    harness.settle();
    const version = expect.any(Number);
    expect(readResponses(stream.writes).results).toEqual([
      { id: 1, applied: true, version },
      { id: 2, found: true, value: '41' },
      { id: 3, applied: true, number: 42, version },
      { id: 4, found: true, value: '42', version },
      { id: 5 },
      { id: 6, found: true, applied: true },
      { id: 7, found: true, applied: true, version },
      { id: 8, found: true, version },
      { id: 9 },
      { id: 10, found: true, applied: true },
    ]);
  });

  it('sends the results of one turn as one message, and the version of its map', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => ['a', 'b', 'c'].forEach((key, i) => put(w, i, key, 'v'))),
    );
    send(
      stream,
      batch((w) => w.get(9, utf8('a'), false)),
    );
    harness.gateway.deliverAll();
    expect(stream.writes).toHaveLength(0);
    harness.time.runTurn();
    expect(stream.writes).toHaveLength(1);
    expect(readResponses(stream.writes)).toMatchObject({ mapVersion: 7 });
    expect(readResponses(stream.writes).results).toHaveLength(4);
  });

  it('submits in the order sent, across messages', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    for (let i = 0; i < 100; i++)
      send(
        stream,
        batch((w) => put(w, i, 'k', `${i}`)),
      );
    send(
      stream,
      batch((w) => w.get(100, utf8('k'), false)),
    );
    harness.settle();
    const { results } = readResponses(stream.writes);
    expect(results.at(-1)).toEqual({ id: 100, found: true, value: '99' });
    expect(results.map((result) => result.id)).toEqual(Array.from({ length: 101 }, (_, i) => i));
  });

  it('matches results to their ids when they arrive out of order', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => ['a', 'b', 'c', 'd'].forEach((key, i) => put(w, i, key, 'v'))),
    );
    harness.settle((count) => count - 1);
    expect(readResponses(stream.writes).results.map((result) => result.id)).toEqual([3, 2, 1, 0]);
  });

  it('fails one operation without affecting the others', () => {
    const harness = new GrpcHarness({ valueBytesMax: 5 });
    harness.gateway.failing.set(2, { reason: 'OUTCOME_UNKNOWN', message: 'the leader went silent' });
    const lost = keyOfShard(harness, 2);
    const kept = keyOfShard(harness, 3);
    const stream = harness.open();
    send(
      stream,
      batch((w) => {
        put(w, 1, kept, 'v');
        put(w, 2, lost, 'v');
        put(w, 3, kept, 'too long');
        w.touch(4, utf8(kept), CacheExpiryKind.none, 0);
        w.get(5, utf8(kept), false);
      }),
    );
    harness.settle();
    const byId = new Map(readResponses(stream.writes).results.map((result) => [result.id, result]));
    expect(byId.get(1)).toMatchObject({ applied: true });
    expect(byId.get(2)).toEqual({
      id: 2,
      error: 'OUTCOME_UNKNOWN',
      message: 'the leader went silent',
      shard: 2,
      leader: 2,
      address: '10.0.0.2:7600',
    });
    expect(byId.get(3)).toMatchObject({ error: 'TOO_LARGE' });
    expect(byId.get(4)).toMatchObject({ error: 'INVALID_ARGUMENT' });
    expect(byId.get(5)).toMatchObject({ found: true, value: 'v' });
    expect(stream.ended).toBeNull();
  });

  it.each([
    [{ session: 4 }, 'session and session_granted_ms must be given together'],
    [{ sessionGrantedMs: 4 }, 'session and session_granted_ms must be given together'],
    [{ sequence: 1 }, 'in a batch or a Pipeline, set the sequence in each operation instead of the header'],
    [
      { lowestPending: 1 },
      'in a batch or a Pipeline, set the sequence in each operation instead of the header',
    ],
    [{ consistency: 9 }, 'unknown consistency level'],
  ] as const)('rejects only the operations of a message with %j in its header', (header, message) => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => put(w, 1, 'a', 'v'), header),
    );
    send(
      stream,
      batch((w) => put(w, 2, 'a', 'v')),
    );
    harness.settle();
    const { results } = readResponses(stream.writes);
    expect(results).toContainEqual({
      id: 1,
      error: 'INVALID_ARGUMENT',
      message,
    });
    expect(results).toContainEqual({ id: 2, applied: true, version: expect.any(Number) });
    expect(harness.gateway.submitted).toBe(1);
  });

  it('names the leaders of shards that other nodes lead, each once in a response', () => {
    const harness = new GrpcHarness(); // node 3; shard n is led by ((n - 1) mod 3) + 1
    const stream = harness.open();
    const keys = [1, 2, 3, 4].map((shard) => keyOfShard(harness, shard));
    send(
      stream,
      batch((w) => [...keys, ...keys].forEach((key, i) => put(w, i, key, 'v'))),
    );
    harness.settle();
    expect(readResponses(stream.writes).hints).toEqual([
      { shard: 1, node: 1, term: 11 },
      { shard: 2, node: 2, term: 12 },
      { shard: 4, node: 1, term: 14 },
    ]);
    send(
      stream,
      batch((w) => put(w, 9, keyOfShard(harness, 3), 'v')),
    );
    harness.settle();
    expect(readResponses(stream.writes.slice(-1)).hints).toEqual([]);
  });

  it('gives each message its own deadline', () => {
    const harness = new GrpcHarness({ requestTimeoutMs: 1000 });
    const stream = harness.open();
    send(
      stream,
      batch((w) => put(w, 1, 'a', 'v'), { deadlineMs: 250 }),
    );
    send(
      stream,
      batch((w) => put(w, 2, 'a', 'v')),
    );
    send(
      stream,
      batch((w) => put(w, 3, 'a', 'v'), { deadlineMs: 60_000 }),
    );
    expect(harness.gateway.deadlines.map((at) => at - harness.time.monoMs())).toEqual([250, 1000, 1000]);
  });

  it('stops reading at its operation limit, and resumes when half are answered', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => {
        for (let i = 0; i < 25_000; i++) w.get(i, utf8(`k${i}`), false);
      }),
    );
    expect(harness.gateway.submitted).toBe(10_000);
    expect(harness.server.pendingCount).toBe(10_000);
    expect(stream.paused).toBe(true);
    for (let i = 0; i < 4000; i++) harness.gateway.deliver(0);
    harness.time.runTurn();
    expect(harness.gateway.submitted).toBe(10_000);
    for (let i = 0; i < 1000; i++) harness.gateway.deliver(0);
    harness.time.runTurn();
    expect(harness.gateway.submitted).toBe(15_000);
    harness.settle();
    expect(stream.paused).toBe(false);
    const ids = new Set(readResponses(stream.writes).results.map((result) => result.id));
    expect(ids.size).toBe(25_000);
    expect(harness.server.pendingCount).toBe(0);
  });

  it('stops reading at its byte limit', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    const value = 'v'.repeat(1024 * 1024);
    send(
      stream,
      batch((w) => ['a', 'b', 'c', 'd', 'e', 'f'].forEach((key, i) => put(w, i, key, value))),
    );
    expect(harness.gateway.submitted).toBe(4);
    expect(stream.paused).toBe(true);
    harness.settle();
    expect(harness.gateway.submitted).toBe(6);
    expect(readResponses(stream.writes).results).toHaveLength(6);
  });

  it('waits for capacity in the gateway', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    harness.gateway.hasRoom = false;
    send(
      stream,
      batch((w) => put(w, 1, 'a', 'v')),
    );
    harness.settle();
    expect([harness.gateway.submitted, stream.paused]).toEqual([0, true]);
    harness.gateway.giveRoom();
    harness.settle();
    expect([harness.gateway.submitted, stream.paused]).toEqual([1, false]);
    expect(readResponses(stream.writes).results).toHaveLength(1);
  });

  it('reads nothing more from a client that leaves its results unread, until it reads them', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => put(w, 0, 'big', 'v'.repeat(600_000))),
    );
    harness.settle();
    stream.takes = false;
    for (let i = 1; i <= 3; i++) {
      send(
        stream,
        batch((w) => w.get(i, utf8('big'), false)),
      );
      harness.settle();
    }
    expect([harness.gateway.submitted, stream.paused]).toEqual([3, true]);
    stream.drain();
    harness.settle();
    expect([harness.gateway.submitted, stream.paused]).toEqual([4, false]);
    expect(readResponses(stream.writes).results).toHaveLength(4);
  });

  it('repeats the reads whose values exceed the available memory, and stays open', () => {
    const outputBytesMax = 4_000_000;
    const harness = new GrpcHarness({ outputBytesMax });
    const stream = harness.open();
    send(
      stream,
      batch((w) => put(w, 0, 'big', 'v'.repeat(300_000))),
    );
    harness.settle();
    stream.takes = false;
    send(
      stream,
      batch((w) => {
        for (let i = 1; i <= 20; i++) w.get(i, utf8('big'), false);
      }),
    );
    harness.settle();
    expect(stream.ended).toBeNull();
    expect(stream.bufferedBytes()).toBeLessThan(outputBytesMax);
    expect(readResponses(stream.writes).results).toHaveLength(7);
    stream.drain();
    harness.settle();
    const { results } = readResponses(stream.writes);
    expect(results.map(({ id, value }) => [id, value?.length]).slice(1)).toEqual(
      Array.from({ length: 20 }, (_, i) => [i + 1, 300_000]),
    );
    expect(harness.gateway.memory.bytes).toBe(0);
  });

  it('keeps its unread results within a limit that is below the size at which it pauses', () => {
    const harness = new GrpcHarness({ outputBytesMax: 1_000_000 });
    const stream = harness.open();
    send(
      stream,
      batch((w) => put(w, 0, 'big', 'v'.repeat(300_000))),
    );
    harness.settle();
    stream.takes = false;
    send(
      stream,
      batch((w) => {
        for (let i = 1; i <= 20; i++) w.get(i, utf8('big'), false);
      }),
    );
    harness.settle();
    expect(stream.ended).toBeNull();
    expect(stream.bufferedBytes()).toBeLessThan(1_000_000);
    expect(harness.server.pendingCount).toBe(19);
    stream.close();
    expect([harness.server.pendingCount, harness.gateway.memory.bytes]).toEqual([0, 0]);
  });

  it('sends a large response before the turn ends, and rejects a value that does not fit into a message', () => {
    const harness = new GrpcHarness({ grpcMessageBytesMax: 1_000_000 });
    const stream = harness.open();
    send(
      stream,
      batch((w) => {
        put(w, 0, 'big', 'v'.repeat(700_000));
        put(w, 1, 'huge', 'v'.repeat(1_000_000));
      }),
    );
    harness.settle();
    send(
      stream,
      batch((w) => {
        for (let i = 2; i < 6; i++) w.get(i, utf8('big'), false);
        w.get(6, utf8('huge'), false);
      }),
    );
    harness.settle();
    for (const message of stream.writes) expect(message.length).toBeLessThan(1_000_000);
    const { results } = readResponses(stream.writes);
    expect(results.filter((result) => result.value?.length === 700_000)).toHaveLength(4);
    expect(results.at(-1)).toMatchObject({ id: 6, error: 'TOO_LARGE' });
  });

  it('ends with INVALID_ARGUMENT at a malformed message, and drops its operations', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => put(w, 1, 'a', 'v')),
    );
    send(stream, Uint8Array.of(0x12, 0x7f));
    expect(stream.ended?.failure?.code).toBe('INVALID_ARGUMENT');
    send(
      stream,
      batch((w) => put(w, 2, 'a', 'v')),
    );
    harness.settle();
    expect(harness.gateway.submitted).toBe(1);
    expect(harness.gateway.forgotten.size).toBe(1);
    expect(stream.writes).toHaveLength(0);
    stream.close();
    expect(harness.server.pendingCount).toBe(0);
  });

  it('answers everything after the client has sent its last message, then ends', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => ['a', 'b', 'c'].forEach((key, i) => put(w, i, key, 'v'))),
    );
    stream.handler?.onHalfClose();
    harness.time.runTurn();
    expect(stream.ended).toBeNull();
    harness.settle();
    expect(readResponses(stream.writes).results).toHaveLength(3);
    expect(stream.ended).toEqual({ failure: null });
  });

  it('ends immediately when the client closes without sending an operation', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    stream.handler?.onHalfClose();
    harness.settle();
    expect(stream.ended).toEqual({ failure: null });
  });

  it('leaks nothing when it is canceled with operations in flight', () => {
    const harness = new GrpcHarness();
    const streams = Array.from({ length: 20 }, () => harness.open());
    for (const [n, stream] of streams.entries())
      send(
        stream,
        batch((w) => ['a', 'b', 'c'].forEach((key, i) => put(w, i, `${key}${n}`, 'v'))),
      );
    expect(harness.gauge('requests_pending', 'grpc')).toBe(60);
    for (const stream of streams) stream.close();
    expect(harness.gauge('requests_pending', 'grpc')).toBe(0);
    expect(harness.gateway.forgotten.size).toBe(20);
    harness.settle();
    expect(streams.every((stream) => stream.writes.length === 0 && stream.ended === null)).toBe(true);
    let closed = 0;
    harness.server.close(() => closed++);
    harness.settle();
    expect(closed).toBe(1);
  });

  it('is answered and ended by a closing server, and rejected by a closed one', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    send(
      stream,
      batch((w) => put(w, 1, 'a', 'v')),
    );
    let closed = 0;
    harness.server.close(() => closed++);
    send(
      stream,
      batch((w) => put(w, 2, 'a', 'v')),
    );
    harness.settle();
    expect(readResponses(stream.writes).results.map((result) => result.id)).toEqual([1]);
    expect(stream.ended?.failure?.code).toBe('UNAVAILABLE');
    expect(closed).toBe(0);
    stream.close();
    harness.settle();
    expect(closed).toBe(1);
    expect(harness.open().ended?.failure?.code).toBe('UNAVAILABLE');
  });

  it('closeWhenIdle: is still served, and ends once all its operations are answered', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    const idle = harness.open();
    const ask = (id: number): void =>
      send(
        stream,
        batch((w) => put(w, id, 'a', 'v')),
      );
    ask(1);
    harness.server.closeWhenIdle();
    ask(2);
    expect(stream.ended).toBeNull();
    harness.settle();
    expect(readResponses(stream.writes).results.map((result) => result.id)).toEqual([1, 2]);
    for (const { ended } of [stream, idle, harness.open()]) expect(ended?.failure?.code).toBe('UNAVAILABLE');
  });
});

it('ignores `independent` for a write, even if the gateway takes its buffer', () => {
  const harness = new GrpcHarness();
  const stream = harness.open();
  const message = batch((w) => {
    for (const [id, bytes] of [1, 3 * 1024 * 1024].entries()) {
      w.inShard(0, false, true);
      w.set(id, utf8('k'), new Uint8Array(bytes), CacheExpiryKind.none, 0, 0, false);
    }
  });
  stream.handler?.onMessage(message);
  harness.time.runTurn();
  const [small, large] = harness.gateway.waiting;
  expect(large?.client === small?.client).toBe(true);
  expect(harness.gateway.flags).toEqual([0, 0]);
});
