/**
 * The unanswered operations of one shard, in three lists, each in the order of the calls. The rules for them are in
 * shard-queues.ts. `Stream` is what the operations are sent on.
 */
import type { GroupId, MonoMs } from '../../base/index.js';
import { createList, Place } from './operation-table.js';
import type { OperationList } from './operation-table.js';

export interface ShardQueue<Stream> {
  readonly index: number;
  readonly shard: GroupId;
  /**
   * Null for the shard's ordinary queue. Else this queue holds the shard's reads that any replica may answer, and `leaderQueue`
   * is the ordinary queue.
   */
  readonly leaderQueue: ShardQueue<Stream> | null;
  /** The shard's queue for reads that any replica may answer, once there was such a read. */
  replicaQueue: ShardQueue<Stream> | null;
  /** Operations that were never sent. */
  readonly fresh: OperationList;
  /** Operations that have to be sent again. */
  readonly refused: OperationList;
  readonly sent: OperationList;
  /** How many operations of `sent` are writes. */
  sentWrites: number;
  /** The highest number of an operation that was answered, or may have taken effect; and that of such a clear. */
  lastDone: number;
  lastClear: number;
  /** The stream on which `sent` was sent; if `sent` is empty, the stream of the last operation. */
  stream: Stream | null;
  /** Nothing of `refused` is sent again before this time. */
  pausedUntil: MonoMs;
  /** Attempts in a row that ended in a refusal. */
  failures: number;
  /** A refusal of the present attempt was counted. */
  isRefusalCounted: boolean;
  /** The queue sends refused operations again, and nothing of `fresh` meanwhile. */
  isRepeating: boolean;
  /** The queue is in the list of those to look at. */
  isReady: boolean;
}

export function createShardQueue<Stream>(
  index: number,
  shard: GroupId,
  leaderQueue: ShardQueue<Stream> | null = null,
): ShardQueue<Stream> {
  return {
    index,
    shard,
    leaderQueue,
    replicaQueue: null,
    fresh: createList(Place.fresh),
    refused: createList(Place.refused),
    sent: createList(Place.sent),
    sentWrites: 0,
    lastDone: 0,
    lastClear: 0,
    stream: null,
    pausedUntil: 0,
    failures: 0,
    isRefusalCounted: false,
    isRepeating: false,
    isReady: false,
  };
}

/** Whether the queue has something to send. */
export function hasWaiting<Stream>({ fresh, refused }: ShardQueue<Stream>): boolean {
  return fresh.count > 0 || refused.count > 0;
}
