/** Routes each client command to its shard's leader, in order, and returns the result. */
export {
  AWAITS_OUTCOME,
  READS_IN_LOG,
  SCRATCH_BYTES_KEPT_MAX,
  type ClusterDirectory,
  type CommandGateway,
  type ShardRange,
} from './gateway-port.js';
export { PendingCounts, type Pop, type ResultSink } from './pending-commands.js';
export { SESSION_LIFETIME_MS, SessionGrants } from './forwarding/sessions.js';
export { KeyChanges, KeyChangeStreams, type KeyChangeListener } from './bus/key-changes.js';
export {
  BusTopic,
  ClusterBus,
  Interest,
  Interests,
  type BusListener,
  type MessageBus,
} from './bus/cluster-bus.js';
export { ForwardServer } from './forwarding/forward-server.js';
export { Gateway, type GatewayDeps } from './gateway.js';
export { createGatewayMetrics, type GatewayMetrics } from './gateway-metrics.js';
export { Relays } from './forwarding/relays.js';
export { TICKET_RENEWAL_MS, TicketBus } from './waiting/ticket-messages.js';
export { Ticket, Tickets, type TicketHolder } from './waiting/tickets.js';
export { WaitQueues } from './waiting/wait-queues.js';
