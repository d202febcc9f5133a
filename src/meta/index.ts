/** Level 1: the state machine of the meta group. Pure. state.ts has the state, commands.ts what changes it. */
export * from './commands.js';
export * from './coordination.js';
export { differencesBetween } from './differences.js';
export {
  BATCH_EVENTS_MAX,
  encodeEventBatch,
  encodeRecordEvents,
  eventText,
  type NewEvent,
} from './events/event-batch.js';
export { EventList, EVENTS_MAX } from './events/event-list.js';
export * from './machine.js';
export * from './settings-and-shares.js';
export {
  encodeAdmit,
  encodeForget,
  encodeRegister,
  knowsStart,
  refusalToForget,
  type NodeStart,
} from './node-commands.js';
export * from './node-states.js';
export type { MetaOutcome } from './outcome.js';
export {
  encodeAdvance,
  encodeBeginPlan,
  encodePrefer,
  encodePlanAction,
  groupOn,
  type Advance,
  type NewPlan,
  type Preference,
  type PlanAction,
} from './plan-commands.js';
export {
  isAbortable,
  isMoveOver,
  isPlanOver,
  type Move,
  type MovePhase,
  type NewMove,
  type Plan,
  type PlanKind,
  type PlanState,
  type ReplicaPlacement,
} from './plans.js';
export {
  encodeMetaRecovered,
  historyOf,
  openRecovery,
  recoveryFrom,
  REPLICA_ID_GAP,
  successorId,
  VERSION_GAP,
} from './recoveries.js';
export { isSkipped, type SkippedRequest } from './skipped-requests.js';
export * from './state.js';
export { joinRefusal, upgradeTarget } from './upgrade.js';
export { SETTING_VALUE_MAX } from './settings-and-shares.js';
export { USER_TABLE_BYTES_MAX, type StoredUsers } from './users.js';
