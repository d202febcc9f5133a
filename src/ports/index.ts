/**
 * Level 1: the world as interfaces. No code, no values but constants and tables. Implementations: adapters/ and
 * test/sim/.
 */
export { MANAGE_REQUESTS, MANAGE_RESPONSE } from './calls/admin-calls.js';
export type * from './calls/admin-calls.js';
export { BACKUP_CALLS, BACKUP_STATUS, META_BACKUP } from './calls/backup-calls.js';
export type * from './calls/backup-calls.js';
export * from './bytes-tools.js';
export * from './calls/cache-calls.js';
export type * from './calls/checkpoint-calls.js';
export * from './client-transport.js';
export * from './clock.js';
export type * from './cold-store.js';
export type * from './calls/control-fields.js';
export * from './calls/control.js';
export * from './events.js';
export * from './files.js';
export * from './listeners.js';
export type * from './calls/load-calls.js';
export * from './logger.js';
export * from './calls/debug-calls.js';
export type * from './diagnostics.js';
export type * from './calls/membership-calls.js';
export { MONITOR_CALLS, NODE_MONITOR_CALLS } from './calls/monitor-calls.js';
export type * from './calls/monitor-calls.js';
export type * from './calls/order-calls.js';
export * from './ordered-store.js';
export * from './peer-network.js';
export type * from './process.js';
export * from './state-machine.js';
export type * from './calls/verify-calls.js';
export * from './observer.js';
export type * from './tracing.js';
