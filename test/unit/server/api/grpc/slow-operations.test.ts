/** Slow operations of every kind of call get into the node's slow log. */
import { expect, it } from 'vitest';

import { UNARY_REQUESTS } from '../../../../../src/foundation/cache-codec/index.js';
import { batch, GrpcHarness, utf8 } from './grpc-harness.js';

it('a stream records keys only after a slow operation, and unary calls always record theirs', () => {
  const harness = new GrpcHarness();
  const stream = harness.open();
  const read = (key: string): void => {
    stream.handler?.onMessage(batch((w) => w.get(1, utf8(key), false)));
    harness.settle();
  };
  read('quick');
  harness.isSlow = true;
  read('first');
  read('second');
  harness.call('Set', UNARY_REQUESTS.Set.encode({ key: utf8('large'), value: new Uint8Array(100_000) }));
  harness.call('BatchGet', UNARY_REQUESTS.BatchGet.encode({ keys: [utf8('a'), utf8('b')] }));
  expect(harness.slowOperations).toEqual(['get null', 'get second', 'set large', 'batch_get (2 keys)']);
});
