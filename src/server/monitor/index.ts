/** Statistics, events and advice about a running cluster. */
export { createMonitoring, type MonitoringParts } from './create-monitoring.js';
export { EventQueue } from './event-log.js';
