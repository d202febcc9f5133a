/** The calls behind `quorate shard verify` (node/replicas/shard-verify.ts), and behind the checks that replicas make by themselves. */
import {
  BOOL,
  BYTES,
  enumOf,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type MessageOf,
} from '../../base/protobuf/index.js';
import {
  GROUP_ID,
  GROUP_MEMBER,
  LOG_INDEX,
  NODE_ID,
  REPLICA_ID,
  type GroupMember,
} from './control-fields.js';

const VERIFY_REQUEST = message({ group: [1, GROUP_ID], timeoutMs: [2, ROUNDED32] });
export interface VerifyRequest extends MessageOf<typeof VERIFY_REQUEST> {}

const REPLICA_VERDICT = message({
  replica: [1, REPLICA_ID],
  node: [2, NODE_ID],
  isLearner: [3, BOOL],
  /**
   * `equal`: the replica has the same state as the others, and its memory is undamaged. `differs`: it has
   * another state than most replicas. `rotten`: its memory no longer has the bytes that were written to it.
   * `unreachable`: it did not answer, so nothing is known.
   */
  verdict: [4, enumOf({ equal: 1, differs: 2, rotten: 3, unreachable: 4 }, 'unreachable')],
  /** The hash of the state at the mark; empty when it is not known. */
  hash: [5, STRING],
  /** The index whose items were hashed again, and how many they were; 0 when nothing was. */
  rehashedIndex: [6, LOG_INDEX],
  items: [7, ROUNDED64],
  /** What is wrong, in words; empty when nothing is. */
  detail: [8, STRING],
});
export interface ReplicaVerdict extends MessageOf<typeof REPLICA_VERDICT> {}
export type Verdict = ReplicaVerdict['verdict'];

const VERIFY_RESPONSE = message({
  group: [1, GROUP_ID],
  /** The index of the mark in the shard's log. */
  index: [2, LOG_INDEX],
  /** The first index at which a state is known to differ; 0 when no state differs, or the index is too old. */
  differsFrom: [3, LOG_INDEX],
  replicas: [4, listOf<ReplicaVerdict>(REPLICA_VERDICT)],
});
export interface VerifyResponse extends MessageOf<typeof VERIFY_RESPONSE> {}

const MARK_REQUEST = message({ group: [1, GROUP_ID] });

const MARK_RESPONSE = message({ index: [1, LOG_INDEX], members: [2, listOf<GroupMember>(GROUP_MEMBER)] });
export interface MarkResponse extends MessageOf<typeof MARK_RESPONSE> {}

const AUDIT_REQUEST = message({
  group: [1, GROUP_ID],
  replica: [2, REPLICA_ID],
  index: [3, LOG_INDEX],
  waitMs: [4, ROUNDED32],
  /** `full`: all items are hashed again. `slow`: the same at a low rate. `hash`: only the hash at the index is told. */
  mode: [5, enumOf({ full: 0, slow: 1, hash: 2 }, 'full')],
});
export interface AuditRequest extends MessageOf<typeof AUDIT_REQUEST> {}

const AUDIT_RESPONSE = message({
  /** Empty when the replica has not kept the hash of that index. */
  hash: [1, STRING],
  isRotten: [2, BOOL],
  rehashedIndex: [3, LOG_INDEX],
  items: [4, ROUNDED64],
  /** Hashes that the replica kept up to the mark, newest last: u64 index | u64 hash each. */
  noted: [5, BYTES],
});
export interface AuditResponse extends MessageOf<typeof AUDIT_RESPONSE> {}

const FENCE_REQUEST = message({
  group: [1, GROUP_ID],
  replica: [2, REPLICA_ID],
  /** The leader's term and configuration during the check. The replica must have the same. */
  term: [3, ROUNDED64],
  configurationVersion: [4, ROUNDED64],
  /** True: its memory is damaged. False: its state differs from that of the others. */
  isRotten: [5, BOOL],
});
export interface FenceRequest extends MessageOf<typeof FENCE_REQUEST> {}

const FENCE_RESPONSE = message({ isFenced: [1, BOOL] });

export const VERIFY_CALLS = {
  /** To any node: has a shard marked, asks all its replicas, compares. */
  verify: { request: VERIFY_REQUEST, response: VERIFY_RESPONSE },
  /** To the node that leads the shard: appends a mark to its log. */
  mark: { request: MARK_REQUEST, response: MARK_RESPONSE },
  /** To the node of one replica: its state at the mark, and its items hashed again. */
  audit: { request: AUDIT_REQUEST, response: AUDIT_RESPONSE },
  /** From a group's leader to the node of an odd replica, which stops until it is replaced. */
  fence: { request: FENCE_REQUEST, response: FENCE_RESPONSE },
};
