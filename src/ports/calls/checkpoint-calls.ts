/** The calls behind `quorate shard checkpoint` (node/replicas/shard-checkpoints.ts). */
import {
  BOOL,
  enumOf,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type MessageOf,
} from '../../base/protobuf/index.js';
import { GROUP_ID, LOG_INDEX, NODE_ID, REPLICA_ID } from './control-fields.js';

/**
 * `written`: for this request. `current`: the newest one held everything already. `empty`: nothing was ever
 * applied. `refused`: the replica can't write one. `unreachable`: it did not answer in time; perhaps it is
 * still writing.
 */
const OUTCOME = enumOf({ written: 1, current: 2, empty: 3, refused: 4, unreachable: 5 }, 'unreachable');

const CHECKPOINT_ROW = message({
  replica: [1, REPLICA_ID],
  node: [2, NODE_ID],
  isLearner: [3, BOOL],
  outcome: [4, OUTCOME],
  /** Log index that it holds, and the size of its file; 0 when there is none. */
  index: [5, LOG_INDEX],
  bytes: [6, ROUNDED64],
  tookMs: [7, ROUNDED32],
  /** What is wrong, in words; empty when nothing is. */
  detail: [8, STRING],
});
export interface CheckpointRow extends MessageOf<typeof CHECKPOINT_ROW> {}
export type CheckpointOutcomeName = CheckpointRow['outcome'];

const CHECKPOINT_REQUEST = message({ group: [1, GROUP_ID], timeoutMs: [2, ROUNDED32] });
export interface CheckpointRequest extends MessageOf<typeof CHECKPOINT_REQUEST> {}

const CHECKPOINT_RESPONSE = message({
  group: [1, GROUP_ID],
  replicas: [2, listOf<CheckpointRow>(CHECKPOINT_ROW)],
});
export interface CheckpointResponse extends MessageOf<typeof CHECKPOINT_RESPONSE> {}

const WRITE_CHECKPOINT_REQUEST = message({
  group: [1, GROUP_ID],
  replica: [2, REPLICA_ID],
  waitMs: [3, ROUNDED32],
});
export interface WriteCheckpointRequest extends MessageOf<typeof WRITE_CHECKPOINT_REQUEST> {}

/** As in `CheckpointRow`. */
const WRITE_CHECKPOINT_RESPONSE = message({
  outcome: [1, OUTCOME],
  index: [2, LOG_INDEX],
  bytes: [3, ROUNDED64],
  tookMs: [4, ROUNDED32],
  detail: [5, STRING],
});
export interface WriteCheckpointResponse extends MessageOf<typeof WRITE_CHECKPOINT_RESPONSE> {}

export const CHECKPOINT_CALLS = {
  /** To any node: has every replica of a shard write a checkpoint. */
  checkpoint: { request: CHECKPOINT_REQUEST, response: CHECKPOINT_RESPONSE },
  /** To the node of one replica. */
  writeCheckpoint: { request: WRITE_CHECKPOINT_REQUEST, response: WRITE_CHECKPOINT_RESPONSE },
};
