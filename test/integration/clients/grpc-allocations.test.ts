/**
 * Counts the new `ArrayBuffer` bytes and the copied bytes for each byte of a large value, in the SDK and in a node's gRPC
 * listener. Node.js reads an HTTP/2 connection into new buffers, so each received byte costs one new byte.
 */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import http2 from 'node:http2';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { BUFFERS, encodeUtf8 } from '../../../src/foundation/base/index.js';
import {
  CacheExpiryKind,
  PipelineRequestWriter,
  UNARY_REQUESTS,
} from '../../../src/foundation/cache-codec/index.js';
import { connect, type CacheClient } from '../../../src/roots/sdk.js';
import { testCluster, type TestNode } from '../../../src/roots/testing.js';
import { bytesAllocatedBy } from '../../support/allocations.js';
import '../../support/checked-buffers.js';
import { GrpcClient } from '../../support/clients/grpc-client.js';
import { grpcHeaders } from '../../support/clients/raw-http2.js';

/** LZ4 doesn't shrink this. */
const TEXT = createHash('shake256', { outputLength: 150_000 }).digest('base64');
const VALUE = encodeUtf8(TEXT);
const KEY = encodeUtf8('k');
const ROUNDS = 40;
/** What a count may exceed its whole number by. */
const MARGIN = 0.3;
/** A kept response leaves the pool, whose buffer for it has 256 KiB. */
const POOL_ROUNDING = (256 * 1024) / VALUE.length;

/** `copied` leaves out the copy that fills a new typed array in its constructor. */
async function costsOf(call: () => Promise<unknown>): Promise<{ allocated: number; copied: number }> {
  const repeat = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await call();
  };
  await repeat(4);
  let copied = 0;
  const prototype = Object.getPrototypeOf(Uint8Array.prototype) as Uint8Array;
  const set = Reflect.get(prototype, 'set');
  prototype.set = function (this: Uint8Array, source, at) {
    copied += source.length;
    set.call(this, source, at);
  };
  const allocated = await bytesAllocatedBy(() => repeat(ROUNDS)).finally(() => (prototype.set = set));
  return { allocated: allocated / ROUNDS / VALUE.length, copied: copied / ROUNDS / VALUE.length };
}

function framed(message: Uint8Array): Buffer {
  const frame = Buffer.concat([Buffer.alloc(5), message]);
  frame.writeUInt32BE(message.length, 1);
  return frame;
}

describe('the SDK', () => {
  const sandbox = new Sandbox();
  let cache: CacheClient;
  beforeAll(async () => {
    const [node] = (await createNodes(sandbox, 1, ['--single', '--shards', '1'])) as [ServerNode];
    node.start();
    await untilReady(node, 'the node is ready');
    cache = await connect({ endpoints: [node.grpc] });
  });
  afterAll(async () => {
    await cache?.close();
    await sandbox.close();
  });

  test.each([
    ['bare', { as: 'bytes' }],
    ['in an envelope', {}],
  ] as const)('makes one copy of its own of a value that is %s', async (_, options) => {
    // The call's own copy, and the pooled message.
    const write = await costsOf(() => cache.set('k', VALUE, options));
    expect(write.allocated).toBeLessThan(1 + MARGIN);
    expect(write.copied).toBeLessThan(1 + MARGIN);
    // The socket's reads, the pooled message, and the caller's value.
    const read = await costsOf(() => cache.get('k', options));
    expect(read.allocated).toBeLessThan(2 + MARGIN);
    expect(read.copied).toBeLessThan(1 + MARGIN);
  });

  /** `allocated` includes the socket's reads, and `copied` the pooled message. */
  async function expectCosts(call: () => Promise<unknown>, allocated: number, copied: number): Promise<void> {
    const costs = await costsOf(call);
    expect.soft(costs.allocated, String(call)).toBeLessThan(allocated + MARGIN);
    expect.soft(costs.copied, String(call)).toBeLessThan(copied + MARGIN);
  }

  // `own` is 1 if the caller's value is an `ArrayBuffer`. A load keeps a mutable value's bytes for other callers.
  test.each([
    ['bytes', VALUE, 1, 1],
    ['text', TEXT, 0, 0],
    ['an object', { page: TEXT }, 0, 1],
  ])("decodes %s of a namespace straight from the response's buffer", async (name, value, own, kept) => {
    const pages = cache.namespace<unknown>(`pages-${own}${kept}`, {
      ttl: '1h',
      ...(kept > own && { codec: 'json' }),
    });
    await pages.set('k', value, { tags: [name] });
    await expectCosts(() => pages.get('k'), 1 + own, 1);
    await expectCosts(() => pages.getMany(['k']), 1 + own, 1);
    await expectCosts(() => pages.getOrLoad('k', () => value), 1 + own + kept * POOL_ROUNDING, 1);
    await expectCosts(() => cache.get(`pages-${own}${kept}:k`), 1 + own, 1);
  });

  test("makes one copy of its own of a collection's element, or of a generic call's argument", async () => {
    const hash = cache.hash('hash', { as: 'bytes' });
    await expectCosts(() => hash.set({ field: VALUE }), 1, 2);
    await expectCosts(() => hash.get('field'), 2, 1);
    await expectCosts(() => cache.call('HSET', 'hash', 'field', VALUE), 1, 2);
    await expectCosts(() => cache.call('HGET', 'hash', 'field'), 1, 1);
  });

  test("copies a transaction's value straight to its message", async () => {
    await expectCosts(() => cache.transaction((t) => t.set('k', VALUE, { as: 'bytes' })), 1, 1);
  });

  test.each(['', 'v2'])("encodes a namespace's value once, with the version '%s'", async (version) => {
    const pages = cache.namespace<string>(`loaded-${version}`, { ttl: '1h', ...(version && { version }) });
    let id = 0;
    await expectCosts(() => pages.set('k', TEXT), 1, 1);
    await expectCosts(() => pages.getOrLoad(`k${id++}`, () => TEXT), 1, 1);
    expect(await pages.get('k0')).toBe(TEXT);
  });

  test.each([
    ['the default codec', {}],
    ['a version', { version: 'v2' }],
    ["the codec 'bytes'", { codec: 'bytes' }],
  ] as const)(
    'makes one copy of its own of bytes with many tags, in a namespace with %s',
    async (name, options) => {
      const pages = cache.namespace<Uint8Array>(`room-${name.replace(/\W/g, '')}`, { ttl: '1h', ...options });
      const tags = Array.from({ length: 16 }, (_, i) => `a tag with a long name, number ${i}`);
      await expectCosts(() => pages.set('k', VALUE, { tags }), 1, 2);
      expect(Buffer.compare((await pages.get('k'))!, VALUE)).toBe(0);
    },
  );

  test("copies neither value again when a load keeps another version's", async () => {
    const open = (version: string) => cache.namespace<string>('two-versions', { ttl: '1h', version });
    {
      using old = open('v1');
      for (let i = 0; i < ROUNDS + 4; i++) await old.set(`k${i}`, TEXT);
    }
    {
      using pages = open('v2');
      let id = 0;
      // Two reads of the old value, of which one is kept. Then the new text's bytes, and the message with both.
      await expectCosts(() => pages.getOrLoad(`k${id++}`, () => TEXT), 3 + POOL_ROUNDING, 4);
    }
    for (const version of ['v1', 'v2']) {
      using pages = open(version);
      expect(await pages.get('k0')).toBe(TEXT);
    }
  });

  test('gives a custom codec a copy to decode, because it may change it and return it', async () => {
    const invert = (bytes: Uint8Array) => (bytes.forEach((byte, i) => (bytes[i] = ~byte)), bytes);
    const codec = {
      name: 'inverted',
      encode: (bytes: Uint8Array) => bytes.map((byte) => ~byte),
      decode: invert,
    };
    const pages = cache.namespace<Uint8Array>('inverted', { ttl: '1h', codec });
    await pages.set('k', VALUE);
    const values = [
      await pages.get('k'),
      await pages.getOrLoad('loaded', () => VALUE),
      await pages.get('loaded'),
    ];
    expect(values.map((value) => Buffer.compare(value!, VALUE))).toEqual([0, 0, 0]);
  });

  test("a near cache's entries don't keep their responses, so it holds as many as fit", async () => {
    const value = VALUE.subarray(0, 10_000);
    const keys = Array.from({ length: 80 }, (_, i) => `k${i}`);
    await cache.setMany(keys.map((key) => [`near:${key}`, value]));
    const pages = cache.namespace<Uint8Array>('near', { ttl: '1h', near: { bytesMax: '1mb' } });
    const nearCount = async (): Promise<number> => {
      const entries = await Promise.all(keys.map((key) => pages.getEntry(key)));
      return entries.filter((entry) => entry?.source === 'near').length;
    };
    let count = 0;
    await until(async () => (count = await nearCount()) > 0, 'the near cache is in use');
    expect(Math.max(count, await nearCount())).toBe(keys.length);
  });

  test("copies a transaction's own write only to the caller's value when it reads it", async () => {
    const writeAndRead = () => cache.transaction((t) => (t.set('k', VALUE), t.get<Uint8Array>('k')));
    await expectCosts(writeAndRead, 2, 1);
    expect(Buffer.compare((await writeAndRead())!, VALUE)).toBe(0);
  });

  test("copies what a transaction, an update or a blocking pop reads only to the caller's value", async () => {
    const allocated = 2 + POOL_ROUNDING;
    for (const options of [{ as: 'bytes' }, {}] as const) {
      await cache.set('k', VALUE, options);
      await expectCosts(() => cache.transaction((t) => t.get('k', options)), allocated, 1);
      // An update that changes nothing returns a value of its own too.
      await expectCosts(() => cache.update('k', () => undefined, options), allocated + 1, 1);
    }
    const list = cache.list('jobs', { as: 'bytes' });
    for (let i = 0; i < ROUNDS + 4; i++) await cache.call('RPUSH', 'jobs', VALUE);
    await expectCosts(() => list.popLeft({ wait: '1s' }), allocated, 1);
  });

  test("copies the parts of a long reply only to the caller's values", async () => {
    const count = 10;
    await cache.call('RPUSH', 'list', ...Array.from({ length: count }, () => VALUE));
    for (const [as, own] of [
      ['string', 0],
      ['bytes', 1],
    ] as const) {
      const { allocated, copied } = await costsOf(() => cache.call('LRANGE', 'list', 0, -1, { as }));
      expect(allocated / count).toBeLessThan(1 + own + MARGIN);
      expect(copied / count).toBeLessThan(1 + own + MARGIN);
    }
  });

  test("expands a compressed value into the caller's buffer, or decodes it from a pooled one", async () => {
    const zeros = new Uint8Array(VALUE.length);
    await expectCosts(() => cache.set('zeros', zeros, { as: 'bytes' }), 1, 0);
    await expectCosts(() => cache.get('zeros', { as: 'bytes' }), 1, 0);
    await expectCosts(() => cache.get('zeros', { as: 'string' }), 0, 0);
  });

  test("doesn't copy a message of many values as it grows", async () => {
    const value = Uint8Array.fromBase64(TEXT).subarray(0, VALUE.length / 10);
    const entries = Array.from({ length: 10 }, (_, i) => [`k${i}`, value] as const);
    await expectCosts(() => cache.setMany(entries, { as: 'bytes' }), 1, 1);
  });
});

describe('a node', () => {
  let cluster: Awaited<ReturnType<typeof testCluster>>;
  let cache: CacheClient;
  let session: http2.ClientHttp2Session;
  let address = '';
  const ownedCount = BUFFERS.ownedCount;
  const open = (method: string): http2.ClientHttp2Stream =>
    session.request(grpcHeaders(`/quorate.v1.Cache/${method}`)).on('error', () => undefined);

  beforeAll(async () => {
    cluster = await testCluster({ nodes: 1 });
    address = cluster.endpoints[0] as string;
    cache = await connect({ endpoints: [address] });
    await cache.set('k', VALUE, { as: 'bytes' });
    session = http2.connect(`http://${address}`);
  });
  afterAll(async () => {
    session.destroy();
    await cache.close();
    // `close` would kill the node, which leaves the buffers of its latest entries as garbage.
    await cluster.stop(cluster.nodes[0] as TestNode);
    await cluster.close();
    await until(() => BUFFERS.ownedCount === ownedCount, 'all buffers are back in the pool', 10_000);
  });

  test('allocates nothing for the value of a pipelined get', async () => {
    const { allocated, copied } = await costsOf(() => cache.get('k', { as: 'bytes' }));
    expect(allocated).toBeLessThan(2 + MARGIN); // the SDK's
    expect(copied).toBeLessThan(3 + MARGIN); // the shard's result, the response, and the SDK's message
  });

  test.each([
    ['Get', UNARY_REQUESTS.Get.encode({ key: KEY })],
    ['BatchGet', UNARY_REQUESTS.BatchGet.encode({ keys: [KEY], withMeta: true })],
    ['Call', UNARY_REQUESTS.Call.encode({ command: 'GET', args: [KEY] })],
  ])('allocates nothing for the value of a %s', async (method, request) => {
    const { allocated } = await costsOf(() => once(open(method).end(framed(request)).resume(), 'close'));
    expect(allocated).toBeGreaterThan(1 - MARGIN); // the client's reads
    expect(allocated).toBeLessThan(1 + MARGIN);
  });

  test('copies a value to its message and its command, and allocates neither', async () => {
    const writer = new PipelineRequestWriter();
    writer.begin({});
    // The write is encoded and then rejected, so the log adds nothing to the counts.
    writer.inShard(999, false);
    writer.set(1, KEY, VALUE, CacheExpiryKind.none, 0, 0, false);
    const request = framed(writer.finish());
    const stream = open('Pipeline');
    onTestFinished(() => stream.close());
    const { allocated, copied } = await costsOf(() => (stream.write(request), once(stream, 'data')));
    expect(allocated).toBeLessThan(1 + MARGIN);
    expect(copied).toBeLessThan(2 + MARGIN);
  });

  test("values stay their caller's while buffers are reused, and other calls are abandoned", async () => {
    const grpc = new GrpcClient(address);
    onTestFinished(() => grpc.close());
    const kept: [Uint8Array, Buffer][] = [];
    const work = async (bytes: number, id: number): Promise<void> => {
      const key = `key ${id}`;
      for (let round = 0; round < 3; round++) {
        const expected = Buffer.alloc(bytes, `${id} ${round} `);
        const options = round === 1 ? {} : ({ as: 'bytes' } as const);
        const given = Buffer.from(expected);
        const written = cache.set(key, given, options);
        given.fill(0);
        await written;
        kept.push([(await cache.get(key, options)) as Uint8Array, expected]);
        kept.push([(await cache.getMany([key, 'k'], options))[0] as Uint8Array, expected]);

        await cache.setMany(
          [
            [`${key} a`, expected],
            [`${key} b`, expected],
          ],
          options,
        );
        kept.push([(await cache.get(`${key} a`, options)) as Uint8Array, expected]);
        const pages = cache.namespace<Uint8Array>(`pages-${id}-${round}`, { ttl: '1h', near: round === 1 });
        await pages.set('k', expected, { tags: ['tag'] });
        const load = (): Promise<Uint8Array> => pages.getOrLoad('k', () => VALUE);
        const read = [...(await Promise.all([load(), load()])), await pages.get('k')];
        read.push(await cache.get<Uint8Array>(`pages-${id}-${round}:k`));
        expect(new Set(read.map((value) => value?.buffer)).size).toBe(read.length);
        for (const value of read) kept.push([value as Uint8Array, expected]);
        const hash = cache.hash(`hash ${id}`, { as: 'bytes' });
        await hash.set({ field: expected });
        kept.push([(await hash.get('field')) as Uint8Array, expected]);

        const other = Buffer.from(`other ${id}`);
        await grpc.call('Set', { key: other, value: expected }, round === 1 ? { compress: 'gzip' } : {});
        const { response } = await grpc.call('Get', { key: other });
        expect(expected.equals(response['value'] as Buffer)).toBe(true);

        // One client stops in the middle of a response, and another in the middle of a request.
        const reader = open('Get').end(framed(UNARY_REQUESTS.Get.encode({ key: KEY })));
        const sender = open('Pipeline');
        sender.write(framed(VALUE).subarray(0, 40_000));
        await once(reader, 'readable');
        for (const stream of [reader, sender]) stream.close(http2.constants.NGHTTP2_CANCEL);
      }
    };
    await Promise.all([100, 5000, 9000, 9000, 70_000, 300_000, 2_200_000].map(work));
    for (const [value, expected] of kept)
      expect([expected.equals(value), value.buffer.byteLength]).toEqual([true, expected.length]);
  });
});
