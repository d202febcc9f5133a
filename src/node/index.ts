/**
 * Level 10 (see docs/architecture.md): one node, built from ports and settings. The composition roots and the simulator
 * start it with `createNode`.
 */
export type { CreateNode, Node, NodePorts, CreateNodeOptions, NodeStatus, ReplicaStatus } from './api.js';
export { createNode } from './create-node.js';
export { recoverMeta, type MetaRecovery } from './start/recover-meta.js';
export { advertisedAddress } from './cluster/addresses.js';
export { OTHER_PROCESSES_START } from './readiness.js';
