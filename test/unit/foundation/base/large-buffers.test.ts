/** Large buffers are written one slice per turn, and large commands are shared instead of copied. */
import { expect, test } from 'vitest';

import {
  BUFFER_SLICE_BYTES,
  COPIED_BYTES_MAX,
  keepCommand,
  LargeBuffers,
  writerIn,
  type BufferUser,
} from '../../../../src/foundation/base/index.js';

const userOf = (onReady = (): unknown => undefined): BufferUser => ({ isWanted: () => true, onReady });

function setUp(): { buffers: LargeBuffers; runTurn: () => number } {
  const due: (() => void)[] = [];
  const runTurn = (): number => due.splice(0).map((run) => run()).length;
  return { buffers: new LargeBuffers((run) => due.push(run)), runTurn };
}

test('buffers become ready in order, at one slice per turn, unless they are abandoned', () => {
  const { buffers, runTurn } = setUp();
  const events: string[] = [];
  buffers.prepare(
    2 * BUFFER_SLICE_BYTES + 1,
    userOf(() => {
      events.push('first');
      buffers.prepare(
        1,
        userOf(() => events.push('third')),
      );
    }),
  );
  buffers.prepare(1, { isWanted: () => false, onReady: () => events.push('abandoned') });
  buffers.prepare(
    BUFFER_SLICE_BYTES,
    userOf(() => events.push('second')),
  );
  while (runTurn() === 1) events.push('|');
  expect(events.join(' ')).toBe('| | first | second | third |');
});

test.each([0, 5, BUFFER_SLICE_BYTES + 5])('a buffer has its source at %i, and zeros elsewhere', (at) => {
  const { buffers, runTurn } = setUp();
  const source = Buffer.alloc(BUFFER_SLICE_BYTES + 3, 'abcdefg');
  const buffer = buffers.prepare(at + source.length + 9, userOf(), source, at);
  while (!buffer.isReady) runTurn();
  expect(Buffer.concat([Buffer.alloc(at), source, Buffer.alloc(9)]).equals(buffer.bytes)).toBe(true);
});

test('writers get separate parts of a buffer, and new memory once it is used up', () => {
  const memory = setUp().buffers.prepare(10, userOf());
  const writers = [4, 7, 6, 1].map((capacity) => writerIn(memory, capacity).buffer);
  expect(writers.map((each) => (each.buffer === memory.bytes.buffer ? each.byteOffset : 'new'))).toEqual([
    0,
    'new',
    4,
    'new',
  ]);
});

test('only a large command is kept without a copy', () => {
  const bytes = new Uint8Array(COPIED_BYTES_MAX + 2);
  expect([1, 2].map((start) => keepCommand(bytes, start, bytes.length).buffer === bytes.buffer)).toEqual([
    true,
    false,
  ]);
});
