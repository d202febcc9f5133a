/** Level 7: from a client's command to a shard and back. No sockets here: bytes come and go through ports. */
export { BusTopic, ClusterBus, type BusListener, type MessageBus } from './forwarding/cluster-bus.js';
export { Interest, Interests } from './forwarding/interests.js';
export { ForwardServer } from './forwarding/forward-server.js';
export { Gateway, type GatewayDeps } from './gateway.js';
export { createGatewayMetrics, type GatewayMetrics } from './gateway-metrics.js';
export type { ClusterDirectory, CommandGateway, ResultSink, ShardRange } from './gateway-port.js';
export { SESSION_LIFETIME_MS, SessionGrants } from './session-grants.js';
export { KeyChanges, type KeyChangeListener } from './forwarding/key-changes.js';
export { KeyChangeStreams } from './forwarding/key-change-streams.js';
export { OUTPUT_SOFT_MS } from './stream-flow-control.js';
export { Relays } from './forwarding/relays.js';
export * from './grpc/index.js';
export * from './http/index.js';
export * from './resp/index.js';
