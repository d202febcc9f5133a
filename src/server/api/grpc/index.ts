/**
 * The gRPC front end, which serves unary calls, batches, pipelines, watches and the shard map. Networking is in
 * adapters/grpc.
 */
export type { GrpcLimits } from './call-deps.js';
export { OperationGuard } from './operation-guard.js';
export {
  callFailure,
  createCacheServer,
  rejectCalls,
  rejectUninitialized,
  type CacheServer,
  type CacheServerDeps,
} from './server.js';
