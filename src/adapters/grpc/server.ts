/**
 * The gRPC listener for clients: control calls, the cache, health and reflection on one address.
 *
 * There are limits for connections (connections.ts), for the calls and unread answers of a connection
 * (http2/connection.ts), for the size of a message, and for the memory of all messages that have arrived in part
 * (message-input.ts). A message above the limit, compressed or not, ends its call with RESOURCE_EXHAUSTED.
 */
import type { Socket } from 'node:net';
import { status } from '@grpc/grpc-js';
import {
  ERROR_REASONS,
  SMALL_INPUT_BYTES,
  type InputBudget,
  type MetricsRegistry,
} from '../../base/index.js';
import type { Caller, CloseListener, ControlFailure, ControlHandler, RpcServer } from '../../ports/index.js';
import { Http2Connection } from '../http2/connection.js';
import { PREFACE } from '../http2/frames.js';
import { encodeHeaders } from '../http2/hpack.js';
import type { Http2Stream } from '../http2/stream.js';
import type { Admit, Protect } from '../tcp/streams.js';
import { cacheMethods, type LogIn } from './cache-calls.js';
import { acceptGrpcConnections, countCutOff, LOGIN_MS, PREFACE_MS } from './connections.js';
import { answerControlCall, CONTROL_RPCS, REASON_KEY, TRACE_PARENT_KEY } from './control-services.js';
import { createHealthService } from './health.js';
import { reflectionMethods } from './reflection.js';
import { readRequest, ServerCall, type CallOrigin, type Method } from './server-call.js';

const NOT_GRPC = encodeHeaders({ ':status': '415' });

export interface GrpcServerLimits {
  readonly grpcConnectionsMax: number;
  /** Open calls of one connection. */
  readonly grpcStreamsMax: number;
  /** One message in either direction, after decompression. */
  readonly grpcMessageBytesMax: number;
  /** Answers that the client of one connection may leave unread. */
  readonly outputBytesMax: number;
  /** Calls under way get this long when the server closes. */
  readonly requestTimeoutMs: number;
}

export interface GrpcServerOptions {
  readonly limits: GrpcServerLimits;
  readonly metrics: MetricsRegistry;
  readonly admit: Admit;
  /** For messages that have arrived in part. */
  readonly input: InputBudget;
  /** Undefined: without TLS. */
  readonly protect?: Protect | null;
}

export function createGrpcServer({ limits, metrics, admit, input, protect }: GrpcServerOptions): RpcServer {
  return {
    listen(address, handlers, done) {
      const logIn: LogIn = (call, then) => {
        const { caller, connection } = call.origin;
        const authorization = call.header('authorization');
        if (connection.hasLogin) return handlers.logIn(caller, authorization, then);
        handlers.logIn(caller, authorization, (given) => {
          if (given.refusal === null) connection.onLogin();
          then(given);
        });
      };
      const health = createHealthService(handlers);
      const methods = new Map([
        ...cacheMethods(logIn),
        ...controlMethods(logIn, handlers.answerHello),
        ...health.methods,
        ...reflectionMethods(),
      ]);
      const open = new Set<Http2Connection>();
      let isClosing = false;
      const serve = (socket: Socket, caller: Caller): void => {
        socket.read(PREFACE.length);
        const connection = new Http2Connection(socket, {
          streamsMax: limits.grpcStreamsMax,
          outputBytesMax: limits.outputBytesMax,
          lacksLogin: handlers.lacksLogin(caller),
          onStream: (stream, headers) => dispatch(methods, origin, stream, headers),
          onCutOff: (reason) => countCutOff(metrics, reason),
        });
        const origin: CallOrigin = { connection, caller, input, messageBytesMax: limits.grpcMessageBytesMax };
        open.add(connection);
        if (isClosing) connection.drain();
        socket.once('close', () => {
          open.delete(connection);
          if (open.size === 0) whenDrained?.();
        });
      };
      const connections = acceptGrpcConnections(
        address,
        {
          connectionsMax: limits.grpcConnectionsMax,
          prefaceMs: PREFACE_MS,
          loginMs: LOGIN_MS,
          lacksLogin: handlers.lacksLogin,
          metrics,
          admit,
          protect: protect ?? null,
          serve,
        },
        (error, bound) => {
          if (error !== null) health.end();
          done(error, bound, close);
        },
      );
      let whenDrained: (() => void) | null = null;
      const close: CloseListener = (closed) => {
        isClosing = true;
        health.end();
        connections.stop();
        for (const connection of open) connection.drain();
        const finish = (): void => {
          whenDrained = null;
          clearTimeout(timer);
          connections.close(closed);
        };
        const timer = setTimeout(finish, open.size === 0 ? 0 : limits.requestTimeoutMs);
        whenDrained = finish;
      };
    },
  };
}

function dispatch(
  methods: ReadonlyMap<string, Method>,
  origin: CallOrigin,
  stream: Http2Stream,
  headers: ReadonlyMap<string, string>,
): void {
  if (headers.get('content-type')?.startsWith('application/grpc') !== true) return stream.end(NOT_GRPC);
  const call = new ServerCall(origin, stream, headers);
  const path = call.header(':path');
  const method = methods.get(path);
  if (method === undefined)
    call.finish(status.UNIMPLEMENTED, `this server has no method ${path.slice(0, 200)}`);
  else if (!call.isOver) method(call);
}

/** Their requests are read before the login, since some need none. So they have to be small, except for the keys and users of a restore. */
function controlMethods(logIn: LogIn, answerHello?: ControlHandler): [string, Method][] {
  return CONTROL_RPCS.map((rpc) => {
    const answer = (call: ServerCall, control: ControlHandler, request: Uint8Array): void =>
      answerControlCall(rpc, control, request, call.header(TRACE_PARENT_KEY), (outcome) => {
        if ('code' in outcome) failControlCall(call, outcome);
        else call.answer(outcome);
      });
    const small: Method = (call) =>
      readRequest(call, SMALL_INPUT_BYTES, (request) =>
        rpc.method === 'hello' && answerHello !== undefined
          ? answer(call, answerHello, request)
          : logIn(call, ({ control }) => answer(call, control, request)),
      );
    const large: Method = (call) =>
      logIn(call, ({ refusal, control }) => {
        if (refusal !== null) failControlCall(call, refusal);
        else if (!call.isOver)
          readRequest(call, call.origin.messageBytesMax, (request) => answer(call, control, request));
      });
    return [rpc.path, rpc.method.startsWith('restore') ? large : small];
  });
}

function failControlCall(call: ServerCall, { code, message }: ControlFailure): void {
  call.finish(status[ERROR_REASONS[code].grpc], message, { [REASON_KEY]: code });
}
