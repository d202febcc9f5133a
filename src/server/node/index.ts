/**
 * One node. `createNode` builds it from settings and ports (interfaces for the clock, timers, disk and network). The
 * entry points in roots/ and the simulator call that function.
 */
export type { Node, CreateNodeOptions } from './api.js';
export { createNode } from './create-node.js';
export { OTHER_PROCESSES_START } from './readiness.js';
