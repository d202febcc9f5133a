/** What a socket can't send at once is copied into buffers from the pool, which are overwritten when they go back. */
import '../../../support/checked-buffers.js';
import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';
import { streamOver } from '../../../../src/adapters/tcp/streams.js';
import { BUFFERS } from '../../../../src/foundation/base/index.js';

const PIECE_BYTES = 200_000;

/** Writes pieces from one buffer to a client that doesn't read, until the stream holds several of them. */
async function fill() {
  const server = createServer().listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1').pause();
  onTestFinished(() => void client.destroy());
  const [socket] = (await once(server, 'connection')) as [Socket];
  const stream = streamOver(socket, { onData() {}, onDrain() {}, onClose() {} });
  const owned = BUFFERS.ownedCount;
  const piece = new Uint8Array(PIECE_BYTES);
  let count = 0;
  while (stream.bufferedBytes() < 4 * PIECE_BYTES) stream.write(piece.fill(count++ % 200));
  piece.fill(255);
  expect(BUFFERS.ownedCount).toBeGreaterThan(owned);
  return { client, stream, count, owned };
}

test('a slow reader gets the bytes as they were written', async () => {
  const { client, stream, count, owned } = await fill();
  stream.end();
  const expected = Buffer.concat(Array.from({ length: count }, (_, i) => Buffer.alloc(PIECE_BYTES, i % 200)));
  expect((await buffer(client)).equals(expected)).toBe(true);
  await expect.poll(() => BUFFERS.ownedCount).toBe(owned);
});

test.each(['stream', 'client'] as const)('the copies are given back if the %s is destroyed', async (side) => {
  const filled = await fill();
  filled[side].destroy();
  await expect.poll(() => BUFFERS.ownedCount).toBe(filled.owned);
});
