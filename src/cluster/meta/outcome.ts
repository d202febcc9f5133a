/** The outcome of a meta group command, and the number for each kind of command. */
import type { ErrorReason, NodeId } from '../../foundation/base/index.js';
import type { MetaState } from './state.js';

/** A command's first byte. Numbers must never be reused. */
export const CommandKind = {
  bootstrap: 1,
  report: 4,
  set: 5,
  shares: 6,
  raise: 8,
  register: 9,
  admit: 10,
  beginPlan: 11,
  advance: 12,
  planAction: 13,
  prefer: 14,
  recovered: 16,
  forget: 17,
  storeUsers: 18,
  recordEvents: 24,
  skipRequest: 25,
  place: 26,
  beginSlotMigration: 27,
  slotMigrationStep: 28,
  retire: 29,
  adoptShards: 34,
  confirmOwnership: 35,
  storeFunctions: 36,
} as const;

export interface MetaOutcome {
  readonly state: MetaState;
  /** The node that the command affected, or 0. */
  readonly nodeId: NodeId;
  /** The plan that the command affected, if any. */
  readonly planId?: number;
  /** Why the command was rejected, as a message and a code. Both are absent if it succeeded. */
  readonly rejection?: string;
  readonly code?: ErrorReason;
}

export function rejected(state: MetaState, code: ErrorReason, rejection: string): MetaOutcome {
  return { state, nodeId: 0, code, rejection };
}
