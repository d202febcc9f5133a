/** One shard's state machine: commands, state, transactions, sessions and rules. */
export type { Kv, KvOptions, KvStats } from './api.js';
export type { ResultSource, StreamOpener } from './result-source.js';
export { createKv } from './kv.js';
export {
  encodeAddLinks,
  encodeEvict,
  encodeMark,
  encodePromote,
  encodeRaiseVersion,
  encodeReap,
  encodeRecovered,
  encodeSetBudget,
  encodeLimitLeases,
  encodeSetCeiling,
  encodeSkipVersions,
  REAPED_FIELD_STEPS_MAX,
} from './requests/internal-commands.js';
export { EXPIRY_MS_MAX, KEY_TOO_LONG } from './commands/command-context.js';
export * from './commands/command.js';
export { encodeLoadPiece, encodeReadRange, encodeStagePiece } from './commands/copies.js';
export {
  GrowthEstimate,
  type KeyWrite,
  type KeyWriteListener,
  type ValueLengths,
} from './commands/growth-estimate.js';
export { limitErrorOf } from './commands/size-limits.js';
export { checkDatabase, int32At } from './commands/keys.js';
export {
  encodeRandomKey,
  encodeFlushOf,
  encodeScan,
  readPageHead,
  type PageHead,
  SCAN_COUNT_MAX,
  scanOptionsOf,
  type ScanOptions,
} from './commands/keyspace.js';
export * from './commands/scan-cursor.js';
export {
  CLUSTER_DISABLED,
  isModuleCommand,
  isRedisCommand,
  NO_SELECT_IN_CLUSTER,
  notServedText,
  REDIS_VERSION,
} from './commands/redis-names.js';
export {
  commandNamed,
  commandWithId,
  COMMANDS,
  DATA_COMMAND_LIST,
  findCommandIndex,
  isRedisName,
  readCall,
  withCompressedValues,
} from './commands/registry.js';
export { encodePublishWith } from './commands/publishing.js';
export * from './commands/validation.js';
export { beginReadiness, encodeForKey, READINESS_STEP } from './commands/waiting.js';
export { SCRIPT_KEPT_MS } from './state/script-table.js';
export { encodePopRanges, readPopRanges } from './commands/pop-ranges.js';
export {
  isStranded,
  keyOfUndo,
  UNACKNOWLEDGED_BYTES_MAX,
  withStranded,
} from './sessions/unacknowledged-pops.js';
export { CHANGES_FILTERS_MAX } from './requests/changes-command.js';
export {
  ChangesStatus,
  decodeChanges,
  encodeChanges,
  watchedShare,
  type Change,
  type Changes,
  type ChangesFilter,
  type WatchedSlotMigration,
} from './feed/changes-encoding.js';
export { EVENT_CLASSES, EventKind, EventName, FeedEvents, isMoveTarget, Prior } from './feed/feed-events.js';
export { KeyObservers, type ScriptKeyUse } from './state/key-observers.js';
export { Fact, putChannel, putFact, Uncounted, uncountedFact } from './scripts/script-facts.js';
export {
  FEED_START,
  NO_FEED,
  type ChangeFeed,
  type FeedResult,
  type FeedLimits,
  type FeedCapacity,
  type FeedPosition,
} from './feed/feed.js';
export type { LeaseAmount } from './state/leases.js';
export { NEW_CALL_RATIO, resultBytesMaxOf, resultBytesUnder } from './state/results.js';
export type { RealGrowth } from './requests/trial-run.js';
export { encodeRouteStatus, readRouteStatus, type RouteStatus } from './requests/route-status.js';
export { PendingEvictions } from './rules/rule-evictor.js';
export { encodeSetRules, needsCommand } from './requests/rule-commands.js';
export { withinPrefix } from './rules/ordered-index.js';
export type { RuleOptions } from './rules/rule-encoding.js';
export type { Rule } from './rules/rule.js';
export type { ShardRules } from './rules/shard-rules.js';
export {
  appendRequeue,
  REQUEUE_FOR_CLIENT,
  REQUEUE_UNLESS_CLAIMED,
  readRequeueResult,
  completesWrites,
  encodeRedeliver,
  encodeAcknowledge,
  hasElements,
  Taking,
  takingOf,
  UNDO_PIECE_BYTES,
  UndoPieces,
} from './requests/pops.js';
export {
  LONG_REPLY_BYTES_MAX,
  LONG_REPLY_STORED_MS,
  NODE_SESSION_WINDOW,
  SESSION_WINDOW,
  SESSIONS_MAX,
  STORED_REPLIES_MAX,
} from './sessions/sessions.js';
export type { Retention, RetentionCheck } from './state/retained-values.js';
export type { SessionPops } from './sessions/unacknowledged-pops.js';
export { encodeSetReadOnly, type ReadOnlyMode } from './state/read-only.js';
export { encodeSetWorkLimits, type ShardWorkLimits } from './state/work-limits.js';
export { databaseOfCursor, firstCursorOf, type DatabaseStats } from './state/databases.js';
export { SnapshotReader } from './state/snapshot.js';
export {
  KEY_BYTES_SHOWN_MAX,
  KeySampler,
  LOAD_STEP_MS,
  MEMORY_FACTORS,
  PREFIXES_MAX,
  prefixOfKey,
  SLOTS_PER_RANGE,
  highestScores,
  sumByPrefix,
  usesOf,
  type PrefixCounts,
  type ReportedReads,
} from './key-sampler.js';
export {
  commandOfCall,
  estimateGrowth,
  limitGrowth,
  mayMoveValues,
  versionErrorOf,
} from './requests/admission.js';
export { CompiledScripts } from './scripts/compiled-scripts.js';
export { scriptErrorOf, type ScriptObserver } from './scripts/script-host.js';
export { ScriptRunner } from './scripts/script-runner.js';
export { encodeCountKeys, KEY_COUNT_END, readKeyCount, type KeyCount } from './commands/placed-keys.js';
export { MARKER_BYTES_MAX, MARKER_GAP_MS_MAX, MARKER_LEASE_MS } from './state/key-watches.js';
export { shiftRecords } from './state/shifted-records.js';
export { NO_LINKS } from './state/key-links.js';
export { encodeExportKey, encodeImportKey, IMAGE_HEAD_BYTES } from './commands/key-images.js';
export {
  transactionKeyOf,
  type CommitRecord,
  type PreparedPart,
  type ShardTransactions,
} from './state/shard-transactions.js';
export { Footprint, type KeyHasher } from './transactions/footprint.js';
export { LOCKED_KEY_NAME_BYTES_MAX, LockTable, type LockSet } from './lock-table.js';
export { readOptionsOf, xreadIdAt } from './commands/stream-arguments.js';
export { RequestClock } from './state/request-clock.js';

// For the table of limits (server/api/limit-table.ts).
export { ACTIONS_MAX as BITFIELD_ACTIONS_MAX } from './commands/bitfield.js';
export { REPLY_ELEMENTS_MAX } from './commands/command-context.js';
export { ENTRY_BYTES_MAX as STREAM_ENTRY_BYTES_MAX } from './commands/streams.js';
export { LCS_PRODUCT_MAX } from './commands/lcs.js';
export { DIGESTED_BYTES_MAX } from './commands/strings.js';
export {
  MESSAGES_BYTES_MAX as SCRIPT_MESSAGES_BYTES_MAX,
  OVERDRAFT_BYTES as SCRIPT_OVERDRAFT_BYTES,
} from './scripts/script-host.js';
export { linkOfDeclaredKeys, withKnownUser } from './state/used-keys.js';
export { COMMITS_MAX, PREPARED_BYTES_MAX, PREPARED_MAX } from './transactions/parts.js';
export { firstScriptAt, isLikeScript } from './transactions/transaction.js';
export { BUFFERED_RESULT_BYTES_MAX } from './result-streamer.js';
export { visitChangedKeys } from './requests/changed-keys.js';
export type { FollowerReads } from './state/follower-reads.js';
export { typeOfTagListing } from './commands/tag-listings.js';
