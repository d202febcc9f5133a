/**
 * Accepts the TCP connections of the gRPC listener, and limits them.
 *
 * Invariants: at most `connectionsMax` sockets are open, including those that have sent nothing yet. A socket
 * that does not send the preface of HTTP/2 within `prefaceMs` is closed. One that lacks a
 * login for `loginMs` is closed, too, so that strangers keep no places from others.
 */
import { createServer, type Socket } from 'node:net';
import { equalBytes, type MetricsRegistry } from '../../base/index.js';
import type { Caller, CloseListener } from '../../ports/index.js';
import { PREFACE } from '../http2/frames.js';
import { boundAddress, parseAddress } from '../tcp/address.js';
import { peekFirstBytes } from '../tcp/first-bytes.js';
import { closeServer, listenOn } from '../tcp/listen.js';
import type { Admit, Protect } from '../tcp/streams.js';
import { callerOf } from '../access/callers.js';

/** Connections that wait to be accepted while the event loop is busy. */
const BACKLOG = 1024;
/** How long a new connection may take for the first 24 bytes of HTTP/2. */
export const PREFACE_MS = 10_000;
/** How long a connection may be without a login that it needs, as at the listeners for Redis clients. */
export const LOGIN_MS = 30_000;
/** How often the logins are looked at in that time. */
const LOGIN_CHECKS = 6;

export interface GrpcConnections {
  /** Accepts no more connections. */
  stop(): void;
  /** Closes the open connections; calls back once the address is free. */
  close: CloseListener;
}

interface Connection {
  readonly socket: Socket;
  /** Null until the connection speaks HTTP/2. */
  caller: Caller | null;
  /** The checks in a row at which it lacked a login. */
  checksWithoutLogin: number;
}

interface Options {
  readonly connectionsMax: number;
  readonly metrics: MetricsRegistry;
  /** Returns whether the process can take the connection; closes it if not. */
  readonly admit: Admit;
  readonly prefaceMs: number;
  readonly loginMs: number;
  readonly lacksLogin: (caller: Caller) => boolean;
  /** Undefined or null: without TLS. */
  readonly protect?: Protect | null;
  /** Takes a connection that speaks HTTP/2. */
  readonly serve: (socket: Socket, caller: Caller) => void;
}

type CutOffReason = 'protocol' | 'no_login' | 'output_limit';

export function countCutOff(metrics: MetricsRegistry, reason: CutOffReason): void {
  metrics.counter('connections_cut_off_total', 'Client connections closed by the node', { reason }).inc();
}

/** `done` gets the bound address. */
export function acceptGrpcConnections(
  address: string,
  options: Options,
  done: (error: Error | null, bound: string) => void,
): GrpcConnections {
  const { metrics } = options;
  const open = new Map<string, Connection>();
  const rejected = metrics.counter('connections_rejected_total', 'Connections refused', { reason: 'limit' });
  const cutOff = (connection: Connection, reason: CutOffReason): void => {
    if (connection.socket.destroyed) return;
    countCutOff(metrics, reason);
    connection.socket.destroy();
  };
  metrics.gaugeRow('connections', 'Open client connections', { protocol: 'grpc' }, () => open.size);

  const loginChecks = setInterval(() => {
    for (const connection of open.values()) {
      if (connection.caller === null || !options.lacksLogin(connection.caller))
        connection.checksWithoutLogin = 0;
      else if (++connection.checksWithoutLogin > LOGIN_CHECKS) cutOff(connection, 'no_login');
    }
  }, options.loginMs / LOGIN_CHECKS).unref();

  const identify = (socket: Socket): void =>
    awaitPreface(socket, options.prefaceMs, (isHttp2) => {
      const connection = open.get(peerName(socket));
      if (connection === undefined) return;
      if (!isHttp2) return cutOff(connection, 'protocol');
      connection.caller = callerOf(socket);
      options.serve(socket, connection.caller);
    });
  const begin = options.protect?.(identify) ?? identify;
  const asked = parseAddress(address);
  const server = createServer({ noDelay: true, allowHalfOpen: false }, (socket) => {
    // Every error is followed by 'close', which is handled.
    socket.on('error', () => undefined);
    if (open.size >= options.connectionsMax) {
      rejected.inc();
      socket.destroy();
      return;
    }
    if (!options.admit(socket, false)) return;
    const peer = peerName(socket);
    const connection = { socket, caller: null, checksWithoutLogin: 0 };
    // One port of a client can be connected to two addresses of this machine. Its calls must not get the other one's login.
    open.get(peer)?.socket.destroy();
    open.set(peer, connection);
    socket.once('close', () => {
      if (open.get(peer) === connection) open.delete(peer);
    });
    begin(socket);
  });
  listenOn(server, { ...asked, backlog: BACKLOG }, address, (error) => {
    if (error !== null) clearInterval(loginChecks);
    done(
      error === null ? null : listenError(error, address),
      error === null ? boundAddress(asked, server.address()) : '',
    );
  });
  let isFree = false;
  let whenFree: (() => void) | null = null;
  return {
    stop() {
      clearInterval(loginChecks);
      closeServer(server, () => {
        isFree = true;
        whenFree?.();
      });
    },
    close(closed) {
      for (const { socket } of open.values()) socket.destroy();
      if (isFree) closed();
      else whenFree = closed;
    },
  };
}

/** The same for a TCP socket and for the TLS socket above it. */
function peerName(socket: Socket): string {
  return `${socket.remoteAddress ?? ''}:${socket.remotePort ?? 0}`;
}

/**
 * `done` gets whether the connection begins with the preface of HTTP/2; false also if its first bytes don't
 * come in time.
 */
export function awaitPreface(socket: Socket, prefaceMs: number, done: (isHttp2: boolean) => void): void {
  peekFirstBytes(socket, PREFACE.length, prefaceMs, (bytes) =>
    done(bytes !== null && equalBytes(bytes, PREFACE)),
  );
}

function listenError(error: Error, address: string): Error {
  const code = (error as { code?: unknown }).code;
  if (code !== 'EADDRINUSE') return error;
  return Object.assign(new Error(`${address} is in use`, { cause: error }), { code });
}
