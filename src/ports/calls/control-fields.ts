/**
 * What the tables of the control calls have in common. Integers are rounded and cut to their range when they
 * are written: an odd number in one row must not cost the whole answer.
 */
import type { GroupId, LogIndex, NodeId, ReplicaId, WallMs } from '../../base/index.js';
import {
  BOOL,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type FieldsOf,
  type FieldType,
  type MessageOf,
} from '../../base/protobuf/index.js';

export const NODE_ID: FieldType<NodeId> = ROUNDED32;
export const GROUP_ID: FieldType<GroupId> = ROUNDED32;
export const REPLICA_ID: FieldType<ReplicaId> = ROUNDED32;
export const LOG_INDEX: FieldType<LogIndex> = ROUNDED64;
export const WALL_MS: FieldType<WallMs> = ROUNDED64;

/** `NodeAddresses` of base. */
export const NODE_ADDRESSES = message({
  grpc: [1, STRING],
  peer: [2, STRING],
  resp: [3, STRING],
  http: [4, STRING],
  respMoved: [5, STRING],
});

/** A member of a group, as its leader knows it. */
export const GROUP_MEMBER = message({
  replica: [1, REPLICA_ID],
  node: [2, NODE_ID],
  isLearner: [3, BOOL],
});
export interface GroupMember extends MessageOf<typeof GROUP_MEMBER> {}

/** A group's configuration, as its leader reports it: three fields, numbered from `first` on. */
export function reportedMembers(first: number) {
  return {
    configurationVersion: [first, ROUNDED64],
    /** The highest replica id that the group ever had. */
    highestId: [first + 1, REPLICA_ID],
    replicas: [first + 2, listOf<GroupMember>(GROUP_MEMBER)],
  } as const;
}
export interface ReportedMembers extends FieldsOf<ReturnType<typeof reportedMembers>> {}

const REPLICA_PLACEMENT = message({
  node: [1, NODE_ID],
  /** 0: the replica doesn't exist yet. */
  replica: [2, REPLICA_ID],
});
export interface ReplicaPlacement extends MessageOf<typeof REPLICA_PLACEMENT> {}
export const LIST_OF_PLACEMENTS = listOf<ReplicaPlacement>(REPLICA_PLACEMENT);
