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
 * When keys move to another shard (docs/decisions/0112-clients-and-slot-migrations.md):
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
  equalBytes,
  hashBytes,
  isLackOfMemory,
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
import { DEADLINE_MS_DEFAULT } from '../client-options.js';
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
import { InFlight } from '../connections/send-windows.js';
import { ClientSessions } from './client-session.js';
import {
  createList,
  NO_INDEX,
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
   * a session, and reads that a replica rejected with TOO_STALE.
   */
  readonly fresh: OperationList;
  /** Operations that are waiting for a retry. */
  readonly rejected: OperationList;
  readonly sent: OperationList;
  /** What `sent` takes of the queue's send window. */
  readonly inFlight: InFlight;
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
  /** No operation in `rejected` is retried before this time. */
  pausedUntil: MonoMs;
  /** When a node last reported that one of the operations is waiting for a long request. */
  busyAt: MonoMs;
  /** The number of consecutive attempts that were rejected. */
  failures: number;
  /** A rejection has already been counted for the current attempt. */
  isRejectionCounted: boolean;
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
  /** The trial in flight, or `NO_INDEX`. */
  trial: number;
  /** The hashes of the first keys of the operations in `sent` that have `isScriptTrial`. */
  readonly scriptTrials: Set<number>;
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
    rejected: createList(Place.rejected),
    sent: createList(Place.sent),
    inFlight: new InFlight(),
    sentWrites: 0,
    lastDone: 0,
    lastClear: 0,
    stream: null,
    pausedUntil: 0,
    busyAt: -Infinity,
    failures: 0,
    isRejectionCounted: false,
    isRepeating: false,
    isReady: false,
    isLosingKeys: leaderQueue?.isLosingKeys ?? false,
    trialsUntil: 0,
    trial: NO_INDEX,
    scriptTrials: new Set(),
  };
}

/** Whether the queue has something to send. */
function hasWaiting<Stream>({ fresh, rejected }: ShardQueue<Stream>): boolean {
  return fresh.count > 0 || rejected.count > 0;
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

  queueOf(pendingIndex: number): ShardQueue<Stream> {
    return this.queues[this.table.queueOf(pendingIndex)] as ShardQueue<Stream>;
  }

  /** Adds a newly called operation, and returns its index in the table. */
  add(operation: ClientOperation, deadline: MonoMs, batch: OperationBatch | null): number {
    const queue = this.queueFor(operation, isReplicaRead(operation));
    const pendingIndex = this.table.add(operation, queue.index, deadline, operationBytes(operation), batch);
    this.table.insert(queue.fresh, pendingIndex);
    this.markReady(queue);
    return pendingIndex;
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

  /** Returns a function that tells whether the present operations on these keys, and the present barriers, are gone. */
  watchOperationsOn(keys: readonly Uint8Array[]): () => boolean {
    const { table } = this;
    const number = table.takeNumber();
    const isWatched = (key: Uint8Array): boolean => keys.some((watched) => equalBytes(watched, key));
    const earlier: [pendingIndex: number, operation: ClientOperation][] = [];
    if (table.count > 0) {
      table.visitDue(Infinity, (pendingIndex) => {
        const operation = table.operation(pendingIndex);
        if (isWatched(operation.key) || operation.otherKeys?.some(isWatched) === true)
          earlier.push([pendingIndex, operation]);
      });
    }
    return () => this.sendableUpTo > number && !earlier.some((each) => table.holds(...each));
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
    if (queue.isLosingKeys && this.firstInDoubt(queue) === NO_INDEX) return Infinity;
    if (queue.rejected.count === 0) return 0;
    if (queue.sent.count > 0) return Infinity;
    return now < queue.pausedUntil ? queue.pausedUntil : 0;
  }

  /** Selects the stream for the queue's next operations. Returns false if nothing can be sent on that stream yet. */
  begin(queue: ShardQueue<Stream>, stream: Stream): boolean {
    if (queue.sent.count > 0) {
      if (stream !== queue.stream || queue.isRepeating) return false;
    } else queue.isRepeating = queue.rejected.count > 0;
    queue.stream = stream;
    queue.isRejectionCounted = false;
    return true;
  }

  /** The operation to send next, or `NO_INDEX`. */
  next(queue: ShardQueue<Stream>): number {
    if (queue.isLosingKeys) return this.firstInDoubt(queue);
    const pendingIndex = this.nextInOrder(queue);
    if (pendingIndex === NO_INDEX || (this.isRemapDue && this.mayUseMovingKeys(pendingIndex)))
      return NO_INDEX;
    const { scriptTrials } = queue;
    if (scriptTrials.size > 0 && scriptTrials.has(hashBytes(this.table.operation(pendingIndex).key)))
      return NO_INDEX;
    return this.table.numberOf(pendingIndex) === this.sendableUpTo && this.queues.some(this.isBeforeBarrier)
      ? NO_INDEX
      : pendingIndex;
  }

  /** Whether the queue has an ordered operation that was called before the first barrier. */
  private readonly isBeforeBarrier = ({ leaderQueue, sent, rejected, fresh }: ShardQueue<Stream>): boolean =>
    leaderQueue === null &&
    [sent, rejected, fresh].some((list) => hasEarlier(this.table, list, this.sendableUpTo));

  /**
   * Whether the operation may use keys that are moving to another shard. Earlier operations on those keys may still be
   * in the old shard's queue.
   */
  private mayUseMovingKeys(pendingIndex: number): boolean {
    const operation = this.table.operation(pendingIndex);
    if (operation.kind === OperationKind.clear || operation.kind === OperationKind.scan) return true;
    return (
      operation.otherKeys?.some((key) => this.queueFor({ ...operation, key }, false).isLosingKeys) === true
    );
  }

  private nextInOrder(queue: ShardQueue<Stream>): number {
    if (queue.trial !== NO_INDEX) return NO_INDEX;
    if (queue.isRepeating) {
      if (queue.rejected.count > 0 || queue.sent.count > 0) return queue.rejected.first;
      queue.isRepeating = false;
    }
    const pendingIndex = queue.fresh.first;
    const isHeld =
      pendingIndex !== NO_INDEX &&
      queue.leaderQueue === null &&
      this.table.numberOf(pendingIndex) > this.sendableUpTo;
    return isHeld ? NO_INDEX : pendingIndex;
  }

  /**
   * Whether the write that `next` returned is sent only to ask its shard for the outcome of the earlier attempts,
   * rather than to run it.
   */
  isResolve(pendingIndex: number): boolean {
    return this.queueOf(pendingIndex).isLosingKeys;
  }

  private firstInDoubt({ rejected }: ShardQueue<Stream>): number {
    let pendingIndex = rejected.first;
    while (pendingIndex !== NO_INDEX && !this.table.isInDoubt(pendingIndex))
      pendingIndex = this.table.after(pendingIndex);
    return pendingIndex;
  }

  /**
   * Returns null if the operation can be sent. Otherwise returns the error, and the caller must release the operation.
   */
  failureBeforeSending(pendingIndex: number, now: MonoMs): QuorateError | null {
    const { table } = this;
    const rejection = table.rejectionOf(pendingIndex);
    if (rejection !== null && !this.isResolve(pendingIndex) && this.isSuperseded(pendingIndex))
      return supersededError(rejection);
    return this.renewDeadline(pendingIndex, now) ? null : notSentInTime(rejection);
  }

  /** Returns false if the operation's deadline has passed. The default deadline restarts while its shard is busy. */
  renewDeadline(pendingIndex: number, now: MonoMs): boolean {
    const { table } = this;
    const hasTime = table.renewDeadline(pendingIndex, now);
    const deadline = this.queueOf(pendingIndex).busyAt + DEADLINE_MS_DEFAULT;
    if (deadline <= table.deadlineOf(pendingIndex)) return hasTime;
    const { hasDefaultDeadline, kind } = table.operation(pendingIndex);
    if (hasDefaultDeadline !== true || kind === OperationKind.get) return hasTime;
    table.setDeadline(pendingIndex, deadline);
    return deadline > now;
  }

  private isSuperseded(pendingIndex: number): boolean {
    const { table } = this;
    const operation = table.operation(pendingIndex);
    if (isRead(operation) || table.rejectionOf(pendingIndex)?.code === 'SEVERAL_SHARDS') return false;
    const { lastDone, lastClear } = this.queueOf(pendingIndex);
    const later = operation.kind === OperationKind.clear ? lastDone : lastClear;
    return later > table.numberOf(pendingIndex) || table.isSuperseded(pendingIndex);
  }

  /**
   * Assigns a write a sequence number in a session. The write keeps that number until it is released. Returns:
   * - 'done' if the operation can be sent, with or without a session.
   * - 'wait' if it must wait for a session.
   * - 'full' if the session has too many pending writes on the shard. The queue becomes ready when one completes.
   */
  enterSession(pendingIndex: number, now: MonoMs): 'done' | 'wait' | 'full' {
    const { table } = this;
    if (isRead(table.operation(pendingIndex)) || table.sequenceOf(pendingIndex) !== 0) return 'done';
    if (table.rejectionOf(pendingIndex)?.code === 'SEVERAL_SHARDS') return 'done';
    if ((table.operation(pendingIndex).otherKeys?.length ?? 0) > 0 && this.hasKeysOfOtherShards(pendingIndex))
      return 'done';
    const session = this.sessions.current(now);
    if (session === 'wait') return 'wait';
    if (session === null) return 'done';
    const window = session.windowOf(table.queueOf(pendingIndex));
    if (window.isFull) return 'full';
    const sequence = this.sessions.nextSequence();
    window.add(sequence);
    table.setSession(pendingIndex, session, sequence);
    return 'done';
  }

  private hasKeysOfOtherShards(pendingIndex: number): boolean {
    const { otherKeys = [], database = 0 } = this.table.operation(pendingIndex);
    return otherKeys.some(
      (key) => this.queueOfSlot[this.placements.slotOf(database, key)] !== this.table.queueOf(pendingIndex),
    );
  }

  /** The lowest sequence number in the write's session that is still pending on its shard, or 0 without a session. */
  lowestPendingOf(pendingIndex: number): number {
    const { table } = this;
    const session = table.sessionOf(pendingIndex);
    return session === null
      ? 0
      : session.windowOf(table.queueOf(pendingIndex)).lowest(table.sequenceOf(pendingIndex));
  }

  /** Records that the operation that `next` returned was written to the queue's stream. */
  onSent(pendingIndex: number, now: MonoMs = 0): void {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    table.remove(listOf(queue, table.placeOf(pendingIndex)), pendingIndex);
    table.insert(queue.sent, pendingIndex);
    if (!isRead(table.operation(pendingIndex))) queue.sentWrites++;
    if (table.operation(pendingIndex).isScriptTrial === true && !this.hasKeysOfOtherShards(pendingIndex))
      queue.scriptTrials.add(hashBytes(table.operation(pendingIndex).key));
    if (now < queue.trialsUntil && !queue.isLosingKeys && this.mayBeRejected(pendingIndex, queue))
      queue.trial = pendingIndex;
  }

  private mayBeRejected(pendingIndex: number, queue: ShardQueue<Stream>): boolean {
    if (this.table.rejectionOf(pendingIndex)?.code === 'STALE_MAP') return true;
    const { key, database = 0 } = this.table.operation(pendingIndex);
    return this.formerShardOfSlot[this.formerPlacements.slotOf(database, key)] !== queue.shard;
  }

  // Responses

  /** Returns the index that a result from this stream belongs to, or `NO_INDEX` if no operation is waiting for it. */
  sentOn(stream: Stream, id: number): number {
    const pendingIndex = this.table.indexOf(id);
    if (pendingIndex === NO_INDEX || this.table.placeOf(pendingIndex) !== Place.sent) return NO_INDEX;
    return this.queueOf(pendingIndex).stream === stream ? pendingIndex : NO_INDEX;
  }

  /** Removes an operation that has completed, failed or been canceled. */
  release(pendingIndex: number): ClientOperation {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    const operation = table.operation(pendingIndex);
    const place = table.placeOf(pendingIndex);
    if (place === Place.sent) {
      // A read that any replica can serve implies nothing about the order of operations at the leader.
      if (!isReplicaRead(operation)) this.markSuperseded(pendingIndex, queue);
      if (pendingIndex === queue.trial) queue.trialsUntil = 0;
      this.removeSent(pendingIndex, queue, operation);
      if (queue.sent.count === 0 && hasWaiting(queue)) this.markReady(queue);
    } else table.remove(listOf(queue, place), pendingIndex);
    if (queue.isLosingKeys) this.markReady(queue);
    if (this.barriers.length > 0 && !this.isBeforeBarrier(queue)) this.wakeAll();
    this.leaveSession(pendingIndex, queue);
    return table.release(pendingIndex);
  }

  /**
   * A server rejected the operation. Returns null if it will be retried, and otherwise the error to release it with.
   */
  onRejected(
    pendingIndex: number,
    reason: ErrorReason,
    error: QuorateError,
    now: MonoMs,
  ): QuorateError | null {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    const session = table.sessionOf(pendingIndex);
    const doubt = this.doubtOf(pendingIndex);
    if (reason === 'STALE_MAP' && queue.leaderQueue === null) queue.trialsUntil = now + TRIALS_MS;
    if (reason === 'SEVERAL_SHARDS' && session !== null && doubt === null) {
      this.leaveSession(pendingIndex, queue);
      table.setRejection(pendingIndex, error);
      // Requeue the write in `fresh`. A retry from `rejected` would block the whole queue until the write completes.
      this.moveBack(pendingIndex, queue, queue, queue.fresh);
      return null;
    }
    // The shard would repeat this response for the same sequence number, so the next attempt needs a new one.
    if (reason === 'NOT_APPLIED') this.leaveSession(pendingIndex, queue);
    else if (session !== null && reason === 'SESSION_EXPIRED' && doubt === null) {
      this.sessions.onRejected(session);
      this.leaveSession(pendingIndex, queue);
    } else if (!mayRepeat(table.operation(pendingIndex), reason, session !== null)) {
      return doubt === null ? error : errorInDoubt(error, doubt);
    } else if (
      (reason === 'OVERLOADED' || reason === 'SESSIONS_FULL' || isLackOfMemory(reason)) &&
      doubt === null
    ) {
      // The shard keeps the replies to later writes while this number is pending, and may have no room because of them.
      // If the write ran out of memory while it was applied, the shard would also repeat that error for this number.
      this.leaveSession(pendingIndex, queue);
    }
    table.setRejection(pendingIndex, error);
    if (table.isInDoubt(pendingIndex)) this.markSuperseded(pendingIndex, queue);
    // A read that the replica is too old for goes to the leader as a new operation. As a retry it would stop the leader's
    // queue for a round trip, and a stream of such reads would starve the shard's writes. During a clear it is a retry,
    // or a rejected clear and the read could wait for each other.
    const next = reason === 'TOO_STALE' ? (queue.leaderQueue ?? queue) : queue;
    const isNew = next !== queue && this.barriers.length === 0;
    this.moveBack(pendingIndex, queue, next, isNew ? next.fresh : next.rejected);
    return null;
  }

  /**
   * Counts at most one rejection per attempt. Returns the number of consecutive rejected attempts, or 0 if this
   * attempt's rejection was already counted.
   */
  countRejection(queue: ShardQueue<Stream>): number {
    if (queue.isRejectionCounted) return 0;
    queue.isRejectionCounted = true;
    return ++queue.failures;
  }

  /**
   * The operation's stream to `address` broke or was abandoned. Returns false if the operation must not be retried, in
   * which case the caller releases it.
   */
  onLost(pendingIndex: number, address: string, why: string): boolean {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    if (!isRead(table.operation(pendingIndex))) {
      if (table.sessionOf(pendingIndex) === null) return false;
      table.setRejection(pendingIndex, lostWithStream(address, why));
      this.markSuperseded(pendingIndex, queue);
    }
    this.moveBack(pendingIndex, queue, queue);
    return true;
  }

  /** Whether all of the queue's in-flight operations can be retried even though they may have arrived. */
  mayRepeatSent(queue: ShardQueue<Stream>): boolean {
    if (queue.sentWrites === 0) return true;
    const { table } = this;
    for (
      let pendingIndex = queue.sent.first;
      pendingIndex !== NO_INDEX;
      pendingIndex = table.after(pendingIndex)
    ) {
      if (!isRead(table.operation(pendingIndex)) && table.sessionOf(pendingIndex) === null) return false;
    }
    return true;
  }

  private doubtOf(pendingIndex: number): QuorateError | null {
    return this.table.isInDoubt(pendingIndex) ? this.table.rejectionOf(pendingIndex) : null;
  }

  /** The operation may have taken effect, so earlier pending operations on the same key are superseded. */
  private markSuperseded(pendingIndex: number, queue: ShardQueue<Stream>): void {
    const { table } = this;
    const { sent, rejected } = queue;
    const number = table.numberOf(pendingIndex);
    queue.lastDone = Math.max(queue.lastDone, number);
    if (table.operation(pendingIndex).kind === OperationKind.clear)
      queue.lastClear = Math.max(queue.lastClear, number);
    if (hasEarlier(table, sent, number) || hasEarlier(table, rejected, number))
      table.markEarlierOnKey(pendingIndex);
  }

  /**
   * Moves a sent operation back to a list of waiting operations. It gets a new ID, so that late results of this attempt
   * are dropped.
   */
  private moveBack(
    pendingIndex: number,
    from: ShardQueue<Stream>,
    to: ShardQueue<Stream>,
    list = to.rejected,
  ): void {
    const { table } = this;
    this.removeSent(pendingIndex, from, table.operation(pendingIndex));
    table.renew(pendingIndex);
    table.setQueue(pendingIndex, to.index);
    table.insert(list, pendingIndex);
    this.markReady(to);
    if (from !== to && from.sent.count === 0 && hasWaiting(from)) this.markReady(from);
  }

  private removeSent(pendingIndex: number, queue: ShardQueue<Stream>, operation: ClientOperation): void {
    this.table.remove(queue.sent, pendingIndex);
    if (!isRead(operation)) queue.sentWrites--;
    if (operation.isScriptTrial === true && queue.scriptTrials.delete(hashBytes(operation.key)))
      this.markReady(queue);
    if (pendingIndex !== queue.trial) return;
    queue.trial = NO_INDEX;
    this.markReady(queue);
  }

  private leaveSession(pendingIndex: number, queue: ShardQueue<Stream>): void {
    const { table } = this;
    const session = table.sessionOf(pendingIndex);
    if (session === null) return;
    const window = session.windowOf(queue.index);
    const wasFull = window.isFull;
    window.complete(table.sequenceOf(pendingIndex));
    table.setSession(pendingIndex, null, 0);
    if (wasFull && hasWaiting(queue)) this.markReady(queue);
  }

  // The shard map

  /**
   * Call this when another cluster has replaced the old one, and no operation is in flight. Returns the operations that
   * must not be sent to the new cluster, with their errors. The caller must release them. They include the in-doubt
   * writes, because the new cluster may have been restored from a backup that already contains those writes.
   */
  onClusterReplaced(): (readonly [pendingIndex: number, error: QuorateError])[] {
    const { table } = this;
    const failed: [number, QuorateError][] = [];
    this.sessions.forget();
    table.visitDue(Infinity, (pendingIndex) => {
      const error =
        this.doubtOf(pendingIndex) ??
        (dependsOnCluster(table.operation(pendingIndex)) ? clusterWasReplaced() : null);
      if (error === null) this.leaveSession(pendingIndex, this.queueOf(pendingIndex));
      else failed.push([pendingIndex, error]);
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
    if (losing.some((queue) => queue.sent.count > 0 || this.firstInDoubt(queue) !== NO_INDEX)) return;
    this.isRemapDue = false;
    const owners = this.assignSlots(shardOf, placements, now);
    for (const queue of losing) {
      queue.isLosingKeys = false;
      queue.pausedUntil = queue.failures = 0;
    }
    for (const queue of losing) {
      this.moveWaiting(queue, queue.rejected);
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
    for (let pendingIndex = list.first; pendingIndex !== NO_INDEX;) {
      const after = table.after(pendingIndex);
      const target = this.queueFor(table.operation(pendingIndex), queue.leaderQueue !== null);
      if (target !== queue) {
        this.leaveSession(pendingIndex, queue);
        table.remove(list, pendingIndex);
        table.setQueue(pendingIndex, target.index);
        table.insert(listOf(target, list.place), pendingIndex);
      }
      pendingIndex = after;
    }
  }
}

function listOf<Stream>(queue: ShardQueue<Stream>, place: Place): OperationList {
  return place === Place.fresh ? queue.fresh : queue.rejected;
}

function hasEarlier(table: OperationTable, { first }: OperationList, number: number): boolean {
  return first !== NO_INDEX && table.numberOf(first) < number;
}
