/** Compressed values between the SDK or a raw gRPC client and real nodes. */
import { createHash } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import http2 from 'node:http2';
import type { Socket } from 'node:net';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { ByteWriter, encodeUtf8, reasonFromNumber, RESULT_MARK } from '../../../src/foundation/base/index.js';
import { compress, COMPRESS_ALL, decompressInto } from '../../../src/foundation/base/compression/index.js';
import {
  CacheExpiryKind,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  SENT_COMPRESSED_BYTES_MAX,
  type ValueMode,
} from '../../../src/foundation/cache-codec/index.js';
import { connect, type CacheClient } from '../../../src/roots/sdk.js';
import { createSessionStore } from '../../../src/roots/stores/express-session.js';
import { testCluster } from '../../../src/roots/testing.js';
import '../../support/checked-buffers.js';
import { grpcHeaders } from '../../support/clients/raw-http2.js';

function pageOf(length: number): string {
  let page = '';
  for (let i = 0; page.length < length; i++)
    page += `<li class="row"><a href="/items/${i}">An item of the list</a></li>\n`;
  return page.slice(0, length);
}

function compressed(plain: Uint8Array): Uint8Array {
  const w = new ByteWriter(0);
  Array.from(compress(w, plain, COMPRESS_ALL));
  return w.view();
}

const PAGE = pageOf(200_000);
const BYTES = encodeUtf8(PAGE);
let cluster: Awaited<ReturnType<typeof testCluster>>;
let cache: CacheClient;
let session: http2.ClientHttp2Session;
let address = '';

beforeAll(async () => {
  cluster = await testCluster({ nodes: 3, settings: { rule: ['secret:*,compress=off'] } });
  address = cluster.endpoints[0] as string;
  cache = await connect({ endpoints: [address] });
  session = http2.connect(`http://${address}`);
});
afterAll(async () => {
  session?.destroy();
  await cache?.close();
  await cluster?.close();
});

const usageOf = async (key: string): Promise<number> => Number(await cache.call('MEMORY', 'USAGE', key));

/** Sends one operation, and returns the reader at its result. */
async function send(
  write: (w: PipelineRequestWriter) => void,
  method = 'Pipeline',
): Promise<PipelineResponseReader> {
  const writer = new PipelineRequestWriter();
  writer.begin({});
  write(writer);
  const frame = Buffer.concat([Buffer.alloc(5), writer.finish()]);
  frame.writeUInt32BE(frame.length - 5, 1);
  const stream = session.request(grpcHeaders(`/quorate.v1.Cache/${method}`)).end(frame);
  const reader = new PipelineResponseReader().reset(Buffer.concat(await stream.toArray()).subarray(5));
  expect(reader.nextResult()).toBe(true);
  return reader;
}

function setOf(key: string, value: Uint8Array, mode: ValueMode): (w: PipelineRequestWriter) => void {
  return (w) => w.set(1, encodeUtf8(key), value, CacheExpiryKind.none, 0, 0, false, mode);
}

function inTransaction(key: string, write: (w: PipelineRequestWriter) => void): typeof write {
  const steps = PipelineRequestWriter.piecesOf(write);
  return (w) => w.ofShard(1, encodeUtf8(key), OperationKind.transaction, steps);
}

describe('a raw client', () => {
  test('gets the stored bytes only if it accepts them', async () => {
    await send(setOf('raw', BYTES, 'usual'));
    const plain = await send((w) => w.get(1, encodeUtf8('raw'), true));
    expect([plain.isCompressed, plain.valueEnd - plain.valueStart]).toEqual([false, BYTES.length]);
    const stored = await send((w) => w.get(1, encodeUtf8('raw'), true, false, false, false, true));
    expect([stored.isCompressed, stored.version]).toEqual([true, plain.version]);
    expect(
      Buffer.from(decompressInto(new Uint8Array(BYTES.length), stored.bytes, stored.valueStart)).toString(),
    ).toBe(PAGE);
  });

  test('keeps a value plain in a set, a compare-and-set, a batch and a transaction', async () => {
    await send(setOf('plain 1', BYTES, 'staysPlain'));
    await send((w) =>
      w.compareAndSet(1, encodeUtf8('plain 2'), 0, BYTES, CacheExpiryKind.none, 0, false, 'staysPlain'),
    );
    await send(setOf('plain 3', BYTES, 'staysPlain'), 'BatchWrite');
    await send(inTransaction('plain 4', setOf('plain 4', BYTES, 'staysPlain')));
    for (const i of [1, 2, 3, 4]) expect(await usageOf(`plain ${i}`)).toBeGreaterThan(BYTES.length);
    await send(inTransaction('usual', setOf('usual', BYTES, 'usual')));
    expect(await usageOf('usual')).toBeLessThan(BYTES.length / 2);
  });

  test.each([
    ['page', BYTES, true],
    ['secret:page', BYTES, false],
    ['result', Buffer.concat([RESULT_MARK, BYTES]), false],
    ['lease', encodeUtf8(`held by ${'0'.repeat(32)}`.padEnd(1024)), false],
  ])('sends the compressed value of %s', async (key, plain, staysCompressed) => {
    expect((await send(setOf(key, compressed(plain), 'compressed'))).applied).toBe(true);
    expect((await usageOf(key)) < plain.length).toBe(staysCompressed);
    expect(await cache.call('GET', key)).toBe(Buffer.from(plain).toString());
  });

  const GOOD = compressed(BYTES);
  /** One block that claims to hold 2,000 bytes. */
  const withBlock = (...block: number[]): Uint8Array =>
    Uint8Array.of(0, 0, 7, 0xd0, 0, 0, 0, block.length, ...block);
  test.each([
    ['is empty', new Uint8Array(0)],
    ['is marked as plain', Uint8Array.of(0, 0, 0, 0, 65)],
    ['is cut off', GOOD.subarray(0, -1)],
    ['has a bad last block', GOOD.slice().fill(0xff, -200)],
    ['holds too little', withBlock(0x10, 65)],
    [
      'refers to bytes before its start',
      withBlock(0x1f, 65, 2, 0, 255, 255, 255, 255, 255, 255, 255, 195, 0),
    ],
    ['holds too much', withBlock(0x1f, 65, 1, 0, 255, 255, 255, 255, 255, 255, 255, 196, 0)],
    ['is too long', compressed(new Uint8Array(SENT_COMPRESSED_BYTES_MAX + 1))],
  ])('is rejected if its compressed value %s', async (_, value) => {
    expect(reasonFromNumber((await send(setOf('bad', value, 'compressed'))).errorReason)).toBe(
      'INVALID_ARGUMENT',
    );
    expect(await cache.has('bad')).toBe(false);
  });

  test('may use any valid block', async () => {
    await send(
      setOf('own', withBlock(0x1f, 65, 1, 0, 255, 255, 255, 255, 255, 255, 255, 195, 0), 'compressed'),
    );
    expect(await cache.get('own')).toBe('A'.repeat(2000));
  });

  test("can't send a compressed value in a batch or a transaction", async () => {
    const set = setOf('bad', GOOD, 'compressed');
    for (const result of [await send(set, 'BatchWrite'), await send(inTransaction('bad', set))])
      expect(result.error.message).toMatch(/only in Pipeline/);
  });
});

describe('the SDK', () => {
  test('reads back values of all sizes and forms', async () => {
    const pages = cache.namespace<unknown>('pages', { ttl: '1h', version: 'v1' });
    const deflated = cache.namespace<string>('deflated', { ttl: '1h', compressOver: 100 });
    for (const length of [1023, 1024, 65_536, 65_537, SENT_COMPRESSED_BYTES_MAX + 1, 3_000_000]) {
      const [key, text] = [`k${length}`, pageOf(length)];
      const { version } = await cache.set(key, text, { ttl: '1h' });
      expect((await usageOf(key)) < length).toBe(length >= 1024);
      const bytes = (await cache.get(key, { as: 'bytes' })) as Uint8Array;
      expect(await cache.getEntry(key)).toMatchObject({ value: text, version, ttlMs: expect.any(Number) });
      expect((await cache.compareAndSet(key, version, { text })).applied).toBe(true);
      expect(await cache.getMany([key, 'absent'])).toEqual([{ text }, undefined]);
      await pages.getOrLoad(key, () => ({ text }));
      expect(await pages.getOrLoad(key, () => 'loaded again')).toEqual({ text });
      await deflated.set(key, text);
      expect(await deflated.get(key)).toBe(text);
      expect([Buffer.from(bytes).toString(), bytes.buffer.byteLength]).toEqual([text, length]);
    }
  });

  test('reads a value that is long even when it is compressed', async () => {
    const hashOf = (i: number): string => createHash('sha256').update(`${i}`).digest('hex');
    const text = Array.from({ length: 25_000 }, (_, i) => hashOf(i).repeat(2)).join('');
    await cache.set('long', text);
    expect(await usageOf('long')).toSatisfy((bytes: number) => bytes > 2 ** 20 && bytes < text.length);
    expect((await cache.get('long')) === text).toBe(true);
  });

  test('keeps the order of calls, whichever side compresses their values', async () => {
    const values = Array.from({ length: 12 }, (_, i) => `${i} ${i % 4 === 3 ? '' : PAGE}`);
    const reads = values.map((value) => Promise.all([cache.set('ordered', value), cache.get('ordered')]));
    expect((await Promise.all(reads)).map(([, value]) => value)).toEqual(values);
  });

  test('sends and receives compressed bytes, except under a prefix that stays plain', async () => {
    const sockets: Socket[] = [];
    const onSocket = (message: unknown): void => void sockets.push((message as { socket: Socket }).socket);
    subscribe('net.client.socket', onSocket);
    onTestFinished(() => void unsubscribe('net.client.socket', onSocket));
    const client = await connect({ endpoints: [address] });
    onTestFinished(() => client.close());
    const carried = (): number => sockets.reduce((sum, each) => sum + each.bytesRead + each.bytesWritten, 0);
    const shareOf = async (call: () => Promise<unknown>): Promise<number> => {
      const before = carried();
      await call();
      return (carried() - before) / PAGE.length;
    };
    const isCompressed = (share: number): boolean => share > 0.01 && share < 0.5;
    expect(await shareOf(() => client.set('wire', PAGE))).toSatisfy(isCompressed);
    expect(await shareOf(() => client.compareAndSet('wire 2', 0, PAGE))).toSatisfy(isCompressed);
    expect(await shareOf(() => client.get('wire'))).toSatisfy(isCompressed);
    expect(await shareOf(() => client.set('secret:wire', PAGE))).toBeGreaterThan(1);
    expect(await shareOf(() => client.get('secret:wire'))).toBeGreaterThan(1);
  });

  test('never compresses sessions or the results of idempotent', async () => {
    class Store {
      createSession = (): object => ({});
      declare set: (id: string, session: object, done: (error: unknown) => void) => void;
      declare touch: Store['set'];
    }
    const store = createSessionStore({ Store }, cache);
    for (const method of ['set', 'set', 'touch'] as const) {
      const stored = { cookie: { path: `/${method}` }, page: PAGE };
      expect(await new Promise((resolve) => store[method]('id', stored, resolve))).toBeNull();
      expect(await usageOf('sess:id')).toBeGreaterThan(PAGE.length);
    }
    await cache.idempotent('once', () => PAGE);
    expect(await usageOf('once')).toBeGreaterThan(PAGE.length);
  });
});
