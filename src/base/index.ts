/** Level 0: what everything may use, and what uses nothing. Pure: no clock, no randomness, no I/O. */
export * from './addresses/index.js';
export * from './assert.js';
export * from './bounded-queue.js';
export * from './bytes.js';
export * from './cluster-version.js';
export * from './consistency.js';
export * from './entry-frame.js';
export * from './errors/index.js';
export * from './glob.js';
export * from './ids.js';
export * from './correlation-ids.js';
export * from './input-budget.js';
export * from './metrics.js';
export * from './node-info.js';
export * from './prng.js';
export * from './sequence-window.js';
export * from './shapes.js';
