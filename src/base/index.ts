/**
 * Level 0 (see docs/architecture.md). Any module may use this code, and it depends on no other module. It is pure, with
 * no clock, randomness or I/O.
 */
export * from './addresses/index.js';
export * from './assert.js';
export * from './backoff.js';
export * from './bounded-queue.js';
export * from './bytes.js';
export * from './recent-texts.js';
export * from './cluster-version.js';
export * from './consistency.js';
export * from './elements.js';
export * from './entry-frame.js';
export * from './errors/index.js';
export * from './gather.js';
export * from './glob.js';
export * from './large-buffers.js';
export type * from './limit-hit.js';
export * from './ids.js';
export * from './correlation-ids.js';
export * from './client-memory.js';
export * from './in-flight-map.js';
export * from './input-budget.js';
export * from './key-placements.js';
export * from './linked-keys.js';
export * from './metrics.js';
export * from './node-info.js';
export * from './ownership.js';
export * from './plural.js';
export * from './prng.js';
export * from './sequence-window.js';
export * from './shapes.js';
export * from './short-lists.js';
export { isSystemFile } from './system-files.js';
export * from './trend.js';
export * from './work-limits.js';
export * from './listener-limits.js';
