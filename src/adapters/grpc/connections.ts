/**
 * Accepts the TCP connections of the gRPC listener, because the gRPC library can't limit them.
 *
 * Invariants: at most `connectionsMax` sockets are open, including those that have sent nothing yet. A socket
 * that does not send the preface of HTTP/2 within `prefaceMs` is closed before the library sees it. One that lacks a
 * login for `loginMs` is closed, too, so that strangers keep no places from others.
 */
import { createServer, type Socket } from 'node:net';
import { equalBytes, type MetricsRegistry } from '../../base/index.js';
import type { Caller, CloseListener } from '../../ports/index.js';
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
const PREFACE = new TextEncoder().encode('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');

/** Counts the queued answers of each connection. `peer` is HOST:PORT as grpc-js writes it. */
export interface OutputLedger {
  /** Answers were queued. Above the limit the connection is closed, with all its calls. */
  queued(peer: string, bytes: number): void;
  /** Queued answers were sent, or dropped. */
  released(peer: string, bytes: number): void;
  /** Closes the connection at once, since the client does not read its answers. */
  cut(peer: string): void;
}

export interface GrpcConnections {
  readonly output: OutputLedger;
  /** Null: the connection is closed. */
  callerAt(peer: string): Caller | null;
  /** Accepts no more connections. */
  stop(): void;
  /** Closes the open connections; calls back once the address is free. */
  close: CloseListener;
}

interface Connection {
  readonly socket: Socket;
  /** Queued answers of all its calls. */
  unsentBytes: number;
  /** Null until the connection speaks HTTP/2. */
  caller: Caller | null;
  /** The checks in a row at which it lacked a login. */
  checksWithoutLogin: number;
}

interface Options {
  readonly connectionsMax: number;
  /** Answers that a connection's client may leave unread. */
  readonly outputBytesMax: number;
  readonly metrics: MetricsRegistry;
  /** Returns whether the process can take the connection; closes it if not. */
  readonly admit: Admit;
  readonly prefaceMs: number;
  readonly loginMs: number;
  readonly lacksLogin: (caller: Caller) => boolean;
  /** Undefined or null: without TLS. */
  readonly protect?: Protect | null;
  /** Takes a connection that speaks HTTP/2. */
  readonly serve: (socket: Socket) => void;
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
  const cutOff = (connection: Connection, reason: 'protocol' | 'no_login' | 'output_limit'): void => {
    if (connection.socket.destroyed) return;
    metrics.counter('connections_cut_off_total', 'Client connections closed by the node', { reason }).inc();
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
      options.serve(socket);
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
    const connection = { socket, unsentBytes: 0, caller: null, checksWithoutLogin: 0 };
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
    callerAt: (peer) => open.get(peer)?.caller ?? null,
    output: {
      queued(peer, bytes) {
        const connection = open.get(peer);
        if (connection === undefined) return;
        connection.unsentBytes += bytes;
        if (connection.unsentBytes > options.outputBytesMax) cutOff(connection, 'output_limit');
      },
      released(peer, bytes) {
        const connection = open.get(peer);
        if (connection !== undefined) connection.unsentBytes -= bytes;
      },
      cut(peer) {
        const connection = open.get(peer);
        if (connection !== undefined) cutOff(connection, 'output_limit');
      },
    },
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

/** As grpc-js names the peer of a call: without the brackets of IPv6. */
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
