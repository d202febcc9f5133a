/** What all TCP listeners share: listening and closing, a connection's first bytes, and its caller. */
import type { Server, Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { Caller } from '../../ports/index.js';
import { formatAddress } from './address.js';

/**
 * Idle time before TCP keep-alive probes begin, as in Redis. Without them, a client that vanishes without a FIN would hold its
 * connection and its quota forever.
 */
const KEEP_ALIVE_MS = 300_000;

/** The servers of this process, by the address that they were given. */
const servers = new Map<string, Server>();

/** Returns whether a new connection may stay; closes it if not. `isPlain`: it is not encrypted, so it can be told why. */
export type Admit = (socket: Socket, isPlain: boolean) => boolean;

/**
 * Puts TLS before a listener: returns the function that takes its TCP connections, and passes on those that may talk.
 * `isForHealthChecks`: a connection without TLS that may make health checks and nothing else.
 */
export type Protect = (
  serve: (socket: Socket, isForHealthChecks?: boolean) => void,
) => (socket: Socket) => void;

/** Calls `done` once. The error names the address. */
export function listenOn(
  server: Server,
  where: { host: string; port: number; backlog: number },
  address: string,
  done: (error: Error | null) => void,
): void {
  const failed = (error: Error): void => done(listenError(error, address));
  server.once('error', failed);
  server.prependListener('connection', (socket) => socket.setKeepAlive(true, KEEP_ALIVE_MS));
  server.listen(where, () => {
    server.off('error', failed);
    // Later errors concern single connections, for example when no file descriptor is left.
    server.on('error', () => undefined);
    servers.set(address, server);
    server.once('close', () => servers.get(address) === server && servers.delete(address));
    done(null);
  });
}

/** Serves a connection that another process accepted, as if the server at this address had. Closes it if there is none. */
export function adoptConnection(address: string, socket: Socket): void {
  const server = servers.get(address);
  if (server?.listening !== true) return void socket.destroy();
  socket.allowHalfOpen = 'allowHalfOpen' in server && server.allowHalfOpen === true;
  socket.setNoDelay(true);
  server.emit('connection', socket);
}

/** The error of `listen` with the address in its message and its code kept (`EADDRINUSE`, …). */
function listenError(error: Error, address: string): Error {
  const code = (error as { code?: unknown }).code;
  const text = code === 'EADDRINUSE' ? 'the address is in use' : error.message;
  const named = new Error(`cannot listen on ${address}: ${text}`, { cause: error });
  return typeof code === 'string' ? Object.assign(named, { code }) : named;
}

export function closeServer(server: Server, done: () => void): void {
  if (!server.listening) process.nextTick(done);
  else server.close(() => done());
}

/**
 * `done` gets the first `count` bytes; null if they don't come in time, or the other side ends before. It is
 * not called if the socket is closed.
 */
export function peekFirstBytes(
  socket: Socket,
  count: number,
  waitMs: number,
  done: (bytes: Uint8Array | null) => void,
): void {
  const finish = (bytes: Buffer | null): void => {
    clearTimeout(timer);
    socket.off('readable', look);
    socket.off('close', stop);
    if (bytes !== null) socket.unshift(bytes);
    done(bytes);
  };
  const look = (): void => {
    const bytes = socket.read(count) as Buffer | null;
    if (bytes === null) {
      if (socket.readableEnded) finish(null);
    } else finish(bytes.length === count ? bytes : null);
  };
  const stop = (): void => clearTimeout(timer);
  const timer = setTimeout(() => finish(null), waitMs);
  timer.unref();
  socket.on('readable', look);
  socket.once('close', stop);
  // Bytes that an earlier call put back cause no event.
  if (socket.readableLength > 0) look();
}

/** What listeners tell the node about a client's connection. */
export function callerOf(socket: Socket): Caller {
  return {
    address: formatAddress(socket.remoteAddress, socket.remotePort),
    subject: subjectOf(socket),
    onClose: (listener) => (socket.destroyed ? listener() : void socket.once('close', listener)),
  };
}

/** The subject of the client's certificate, such as `O=Shop,CN=alice`; empty unless the CA has issued it. */
export function subjectOf(socket: Socket): string {
  if (!(socket instanceof TLSSocket) || !socket.authorized) return '';
  // A certificate may have no subject, whatever its type says.
  return socket.getPeerX509Certificate()?.subject?.replaceAll('\n', ',') ?? '';
}
