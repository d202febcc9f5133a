/**
 * Interfaces to the outside world. This directory contains only types, constants and tables. The implementations are in
 * adapters/ and test/sim/.
 */
export type * from './arena-recycler.js';
export * from './bytes-tools.js';
export * from './cache-calls.js';
export * from './client-transport.js';
export * from './clock.js';
export * from './control-calls.js';
export { ADMIN_SERVICE, BACKUP_STATUS, META_BACKUP } from './generated/control.js';
export type * from './generated/control.js';
export * from './events.js';
export * from './disk.js';
export type * from './dns.js';
export * from './listeners.js';
export * from './logger.js';
export type * from './diagnostics.js';
export type * from './node-ports.js';
export * from './peer-network.js';
export * from './state-machine.js';
export * from './observer.js';
export type * from './tracing.js';
