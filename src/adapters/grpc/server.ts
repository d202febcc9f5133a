/**
 * The gRPC listener for clients (grpc-js): control calls, the cache, health and reflection on one address.
 *
 * There are limits for connections (connections.ts), calls of a connection, the size of a message, and the
 * memory of all messages that have arrived in part (message-input.ts). A message above the limit, compressed or
 * not, ends its call with RESOURCE_EXHAUSTED.
 */
import {
  logVerbosity,
  Server,
  ServerCredentials,
  ServerInterceptingCall,
  setLogVerbosity,
  type ServerOptions,
} from '@grpc/grpc-js';
import type { InputBudget, MetricsRegistry } from '../../base/index.js';
import type { CloseListener, RpcServer } from '../../ports/index.js';
import { CACHE_PATHS, interceptCacheCall, type LogIn } from './cache-calls.js';
import { acceptGrpcConnections, LOGIN_MS, PREFACE_MS, type OutputLedger } from './connections.js';
import { ignoreClosedStreams } from './closed-streams.js';
import { addControlServices } from './control-services.js';
import { addHealthService } from './health.js';
import { acceptOnlySmallMessages, countInput } from './message-input.js';
import { addReflection } from './reflection.js';
import { asIs } from '../tcp/buffers.js';
import type { Admit, Protect } from '../tcp/streams.js';

/** An idle connection gets a ping after this time, and is closed if no answer comes. */
const KEEPALIVE_MS = 30_000;
const KEEPALIVE_TIMEOUT_MS = 20_000;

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
  setLogVerbosity(logVerbosity.NONE); // it would write to standard error; callers get all failures
  return {
    listen(address, handlers, done) {
      const logIn: LogIn = (peer, metadata, then) => {
        const caller = connections.callerAt(peer);
        if (caller !== null) handlers.logIn(caller, String(metadata.get('authorization')[0] ?? ''), then);
      };
      const server = new Server(serverOptions(limits, logIn, input, () => connections.output));
      addControlServices(server, (call, then) =>
        logIn(call.getPeer(), call.metadata, ({ control }) => then(control)),
      );
      // The interceptor takes the calls. They are registered only to make their paths known.
      for (const { path, type } of CACHE_PATHS) server.register(path, neverCalled, asIs, asIs, type);
      const endHealth = addHealthService(server, handlers.ready);
      addReflection(server);
      ignoreClosedStreams(server);
      const injector = server.createConnectionInjector(ServerCredentials.createInsecure());
      const connections = acceptGrpcConnections(
        address,
        {
          connectionsMax: limits.grpcConnectionsMax,
          outputBytesMax: limits.outputBytesMax,
          prefaceMs: PREFACE_MS,
          loginMs: LOGIN_MS,
          lacksLogin: handlers.lacksLogin,
          metrics,
          admit,
          protect: protect ?? null,
          serve: (socket) => injector.injectConnection(socket),
        },
        (error, bound) => {
          if (error !== null) endHealth();
          done(error, bound, close);
        },
      );
      const close: CloseListener = (closed) => {
        endHealth();
        connections.stop();
        shutDown(server, limits.requestTimeoutMs, () => connections.close(closed));
      };
    },
  };
}

function serverOptions(
  limits: GrpcServerLimits,
  logIn: LogIn,
  input: InputBudget,
  output: () => OutputLedger,
): ServerOptions {
  return {
    'grpc.max_receive_message_length': limits.grpcMessageBytesMax,
    'grpc.max_send_message_length': limits.grpcMessageBytesMax,
    'grpc.max_concurrent_streams': limits.grpcStreamsMax,
    'grpc.keepalive_time_ms': KEEPALIVE_MS,
    'grpc.keepalive_timeout_ms': KEEPALIVE_TIMEOUT_MS,
    // Channelz would count every call and message for a page that is not served.
    'grpc.enable_channelz': 0,
    interceptors: [
      (method, call) => {
        countInput(call, input);
        const cacheCall = interceptCacheCall(method.path, call, logIn, output());
        if (cacheCall === null) acceptOnlySmallMessages(call);
        return cacheCall ?? new ServerInterceptingCall(call);
      },
    ],
  };
}

/**
 * Sends clients GOAWAY, and gives open calls `graceMs` to end. Connections that are left are closed by the
 * caller.
 */
export function shutDown(server: Server, graceMs: number, closed: () => void): void {
  let isDone = false;
  const finish = (): void => {
    if (isDone) return;
    isDone = true;
    clearTimeout(timer);
    server.forceShutdown();
    closed();
  };
  const timer = setTimeout(finish, graceMs);
  server.tryShutdown(finish);
}

function neverCalled(): void {
  throw new Error('a call of the cache got past its interceptor');
}
