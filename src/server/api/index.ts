/**
 * The front ends: the Redis protocol, gRPC and HTTP. They never use sockets directly, and do all I/O through the
 * interfaces in foundation/ports/.
 */
export { SCRIPT_BYTES_MAX } from '../../shard/lua/index.js';
export { decodeLibraries } from './function-libraries.js';
export { FunctionStore } from './function-store.js';
export { LimitHits } from './limit-hits.js';
export { DIGEST_LENGTH, ScriptCache } from './script-cache.js';
export { ScriptStore } from './script-store.js';
export { OUTPUT_SOFT_MS } from './stream-flow-control.js';
export { SUPPORT } from './support.js';
export { TagSweeper, type LoadSdk } from './tag-sweeper.js';
export * from './grpc/index.js';
export * from './http/index.js';
export * from './resp/index.js';
