/** Level 1: one shard's state machine; commands and results as bytes. */
export type { Kv, KvOptions, ReadStatus } from './api.js';
export { createKv, DEFAULT_FEED } from './kv.js';
export type { ColdTier, ColdTierDeps } from './cold/cold-tier.js';
export { encodePromote } from './cold/promote-command.js';
export * from './encoding/command-encoding.js';
export { versionErrorOf } from './encoding/command-version.js';
export * from './encoding/result.js';
export { readMessages } from './encoding/script-messages.js';
export * from './encoding/string-encoding.js';
export {
  beginNestedCommands,
  beginTransaction,
  finishTransaction,
  isClientWrite,
  putWatchedKey,
  putWriter,
  TRANSACTION_COMMANDS_MAX,
} from './encoding/transaction-encoding.js';
export { beginScript, encodeStoreScript, type Script } from './encoding/script-encoding.js';
export type * from './scripts/script-engine.js';
export type { ScriptCall, ScriptRunner } from './scripts/script-runner.js';
export { SCRIPT_KEPT_MS } from './scripts/script-table.js';
export { SCRIPT_MESSAGES_BYTES_MAX } from './commands/script-commands.js';
export {
  appendWithoutSession,
  appendWithSession,
  hasSession,
  putSessionFields,
  SESSION_FIELDS_BYTES,
  SessionFieldsSlot,
  type SessionFields,
  type SessionGrant,
} from './encoding/session-fields.js';
export { growth, growthOf, type ValueLengths } from './commands/growth.js';
export {
  encodeEvict,
  encodeMark,
  encodeRaiseVersion,
  encodeReap,
  encodeRecovered,
  encodeSetBudget,
} from './commands/internal-commands.js';
export { RESULT_BYTES_MAX } from './commands/key-lists.js';
export { chargeOf, ITEM_CHARGE_BYTES, NO_BUDGET, type Budget } from './eviction/budget.js';
export type { EvictionPolicy, Evictor } from './eviction/evictor.js';
export { CHANGES_FILTERS_MAX } from './feed/changes-command.js';
export {
  ChangesStatus,
  decodeChanges,
  encodeChanges,
  type Change,
  type Changes,
  type ChangesFilter,
} from './feed/changes-encoding.js';
export { EventKind, FeedEvents } from './feed/feed-events.js';
export type { FeedLimits } from './feed/feed-window.js';
export { FEED_START, NO_FEED, type ChangeFeed, type FeedAnswer, type FeedPosition } from './feed/feed.js';
export { limitGrowth } from './rules/growth-limit.js';
export { encodeSetRules, needsCommand } from './rules/rule-commands.js';
export type { RuleOptions } from './rules/rule-encoding.js';
export type { Rule } from './rules/rule.js';
export type { ShardRules } from './rules/shard-rules.js';
export { SESSION_WINDOW } from './sessions/session.js';
export { SESSION_LIFETIME_MS_MAX } from './sessions/sessions.js';
export { encodeSetReadOnly, type ReadOnlyMode } from './state/read-only.js';
export { databaseOfCursor, type DatabaseFigures } from './state/databases.js';
export { SnapshotReader, type SnapshotHeader } from './state/snapshot-reader.js';
export { Item } from './table/item.js';
export type { ItemRef } from './table/table.js';
export { KEY_BYTES_SHOWN_MAX, textOfBytes, usesOf } from './usage/hot-keys.js';
export { KeySampler } from './usage/key-sampler.js';
export { MEMORY_FACTORS, sumByPrefix, type PrefixCounts } from './usage/prefix-usage.js';
export { LOAD_STEP_MS, SLOTS_PER_RANGE } from './usage/slot-load.js';
export { stepsForBytes } from './work/command-costs.js';
export { BudgetExceededError, SLICE_STEPS, type Pausable, type RestOfWork } from './work/work-budget.js';
export {
  compileScript,
  runScript,
  SCRIPT_BYTES_MAX,
  STRING_BYTES_MAX,
  type CompiledScript,
} from './scripts/lua/engine.js';
