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
