/** Results that exceed one message: a transaction's, a blocking pop's and a get's. */
import { expect, it } from 'vitest';
import { concatBytes, EMPTY_BYTES } from '../../../../../src/foundation/base/index.js';
import { ReplyParts } from '../../../../../src/client/connections/reply-parts.js';
import {
  CALL_OPERATION,
  decodeReply,
  OperationKind,
  PipelineResponseReader,
  TRANSACTION_COMPARISONS,
  UNARY_REQUESTS,
  type RequestHeader,
} from '../../../../../src/foundation/cache-codec/index.js';
import { KvGateway } from '../resp/kv-gateway.js';
import { batch, GrpcHarness, readResponses, utf8, type FakeMessageStream } from './grpc-harness.js';

const KIB = 1024;
const KEY = utf8('k');
const VALUE = 'v'.repeat(40 * KIB);

/** A result is long above 32 KiB. A shard allows 128 KiB in one message, and 1 MiB in parts. */
function setUp(...commands: string[][]): GrpcHarness {
  const gateway = new KvGateway(4, undefined, { replyBytesMax: 128 * KIB, slicedReplyBytesMax: 1024 * KIB });
  const h = new GrpcHarness({ outputBytesMax: 1024 * KIB, grpcMessageBytesMax: 32 * KIB }, gateway);
  for (const [command = '', ...args] of commands)
    h.call('Call', UNARY_REQUESTS.Call.encode({ command, args: args.map(utf8) }));
  return h;
}

function send(h: GrpcHarness, message: Uint8Array, stream = h.open()): FakeMessageStream {
  stream.handler?.onMessage(message);
  h.settle();
  return stream;
}

/** Joins the parts of the stream's first result. */
function wholeResultOf({ writes }: FakeMessageStream): Uint8Array {
  const parts = new ReplyParts();
  for (const message of writes) {
    for (const r = new PipelineResponseReader().reset(message); r.nextResult();)
      if (parts.take(r))
        return Buffer.concat([...r.earlierParts, r.bytes.subarray(r.valueStart, r.valueEnd)]);
  }
  throw new Error('the result is incomplete');
}

/** Reads the key `count` times, and then deletes it unless the transaction is a read. */
function transaction(count: number, fields: { acceptsParts?: boolean; isRead?: boolean }): Uint8Array {
  const steps = batch((w) => {
    for (let id = 0; id < count; id++) w.get(id, KEY, true);
    if (fields.isRead !== true) w.delete(count, KEY);
  });
  const body = concatBytes([steps, TRANSACTION_COMPARISONS.encode(fields)]);
  return batch((w) => w.ofShard(1, KEY, OperationKind.transaction, body));
}

it("a transaction's results may be as large as a call's reply if it accepts parts", () => {
  const h = setUp(['set', 'k', VALUE]);
  for (const request of [transaction(8, {}), transaction(30, { acceptsParts: true })])
    expect(readResponses(send(h, request).writes).results).toMatchObject([{ error: 'TOO_LARGE' }]);

  const stream = send(h, transaction(8, { acceptsParts: true }), h.open(false));
  expect(() => wholeResultOf(stream)).toThrow('incomplete');
  stream.drain();
  h.settle();
  const { results } = readResponses([wholeResultOf(stream)]);
  expect(results.map(({ id, value, applied }) => [id, value === VALUE || applied])).toEqual(
    Array.from({ length: 9 }, (_, id) => [id, true]),
  );
  expect([readResponses(stream.writes).results.at(-1)?.applied, h.gateway.memory.bytes]).toEqual([true, 0]);
});

it('a transaction that only reads may exceed a message if it accepts parts', () => {
  const h = setUp(['set', 'k', VALUE]);
  const stream = send(h, transaction(2, { acceptsParts: true, isRead: true }));
  expect(readResponses([wholeResultOf(stream)]).results.map(({ value }) => value)).toEqual([VALUE, VALUE]);
});

it.each([
  ['one shard', ['k'], false],
  ['one shard, with expiration times', ['k'], true],
  ['several shards', ['k', 'a', 'b', 'c'], true],
])('a transaction that only reads is streamed from %s', (_name, keys, withExpiryTimes) => {
  const h = setUp(...keys.map((key) => ['set', key, key + VALUE]), ['set', '{k}s', 'short']);
  const read = Array.from({ length: 30 }, () => [...keys, '{k}s']).flat();
  const steps = batch((w) => read.forEach((key, id) => w.get(id, utf8(key), id % 3 === 0)));
  const fields = TRANSACTION_COMPARISONS.encode({ acceptsParts: true, isRead: true, withExpiryTimes });
  const request = batch((w) => w.ofShard(1, KEY, OperationKind.transaction, concatBytes([steps, fields])));
  const { results } = readResponses([wholeResultOf(send(h, request))]);
  expect(results.map(({ id, value }) => [id, value?.replace(VALUE, '+')])).toEqual(
    read.map((key, id) => [id, key === '{k}s' ? 'short' : `${key}+`]),
  );
  expect(h.gateway.memory.bytes).toBe(0);
});

const POP = CALL_OPERATION.encode({
  command: 'blmpop',
  args: '0 1 q left count 8'.split(' ').map(utf8),
  acceptsParts: true,
});
const PUSH = ['rpush', 'q', ...Array.from({ length: 8 }, () => VALUE)];
const pop = (header: Partial<RequestHeader>): Uint8Array =>
  batch((w) => w.ofShard(1, EMPTY_BYTES, OperationKind.call, POP), header);

it.each([
  ['confirms it', 'acknowledged'],
  ['cancels it halfway', 'requeued'],
  ['disconnects halfway', 'requeued'],
])('if a blocking pop is sent in parts and its client %s, it is %s', (action, fate) => {
  const h = setUp(PUSH);
  const stream = h.open(false);
  const fates: string[] = [];
  stream.handler?.onMessage(pop({ confirmsPops: true }));
  while (h.time.runTurn());
  // The first result only says that the key has elements.
  h.gateway.deliver(0);
  h.gateway.deliver(0, {
    acknowledge: () => fates.push('acknowledged'),
    requeue: () => fates.push('requeued'),
  });
  h.settle();
  expect(() => wholeResultOf(stream)).toThrow('incomplete');
  if (action === 'disconnects halfway') stream.close();
  if (action === 'cancels it halfway')
    send(
      h,
      batch(() => undefined, { cancelId: 1 }),
      stream,
    );
  stream.drain();
  h.settle();
  if (action === 'cancels it halfway')
    expect(readResponses(stream.writes).results.at(-1)).toMatchObject({ error: 'OUTCOME_UNKNOWN' });
  if (action === 'confirms it') {
    expect(decodeReply(wholeResultOf(stream))).toMatchObject({ items: [{}, { items: { length: 8 } }] });
    expect(fates).toEqual([]);
    send(
      h,
      batch(() => undefined, { confirmId: 1 }),
      stream,
    );
  }
  expect(fates).toEqual([fate]);
  stream.close();
  expect(fates).toEqual([fate]);
});

it('a blocking pop that is not confirmed is sent in parts too', () => {
  expect(decodeReply(wholeResultOf(send(setUp(PUSH), pop({}))))).toMatchObject({
    items: [{}, { items: { length: 8 } }],
  });
});

it("a get's value may exceed a message only with accepts_large_values, and the error names an alternative", () => {
  const h = setUp(['set', 'k', VALUE]);
  const get = (acceptsLargeValues: boolean): unknown =>
    readResponses(
      send(
        h,
        batch((w) => w.get(1, KEY, false), { acceptsLargeValues }),
      ).writes,
    ).results;
  expect(get(true)).toMatchObject([{ value: VALUE }]);
  expect(get(false)).toMatchObject([{ error: 'TOO_LARGE' }]);
  expect(h.call('Get', UNARY_REQUESTS.Get.encode({ key: KEY })).failure?.message).toContain('accepts_parts');
});
