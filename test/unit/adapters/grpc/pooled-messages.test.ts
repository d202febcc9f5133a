/** The buffers of gRPC messages go back to the pool exactly when nothing can read them any more. */
import type { Http2Stream } from 'node:http2';
import { Writable } from 'node:stream';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { PooledDecoder } from '../../../../src/adapters/grpc/client-messages.js';
import type { RequestReader } from '../../../../src/adapters/grpc/internals.js';
import { ADVANCED_BYTES_MAX, MessageInput } from '../../../../src/adapters/grpc/message-input.js';
import { MessageOutput } from '../../../../src/adapters/grpc/message-output.js';
import { BUFFERS, InputBudget } from '../../../../src/foundation/base/index.js';
import '../../../support/checked-buffers.js';

let ownedCount = 0;
beforeEach(() => void (ownedCount = BUFFERS.ownedCount));
afterEach(() => expect(BUFFERS.ownedCount).toBe(ownedCount));

function framed(bytes: number): Buffer {
  const frame = Buffer.concat([Buffer.alloc(5), Buffer.alloc(bytes, `${bytes} `)]);
  frame.writeUInt32BE(bytes, 1);
  return frame;
}

function inputOf(onMessage: (bytes: Uint8Array) => void): MessageInput {
  const ignore = (): void => undefined;
  const input = new MessageInput(
    { encoding: '', messageBytesMax: Infinity, onMessage, onHalfClose: ignore, fail: ignore },
    { setPaused: ignore } as unknown as RequestReader,
    new InputBudget(Infinity, ignore),
  );
  input.resume();
  return input;
}

it.each([1, 3, 4000, 16_384, 100_000])('both sides find the messages in chunks of %i bytes', (chunkBytes) => {
  const frames = [0, 1, 9000, 0, 20_000, 7].map(framed);
  const all = Buffer.concat(frames);
  const [requests, responses]: [Buffer[], Buffer[]] = [[], []];
  const input = inputOf((bytes) => requests.push(Buffer.from(bytes)));
  const decoder = new PooledDecoder();
  for (let at = 0; at < all.length; at += chunkBytes) {
    const chunk = all.subarray(at, at + chunkBytes);
    input.add(chunk, false);
    for (const message of decoder.write(chunk)) {
      responses.push(Buffer.from(message));
      decoder.giveOldest();
    }
  }
  expect(responses.map((bytes) => bytes.toString('latin1'))).toEqual(
    frames.map((bytes) => bytes.toString('latin1')),
  );
  expect(requests.map(String)).toEqual(frames.map((frame) => String(frame.subarray(5))));
});

it('a message stays intact if its handler closes the stream', () => {
  const frame = framed(20_000);
  const chunks = [frame.subarray(0, 100), frame.subarray(100)];
  let isIntact = false;
  const input = inputOf((bytes) => {
    input.stop();
    isIntact = frame.subarray(5).equals(bytes);
  });
  for (const chunk of chunks) input.add(chunk, false);
  const decoder = new PooledDecoder();
  const [response] = chunks.flatMap((chunk) => decoder.write(chunk));
  decoder.close();
  decoder.giveOldest();
  expect([isIntact, response?.equals(frame)]).toEqual([true, true]);
});

it('the lengths that clients declare reserve a limited amount of memory in total', () => {
  const start = framed(1_000_000).subarray(0, 10);
  for (let round = 0; round < 2; round++) {
    const inputs = Array.from({ length: 50 }, () => inputOf(() => undefined));
    for (const input of inputs) input.add(start, false);
    const heldBytes = inputs.reduce((sum, input) => sum + input.heldBytes, 0);
    for (const input of inputs) input.stop();
    expect(heldBytes).toBeGreaterThan(1_000_000);
    expect(heldBytes).toBeLessThan(1.5 * ADVANCED_BYTES_MAX);
  }
});

it.each([
  ['is reused once it has been written', false],
  ['is never reused if its stream is reset', true],
])('a queued message %s', (_, isReset) => {
  let finishWrite = (): void => undefined;
  const stream = new Writable({ writev: (_chunks, done) => void (finishWrite = done) });
  const message = BUFFERS.copy(new Uint8Array(20_000).fill(1));
  new MessageOutput(stream as Http2Stream).write(message, () => undefined);
  BUFFERS.give(message);
  expect(message[0]).toBe(1);
  if (isReset) stream.destroy();
  finishWrite();
  expect(message[0] === 1).toBe(isReset);
});
