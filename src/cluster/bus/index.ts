/** Best-effort messages between nodes, and the key changes and shards' messages that they carry. */
export {
  BusTopic,
  Interest,
  type Interests,
  type BusListener,
  type ClusterBus,
  type MessageBus,
} from './cluster-bus.js';
export { createBus } from './create-bus.js';
export type { KeyChanges, KeyChangeListener } from './key-changes.js';
export type { Publications } from './publications.js';
export { LINKED_REPLY_MS_MAX, type WriteFields } from './requests.js';
export type { ShardMessages } from './shard-messages.js';
export type { SubscriberChecks } from './subscriber-checks.js';
