/** Routes a client's command to the leader of its shard, in order, and brings the result back. */
export type { ClusterDirectory, CommandGateway, ResultSink, ShardRange } from './gateway-port.js';
export { PendingCounts } from './pending-counts.js';
export { EXPIRY_MS_MAX, SCRATCH_BYTES_KEPT_MAX } from './limits.js';
export { SESSION_LIFETIME_MS, SessionGrants } from './session-grants.js';
export { KeyChanges, type KeyChangeListener } from './forwarding/key-changes.js';
export { BusTopic, ClusterBus, type BusListener, type MessageBus } from './forwarding/cluster-bus.js';
export { Interest, Interests } from './forwarding/interests.js';
export { ForwardServer } from './forwarding/forward-server.js';
export { Gateway, type GatewayDeps } from './gateway.js';
export { createGatewayMetrics, type GatewayMetrics } from './gateway-metrics.js';
export { KeyChangeStreams } from './forwarding/key-change-streams.js';
export { Relays } from './forwarding/relays.js';
