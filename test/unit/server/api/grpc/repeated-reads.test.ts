/** A gRPC reply that has no room is fetched again later, and its client can't tell. */
import { expect, it } from 'vitest';
import { EMPTY_BYTES } from '../../../../../src/foundation/base/index.js';
import {
  CALL_OPERATION,
  decodeReply,
  OperationKind,
  Order,
  PipelineResponseReader,
  UNARY_REQUESTS,
  UNARY_RESPONSES,
  type PipelineRequestWriter,
} from '../../../../../src/foundation/cache-codec/index.js';
import { batch, GrpcHarness, readResponses, utf8, type FakeMessageStream } from './grpc-harness.js';

const VALUE_BYTES = 30_000;
/** With four shards, these are in different ones. */
const [KEY, OTHER_KEY] = [utf8('a'), utf8('b')];

/** Three values fit. */
function setUp(): GrpcHarness {
  const h = new GrpcHarness({ outputBytesMax: 200_000 });
  setValue(h, VALUE_BYTES);
  return h;
}

function setValue(h: GrpcHarness, bytes: number): void {
  h.call('Set', UNARY_REQUESTS.Set.encode({ key: KEY, value: new Uint8Array(bytes) }));
}

function call(w: PipelineRequestWriter, id: number, command: string): void {
  w.ofShard(id, EMPTY_BYTES, OperationKind.call, CALL_OPERATION.encode({ command, args: [KEY] }));
}

/** The client reads nothing until `drain` is called. */
function send(h: GrpcHarness, fill: (w: PipelineRequestWriter) => void, header = {}): FakeMessageStream {
  const stream = h.open(false);
  stream.handler?.onMessage(batch(fill, header));
  h.settle();
  return stream;
}

function errorsAfter(write: (w: PipelineRequestWriter) => void): (string | number | undefined)[] {
  const h = setUp();
  const stream = send(h, (w) => {
    for (let id = 0; id < 5; id++) w.get(id, KEY, false);
    write(w);
  });
  stream.drain();
  h.settle();
  const { results } = readResponses(stream.writes);
  return results.filter(({ id }) => id < 5).map(({ error, value }) => error ?? value?.length);
}

it('a read is repeated after a write to another shard, but never after one to its own', () => {
  expect(errorsAfter((w) => w.delete(5, OTHER_KEY))).toEqual(Array(5).fill(VALUE_BYTES));
  expect(errorsAfter((w) => w.delete(5, KEY))).toEqual([
    ...Array<number>(3).fill(VALUE_BYTES),
    'OVERLOADED',
    'OVERLOADED',
  ]);
});

it('the short reads behind a repeated one are repeated too, and a later write waits for all of them', () => {
  const h = setUp();
  const stream = send(h, (w) => {
    for (let id = 0; id < 20; id++) call(w, id, id % 2 === 0 ? 'get' : 'strlen');
  });
  stream.handler?.onMessage(batch((w) => w.delete(20, KEY)));
  for (let i = 1; h.server.pendingCount > 0; i++) {
    setValue(h, VALUE_BYTES - i);
    stream.drain();
    stream.takes = false;
    h.settle();
  }
  const lengths: number[] = [];
  for (const message of stream.writes)
    for (const r = new PipelineResponseReader().reset(message); r.nextResult();) {
      if (r.id === 20) continue;
      const reply = decodeReply(r.bytes.subarray(r.valueStart, r.valueEnd));
      lengths[r.id] = 'bytes' in reply ? reply.bytes.length : Number('number' in reply ? reply.number : NaN);
    }
  expect(lengths).toEqual([...lengths].sort((a, b) => b - a));
  expect(lengths.filter((length) => length > VALUE_BYTES - 20)).toHaveLength(20);
  expect(new Set(lengths).size).toBeGreaterThan(2);
});

it('an unordered read that waits to be repeated ends with its stream', () => {
  const h = setUp();
  const fill = (w: PipelineRequestWriter): void => {
    for (let id = 0; id < 6; id++) w.get(id, KEY, false);
  };
  send(h, fill, { order: Order.none }).close();
  const { submitted } = h.gateway;
  h.settle();
  expect([h.gateway.submitted, h.gateway.memory.bytes]).toEqual([submitted, 0]);
});

it("a shard that stops answering doesn't keep a stream from its other shards", () => {
  const h = setUp();
  const output = { fillRatio: 1, keep: () => undefined };
  Object.assign(h.guard, { output });
  const stream = h.open();
  stream.handler?.onMessage(batch((w) => [0, 1].forEach((id) => w.get(id, KEY, false))));
  h.gateway.deliver(0);
  const unanswered = h.gateway.waiting.splice(0);
  output.fillRatio = 0;
  stream.handler?.onMessage(batch((w) => w.get(2, OTHER_KEY, false)));
  h.time.advance(600);
  h.settle();
  h.gateway.waiting.push(...unanswered);
  h.settle();
  const { results } = readResponses(stream.writes);
  expect(results.map(({ id, error }) => `${id} ${error ?? 'ok'}`)).toEqual(['0 OVERLOADED', '2 ok', '1 ok']);
});

it('unary reads wait until their connection has room, and take turns', () => {
  const h = setUp();
  const output = { fillRatio: 1, keep: () => undefined };
  Object.assign(h.guard, { output });
  const gets = [1, 2, 3, 4].map(() => h.call('Get', UNARY_REQUESTS.Get.encode({ key: KEY })));
  const batchGet = h.call('BatchGet', UNARY_REQUESTS.BatchGet.encode({ keys: [KEY, OTHER_KEY] }));
  const canceled = h.call('Get', UNARY_REQUESTS.Get.encode({ key: KEY }));
  expect([...gets, batchGet, canceled].map(({ replies }) => replies)).toEqual([0, 0, 0, 0, 0, 0]);
  canceled.cancel();
  output.fillRatio = 0;
  let waitingMax = 0;
  h.settle((count) => ((waitingMax = Math.max(waitingMax, count)), 0));
  expect(waitingMax).toBe(3);
  for (const { response } of gets)
    expect(UNARY_RESPONSES.Get.decode(response).value).toHaveLength(VALUE_BYTES);
  const { results } = readResponses([batchGet.response]);
  expect(results.map(({ value }) => value?.length)).toEqual([VALUE_BYTES, undefined]);
  expect(h.gateway.memory.bytes).toBe(0);
});

it.each([
  ['getdel', [true]],
  // This command has no long reply of its own, but gets the stored one because it reuses the sequence.
  ['persist', [true, 'OUTCOME_UNKNOWN']],
])('a stored reply takes little memory, however often %s asks for it', (later, outcomes) => {
  const h = setUp();
  const fill = (w: PipelineRequestWriter): void => {
    for (let id = 0; id < 40; id++) {
      w.inSession(1, 1);
      const body = CALL_OPERATION.encode({ command: id === 0 ? 'getdel' : later, args: [KEY] });
      w.ofShard(id, KEY, OperationKind.call, body);
    }
  };
  const stream = send(h, fill, { session: 5, sessionGrantedMs: h.gateway.nowMs, sessionLifetimeMs: 60_000 });
  expect(stream.bufferedBytes()).toBeLessThan(4 * 200_000 + 2 * VALUE_BYTES);
  stream.drain();
  h.settle();
  const { results } = readResponses(stream.writes);
  expect(results).toHaveLength(40);
  expect([...new Set(results.map(({ error, value = '' }) => error ?? value.length > VALUE_BYTES))]).toEqual(
    outcomes,
  );
});

it('a stream serves operations after it has released the records of a burst', () => {
  const h = setUp();
  const stream = send(h, (w) => {
    for (let id = 0; id < 1000; id++) w.get(id, OTHER_KEY, false);
  });
  h.time.advance(2000);
  stream.drain();
  stream.handler?.onMessage(batch((w) => w.get(1000, KEY, false)));
  h.settle();
  expect(readResponses(stream.writes).results[1000]?.value).toHaveLength(VALUE_BYTES);
});
