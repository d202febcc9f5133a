/** Listens for byte streams on a Unix socket. */
import { once } from 'node:events';
import { lstatSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import type { ByteStream, StreamHandler } from '../../foundation/ports/index.js';
import { serveStream } from './streams.js';

/** The lowest limit among the operating systems. A longer path would be truncated silently. */
const PATH_BYTES_MAX = 103;

/** Replaces a socket file that nothing listens on. Resolves to a function that stops listening and removes the file. */
export async function listenOnUnixSocket(
  path: string,
  mode: number,
  accept: (stream: ByteStream) => StreamHandler,
): Promise<() => void> {
  if (Buffer.byteLength(path) > PATH_BYTES_MAX)
    throw new Error(`cannot listen on ${path}: the path is longer than ${PATH_BYTES_MAX} bytes`);
  if (await isStale(path)) rmSync(path, { force: true });
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    socket.on('error', () => undefined);
    serveStream(socket, accept);
  });
  // Changing the mode afterward would leave a moment in which others can connect.
  const mask = process.umask(0o777 & ~mode);
  try {
    await once(server.listen({ path }), 'listening');
  } finally {
    process.umask(mask);
  }
  server.on('error', () => undefined);
  return () => void server.close();
}

async function isStale(path: string): Promise<boolean> {
  if (lstatSync(path, { throwIfNoEntry: false })?.isSocket() !== true) return false;
  const socket = connect({ path });
  try {
    await once(socket, 'connect');
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ECONNREFUSED';
  } finally {
    socket.destroy();
  }
}
