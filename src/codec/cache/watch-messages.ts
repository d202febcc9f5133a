/** The messages of the call `Watch` in proto/quorate/v1/cache.proto, as tables. Tests compare them with the proto. */
import {
  BOOL,
  BYTES,
  LIST_OF_BYTES,
  LIST_OF_UINT32,
  listOf,
  message,
  part,
  STRING,
  UINT32,
  UINT64,
  type MessageOf,
} from '../../base/protobuf/index.js';

/** `EventType`. */
export const EventType = { set: 1, touched: 2, deleted: 3, expired: 4, evicted: 5, cleared: 6 } as const;

export const POSITION = message({ index: [1, UINT64], term: [2, UINT64], version: [3, UINT64] });
export interface PositionMessage extends MessageOf<typeof POSITION> {}

export const SHARD_POSITION = message({ shard: [1, UINT32], position: [2, part<PositionMessage>(POSITION)] });

export const WATCH_REQUEST = message({
  prefixes: [1, LIST_OF_BYTES],
  keys: [2, LIST_OF_BYTES],
  withValues: [3, BOOL],
  from: [4, listOf(SHARD_POSITION)],
  fromOldest: [5, BOOL],
  probe: [6, UINT64],
  /** Empty: all shards. */
  probeShards: [7, LIST_OF_UINT32],
  allDatabases: [8, BOOL],
  clusterId: [9, STRING],
});
export interface WatchRequest extends MessageOf<typeof WATCH_REQUEST> {}

export const WATCH_EVENT = message({
  /** An `EventType`, or a number of a later version. */
  type: [1, UINT32],
  key: [2, BYTES],
  position: [3, part<PositionMessage>(POSITION)],
  hasValue: [4, BOOL],
  value: [5, BYTES],
  database: [6, UINT32],
});
export interface EventMessage extends MessageOf<typeof WATCH_EVENT> {}

export const SHARD_CHANGES = message({
  shard: [1, UINT32],
  events: [2, listOf<EventMessage>(WATCH_EVENT)],
  position: [3, part<PositionMessage>(POSITION)],
  resync: [4, BOOL],
  probe: [5, UINT64],
});
export interface ShardChangesMessage extends MessageOf<typeof SHARD_CHANGES> {}

export const WATCH_RESPONSE = message({ shards: [1, listOf<ShardChangesMessage>(SHARD_CHANGES)] });
