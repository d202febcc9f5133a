/** Level 10 (see docs/architecture.md): statistics, events and advice about a running cluster. */
export { DebugService } from './debug-service.js';
export { EventQueue } from './event-log.js';
export { LoadHistory, LogStatistics } from './load-history.js';
export { Monitor } from './monitor.js';
