/**
 * The SDK. `connectWith` creates a client from ports (interfaces for the clock, timers and transport), and
 * src/roots/sdk.ts supplies the real implementations. This directory contains no server code.
 */
export {
  BulkClient,
  clockOffsetOf,
  COPIED_VALUE_BYTES_MAX,
  WHOLE_VALUE_BYTES_MAX,
  type KeyState,
  type RejectedKey,
  type ShardSlots,
} from './bulk-client.js';
export { hashTagOf } from './keys-and-values.js';
export { writeWithCurrentTags, type CopiedValue, type ExclusiveMarkers } from './tag-renewal.js';
export { TagSweep } from './tag-sweep.js';
export { BatchError } from './calls/batch-call.js';
export type { ClientPorts } from './client-deps.js';
export { optionsOfUrl } from './connection-url.js';
export { readClientName, readLoginOptions, readTlsOptions } from './client-options.js';
export { connectWith } from './cache-client.js';
export type { ClientOperation, OperationReply } from './connections/operation.js';
export {
  RequestDispatcher,
  type RequestDispatcherOptions,
  type RequestDispatcherPorts,
} from './dispatch/request-dispatcher.js';
export { parseDuration } from './arguments.js';
export {
  inspectKey,
  type InspectedEntry,
  type InspectedKey,
  type Removal,
  type StoredKey,
} from './inspect-key.js';

// The types that `quorate/client` exports.
export type { CacheClient } from './cache-client.js';
export type { AbortSource } from './calls/waits.js';
export type { ItemResult } from './calls/batch-call.js';
export type { ClientEventMap, ClientLogger } from './client-events.js';
export type {
  CallOptions,
  ClientTlsOptions,
  ConnectOptions,
  Consistency,
  ExpiryOptions,
  ManyOptions,
  ReadOptions,
  WriteOptions,
} from './client-options.js';
export type { ElementScanOptions, WaitOptions } from './collections/collection-key.js';
export type { Hash } from './collections/hash.js';
export type { List, ListEnd, MoveOptions } from './collections/list.js';
export type {
  RankOptions,
  ScoreBound,
  ScoredMember,
  ScoreOptions,
  ScoreRangeOptions,
  SortedSet,
} from './collections/sorted-set.js';
export type {
  ClaimedEntries,
  ClaimOptions,
  CreateGroupOptions,
  ReadGroupOptions,
  Stream,
  StreamAddOptions,
  StreamEntry,
  StreamRangeOptions,
  StreamReadOptions,
} from './collections/stream.js';
export type { UnorderedSet } from './collections/unordered-set.js';
export type { CampaignOptions, Election, ElectionOptions, Leader } from './coordination/election.js';
export type { AcquireOptions, Semaphore, SemaphoreOptions } from './coordination/semaphore.js';
export type { IdempotentContext, IdempotentOptions } from './coordination/idempotent.js';
export type { Lock, LockOptions, TryLockOptions } from './coordination/lock.js';
export type { RateLimitOptions, RateLimitResult } from './coordination/rate-limit.js';
export type { Transaction, UpdateOptions, Updater } from './coordination/transaction.js';
export type { Duration } from './arguments.js';
export type { ClearOptions, ScanOptions } from './keys/all-shards.js';
export type { CommandArgument, CommandOptions, EvalOptions, Reply } from './keys/command-calls.js';
export type * from './keys/key-client.js';
export type { Key, Value } from './keys-and-values.js';
export type * from './namespaces/namespace.js';
export type { InvalidateOptions } from './keys/tags.js';
export type { CachedMethod, WrapOptions, WrappedMethods, WritingMethod } from './namespaces/wrap.js';
export type { KeyEvent, ShardEvent, Watch, WatchEvent, WatchOptions } from './watch/key-watch.js';
