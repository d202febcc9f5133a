/**
 * The meta group's state machine. It is pure. state.ts defines the state, and commands.ts defines the commands that
 * change it.
 */
export * from './commands.js';
export * from './state.js';
export {
  differencesBetween,
  encodeAdoptShards,
  encodeConfirmOwnership,
  encodeMetaRecovered,
  historyOf,
  lacksSlotMigrationsOf,
  openRecovery,
  recoveryFrom,
  REPLICA_ID_GAP,
  successorId,
  VERSION_GAP,
} from './recoveries.js';
export {
  BATCH_EVENTS_MAX,
  encodeEventBatch,
  encodeRecordEvents,
  EventList,
  EVENTS_MAX,
  eventText,
  type NewEvent,
} from './events.js';
export * from './holds.js';
export * from './machine.js';
export * from './settings-and-shares.js';
export { encodeAdmit, encodeForget, encodeRegister, knowsStart, rejectionToForget } from './node-commands.js';
export * from './node-states.js';
export { GROWN_MACHINES, isStartingSmall, SMALL_START_ENTRY, withStartRecorded } from './small-start.js';
export type { MetaOutcome } from './outcome.js';
export {
  encodeAdvance,
  encodeBeginPlan,
  encodePrefer,
  encodePlanAction,
  groupOn,
  type NewPlan,
  type PlanAction,
} from './plan-commands.js';
export {
  isMoveFinished,
  isPlanFinished,
  type SlotMigration,
  type SlotMigrationPhase,
  type Move,
  type MovePhase,
  type NewMove,
  type Plan,
  type PlanKind,
  type ReplicaPlacement,
  type WantedSlotMigration,
} from './plans.js';
export {
  FUNCTION_TABLE_BYTES_MAX,
  isSkipped,
  USER_TABLE_BYTES_MAX,
  type SkippedRequest,
  type StoredTable,
} from './state.js';
export { upgradeTarget } from './node-states.js';
export { SETTING_VALUE_MAX } from './settings-and-shares.js';
export * from './ownership.js';
export {
  describeSlots,
  encodeBeginSlotMigration,
  encodeSlotMigrationStep,
  encodePlace,
  encodeRetire,
  slotMigrationProblem,
  movesKeys,
  SHARDS_MAX,
  whySlotMigrationsWait,
  type SlotMigrationStep,
  type NewSlotMigration,
} from './slot-migrations.js';
export { LEADERS_BY_LOAD_ENTRY } from './settings-and-shares.js';
export { isReplaced, REPLACED_NODES_ENTRY, replacementsOf } from './replaced-nodes.js';
