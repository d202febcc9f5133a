/** Helpers for gRPC listeners in tests: production or custom limits, and handlers that serve only one kind of call. */
import { createGrpcServer, type GrpcServerLimits } from '../../../src/adapters/grpc/listeners.js';
import { rejectUninitialized } from '../../../src/server/api/index.js';
import { InputBudget, MetricsRegistry } from '../../../src/foundation/base/index.js';
import type {
  CacheHandler,
  ControlHandler,
  RpcHandlers,
  RpcServer,
} from '../../../src/foundation/ports/index.js';
import { withoutLogins } from '../access.js';

export const GRPC_LIMITS: GrpcServerLimits = {
  grpcConnectionsMax: 100,
  grpcStreamsMax: 256,
  grpcMessageBytesMax: 16 * 1024 * 1024,
  outputBytesMax: 32 * 1024 * 1024,
  requestTimeoutMs: 500,
};

export function grpcServer(
  limits: Partial<GrpcServerLimits> = {},
  metrics: MetricsRegistry = new MetricsRegistry(),
  input: InputBudget = new InputBudget(Infinity, () => undefined),
): RpcServer {
  return createGrpcServer({ limits: { ...GRPC_LIMITS, ...limits }, metrics, input, admit: () => true });
}

/** Handlers that serve only control calls, like a node that hasn't joined a cluster yet. */
export function onlyControl(control: ControlHandler): RpcHandlers {
  return withoutLogins(control, rejectUninitialized(), false);
}

/** Handlers that serve the cache and report ready. */
export function onlyCache(cache: CacheHandler): RpcHandlers {
  return withoutLogins(
    (method, _request, reply) => reply({ code: 'UNAVAILABLE', message: method }, null),
    cache,
    true,
  );
}
