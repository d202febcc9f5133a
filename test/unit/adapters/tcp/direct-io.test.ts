/** Reads and writes that bypass Node's streams are really used, and stay in order with the streams' buffered data. */
import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';

import { DirectWriter, readDirectly } from '../../../../src/adapters/tcp/streams.js';
import { skipWithout, systemHas } from '../../../support/platforms/features.js';
import { seededBytes } from '../../../support/runner/test-seed.js';

async function socketPair(): Promise<{ accepted: Socket; opened: Socket }> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const opened = connect((server.address() as AddressInfo).port, '127.0.0.1');
  const [[accepted]] = (await Promise.all([once(server, 'connection'), once(opened, 'connect')])) as [
    [Socket],
    unknown,
  ];
  onTestFinished(() => {
    for (const socket of [accepted, opened]) socket.destroy();
    server.close();
  });
  return { accepted, opened };
}

it('this version of Node has the handle that direct reads and writes need', async (context) => {
  skipWithout('file descriptors for sockets', context);
  const { accepted, opened } = await socketPair();
  const read = new Promise((resolve) =>
    readDirectly(accepted, (bytes) => resolve([[...bytes], bytes.buffer.byteLength])),
  );
  expect(new DirectWriter(opened).write(Uint8Array.of(1, 2, 3), 2)).toBe(2);
  // Node's own reads have buffers of the exact size.
  expect(await read).toEqual([[1, 2], 64 * 1024]);
});

it('all bytes come in order and before the end, although the reader pauses and the writer finds the socket full', async () => {
  const { accepted, opened } = await socketPair();
  const sent = seededBytes(16 * 1024 * 1024);
  const chunks: Buffer[] = [];
  let readWhilePaused = 0;
  readDirectly(accepted, (bytes) => {
    if (accepted.isPaused()) readWhilePaused++;
    if (chunks.push(Buffer.from(bytes)) % 5 !== 0) return;
    accepted.pause();
    setImmediate(() => setImmediate(() => accepted.resume()));
  });
  const writer = new DirectWriter(opened);
  let directBytes = 0;
  for (let at = 0; at < sent.length; at += 50_000) {
    const piece = sent.subarray(at, at + 50_000);
    const writtenBytes = writer.write(piece, piece.length);
    directBytes += writtenBytes;
    if (writtenBytes < piece.length) opened.write(piece.subarray(writtenBytes));
  }
  opened.end();
  await once(accepted, 'end');
  if (systemHas('file descriptors for sockets')) expect(directBytes).toBeGreaterThan(0);
  expect(Buffer.concat(chunks).equals(sent)).toBe(true);
  expect(readWhilePaused).toBe(0);
});

it('a reset is reported, and nothing is written to a closed socket, whose number another file may have', async (context) => {
  skipWithout('file descriptors for sockets', context);
  const { accepted, opened } = await socketPair();
  const writer = new DirectWriter(accepted);
  expect(writer.write(Uint8Array.of(1), 1)).toBe(1);
  readDirectly(accepted, () => undefined);
  opened.resetAndDestroy();
  expect(await once(accepted, 'error')).toMatchObject([{ code: 'ECONNRESET' }]);
  expect(writer.write(Uint8Array.of(1), 1)).toBe(0);
});
