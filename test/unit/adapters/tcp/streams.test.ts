/** What TCP adds to the stream conformance suite: a client that half-closes and still reads. */
import { connect } from 'node:net';
import { describe, expect, it } from 'vitest';
import { parseAddress } from '../../../../src/adapters/tcp/address.js';
import { createTcpStreams } from '../../../../src/adapters/tcp/streams.js';
import type { ByteStream, CloseListener } from '../../../../src/foundation/ports/index.js';
import { realWorld } from '../../../conformance/world.js';
import { holdFault } from '../../../support/real-time.mjs';

describe('a client that half-closes', () => {
  it.each([
    [30, false],
    [700, true],
  ])('still gets a reply after %i ms, and then the end of the stream', async (delayMs, isSlow) => {
    let bound = '';
    let close: CloseListener = (done) => done();
    let closes = 0;
    let isOwed = isSlow;
    createTcpStreams(() => true).listen(
      '127.0.0.1:0',
      (stream: ByteStream) => ({
        owesReplies: () => isOwed,
        onData() {
          void holdFault(delayMs).then(() => {
            stream.write(new Uint8Array([80, 79, 78, 71]));
            isOwed = false;
          });
        },
        onDrain: () => undefined,
        onClose: () => closes++,
      }),
      (_error, address, closer) => {
        bound = address;
        close = closer;
      },
    );
    await realWorld.until('listening', () => bound !== '');
    const socket = connect({ ...parseAddress(bound), allowHalfOpen: true });
    let reply = '';
    let ended = false;
    socket.on('data', (bytes) => (reply += bytes.toString()));
    socket.on('end', () => (ended = true));
    socket.end('PING\r\n');
    await realWorld.until('the end', () => ended && closes === 1);
    expect(reply).toBe('PONG');
    let closed = false;
    close(() => (closed = true));
    await realWorld.until('closed', () => closed);
  });
});
