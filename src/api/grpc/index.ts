/** The gRPC front end: single calls, batches, streams of operations, the shard map. Sockets are in adapters/grpc. */
export type { GrpcLimits } from './call-deps.js';
export { OperationGuard } from './operation-guard.js';
export {
  callFailure,
  createCacheServer,
  refuseCalls,
  refuseUninitialised,
  type CacheServer,
  type CacheServerDeps,
} from './server.js';
