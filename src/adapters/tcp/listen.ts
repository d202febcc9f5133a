/** Listening and closing, for all TCP adapters. */
import type { Server, Socket } from 'node:net';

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
