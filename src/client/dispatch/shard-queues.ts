/**
 * Decides the order in which a client's operations are sent, and which are retried. This is a pure state machine with
 * no timers, sockets or callbacks. Its methods take an event and its time, and return what to do.
 *
 * Each shard has a queue, and a key's slot determines its shard. Order within a queue:
 * - Operations are sent in call order, on one stream at a time. The stream changes only when the queue has nothing in
 *   flight.
 * - A rejected operation waits until its queue has nothing in flight. The queue then retries only the rejected
 *   operations. After they complete, it continues with the operations that were never sent.
 * - A rejected write isn't retried if a later operation on its key has completed or may have taken effect. The write is
 *   superseded, and its caller gets the rejection. So if two writes to a key both succeed, the later call wins, and a
 *   read sees the writes called before it. A transaction counts as an operation on all of its keys, and a clear as an
 *   operation on every key.
 * - A call on all shards, such as a clear, raises a barrier. The barrier holds back all later operations until the
 *   clear finishes, no matter how often the clear restarts. The clear also waits for all earlier operations to finish.
 *   Without that wait, an earlier write could be rejected while its key is moving, and the clear would supersede it.
 *
 * When keys move to another shard (docs/decisions/0112-clients-and-hand-overs.md):
 * - Every operation names its queue's shard, and runs there or not at all.
 * - A queue that is losing keys stops sending new operations. It waits until it has nothing in flight, and until its
 *   shard has reported the outcome of every in-doubt write (see below). Its operations then move to their new queues.
 *   Until then, no other queue sends an operation that may use those keys.
 * - The new shard could reject a write that arrives just before the shard takes over the keys. If it then accepted the
 *   next write to that key, the first write would be superseded. To prevent that, the first operation on a moved key is
 *   sent alone, as a trial. So is the first retry after STALE_MAP. The queue sends nothing else until the trial has a
 *   response.
 *
 * Retries:
 * - An operation that was definitely rejected is retried. If the outcome is unknown, a read is retried, but a write is
 *   retried only if it has a session (client-session.ts).
 * - A write that is retried after an unknown outcome is in doubt. If no later attempt succeeds, its outcome stays
 *   unknown.
 * - A write without a session is never retried once it may have arrived.
 * - A write with keys in several shards can't have a session, and is unordered. If the client can't tell that the keys
 *   are in several shards, it sends the write with a session. The server rejects that attempt with SEVERAL_SHARDS, and
 *   the client sends the write again without a session.
 *
 * Reads that any replica can serve have a separate queue for each shard, and aren't ordered with other operations.
 */
import {
  NO_PLACEMENTS,
  SLOT_COUNT,
  type ErrorReason,
  type GroupId,
  type KeyPlacements,
  type MonoMs,
  type QuorateError,
  type Slot,
} from '../../base/index.js';
import { OperationKind } from '../../codec/cache/index.js';
import {
  clusterWasReplaced,
  dependsOnCluster,
  errorInDoubt,
  isRead,
  isReplicaRead,
  lostWithStream,
  mayRepeat,
  notSentInTime,
  operationBytes,
  supersededError,
  type ClientOperation,
} from '../connections/operation.js';
import { NO_SHARD } from '../connections/routing.js';
import { ClientSessions } from './client-session.js';
import {
  createList,
  NO_ROW,
  OperationTable,
  Place,
  type OperationBatch,
  type OperationList,
} from './operation-table.js';

/**
 * After a new map or a STALE_MAP, operations on moved keys are sent as trials (see the file header) for this long. A
 * trial that succeeds ends this period early.
 */
const TRIALS_MS = 5000;

/**
 * One shard's pending operations, in three lists that are each in call order. `Stream` is the type of the stream that
 * carries them.
 */
export interface ShardQueue<Stream> {
  readonly index: number;
  readonly shard: GroupId;
  /**
   * Null for the shard's main queue. Otherwise this queue holds the shard's reads that any replica can serve, and
   * `leaderQueue` is the main queue.
   */
  readonly leaderQueue: ShardQueue<Stream> | null;
  /** The shard's queue for reads that any replica can serve. It is created for the first such read. */
  replicaQueue: ShardQueue<Stream> | null;
  /**
   * Operations that were never sent. Also writes that were rejected with SEVERAL_SHARDS, and will be sent again without
   * a session.
   */
  readonly fresh: OperationList;
  /** Operations that are waiting for a retry. */
  readonly refused: OperationList;
  readonly sent: OperationList;
  /** The number of writes in `sent`. */
  sentWrites: number;
  /**
   * The highest number (position in the call order) of an operation that completed or may have taken effect.
   * `lastClear` is the same, but counts only clear operations.
   */
  lastDone: number;
  lastClear: number;
  /** The stream that carries the operations in `sent`, or the last stream used if `sent` is empty. */
  stream: Stream | null;
  /** No operation in `refused` is retried before this time. */
  pausedUntil: MonoMs;
  /** The number of consecutive attempts that were rejected. */
  failures: number;
  /** A rejection has already been counted for the current attempt. */
  isRefusalCounted: boolean;
  /** The queue is retrying rejected operations, and sends nothing from `fresh` until they finish. */
  isRepeating: boolean;
  /** The queue is in the `ready` list. */
  isReady: boolean;
  /**
   * The newest map assigns some of the queue's keys to another shard, and the operations haven't moved to their new
   * queues yet.
   */
  isLosingKeys: boolean;
  /** Until this time, the shard might not yet accept the keys that it has gained. */
  trialsUntil: MonoMs;
  /** The trial in flight, or `NO_ROW`. */
  trial: number;
}

function createShardQueue<Stream>(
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
    isLosingKeys: leaderQueue?.isLosingKeys ?? false,
    trialsUntil: 0,
    trial: NO_ROW,
  };
}

/** Whether the queue has something to send. */
function hasWaiting<Stream>({ fresh, refused }: ShardQueue<Stream>): boolean {
  return fresh.count > 0 || refused.count > 0;
}

export class ShardQueues<Stream> {
  readonly table = new OperationTable();
  readonly sessions: ClientSessions;
  private readonly queues: ShardQueue<Stream>[] = [createShardQueue(0, NO_SHARD)];
  private readonly queueOfSlot = new Int32Array(SLOT_COUNT);
  private placements = NO_PLACEMENTS;
  private ready: ShardQueue<Stream>[] = [];
  private firstToWake = 0;
  /** `queueOfSlot` is out of date, because slots have moved to other shards. */
  private isRemapDue = false;
  /** A new map has arrived, and the queues that lose keys because of it haven't been identified yet. */
  private isMapNew = false;
  /** The shard of each slot, and the placements, as they were before the last `remap`. */
  private readonly formerShardOfSlot = new Int32Array(SLOT_COUNT);
  private formerPlacements = NO_PLACEMENTS;
  /** The indexes in `queues` of shards that no longer have slots. */
  private freeIndexes: number[] = [];
  /** The barriers that are currently raised, in ascending order. */
  private barriers: number[] = [];
  /** The first barrier, or Infinity if there is none. Operations with a higher number must wait. */
  private sendableUpTo = Infinity;

  constructor(usesSessions: boolean) {
    this.sessions = new ClientSessions(usesSessions);
  }

  [Symbol.iterator](): IterableIterator<ShardQueue<Stream>> {
    return this.queues[Symbol.iterator]();
  }

  queueOf(row: number): ShardQueue<Stream> {
    return this.queues[this.table.queueOf(row)] as ShardQueue<Stream>;
  }

  /** Adds a newly called operation, and returns its row in the table. */
  add(operation: ClientOperation, deadline: MonoMs, batch: OperationBatch | null): number {
    const queue = this.queueFor(operation, isReplicaRead(operation));
    const row = this.table.add(operation, queue.index, deadline, operationBytes(operation), batch);
    this.table.insert(queue.fresh, row);
    this.markReady(queue);
    return row;
  }

  /** `isForAnyReplica` selects the shard's queue for reads that any replica can serve. */
  private queueFor({ key, database = 0 }: ClientOperation, isForAnyReplica: boolean): ShardQueue<Stream> {
    const queue = this.queues[
      this.queueOfSlot[this.placements.slotOf(database, key)] as number
    ] as ShardQueue<Stream>;
    if (!isForAnyReplica) return queue;
    return (queue.replicaQueue ??= this.addQueue(queue.shard, queue));
  }

  private addQueue(shard: GroupId, leaderQueue: ShardQueue<Stream> | null): ShardQueue<Stream> {
    const index = this.freeIndexes.pop() ?? this.queues.length;
    return (this.queues[index] = createShardQueue(index, shard, leaderQueue));
  }

  /**
   * Makes operations that are called from now on wait until `lowerBarrier`. Returns the barrier's number. An operation
   * that has this number in its `barrier` field may pass the barrier.
   */
  raiseBarrier(): number {
    const barrier = this.table.takeNumber();
    this.barriers.push(barrier);
    this.sendableUpTo = Math.min(this.sendableUpTo, barrier);
    return barrier;
  }

  lowerBarrier(barrier: number): void {
    this.barriers = this.barriers.filter((other) => other !== barrier);
    this.sendableUpTo = this.barriers[0] ?? Infinity;
    this.wakeAll();
  }

  // Ready queues

  get hasReady(): boolean {
    return this.ready.length > 0;
  }

  /** Returns the queues that may have gained something to send since the last call. */
  takeReady(): readonly ShardQueue<Stream>[] {
    const { ready } = this;
    this.ready = [];
    for (const queue of ready) queue.isReady = false;
    return ready;
  }

  /** Marks every queue that has something to send as ready. Call it when streams, leaders or sessions change. */
  wakeAll(): void {
    // Start with a different queue each time, because queues that share a stream compete for its send window.
    const { queues } = this;
    const first = this.firstToWake++ % queues.length;
    for (let i = 0; i < queues.length; i++) {
      const queue = queues[(first + i) % queues.length] as ShardQueue<Stream>;
      if (hasWaiting(queue)) this.markReady(queue);
    }
  }

  private markReady(queue: ShardQueue<Stream>): void {
    if (queue.isReady) return;
    queue.isReady = true;
    this.ready.push(queue);
  }

  // Sending

  /**
   * Returns the time at which the queue can next send. 0 means now. Infinity means that it must wait for a response,
   * which will mark the queue as ready.
   */
  sendableAt(queue: ShardQueue<Stream>, now: MonoMs): MonoMs {
    if (this.isMapNew || !hasWaiting(queue)) return Infinity;
    if (queue.isLosingKeys && this.firstInDoubt(queue) === NO_ROW) return Infinity;
    if (queue.refused.count === 0) return 0;
    if (queue.sent.count > 0) return Infinity;
    return now < queue.pausedUntil ? queue.pausedUntil : 0;
  }

  /** Selects the stream for the queue's next operations. Returns false if nothing can be sent on that stream yet. */
  begin(queue: ShardQueue<Stream>, stream: Stream): boolean {
    if (queue.sent.count > 0) {
      if (stream !== queue.stream || queue.isRepeating) return false;
    } else queue.isRepeating = queue.refused.count > 0;
    queue.stream = stream;
    queue.isRefusalCounted = false;
    return true;
  }

  /** The operation to send next, or `NO_ROW`. */
  next(queue: ShardQueue<Stream>): number {
    if (queue.isLosingKeys) return this.firstInDoubt(queue);
    const row = this.nextInOrder(queue);
    if (row === NO_ROW || (this.isRemapDue && this.mayUseMovingKeys(row))) return NO_ROW;
    return this.table.numberOf(row) === this.sendableUpTo && this.queues.some(this.isBeforeBarrier)
      ? NO_ROW
      : row;
  }

  /** Whether the queue has an ordered operation that was called before the first barrier. */
  private readonly isBeforeBarrier = ({ leaderQueue, sent, refused, fresh }: ShardQueue<Stream>): boolean =>
    leaderQueue === null &&
    [sent, refused, fresh].some((list) => hasEarlier(this.table, list, this.sendableUpTo));

  /**
   * Whether the operation may use keys that are moving to another shard. Earlier operations on those keys may still be
   * in the old shard's queue.
   */
  private mayUseMovingKeys(row: number): boolean {
    const operation = this.table.operation(row);
    if (operation.kind === OperationKind.clear || operation.kind === OperationKind.scan) return true;
    return (
      operation.otherKeys?.some((key) => this.queueFor({ ...operation, key }, false).isLosingKeys) === true
    );
  }

  private nextInOrder(queue: ShardQueue<Stream>): number {
    if (queue.trial !== NO_ROW) return NO_ROW;
    if (queue.isRepeating) {
      if (queue.refused.count > 0 || queue.sent.count > 0) return queue.refused.first;
      queue.isRepeating = false;
    }
    const row = queue.fresh.first;
    const isHeld =
      row !== NO_ROW && queue.leaderQueue === null && this.table.numberOf(row) > this.sendableUpTo;
    return isHeld ? NO_ROW : row;
  }

  /**
   * Whether the write that `next` returned is sent only to ask its shard for the outcome of the earlier attempts,
   * rather than to run it.
   */
  isResolve(row: number): boolean {
    return this.queueOf(row).isLosingKeys;
  }

  private firstInDoubt({ refused }: ShardQueue<Stream>): number {
    let row = refused.first;
    while (row !== NO_ROW && !this.table.isInDoubt(row)) row = this.table.after(row);
    return row;
  }

  /**
   * Returns null if the operation can be sent. Otherwise returns the error, and the caller must release the operation.
   */
  failureBeforeSending(row: number, now: MonoMs): QuorateError | null {
    const { table } = this;
    const refusal = table.refusalOf(row);
    if (refusal !== null && !this.isResolve(row) && this.isSuperseded(row)) return supersededError(refusal);
    return table.renewDeadline(row, now) ? null : notSentInTime(refusal);
  }

  private isSuperseded(row: number): boolean {
    const { table } = this;
    const operation = table.operation(row);
    if (isRead(operation) || table.refusalOf(row)?.code === 'SEVERAL_SHARDS') return false;
    const { lastDone, lastClear } = this.queueOf(row);
    const later = operation.kind === OperationKind.clear ? lastDone : lastClear;
    return later > table.numberOf(row) || table.isSuperseded(row);
  }

  /**
   * Assigns a write a sequence number in a session. The write keeps that number until it is released. Returns:
   * - 'done' if the operation can be sent, with or without a session.
   * - 'wait' if it must wait for a session, at most until `sessions.waitEndsAt`.
   * - 'full' if the session has too many pending writes on the shard. The queue becomes ready when one completes.
   */
  enterSession(row: number, now: MonoMs): 'done' | 'wait' | 'full' {
    const { table } = this;
    if (isRead(table.operation(row)) || table.sequenceOf(row) !== 0) return 'done';
    // If the last attempt was rejected because of its session, send the write without one.
    const refusal = table.refusalOf(row)?.code;
    if (refusal === 'SESSION_EXPIRED' || refusal === 'SEVERAL_SHARDS') return 'done';
    if ((table.operation(row).otherKeys?.length ?? 0) > 0 && this.hasKeysOfOtherShards(row)) return 'done';
    const session = this.sessions.current(now);
    if (session === 'wait') return 'wait';
    if (session === null || session.isShardFull(table.queueOf(row), now)) return 'done';
    const window = session.windowOf(table.queueOf(row));
    if (window.isFull) return 'full';
    const sequence = this.sessions.nextSequence();
    window.add(sequence);
    table.setSession(row, session, sequence);
    return 'done';
  }

  private hasKeysOfOtherShards(row: number): boolean {
    const { otherKeys = [], database = 0 } = this.table.operation(row);
    return otherKeys.some(
      (key) => this.queueOfSlot[this.placements.slotOf(database, key)] !== this.table.queueOf(row),
    );
  }

  /** The lowest sequence number in the write's session that is still pending on its shard, or 0 without a session. */
  lowestUnansweredOf(row: number): number {
    const { table } = this;
    const session = table.sessionOf(row);
    return session === null ? 0 : session.windowOf(table.queueOf(row)).lowest(table.sequenceOf(row));
  }

  /** Records that the operation that `next` returned was written to the queue's stream. */
  onSent(row: number, now: MonoMs = 0): void {
    const { table } = this;
    const queue = this.queueOf(row);
    table.remove(listOf(queue, table.placeOf(row)), row);
    table.insert(queue.sent, row);
    if (!isRead(table.operation(row))) queue.sentWrites++;
    if (now < queue.trialsUntil && !queue.isLosingKeys && this.mayBeRefused(row, queue)) queue.trial = row;
  }

  private mayBeRefused(row: number, queue: ShardQueue<Stream>): boolean {
    if (this.table.refusalOf(row)?.code === 'STALE_MAP') return true;
    const { key, database = 0 } = this.table.operation(row);
    return this.formerShardOfSlot[this.formerPlacements.slotOf(database, key)] !== queue.shard;
  }

  // Responses

  /** Returns the row that a result from this stream belongs to, or `NO_ROW` if no operation is waiting for it. */
  sentOn(stream: Stream, id: number): number {
    const row = this.table.rowOf(id);
    if (row === NO_ROW || this.table.placeOf(row) !== Place.sent) return NO_ROW;
    return this.queueOf(row).stream === stream ? row : NO_ROW;
  }

  /** Removes an operation that has completed, failed or been canceled. */
  release(row: number): ClientOperation {
    const { table } = this;
    const queue = this.queueOf(row);
    const operation = table.operation(row);
    const place = table.placeOf(row);
    if (place === Place.sent) {
      // A follower's response implies nothing about the order of operations at the leader.
      if (queue.leaderQueue === null) this.markSuperseded(row, queue);
      if (row === queue.trial) queue.trialsUntil = 0;
      this.removeSent(row, queue, operation);
      if (queue.sent.count === 0 && hasWaiting(queue)) this.markReady(queue);
    } else table.remove(listOf(queue, place), row);
    if (queue.isLosingKeys) this.markReady(queue);
    if (this.barriers.length > 0 && !this.isBeforeBarrier(queue)) this.wakeAll();
    this.leaveSession(row, queue);
    return table.release(row, operationBytes(operation));
  }

  /**
   * A server rejected the operation. Returns null if it will be retried, and otherwise the error to release it with.
   */
  onRefused(row: number, reason: ErrorReason, error: QuorateError, now: MonoMs): QuorateError | null {
    const { table } = this;
    const queue = this.queueOf(row);
    const session = table.sessionOf(row);
    const doubt = this.doubtOf(row);
    if (reason === 'STALE_MAP' && queue.leaderQueue === null) queue.trialsUntil = now + TRIALS_MS;
    if (reason === 'SEVERAL_SHARDS' && session !== null && doubt === null) {
      this.leaveSession(row, queue);
      table.setRefusal(row, error);
      // Requeue the write in `fresh`. A retry from `refused` would block the whole queue until the write completes.
      this.moveBack(row, queue, queue, queue.fresh);
      return null;
    }
    // The shard would repeat this response for the same sequence number, so the next attempt needs a new one.
    if (reason === 'NOT_APPLIED') this.leaveSession(row, queue);
    else if (session !== null && reason === 'SESSION_EXPIRED' && doubt === null) {
      this.sessions.onRefused(session, now);
      this.leaveSession(row, queue);
    } else if (session !== null && reason === 'SESSIONS_FULL') {
      session.onShardFull(queue.index, now);
      // An earlier attempt may still be applied, so the write can't be retried without its session. Fail it, because
      // waiting for capacity would block all of the shard's later operations.
      if (doubt !== null) return doubt;
      this.leaveSession(row, queue);
    } else if (!mayRepeat(table.operation(row), reason, session !== null)) {
      return doubt === null ? error : errorInDoubt(error, doubt);
    }
    table.setRefusal(row, error);
    if (table.isInDoubt(row)) this.markSuperseded(row, queue);
    // The replica's state was too old for the read, so send it to the leader.
    const next = reason === 'TOO_STALE' ? (queue.leaderQueue ?? queue) : queue;
    this.moveBack(row, queue, next);
    return null;
  }

  /**
   * Counts at most one rejection per attempt. Returns the number of consecutive rejected attempts, or 0 if this
   * attempt's rejection was already counted.
   */
  countRefusal(queue: ShardQueue<Stream>): number {
    if (queue.isRefusalCounted) return 0;
    queue.isRefusalCounted = true;
    return ++queue.failures;
  }

  /**
   * The operation's stream to `address` broke or was abandoned. Returns false if the operation must not be retried, in
   * which case the caller releases it.
   */
  onLost(row: number, address: string, why: string): boolean {
    const { table } = this;
    const queue = this.queueOf(row);
    if (!isRead(table.operation(row))) {
      if (table.sessionOf(row) === null) return false;
      table.setRefusal(row, lostWithStream(address, why));
      this.markSuperseded(row, queue);
    }
    this.moveBack(row, queue, queue);
    return true;
  }

  /** Whether all of the queue's in-flight operations can be retried even though they may have arrived. */
  mayRepeatSent(queue: ShardQueue<Stream>): boolean {
    if (queue.sentWrites === 0) return true;
    const { table } = this;
    for (let row = queue.sent.first; row !== NO_ROW; row = table.after(row)) {
      if (!isRead(table.operation(row)) && table.sessionOf(row) === null) return false;
    }
    return true;
  }

  private doubtOf(row: number): QuorateError | null {
    return this.table.isInDoubt(row) ? this.table.refusalOf(row) : null;
  }

  /** The operation may have taken effect, so earlier pending operations on the same key are superseded. */
  private markSuperseded(row: number, queue: ShardQueue<Stream>): void {
    const { table } = this;
    const { sent, refused } = queue;
    const number = table.numberOf(row);
    queue.lastDone = Math.max(queue.lastDone, number);
    if (table.operation(row).kind === OperationKind.clear)
      queue.lastClear = Math.max(queue.lastClear, number);
    if (hasEarlier(table, sent, number) || hasEarlier(table, refused, number)) table.markEarlierOnKey(row);
  }

  /**
   * Moves a sent operation back to a list of waiting operations. It gets a new ID, so that late results of this attempt
   * are dropped.
   */
  private moveBack(row: number, from: ShardQueue<Stream>, to: ShardQueue<Stream>, list = to.refused): void {
    const { table } = this;
    this.removeSent(row, from, table.operation(row));
    table.renew(row);
    table.setQueue(row, to.index);
    table.insert(list, row);
    this.markReady(to);
    if (from !== to && from.sent.count === 0 && hasWaiting(from)) this.markReady(from);
  }

  private removeSent(row: number, queue: ShardQueue<Stream>, operation: ClientOperation): void {
    this.table.remove(queue.sent, row);
    if (!isRead(operation)) queue.sentWrites--;
    if (row !== queue.trial) return;
    queue.trial = NO_ROW;
    this.markReady(queue);
  }

  private leaveSession(row: number, queue: ShardQueue<Stream>): void {
    const { table } = this;
    const session = table.sessionOf(row);
    if (session === null) return;
    const window = session.windowOf(queue.index);
    const wasFull = window.isFull;
    window.complete(table.sequenceOf(row));
    table.setSession(row, null, 0);
    if (wasFull && hasWaiting(queue)) this.markReady(queue);
  }

  // The shard map

  /**
   * Call this when another cluster has replaced the old one, and no operation is in flight. Returns the operations that
   * must not be sent to the new cluster, with their errors. The caller must release them. They include the in-doubt
   * writes, because the new cluster may have been restored from a backup that already contains those writes.
   */
  onClusterReplaced(): (readonly [row: number, error: QuorateError])[] {
    const { table } = this;
    const failed: [number, QuorateError][] = [];
    this.sessions.forget();
    table.visitDue(Infinity, (row) => {
      const error =
        this.doubtOf(row) ?? (dependsOnCluster(table.operation(row)) ? clusterWasReplaced() : null);
      if (error === null) this.leaveSession(row, this.queueOf(row));
      else failed.push([row, error]);
    });
    return failed;
  }

  /** Slots have moved to other shards. From now on, call `remap` before each round of sending. */
  onSlotsMoved(): void {
    this.isRemapDue = this.isMapNew = true;
    this.markReady(this.queues[0] as ShardQueue<Stream>);
  }

  /**
   * Moves waiting operations to their new shards' queues, in call order. It does nothing while a queue that is losing
   * keys has operations in flight, because two operations on one key could be reordered if they were in different
   * queues. It also waits for writes whose outcome is unknown, because the new shard has no record of what the old
   * shard applied.
   */
  remap(shardOf: (slot: Slot) => GroupId, placements = NO_PLACEMENTS, now: MonoMs = 0): void {
    if (!this.isRemapDue) return;
    if (this.isMapNew) this.findLosingQueues(shardOf, placements);
    const losing = this.queues.filter(({ isLosingKeys }) => isLosingKeys);
    if (losing.some((queue) => queue.sent.count > 0 || this.firstInDoubt(queue) !== NO_ROW)) return;
    this.isRemapDue = false;
    const owners = this.assignSlots(shardOf, placements, now);
    for (const queue of losing) {
      queue.isLosingKeys = false;
      queue.pausedUntil = queue.failures = 0;
    }
    for (const queue of losing) {
      this.moveWaiting(queue, queue.refused);
      this.moveWaiting(queue, queue.fresh);
    }
    for (const queue of losing) {
      if (queue.index !== 0 && !owners.has(queue.leaderQueue ?? queue)) this.freeIndexes.push(queue.index);
    }
    this.wakeAll();
  }

  private findLosingQueues(shardOf: (slot: Slot) => GroupId, placements: KeyPlacements): void {
    this.isMapNew = false;
    const hasPlacementChanged = !placements.hasSlotsOf(this.placements);
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const queue = this.queues[this.queueOfSlot[slot] as number] as ShardQueue<Stream>;
      if (!hasPlacementChanged && queue.shard === shardOf(slot)) continue;
      queue.isLosingKeys = true;
      if (queue.replicaQueue !== null) queue.replicaQueue.isLosingKeys = true;
    }
    this.wakeAll();
  }

  /** Assigns each slot to its shard's queue, and returns the queues that have slots. */
  private assignSlots(
    shardOf: (slot: Slot) => GroupId,
    placements: KeyPlacements,
    now: MonoMs,
  ): ReadonlySet<ShardQueue<Stream>> {
    const { queues, queueOfSlot, formerShardOfSlot } = this;
    const hasPlacementChanged = !placements.hasSlotsOf(this.placements);
    this.formerPlacements = this.placements;
    this.placements = placements;
    const byShard = new Map([[NO_SHARD, queues[0] as ShardQueue<Stream>]]);
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const queue = queues[queueOfSlot[slot] as number] as ShardQueue<Stream>;
      formerShardOfSlot[slot] = queue.shard;
      byShard.set(queue.shard, queue);
    }
    const owners = new Set<ShardQueue<Stream>>();
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const shard = shardOf(slot);
      const queue = byShard.get(shard) ?? this.addQueue(shard, null);
      byShard.set(shard, queue);
      owners.add(queue);
      queueOfSlot[slot] = queue.index;
      const former = formerShardOfSlot[slot];
      if (former !== NO_SHARD && (hasPlacementChanged || former !== shard))
        queue.trialsUntil = now + TRIALS_MS;
      // Without an earlier map, no key counts as moved.
      if (former === NO_SHARD) formerShardOfSlot[slot] = shard;
    }
    return owners;
  }

  private moveWaiting(queue: ShardQueue<Stream>, list: OperationList): void {
    const { table } = this;
    for (let row = list.first; row !== NO_ROW;) {
      const after = table.after(row);
      const target = this.queueFor(table.operation(row), queue.leaderQueue !== null);
      if (target !== queue) {
        this.leaveSession(row, queue);
        table.remove(list, row);
        table.setQueue(row, target.index);
        table.insert(listOf(target, list.place), row);
      }
      row = after;
    }
  }
}

function listOf<Stream>(queue: ShardQueue<Stream>, place: Place): OperationList {
  return place === Place.fresh ? queue.fresh : queue.refused;
}

function hasEarlier(table: OperationTable, { first }: OperationList, number: number): boolean {
  return first !== NO_ROW && table.numberOf(first) < number;
}
