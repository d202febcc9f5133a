/**
 * Composition root of the SDK, the package's entry `quorate/client`: the client with the real clock, timers and
 * gRPC. It imports nothing of the server, directly or indirectly (test/unit/client/import-graph.test.ts).
 */
import { connectWith } from './client/index.js';
import type { CacheClient, ConnectOptions } from './client/index.js';
import { createSdkPorts } from './roots/sdk-ports.js';

export { QuorateError, type ErrorReason, type RetryClass } from './base/index.js';
export { BatchError } from './client/index.js';
export type {
  AbortSource,
  Applied,
  AsBytes,
  AsJson,
  AsString,
  CacheClient,
  CachedMethod,
  CallOptions,
  ClaimOptions,
  ClaimedEntries,
  ClearOptions,
  ClientEventMap,
  ClientLogger,
  ClientTlsOptions,
  Codec,
  CodecName,
  CommandArgument,
  CommandOptions,
  ConnectOptions,
  Consistency,
  CreateGroupOptions,
  Duration,
  ElementScanOptions,
  Entry,
  ExpiryOptions,
  StalenessOptions,
  GetOptions,
  Hash,
  IdempotentContext,
  IdempotentOptions,
  IncrementOptions,
  InvalidateOptions,
  ItemResult,
  Key,
  KeyClient,
  KeyEvent,
  LifetimeOptions,
  List,
  ListEnd,
  LoadOptions,
  Loader,
  LoaderContext,
  LoaderOptions,
  Lock,
  LockOptions,
  ManyOptions,
  MoveOptions,
  Namespace,
  NamespaceKey,
  NamespaceOptions,
  NamespaceStats,
  RankOptions,
  RateLimitOptions,
  RateLimitResult,
  ReadGroupOptions,
  ReadOptions,
  Reply,
  ScanOptions,
  ScoreBound,
  ScoreOptions,
  ScoreRangeOptions,
  ScoredMember,
  SetOptions,
  ShardEvent,
  Size,
  SortedSet,
  StandardSchema,
  Stream,
  StreamAddOptions,
  StreamEntry,
  StreamRangeOptions,
  Transaction,
  TryLockOptions,
  UnorderedSet,
  UpdateOptions,
  Value,
  ValueForm,
  ValueWithMeta,
  Watch,
  WatchEvent,
  WatchOptions,
  WrapOptions,
  WrappedMethods,
  WriteOptions,
  WritingMethod,
  Written,
} from './client/index.js';

/**
 * Connects to a cluster. Rejects with a `QuorateError`: INVALID_ARGUMENT for wrong options, UNAUTHENTICATED for a login that is
 * refused, UNAVAILABLE, naming
 * the endpoints, when none of them has answered by the deadline (default 5 s).
 */
export async function connect(options: ConnectOptions): Promise<CacheClient> {
  return connectWith(await createSdkPorts(options), options);
}
