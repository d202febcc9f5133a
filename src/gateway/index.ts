/** Routes each client command to its shard's leader, in order, and returns the result. */
export {
  AWAITS_OUTCOME,
  READS_IN_LOG,
  SCRATCH_BYTES_KEPT_MAX,
  type CommandGateway,
  type ShardRange,
} from './gateway-port.js';
export { PendingCounts, type Pop, type ResultSink } from './pending-commands.js';
export { SESSION_LIFETIME_MS, SessionGrants } from './forwarding/sessions.js';
export { ForwardServer } from './forwarding/forward-server.js';
export { Gateway, type GatewayDeps } from './gateway.js';
export { createGatewayMetrics, type GatewayMetrics } from './gateway-metrics.js';
export { Relays } from './forwarding/relays.js';
export { WAITER_RENEWAL_MS, WaiterBus } from './blocking/waiter-messages.js';
export { Waiter, Waiters, type WaiterHolder } from './blocking/waiters.js';
export { WaitQueues } from './blocking/wait-queues.js';
