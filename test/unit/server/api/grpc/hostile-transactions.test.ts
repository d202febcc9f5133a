/** Transactions that no SDK sends must neither crash the node nor bypass its checks. */
import { expect, it } from 'vitest';
import {
  OperationKind,
  type PipelineRequestWriter,
} from '../../../../../src/foundation/cache-codec/index.js';
import { batch, GrpcHarness, readResponses, utf8 } from './grpc-harness.js';

type Write = (w: PipelineRequestWriter) => void;

const KEY = utf8('k');
const set: Write = (w) => w.set(0, KEY, utf8('0'), 0, 0, 0, false);
const compareAndSet: Write = (w) => w.compareAndSet(0, KEY, 0, utf8('0'), 0, 0, false);
const ttl: Write = (w) => w.get(0, KEY, false, true);

function increment(delta: bigint): Write {
  return (w) => w.increment(0, KEY, delta);
}

function transaction(...steps: Write[]): Write {
  const body = batch((w) => steps.forEach((step) => step(w)));
  return (w) => w.ofShard(0, KEY, OperationKind.transaction, body);
}

/** Sends the writes one after the other, all with the same sequence of one session. Returns the error of each. */
function errorsOf(...writes: Write[]): (string | undefined)[] {
  const harness = new GrpcHarness();
  const stream = harness.open();
  const header = { session: 7, sessionGrantedMs: harness.gateway.nowMs };
  for (const write of writes) {
    const message = batch((w) => {
      w.inSession(1, 1);
      write(w);
    }, header);
    stream.handler?.onMessage(message);
    harness.settle();
  }
  return readResponses(stream.writes).results.map(({ error }) => error);
}

it.for([
  ['a negative version', transaction(set, increment(-5n)), set],
  ['a version above 2^53', transaction(increment(1n), increment(2n ** 62n)), compareAndSet],
  ['a TTL above 2^53', increment(2n ** 62n), transaction(ttl, ttl)],
] as const)(
  'a reused sequence number is rejected when its first result would be decoded as %s',
  ([, first, second]) => {
    expect(errorsOf(first, second)).toEqual([undefined, 'INVALID_ARGUMENT']);
  },
);

it('an empty transaction is rejected, because it has no key for permission and quota checks', () => {
  expect(errorsOf(transaction())).toEqual(['INVALID_ARGUMENT']);
});
