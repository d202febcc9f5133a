/** An input is everything that one connection sends. It is sent in parts, and the connection ends in one of several ways. */
import net from 'node:net';

import type { Prng } from '../../src/foundation/base/index.js';
import { pace } from '../support/real-time.mjs';

export interface Input {
  readonly port: number;
  readonly bytes: Buffer;
  /** A handshake that comes before the bytes, and can't be replayed. */
  readonly logIn?: (socket: net.Socket) => Promise<unknown>;
  /**
   * If true, the input isn't sent concurrently with others like it, because a node keeps only the newest link from each
   * peer.
   */
  readonly isAlone?: boolean;
  /**
   * True if the input has only complete requests. The node must then reply or close the connection while this side is
   * still open.
   */
  readonly isWhole?: boolean;
  /** Receives each part of the response, and returns true once the response is complete. */
  readonly hasReply?: (received: Buffer) => boolean;
}

/** Generates inputs from a recording. The same random numbers produce the same mutations. */
export interface InputSource {
  readonly recorded: string;
  draw(prng: Prng): Input;
}

/** Resolves with the number of bytes received once the connection closes. It never resolves if the node hangs. */
export async function sendInput(
  { port, bytes, logIn, isWhole = false, hasReply }: Input,
  prng: Prng,
): Promise<number> {
  // A node delays logins from an address after a failed login, so inputs come from many addresses.
  const localAddress = `127.1.${prng.below(256)}.${prng.between(1, 254)}`;
  const socket = net.connect({ port, localAddress, host: '127.0.0.1', noDelay: true });
  socket.on('error', () => undefined); // the node may reset the connection
  const closed = new Promise((resolve) => socket.once('close', resolve));
  await logIn?.(socket);
  const handshakeBytes = socket.bytesRead;
  socket.resume().on('data', (received: Buffer) => {
    if (hasReply?.(received) === true) socket.destroy();
  });
  for (let at = 0; at < bytes.length && socket.writable;) {
    const end = prng.chance(0.5) ? bytes.length : prng.between(at + 1, bytes.length);
    await new Promise((resolve) => socket.write(bytes.subarray(at, end), resolve));
    // The pause makes the node read the parts separately, and makes the close interrupt requests at different stages.
    await pace(prng.below(10));
    at = end;
  }
  if (socket.writable && prng.chance(0.15)) socket.resetAndDestroy();
  else if (!isWhole) socket.end();
  await closed;
  return socket.bytesRead - handshakeBytes;
}
