/**
 * Tests the SDK against three real processes: every method, and a leader that is killed under load. Acknowledged writes
 * must survive, every call must settle in time, and an increment with an unknown outcome must count at most once.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { BatchError, connect, QuorateError, type CacheClient } from '../../../src/roots/sdk.js';
import {
  createNodes,
  isReady,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { IS_LONG } from '../../support/runner/run-length.js';

const SHARDS = 8;
const WORKERS = 16;
const COUNTERS = 8;
/** The time for three processes to start on a busy machine. */
const START_MS_MAX = 120_000;
/** Calls get 5 s; on a busy machine a timer may be late. */
const SETTLED_MS_MAX = 8000;

let sandbox: Sandbox;
let nodes: ServerNode[] = [];
let cache: CacheClient;

beforeAll(async () => {
  sandbox = new Sandbox();
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, SHARDS);
  cache = await connect({ endpoints: nodes.map((node) => node.grpc) });
}, START_MS_MAX);

afterAll(async () => {
  await cache?.close();
  await sandbox.close();
});

describe('every method', () => {
  it('writes and reads values of every form', async () => {
    await cache.set('bytes', new Uint8Array([0, 255, 128]));
    await cache.set('text', 'h\u00e9llo');
    await cache.set('json', { list: [1, 2], none: null });
    await cache.set('empty', '');
    expect(await cache.get('bytes')).toEqual(new Uint8Array([0, 255, 128]));
    expect(await cache.get('text')).toBe('h\u00e9llo');
    expect(await cache.get('json')).toEqual({ list: [1, 2], none: null });
    expect(await cache.get('empty', { as: 'string' })).toBe('');
    expect(await cache.get('absent')).toBeUndefined();
    const large = new Uint8Array(1024 * 1024).fill(7);
    await cache.set('large', large);
    expect(await cache.get('large')).toEqual(large);
  });

  it('warms a near cache, and prefetches related keys', async () => {
    await cache.setMany([
      ['pages:1', 2],
      ['pages:2', 3],
    ]);
    const pages = cache.namespace<number>('pages', {
      near: true,
      maxStale: '1m',
      prefetch: (_, next) => [next],
    });
    await until(
      async () => (await cache.get('pages:1')) === 2 && (await pages.warmNear()) === 1,
      'the key is hot',
    );
    expect(await pages.get(1)).toBe(2);
    await until(() => pages.stats().prefetched.fetched === 1, 'the next page is prefetched');
    expect(await pages.get(2)).toBe(3);
    expect(pages.stats()).toMatchObject({ nearHits: 2, warmed: { used: 1 }, prefetched: { used: 1 } });
    pages.close();
  });

  it('calls any command', async () => {
    expect(await cache.call('SETRANGE', '{any}a', 1, 'x')).toBe(2);
    expect(await cache.call('BITOP', 'NOT', '{any}b', '{any}a')).toBe(2);
    expect(await cache.call('GET', '{any}b', { as: 'bytes' })).toEqual(Uint8Array.of(255, 135));
    await expect(cache.call('INCR', '{any}a')).rejects.toThrow('ERR value is not an integer');
  });

  it('sets by condition and by version', async () => {
    const first = await cache.setIfAbsent('c', '1');
    expect(first.applied).toBe(true);
    expect(await cache.setIfAbsent('c', '2')).toMatchObject({ applied: false });
    expect(await cache.setIfPresent('none', '2')).toEqual({ applied: false, version: 0 });
    const meta = await cache.getEntry('c', { as: 'string' });
    expect(meta).toEqual({
      value: '1',
      version: first.version,
      ttlMs: null,
      source: 'cluster',
      stalenessMs: 0,
    });
    const swapped = await cache.compareAndSet('c', first.version, '3');
    expect(swapped.applied).toBe(true);
    expect(swapped.version).toBeGreaterThan(first.version);
    expect(await cache.compareAndSet('c', first.version, '4')).toEqual({
      applied: false,
      version: swapped.version,
    });
    expect(await cache.compareAndDelete('c', first.version)).toMatchObject({ applied: false });
    expect(await cache.compareAndDelete('c', swapped.version)).toMatchObject({ applied: true });
    expect(await cache.get('c')).toBeUndefined();
    expect(await cache.compareAndSet('c', 0, '5')).toMatchObject({ applied: true });
  });

  it('increments, and reports non-numeric values', async () => {
    expect(await cache.increment('n')).toBe(1);
    expect(await cache.increment('n', -3)).toBe(-2);
    expect(await cache.increment('big', 9_007_199_254_740_993n)).toBe(9_007_199_254_740_993n);
    await expect(cache.increment('big', 2n ** 63n - 1n)).rejects.toMatchObject({ code: 'OVERFLOW' });
    await cache.set('word', 'abc');
    await expect(cache.increment('word')).rejects.toMatchObject({ code: 'NOT_A_NUMBER', retry: 'never' });
  });

  it('sets and removes TTLs', async () => {
    await cache.set('t', 'v', { ttl: '30s' });
    const left = (await cache.getEntry('t'))?.ttlMs ?? 0;
    expect(left).toBeGreaterThan(20_000);
    expect(left).toBeLessThanOrEqual(30_000);
    await cache.set('t', 'w', { keepTtl: true });
    expect((await cache.getEntry('t'))?.ttlMs).toBeGreaterThan(20_000);
    expect(await cache.touch('t', '2h')).toBe(true);
    expect((await cache.getEntry('t'))?.ttlMs).toBeGreaterThan(3_600_000);
    expect(await cache.persist('t')).toBe(true);
    expect(await cache.persist('t')).toBe(false);
    expect((await cache.getEntry('t'))?.ttlMs).toBeNull();
    expect(await cache.touch('absent', 1000)).toBe(false);
    await cache.set('past', 'v', { expireAt: 1 });
    expect(await cache.get('past')).toBeUndefined();
    await cache.set('soon', 'v', { ttl: 50 });
    await until(async () => (await cache.get('soon')) === undefined, 'a value ends');
  });

  it('deletes, and works on many keys of many shards', async () => {
    const entries = Array.from({ length: 300 }, (_, i) => [`many:${i}`, String(i)] as const);
    expect(await cache.setMany(entries)).toHaveLength(300);
    const keys = entries.map(([key]) => key);
    const values = await cache.getMany([...keys, 'none'], { as: 'string' });
    expect(values).toEqual([...entries.map(([, value]) => value), undefined]);
    expect(await cache.delete('many:0')).toBe(true);
    const deleted = await cache.deleteMany(keys);
    expect([deleted[0], deleted.slice(1).every(Boolean)]).toEqual([false, true]);
  });

  it('keeps the results of the other items when one fails', async () => {
    const tooLarge = new Uint8Array(13 * 1024 * 1024);
    const error: unknown = await cache
      .setMany([
        ['ok', '1'],
        ['too-large', tooLarge],
      ])
      .catch((e: unknown) => e);
    expect(error).toBeInstanceOf(BatchError);
    expect((error as BatchError).results).toMatchObject([
      { ok: true },
      { ok: false, error: { code: 'TOO_LARGE' } },
    ]);
    expect(await cache.get('ok', { as: 'string' })).toBe('1');
  });

  it('keeps the order of calls on a key, even if they are not awaited', async () => {
    const calls: Promise<unknown>[] = [];
    for (let i = 0; i < 500; i++) calls.push(cache.set('order', String(i)));
    const read = cache.get('order', { as: 'string' });
    await Promise.all(calls);
    expect(await read).toBe('499');
  });

  it('connects when one of its endpoints is down', async () => {
    const other = await connect({ endpoints: ['127.0.0.1:1', nodes[1]?.grpc ?? ''] });
    await other.set('through', 'other');
    expect(await cache.get('through', { as: 'string' })).toBe('other');
    await other.close();
  });
});

describe('large calls', () => {
  it('reads far more in one call than the output limit of a connection', async () => {
    const value = new Uint8Array(100_000).fill(7);
    // Each value is read ten times, because writing costs much more than reading.
    const keys = Array.from({ length: 1000 }, (_, i) => `large:${i % 100}`);
    const distinct = [...new Set(keys)];
    await cache.setMany(distinct.map((key) => [key, value] as const));
    const other = await connect({ endpoints: nodes.map((node) => node.grpc) });
    const values = await other.getMany<Uint8Array>(keys);
    await other.close();
    expect(values.filter((found) => found?.length === value.length)).toHaveLength(keys.length);
    await cache.deleteMany(distinct);
  }, 120_000);

  it('writes more items in one call than the limit on pending operations', async () => {
    // In CI, unit/client/batches exceeds the default limit. Both counts also exceed a batch's window of 16,384 items.
    const [count, limits] = IS_LONG ? [150_000, {}] : [20_000, { pendingCountMax: 17_000 }];
    const items = Array.from({ length: count }, (_, i) => [`bulk:${i}`, 'v'] as const);
    const other = await connect({ endpoints: nodes.map((node) => node.grpc), ...limits });
    expect(await other.setMany(items).finally(() => other.close())).toHaveLength(count);
  }, 120_000);
});

interface Counts {
  readonly written: Map<string, string>;
  readonly acked: number[];
  readonly unknown: number[];
  definite: number;
  slowestMs: number;
}

/** Sets its own keys and increments a counter, one call at a time, until it is stopped. */
async function work(name: string, counts: Counts, isOver: () => boolean): Promise<void> {
  for (let i = 0; !isOver(); i++) {
    const counter = i % COUNTERS;
    const startMs = performance.now();
    try {
      if (i % 2 === 0) {
        await cache.set(`${name}:${i}`, `v${i}`);
        counts.written.set(`${name}:${i}`, `v${i}`);
      } else {
        await cache.increment(`counter:${counter}`);
        counts.acked[counter] = (counts.acked[counter] ?? 0) + 1;
      }
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      if (error.code !== 'OUTCOME_UNKNOWN') counts.definite++;
      else if (i % 2 === 1) counts.unknown[counter] = (counts.unknown[counter] ?? 0) + 1;
    }
    counts.slowestMs = Math.max(counts.slowestMs, performance.now() - startMs);
  }
}

describe('a node that is killed under load', () => {
  it('causes no lost write, no duplicate increment and no hanging call', async () => {
    const counts: Counts = { written: new Map(), acked: [], unknown: [], definite: 0, slowestMs: 0 };
    let isOver = false;
    const workers = Array.from({ length: WORKERS }, (_, i) => work(`w${i}`, counts, () => isOver));
    await until(() => counts.written.size > 300, 'writes flow');
    await nodes[0]?.kill();
    const atKill = counts.written.size;
    await until(() => counts.written.size > atKill + 500, 'writes flow again', 30_000);
    nodes[0]?.start();
    await until(async () => (await Promise.all(nodes.map(isReady))).every(Boolean), 'it is back', 40_000);
    isOver = true;
    await Promise.all(workers);
    expect(counts.slowestMs).toBeLessThan(SETTLED_MS_MAX);
    expect(cache.pendingCount).toBe(0);

    const keys = [...counts.written.keys()];
    const values = await cache.getMany(keys, { as: 'string', deadline: '20s' });
    const wrong = keys.filter((key, i) => values[i] !== counts.written.get(key));
    expect(wrong).toEqual([]);
    for (let counter = 0; counter < COUNTERS; counter++) {
      const sum = (await cache.get<number>(`counter:${counter}`)) ?? 0;
      const acked = counts.acked[counter] ?? 0;
      expect(sum).toBeGreaterThanOrEqual(acked);
      expect(sum).toBeLessThanOrEqual(acked + (counts.unknown[counter] ?? 0));
    }
  }, 120_000);
});
