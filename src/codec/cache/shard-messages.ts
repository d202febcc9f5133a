/**
 * The operations of proto/quorate/v1/cache.proto that concern more than one key of a shard, as tables. The readers and
 * writers of the stream treat these messages as the value of their operation or result.
 *
 * The `operations` of a `TransactionOperation` are laid out as those of a `PipelineRequest`, and a `TransactionResult` as a
 * `PipelineResponse`. So the same readers and writers serve them.
 */
import {
  BOOL,
  BYTES,
  LIST_OF_BYTES,
  listOf,
  message,
  STRING,
  UINT32,
  UINT64,
  type MessageOf,
} from '../../base/protobuf/index.js';

export const COMPARISON = message({ key: [1, BYTES], version: [2, UINT64] });
export interface Comparison extends MessageOf<typeof COMPARISON> {}

/** A `TransactionOperation` without its operations. */
export const TRANSACTION_COMPARISONS = message({
  comparisons: [3, listOf<Comparison>(COMPARISON)],
  database: [4, UINT32],
  writer: [5, UINT64],
  isRead: [6, BOOL],
  withExpiryTimes: [7, BOOL],
  clusterId: [8, STRING],
  rangeOffset: [9, UINT32],
  rangeLength: [10, UINT32],
  isAppend: [11, BOOL],
  renameFrom: [12, BYTES],
});

export const SCAN_OPERATION = message({
  prefix: [1, BYTES],
  cursor: [2, UINT32],
  count: [3, UINT32],
  database: [4, UINT32],
});

export const SCAN_PAGE = message({
  keys: [1, LIST_OF_BYTES],
  cursor: [2, UINT32],
  isLast: [3, BOOL],
  nowMs: [4, UINT64],
});
export interface ScanPage extends MessageOf<typeof SCAN_PAGE> {}
