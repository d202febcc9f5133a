/**
 * Code shared by all TCP listeners: listening and closing, peeking at a connection's first bytes, and identifying its
 * caller.
 */
import { isIP, type Server, type Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { Caller } from '../../foundation/ports/index.js';
import { NameResolver } from '../dns/name-resolver.js';
import { formatAddress } from './address.js';

/**
 * Idle time before TCP keep-alive probes start, as in Redis. Without them, a client that disappears without a FIN would
 * hold its connection and quota forever.
 */
const KEEP_ALIVE_MS = 300_000;

/** This process's servers, keyed by their configured address. */
const servers = new Map<string, Server>();

/**
 * Returns whether a new connection is allowed, and closes it if not. `isPlain` means that the connection is
 * unencrypted, so the reason for a rejection can be written to it.
 */
export type Admit = (socket: Socket, isPlain: boolean) => boolean;

/**
 * Wraps a listener in TLS. Returns a function that takes raw TCP connections and passes the accepted ones to `serve`.
 * `isForHealthChecks` marks a plaintext connection that may only make health checks.
 */
export type Protect = (
  serve: (socket: Socket, isForHealthChecks?: boolean) => void,
) => (socket: Socket) => void;

/** Starts listening, and calls `done` once. If listening fails, the error message includes the address. */
export function listenOn(
  server: Server,
  where: { host: string; port: number; backlog: number },
  address: string,
  done: (error: Error | null) => void,
): void {
  const failed = (error: Error): void => done(listenError(error, address));
  if (isIP(where.host) === 0) {
    new NameResolver().lookup(where.host, {}, (error, host) =>
      error === null ? listenOn(server, { ...where, host: host as string }, address, done) : failed(error),
    );
    return;
  }
  server.once('error', failed);
  server.prependListener('connection', (socket) => socket.setKeepAlive(true, KEEP_ALIVE_MS));
  server.listen(where, () => {
    server.off('error', failed);
    // Later errors affect only single connections, for example when no file descriptor is left.
    server.on('error', () => undefined);
    servers.set(address, server);
    server.once('close', () => servers.get(address) === server && servers.delete(address));
    done(null);
  });
}

/**
 * Serves a connection that another process accepted, as if the server at this address had accepted it. Closes it if
 * there is no such server.
 */
export function adoptConnection(address: string, socket: Socket): void {
  const server = servers.get(address);
  if (server?.listening !== true) return void socket.destroy();
  socket.allowHalfOpen = 'allowHalfOpen' in server && server.allowHalfOpen === true;
  socket.setNoDelay(true);
  server.emit('connection', socket);
}

/** Wraps a `listen` error, adding the address to its message and keeping its code, such as `EADDRINUSE`. */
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
 * Reads the first `count` bytes without consuming them. `done` gets the bytes, or null if they don't arrive in time or
 * the other side ends the stream first. `done` isn't called if the socket is closed.
 */
export function peekFirstBytes(
  socket: Socket,
  count: number,
  waitMs: number,
  done: (bytes: Uint8Array | null) => void,
): void {
  const finish = (bytes: Buffer | null): void => {
    clearTimeout(timer);
    socket.off('readable', poll);
    socket.off('close', stop);
    if (bytes !== null) socket.unshift(bytes);
    done(bytes);
  };
  const poll = (): void => {
    const bytes = socket.read(count) as Buffer | null;
    if (bytes === null) {
      if (socket.readableEnded) finish(null);
    } else finish(bytes.length === count ? bytes : null);
  };
  const stop = (): void => clearTimeout(timer);
  const timer = setTimeout(() => finish(null), waitMs);
  timer.unref();
  socket.on('readable', poll);
  socket.once('close', stop);
  // Check now, because bytes that an earlier call put back with `unshift` don't trigger a `readable` event.
  if (socket.readableLength > 0) poll();
}

/** The information about a client's connection that listeners pass to the node. */
export function callerOf(socket: Socket): Caller {
  return {
    address: formatAddress(socket.remoteAddress, socket.remotePort),
    subject: subjectOf(socket),
    onClose: (listener) => (socket.destroyed ? listener() : void socket.once('close', listener)),
  };
}

/** The client certificate's subject, such as `O=Shop,CN=alice`. Empty unless the CA issued the certificate. */
export function subjectOf(socket: Socket): string {
  if (!(socket instanceof TLSSocket) || !socket.authorized) return '';
  // A certificate may have no subject, despite what its type declares.
  return socket.getPeerX509Certificate()?.subject?.replaceAll('\n', ',') ?? '';
}
