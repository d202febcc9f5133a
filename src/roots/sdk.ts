/**
 * The composition root of the SDK, and the package's `quorate/client` entry point. It creates the client with the real
 * clock, timers and gRPC. It imports no server code, directly or indirectly (test/unit/client/import-graph.test.ts).
 */
import { connectWith, optionsOfUrl } from '../client/index.js';
import type { CacheClient, ConnectOptions } from '../client/index.js';
import { createSdkPorts } from './sdk-ports.js';

export { QuorateError, type ErrorReason, type RetryClass } from '../foundation/base/index.js';
export { BatchError } from '../client/index.js';
export type {
  AbortSource,
  AcquireOptions,
  Applied,
  AsBytes,
  AsJson,
  AsString,
  CacheClient,
  CachedMethod,
  CallOptions,
  CampaignOptions,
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
  Election,
  ElectionOptions,
  ElementScanOptions,
  Entry,
  EvalOptions,
  ExpiryOptions,
  FormOptions,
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
  Leader,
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
  MethodStats,
  MoveOptions,
  Namespace,
  NamespaceKey,
  NamespaceOptions,
  NamespaceScanOptions,
  NamespaceStats,
  NamespaceWatchOptions,
  PrefetchStats,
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
  Semaphore,
  SemaphoreOptions,
  SetOptions,
  ShardEvent,
  Size,
  SortedSet,
  StalenessOptions,
  StandardSchema,
  Stream,
  StreamAddOptions,
  StreamEntry,
  StreamRangeOptions,
  StreamReadOptions,
  Transaction,
  TryLockOptions,
  UnorderedSet,
  UpdateOptions,
  Updater,
  Value,
  ValueForm,
  WaitOptions,
  WarmNearOptions,
  WarmOptions,
  WarmResult,
  Watch,
  WatchEvent,
  WatchOptions,
  WrapOptions,
  WrappedMethods,
  WriteOptions,
  WritingMethod,
  Written,
} from '../client/index.js';

/**
 * Connects to a cluster, and resolves once the client has the shard map.
 *
 * A URL has the form `quorate://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]...][?PARAMETERS]`. Use `quorates://` for TLS.
 * The default port is 7600, and the parameters are `name`, `token`, `deadline`, `ca`, `cert` and `key`. Options
 * override the URL.
 *
 * Rejects with a `QuorateError`: INVALID_ARGUMENT for an invalid URL or option, UNAUTHENTICATED if the login is
 * rejected, or UNAVAILABLE if no endpoint responds by the deadline (default 5 s).
 */
export function connect(url: string, options?: Omit<ConnectOptions, 'endpoints'>): Promise<CacheClient>;
/** The same, with options instead of a URL. */
export function connect(options: ConnectOptions): Promise<CacheClient>;
export async function connect(
  target: string | ConnectOptions,
  overrides?: Omit<ConnectOptions, 'endpoints'>,
): Promise<CacheClient> {
  const options = typeof target === 'string' ? optionsOfUrl(target, overrides) : target;
  return connectWith(await createSdkPorts(options), options);
}
