/**
 * The two gRPC listeners. The client listener serves control calls, the cache, health checks and reflection. The node
 * listener serves only control calls, on the peer port, where each connection is already authenticated.
 *
 * Invariants for clients: at most `connectionsMax` sockets are open, including those that haven't sent anything yet. A
 * socket is closed if it doesn't send the HTTP/2 preface within `prefaceMs`, or doesn't log in within `loginMs`.
 */
import { createServer, type Socket } from 'node:net';
import {
  countLimitHit,
  InputBudget,
  parseTraceParent,
  SMALL_INPUT_BYTES,
  withCorrelationId,
  type ClientMemory,
  type MetricsRegistry,
} from '../../foundation/base/index.js';
import { CLIENT_NAME_HEADER, isClientName } from '../../foundation/cache-codec/index.js';
import { MalformedMessage } from '../../foundation/base/protobuf/index.js';
import type {
  Caller,
  CloseListener,
  ControlHandler,
  ControlMethods,
  NodeCallServer,
  RpcServer,
} from '../../foundation/ports/index.js';
import { callerOf, closeServer, listenOn, peekFirstBytes, type Admit, type Protect } from '../tcp/listen.js';
import { boundAddress, parseAddress } from '../tcp/address.js';
import { serveAfterPause } from '../tcp/client-holders.js';
import type { NodePort } from '../peers/node-port.js';
import { cacheMethods } from './cache-calls.js';
import {
  CONTROL_MESSAGE_BYTES_MAX,
  CONTROL_RPCS,
  TRACE_PARENT_KEY,
  type ControlRpc,
} from './control-services.js';
import { createHealthService } from './health.js';
import { reflectionMethods } from './reflection.js';
import { readRequest, type LogIn, type Method, type ServerCall } from './server-call.js';
import { GrpcServer, type ConnectionLimits } from './server.js';

const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
/** The number of connections that can wait to be accepted while the event loop is busy. */
const BACKLOG = 1024;
/** How long a new connection has to send the preface. */
export const PREFACE_MS = 10_000;
/** How long a connection has to log in, if a login is required. The Redis listeners use the same limit. */
export const LOGIN_MS = 30_000;
/** How many times a connection's login is checked within the login timeout. */
const LOGIN_CHECKS = 6;

/** Limits for the node listener. Each calling node opens only one connection to it, and calls are rare. */
const NODE_CONNECTIONS_MAX = 1024;
const NODE_STREAMS_MAX = 256;
/** How long in-flight calls from other nodes have to finish when the listener closes. */
const NODE_GRACE_MS = 500;

export interface GrpcServerLimits extends ConnectionLimits {
  readonly grpcConnectionsMax: number;
  /** How long in-flight calls have to finish when the listener closes. */
  readonly requestTimeoutMs: number;
}

export interface GrpcServerOptions {
  readonly limits: GrpcServerLimits;
  readonly metrics: MetricsRegistry;
  readonly admit: Admit;
  /** The budget for partially received messages. */
  readonly input: InputBudget;
  readonly clientMemory?: ClientMemory;
  /** Omit for plaintext. */
  readonly protect?: Protect | null;
}

/** The listener for clients. */
export function createGrpcServer({
  limits,
  metrics,
  admit,
  input,
  clientMemory,
  protect,
}: GrpcServerOptions): RpcServer {
  return {
    listen(address, handlers, done) {
      const logIn: LogIn = (call, then) => {
        const { caller } = call.connection;
        const name = call.header(CLIENT_NAME_HEADER);
        if (isClientName(name)) caller.name ??= name;
        handlers.logIn(caller, call.header('authorization'), (given) => {
          if (given.rejection === null) call.onLogin();
          then(given);
        });
      };
      const health = createHealthService(handlers);
      const methods = [
        ...cacheMethods(logIn),
        ...controlMethods(logIn, handlers.replyToHello),
        ...health.methods,
        ...reflectionMethods(),
      ];
      const server = new GrpcServer(new Map(methods), {
        limits,
        input,
        clientMemory,
        onTooLarge: () => countLimitHit(metrics, 'grpc_request_bytes'),
        onCutOff: (reason) => countCutOff(metrics, reason),
      });
      const connections = acceptGrpcConnections(
        address,
        {
          connectionsMax: limits.grpcConnectionsMax,
          prefaceMs: PREFACE_MS,
          loginMs: LOGIN_MS,
          needsLogin: handlers.needsLogin,
          metrics,
          admit,
          protect: protect ?? null,
          serve: (socket, caller) => server.serve(socket, caller, !handlers.needsLogin(caller)),
        },
        (error, bound) => {
          if (error !== null) health.end();
          done(error, bound, close);
        },
      );
      const close: CloseListener = (closed) => {
        health.end();
        connections.stop();
        server.shutDown(limits.requestTimeoutMs, () => connections.close(closed));
      };
    },
  };
}

/** The listener for other nodes. */
export function createGrpcNodeServer(port: NodePort): NodeCallServer {
  return {
    listen(address, control, done) {
      const methods = CONTROL_RPCS.map((rpc): [string, Method] => [
        rpc.path,
        (call) => {
          call.onLogin();
          readRequest(call, CONTROL_MESSAGE_BYTES_MAX, (request) =>
            handleControlCall(call, rpc, control, request),
          );
        },
      ]);
      const server = new GrpcServer(new Map(methods), {
        limits: {
          grpcStreamsMax: NODE_STREAMS_MAX,
          grpcMessageBytesMax: CONTROL_MESSAGE_BYTES_MAX,
          outputBytesMax: Infinity,
        },
        input: new InputBudget(Infinity, () => undefined),
        onCutOff: () => undefined,
      });
      const open = new Set<Socket>();
      const accept = (socket: Socket): void => {
        if (open.size >= NODE_CONNECTIONS_MAX) return void socket.destroy();
        open.add(socket);
        socket.once('close', () => open.delete(socket));
        awaitPreface(socket, PREFACE_MS, (isHttp2) => {
          if (isHttp2) server.serve(socket, callerOf(socket), true);
          else socket.destroy();
        });
      };
      port.listen('grpc', address, accept, (error, bound, release) => {
        const close: CloseListener = (closed) =>
          server.shutDown(NODE_GRACE_MS, () => {
            for (const socket of open) socket.destroy();
            release(closed);
          });
        done(error, bound, close);
      });
    },
  };
}

/**
 * The control methods of the client listener. Some calls need no login, so most requests are read before the login is
 * checked. Their size limit is small, because anyone can send them. Restore requests are the exception: they carry keys
 * and users and may be large, so their login is checked first.
 */
function controlMethods(logIn: LogIn, replyToHello?: ControlHandler): [string, Method][] {
  return CONTROL_RPCS.map((rpc) => {
    const small: Method = (call) =>
      readRequest(call, SMALL_INPUT_BYTES, (request) =>
        rpc.method === 'hello' && replyToHello !== undefined
          ? handleControlCall(call, rpc, replyToHello, request)
          : logIn(call, ({ control }) => handleControlCall(call, rpc, control, request)),
      );
    const large: Method = (call) =>
      logIn(call, ({ rejection, control }) => {
        if (rejection !== null) call.fail(rejection);
        else if (!call.isOver)
          readRequest(call, call.connection.options.limits.grpcMessageBytesMax, (request) =>
            handleControlCall(call, rpc, control, request),
          );
      });
    return [rpc.path, rpc.method.startsWith('restore') ? large : small];
  });
}

function handleControlCall(
  call: ServerCall,
  { method, action, request, response }: ControlRpc,
  handler: ControlHandler,
  bytes: Uint8Array,
): void {
  let decoded;
  try {
    decoded = request.decode(bytes);
  } catch (error) {
    if (!(error instanceof MalformedMessage)) throw error;
    const message = `malformed control message: ${error.message}`;
    return call.fail({ code: 'INVALID_ARGUMENT', message });
  }
  const whole = withCorrelationId(
    action === undefined ? decoded : { action, ...decoded },
    parseTraceParent(call.header(TRACE_PARENT_KEY))?.traceId,
  );
  const reply: Parameters<ControlHandler>[2] = (failure, result) => {
    if (failure === null && result) call.reply(response.encode(result));
    else call.fail(failure ?? { code: 'INTERNAL', message: `${method}: no response` });
  };
  handler(method, whole as ControlMethods[typeof method]['request'], reply, call.timeLeftMs);
}

export interface GrpcConnections {
  /** Stops accepting connections. */
  stop(): void;
  /** Closes the open connections, and calls back once the address is free. */
  close: CloseListener;
}

interface Connection {
  readonly socket: Socket;
  /** Null until the connection has sent the HTTP/2 preface. */
  caller: Caller | null;
  /** The number of consecutive checks at which the connection had no login. */
  checksWithoutLogin: number;
}

interface Options {
  readonly connectionsMax: number;
  readonly metrics: MetricsRegistry;
  /** Returns whether the process can accept the connection, and closes it if not. */
  readonly admit: Admit;
  readonly prefaceMs: number;
  readonly loginMs: number;
  readonly needsLogin: (caller: Caller) => boolean;
  /** Undefined or null for plaintext. */
  readonly protect?: Protect | null;
  /** Called for each connection that has sent the HTTP/2 preface. */
  readonly serve: (socket: Socket, caller: Caller) => void;
}

type CutOffReason = 'protocol' | 'no_login' | 'output_limit' | 'client_memory';

function countCutOff(metrics: MetricsRegistry, reason: CutOffReason): void {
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
  const rejected = metrics.counter('connections_rejected_total', 'Connections rejected', { reason: 'limit' });
  const cutOff = (connection: Connection, reason: CutOffReason): void => {
    if (connection.socket.destroyed) return;
    countCutOff(metrics, reason);
    connection.socket.destroy();
  };
  metrics.gaugeRow('connections', 'Open client connections', { protocol: 'grpc' }, () => open.size);

  const loginChecks = setInterval(() => {
    for (const connection of open.values()) {
      if (connection.caller === null || !options.needsLogin(connection.caller))
        connection.checksWithoutLogin = 0;
      else if (++connection.checksWithoutLogin > LOGIN_CHECKS) cutOff(connection, 'no_login');
    }
  }, options.loginMs / LOGIN_CHECKS).unref();

  const identify = (socket: Socket): void =>
    awaitPreface(socket, options.prefaceMs, (isHttp2) => {
      const connection = open.get(peerName(socket));
      if (connection === undefined) return;
      if (!isHttp2) return cutOff(connection, 'protocol');
      serveAfterPause(socket, () => {
        connection.caller = callerOf(socket);
        options.serve(socket, connection.caller);
      });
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
    // Connections are keyed by the client's address and port. Two connections have the same key if the client connects
    // from one port to two of this machine's addresses. Close the older connection, so that its calls never get the
    // newer connection's login.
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

/** Returns the client's address and port, which are the same for a TCP socket and the TLS socket that wraps it. */
function peerName(socket: Socket): string {
  return `${socket.remoteAddress ?? ''}:${socket.remotePort ?? 0}`;
}

/**
 * `done` gets whether the connection starts with the HTTP/2 preface. It also gets false if the first bytes don't arrive
 * in time.
 */
function awaitPreface(socket: Socket, prefaceMs: number, done: (isHttp2: boolean) => void): void {
  peekFirstBytes(socket, PREFACE.length, prefaceMs, (bytes) => done(bytes !== null && PREFACE.equals(bytes)));
}

function listenError(error: Error, address: string): Error {
  const code = (error as { code?: unknown }).code;
  if (code !== 'EADDRINUSE') return error;
  return Object.assign(new Error(`${address} is in use`, { cause: error }), { code });
}
