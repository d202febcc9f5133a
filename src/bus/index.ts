/** Level 6 (see docs/architecture.md): best-effort messages between nodes, and the key changes that they carry. */
export {
  BusTopic,
  Interest,
  Interests,
  type BusListener,
  ClusterBus,
  type MessageBus,
} from './cluster-bus.js';
export { KeyChangeStreams, KeyChanges, type KeyChangeListener } from './key-changes.js';
export type { WriteFields } from './requests.js';
