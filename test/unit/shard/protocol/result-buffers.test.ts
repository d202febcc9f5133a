/** The ownership of the buffers of long results. Released buffers are overwritten. */
import '../../../support/checked-buffers.js';
import { expect, test } from 'vitest';
import { ByteWriter, LONG_RESULT_BYTES, RESULT_BUFFERS } from '../../../../src/foundation/base/index.js';
import {
  giveResult,
  holdResult,
  keepResult,
  releaseResult,
  reserveResult,
} from '../../../../src/shard/protocol/index.js';

const BYTES = 3 * LONG_RESULT_BYTES;

function deliver(w: ByteWriter, byte: number, receive: typeof holdResult): Uint8Array {
  reserveResult(w, BYTES);
  w.buffer.fill(byte, 0, (w.length = BYTES));
  const result = receive(w.buffer, 0, w.length);
  releaseResult(w);
  return result;
}

test('the buffer of a long result is reused only once it has been given back, and never if it is kept', () => {
  const owned = RESULT_BUFFERS.ownedCount;
  const w = new ByteWriter();
  const { buffer } = w;
  const [held, kept, given] = [
    deliver(w, 1, holdResult),
    deliver(w, 2, keepResult),
    deliver(w, 3, holdResult),
  ];
  giveResult(given);
  const last = deliver(w, 4, holdResult);
  expect(last.buffer === given.buffer).toBe(true);
  expect([held, kept, last].map((result) => result.at(-1))).toEqual([1, 2, 4]);
  expect(w.buffer).toBe(buffer);
  for (const result of [held, last]) giveResult(result);
  expect(RESULT_BUFFERS.ownedCount).toBe(owned);
});

test('an idle pool keeps no buffer', () => {
  giveResult(deliver(new ByteWriter(), 1, holdResult));
  RESULT_BUFFERS.clearIfIdle();
  expect(RESULT_BUFFERS.keptBytes).toBeGreaterThan(0);
  RESULT_BUFFERS.clearIfIdle();
  expect(RESULT_BUFFERS.keptBytes).toBe(0);
});
