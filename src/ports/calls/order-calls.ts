/** Orders that the coordinator sends to the node that leads a group (docs/decisions/0016-coordinator.md). */
import {
  BOOL,
  enumOf,
  LIST_OF_UINT32,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type FieldType,
  type MessageOf,
} from '../../base/protobuf/index.js';
import type { ReplicaId, Term } from '../../base/index.js';
import { GROUP_ID, LIST_OF_PLACEMENTS, NODE_ID, REPLICA_ID, reportedMembers } from './control-fields.js';

const REPLICA_IDS: FieldType<readonly ReplicaId[]> = LIST_OF_UINT32;
const TERM: FieldType<Term> = ROUNDED64;

const ORDER_REQUEST = message({
  clusterId: [1, STRING],
  /** Term of the meta group in which the caller leads it. A node refuses a lower one than it has seen. */
  coordinatorTerm: [2, TERM],
  /** 0: no plan, the coordinator cleans up. */
  plan: [3, ROUNDED32],
  group: [4, GROUP_ID],
  /**
   *   observe    returns the group's state, and changes nothing
   *   add        adds learners
   *   change     makes one joint change: `promote` become voters, and `remove` leave the group
   *   hand_over  transfers the leadership to a voter that is not in `remove`
   *   gone       asks any node whether it still has a replica that was removed from its group
   *   succeed    lets the replica in `remove`, whose group lost its majority, continue alone as the replica in
   *              `add`, with the version `expectedVersion` (docs/decisions/0018-lost-majority.md)
   */
  action: [5, enumOf({ observe: 1, add: 2, change: 3, hand_over: 4, gone: 5, succeed: 7 })],
  /**
   * The configuration version for which `add` and `change` are meant; with `succeed`: the first version of the
   * successor.
   */
  expectedVersion: [6, ROUNDED64],
  add: [7, LIST_OF_PLACEMENTS],
  promote: [8, REPLICA_IDS],
  remove: [9, REPLICA_IDS],
  /**
   * With `hand_over`: how long writes may pause. If the transfer takes longer, the leader keeps its leadership.
   */
  pauseMsMax: [10, ROUNDED32],
});
export interface OrderRequest extends MessageOf<typeof ORDER_REQUEST> {}
export type OrderAction = OrderRequest['action'];

/** How far a replica is that holds less than the leader. */
const CATCH_UP = message({
  replica: [1, REPLICA_ID],
  /** Whether the replica answers, and gets log entries instead of a checkpoint. */
  isReplicating: [2, BOOL],
  entriesBehind: [3, ROUNDED64],
  /** Bytes of the checkpoint that is being sent; 0 when none is being sent. */
  sentBytes: [4, ROUNDED64],
  totalBytes: [5, ROUNDED64],
  /** Why the replica's node has refused checkpoints for minutes, in the node's words; empty when it has not. */
  refusal: [6, STRING],
});
export interface CatchUp extends MessageOf<typeof CATCH_UP> {}

const ORDER_RESPONSE = message({
  /** The configuration in force at the leader. */
  members: reportedMembers(1),
  /** Between two configurations: the last change is not finished. */
  isJoint: [4, BOOL],
  /** The node that leads now; with `gone`: 0 if the replica is gone. */
  leader: [5, NODE_ID],
  learners: [6, listOf<CatchUp>(CATCH_UP)],
  /** With `hand_over`: how long writes paused. */
  pausedMs: [7, ROUNDED32],
});
export interface OrderResponse extends MessageOf<typeof ORDER_RESPONSE> {}

export const ORDER_CALLS = { order: { request: ORDER_REQUEST, response: ORDER_RESPONSE } };
