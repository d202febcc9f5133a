/** The shard map for clients: its format, how changes are batched, and that watchers get the newest map last. */
import { describe, expect, it } from 'vitest';

import { decodeMapMessage, UNARY_REQUESTS } from '../../../../../src/foundation/cache-codec/index.js';
import { rejectUninitialized } from '../../../../../src/server/api/grpc/index.js';
import type { CacheFailure } from '../../../../../src/foundation/ports/index.js';
import { FakeDirectory } from '../resp/fake-directory.js';
import { GrpcHarness, FakeMessageStream } from './grpc-harness.js';

/** A directory whose leaders are moved by the test. */
class MovingDirectory extends FakeDirectory {
  private readonly listeners: (() => void)[] = [];

  override onChange(listener?: () => void): void {
    if (listener !== undefined) this.listeners.push(listener);
  }

  move(shard: number, node: number): void {
    this.leaders.set(shard, node);
    for (const listener of this.listeners) listener();
  }
}

const NO_REQUEST = new Uint8Array(0);

function watching(): { harness: GrpcHarness; directory: MovingDirectory; stream: FakeMessageStream } {
  const directory = new MovingDirectory();
  const harness = new GrpcHarness({}, undefined, directory);
  const stream = new FakeMessageStream();
  stream.handler = harness.handler.watchShardMap(NO_REQUEST, stream);
  return { harness, directory, stream };
}

const leaders = (bytes: Uint8Array | undefined): number[] =>
  decodeMapMessage(bytes ?? new Uint8Array(0)).shards.map((shard) => shard.leader);

describe('the shard map', () => {
  it('names nodes by their listeners, and shards by slot with leader and term', () => {
    const harness = new GrpcHarness();
    harness.directory.leaders.set(2, 0);
    harness.directory.setAddresses(2, { respMoved: '' });
    const { response } = harness.call('GetShardMap', UNARY_REQUESTS.GetShardMap.encode({}));
    const map = decodeMapMessage(response);
    expect(map).toMatchObject({ clusterId: 'cluster-a', version: 7 });
    expect(map.nodes).toEqual([
      { id: 1, grpc: '10.0.0.1:7600', resp: '10.0.0.1:7379', respMoved: '10.0.0.1:7479', zone: '' },
      { id: 2, grpc: '10.0.0.2:7600', resp: '10.0.0.2:7379', respMoved: '', zone: '' },
      { id: 3, grpc: '10.0.0.3:7600', resp: '10.0.0.3:7379', respMoved: '10.0.0.3:7479', zone: '' },
    ]);
    expect(map.shards[0]).toEqual({
      id: 1,
      firstSlot: 0,
      lastSlot: 4095,
      nodes: [1, 2, 3],
      leader: 1,
      term: 11,
    });
    expect(map.shards[1]).toMatchObject({ id: 2, leader: 0, term: 0 });
  });

  it('is sent to a watcher immediately, and again after a change', () => {
    const { harness, directory, stream } = watching();
    expect(stream.writes.map(leaders)).toEqual([[1, 2, 3, 1]]);
    directory.move(1, 2);
    harness.time.advance(50);
    expect(stream.writes.map(leaders)).toEqual([
      [1, 2, 3, 1],
      [2, 2, 3, 1],
    ]);
    harness.time.advance(10_000);
    expect(stream.writes).toHaveLength(2);
  });

  it('is sent immediately, even when the stream already has buffered data', () => {
    const harness = new GrpcHarness();
    const stream = new FakeMessageStream();
    stream.takes = false;
    stream.write(new Uint8Array(5));
    stream.handler = harness.handler.watchShardMap(NO_REQUEST, stream);
    expect(stream.writes).toHaveLength(2);
  });

  it('is sent once for simultaneous changes', () => {
    const { harness, directory, stream } = watching();
    for (const node of [2, 3, 1, 3]) directory.move(4, node);
    harness.time.advance(49);
    expect(stream.writes).toHaveLength(1);
    harness.time.advance(1);
    expect(stream.writes.slice(1).map(leaders)).toEqual([[1, 2, 3, 3]]);
  });

  it('is sent to a slow watcher only in its newest version', () => {
    const { harness, directory, stream } = watching();
    stream.takes = false;
    directory.move(1, 2);
    harness.time.advance(50); // this one waits in the stream
    for (const node of [3, 1, 3]) {
      directory.move(1, node);
      harness.time.advance(50);
    }
    expect(stream.writes).toHaveLength(2);
    stream.drain();
    harness.time.advance(500);
    expect(stream.writes.slice(2).map(leaders)).toEqual([[3, 2, 3, 1]]);
  });

  it('is not sent to a watcher that has closed', () => {
    const { harness, directory, stream } = watching();
    stream.close();
    directory.move(1, 2);
    harness.time.advance(1000);
    expect(stream.writes).toHaveLength(1);
  });

  it('ends its watchers when the server stops, and rejects a malformed request', () => {
    const { harness, stream } = watching();
    const bad = new FakeMessageStream();
    harness.handler.watchShardMap(Uint8Array.of(0x0a, 0x7f), bad);
    expect(bad.ended?.failure?.code).toBe('INVALID_ARGUMENT');
    harness.server.close(() => undefined);
    expect(stream.ended?.failure?.code).toBe('UNAVAILABLE');
  });
});

describe('a node that is not a member yet', () => {
  it('rejects every call as NOT_INITIALIZED', () => {
    const cache = rejectUninitialized();
    const failures: (CacheFailure | null)[] = [];
    cache.unary('Get', NO_REQUEST, Infinity, (failure) => failures.push(failure));
    for (const open of [cache.pipeline, (s: FakeMessageStream) => cache.watchShardMap(NO_REQUEST, s)]) {
      const stream = new FakeMessageStream();
      open(stream);
      failures.push(stream.ended?.failure ?? null);
    }
    expect(failures.map((failure) => failure?.code)).toEqual(Array(3).fill('NOT_INITIALIZED'));
    expect(failures[0]?.code).toBe('NOT_INITIALIZED');
  });
});
