/**
 * Owns each client request from `submit` to its result. The front ends import only port.ts. This file adds the parts
 * that a node is assembled from.
 */
export * from './port.js';
export { createGateway, type GatewayParts } from './create-gateway.js';
export type { ForwardServer } from './forwarding/forward-server.js';
export type { Relays } from './forwarding/relays.js';
export { ResultSources } from './streams/result-sources.js';
export type { ResultStreams } from './streams/result-streams.js';
export type { Dispatcher } from './routing/dispatcher.js';
export {
  ACROSS_SHARDS,
  ClientQueue,
  READS_IN_LOG,
  Request,
  SCRATCH_BYTES_KEPT_MAX,
  SESSION_LIFETIME_MS,
  SEVERAL_SLOTS,
  addKeys,
  internalClient,
  joinResults,
  problemOf,
  withPlacementHint,
  type BlockingRequest,
  type CommandGateway,
  type GatewayClient,
  type Pop,
  type SessionGrants,
  type ShardRange,
} from './port.js';
