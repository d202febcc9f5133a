/**
 * Decides the order in which a client's operations are sent, and which of them are sent again. A pure state machine: calls tell
 * it what happened, and when, and return what is to be done. It knows no timer, no socket and no callback.
 *
 * Each shard has a queue, and the slot of a key names its shard. Order within a queue:
 * - Operations are sent in the order of the calls, on one stream at a time. The stream changes only when nothing of the queue
 *   is unanswered.
 * - An operation that was refused waits until nothing of its queue is unanswered. Then the refused operations are sent alone.
 *   When they are answered, the operations that were never sent follow.
 * - A refused write is not sent again when a later operation on its key was answered, or may have taken effect: it was
 *   superseded, and its caller gets the refusal. So of two writes of a key that both succeed the later call wins, and a read
 *   sees the writes called before it. A transaction is on the keys of all its operations, and a clear on all keys.
 * - A barrier holds back all later operations while a call on all shards runs, however often that has to begin again. The call
 *   waits for the answers to all earlier ones: it would supersede those that a hand-over refuses.
 *
 * When keys move to another shard (docs/decisions/0112-clients-and-hand-overs.md):
 * - Every operation names the shard of its queue, and runs there or not at all.
 * - A queue that loses keys sends nothing until what it has sent is answered, and its shard has resolved its writes in doubt.
 *   Then its operations move to their new queues. Until then, no other queue sends an operation that may use their keys.
 * - The new shard begins to accept the keys at some moment, and could supersede a write that it has just refused. So the first
 *   operation on a moved key, and the first one that is repeated after STALE_MAP, is a trial: nothing follows until it is answered.
 *
 * Repetition:
 * - An operation that was definitely refused is sent again. If the outcome is unknown, only reads and writes under a session
 *   (client-session.ts) are.
 * - A write that is sent again after an unknown outcome is in doubt: if no later attempt succeeds, its outcome stays unknown.
 * - A write without a session is never sent again once it may have arrived.
 * - A write with keys in several shards can't have a session, and has no order. If only the server can tell, it refuses the first attempt.
 *
 * Reads that any replica may answer have a queue of their own for each shard: they are not ordered with the other operations.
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

/** Trials are sent for this long after a new map or a STALE_MAP, unless one succeeds. */
const TRIALS_MS = 5000;

/**
 * The unanswered operations of one shard, in three lists, each in the order of the calls. `Stream` is what
 * the operations are sent on.
 */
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
  /** Operations that were never sent, or were refused only because they can't have a session. */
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
  /** The newest map gives some of its keys to another shard, and the operations have not moved yet. */
  isLosingKeys: boolean;
  /** Until this time the shard may not accept the keys that it has gained. */
  trialsUntil: MonoMs;
  /** The trial that is unanswered, or `NO_ROW`. */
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
  /** Slots belong to other shards than `queueOfSlot` says. */
  private isRemapDue = false;
  /** The queues that lose keys by the newest map are still to be found. */
  private isMapNew = false;
  /** Where keys were before the last `remap`. */
  private readonly formerShardOfSlot = new Int32Array(SLOT_COUNT);
  private formerPlacements = NO_PLACEMENTS;
  /** The places in `queues` of shards that have no slots any more. */
  private freeIndexes: number[] = [];
  /** In ascending order. */
  private barriers: number[] = [];
  /** The first of them: operations with a higher number wait. */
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

  /** Adds an operation that was called now; returns its row in the table. */
  add(operation: ClientOperation, deadline: MonoMs, batch: OperationBatch | null): number {
    const queue = this.queueFor(operation, isReplicaRead(operation));
    const row = this.table.add(operation, queue.index, deadline, operationBytes(operation), batch);
    this.table.insert(queue.fresh, row);
    this.markReady(queue);
    return row;
  }

  /** `isForAnyReplica`: the queue of the shard for such reads. */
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

  /** Operations that are called from now on wait until `lowerBarrier`, except those that have the returned `barrier`. */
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

  // Which queues to look at

  get hasReady(): boolean {
    return this.ready.length > 0;
  }

  /** The queues that may have something to send since the last call. */
  takeReady(): readonly ShardQueue<Stream>[] {
    const { ready } = this;
    this.ready = [];
    for (const queue of ready) queue.isReady = false;
    return ready;
  }

  /** Streams, leaders or sessions changed: every queue with something to send is to be looked at. */
  wakeAll(): void {
    // Starts with a different queue each time, since the shared limits may not let all of them send.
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

  /** When the queue may send something: 0 for now; Infinity when it must wait for an answer, which makes the queue ready. */
  sendableAt(queue: ShardQueue<Stream>, now: MonoMs): MonoMs {
    if (this.isMapNew || !hasWaiting(queue)) return Infinity;
    if (queue.isLosingKeys && this.firstInDoubt(queue) === NO_ROW) return Infinity;
    if (queue.refused.count === 0) return 0;
    if (queue.sent.count > 0) return Infinity;
    return now < queue.pausedUntil ? queue.pausedUntil : 0;
  }

  /** What the queue sends next goes to this stream. Returns false when nothing may be sent there yet. */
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

  /** Earlier operations on such keys may still be in the queue that loses them. */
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

  /** Whether the write that `next` named only asks its shard for the outcome of the attempts so far. */
  isResolve(row: number): boolean {
    return this.queueOf(row).isLosingKeys;
  }

  private firstInDoubt({ refused }: ShardQueue<Stream>): number {
    let row = refused.first;
    while (row !== NO_ROW && !this.table.isInDoubt(row)) row = this.table.after(row);
    return row;
  }

  /** Returns why the operation must not be sent any more, and the caller releases it then; null when it may be sent. */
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
   * Gives a write its place in a session, which it keeps until it is released. 'wait': for a session, until
   * `sessions.waitEndsAt`. 'full': the session has too many writes on the shard; the queue is ready when one is answered.
   */
  enterSession(row: number, now: MonoMs): 'done' | 'wait' | 'full' {
    const { table } = this;
    if (isRead(table.operation(row)) || table.sequenceOf(row) !== 0) return 'done';
    // The shard refused the write's session: the write goes without one.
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

  /** The lowest sequence of the write's session that has no answer from its shard; 0 without a session. */
  lowestUnansweredOf(row: number): number {
    const { table } = this;
    const session = table.sessionOf(row);
    return session === null ? 0 : session.windowOf(table.queueOf(row)).lowest(table.sequenceOf(row));
  }

  /** The operation that `next` named was handed to the queue's stream. */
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

  // Answers

  /** The operation to which a result from this stream belongs; `NO_ROW` when no operation waits for it. */
  sentOn(stream: Stream, id: number): number {
    const row = this.table.rowOf(id);
    if (row === NO_ROW || this.table.placeOf(row) !== Place.sent) return NO_ROW;
    return this.queueOf(row).stream === stream ? row : NO_ROW;
  }

  /** Takes the operation out: it was answered, has failed, or was cancelled. */
  release(row: number): ClientOperation {
    const { table } = this;
    const queue = this.queueOf(row);
    const operation = table.operation(row);
    const place = table.placeOf(row);
    if (place === Place.sent) {
      // An answer of a replica that doesn't lead says nothing about the order of operations at the leader.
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

  /** A server refused the operation. Returns null when it will be sent again, else the error with which it is to be released. */
  onRefused(row: number, reason: ErrorReason, error: QuorateError, now: MonoMs): QuorateError | null {
    const { table } = this;
    const queue = this.queueOf(row);
    const session = table.sessionOf(row);
    const doubt = this.doubtOf(row);
    if (reason === 'STALE_MAP' && queue.leaderQueue === null) queue.trialsUntil = now + TRIALS_MS;
    if (reason === 'SEVERAL_SHARDS' && session !== null && doubt === null) {
      this.leaveSession(row, queue);
      table.setRefusal(row, error);
      // Among the refused operations, it would hold up its queue until it is answered.
      this.moveBack(row, queue, queue, queue.fresh);
      return null;
    }
    // The shard keeps this answer, so the next attempt needs another sequence.
    if (reason === 'NOT_APPLIED') this.leaveSession(row, queue);
    else if (session !== null && reason === 'SESSION_EXPIRED' && doubt === null) {
      this.sessions.onRefused(session, now);
      this.leaveSession(row, queue);
    } else if (session !== null && reason === 'SESSIONS_FULL') {
      session.onShardFull(queue.index, now);
      // An earlier attempt may yet be applied. To wait for room would hold up all later operations of the shard.
      if (doubt !== null) return doubt;
      this.leaveSession(row, queue);
    } else if (!mayRepeat(table.operation(row), reason, session !== null)) {
      return doubt === null ? error : errorInDoubt(error, doubt);
    }
    table.setRefusal(row, error);
    if (table.isInDoubt(row)) this.markSuperseded(row, queue);
    // A replica's state was too old for the read: the leader's is not.
    const next = reason === 'TOO_STALE' ? (queue.leaderQueue ?? queue) : queue;
    this.moveBack(row, queue, next);
    return null;
  }

  /**
   * Counts one refusal for each attempt of a queue. Returns how many attempts in a row were refused, or 0 when the refusal of
   * this attempt was counted before.
   */
  countRefusal(queue: ShardQueue<Stream>): number {
    if (queue.isRefusalCounted) return 0;
    queue.isRefusalCounted = true;
    return ++queue.failures;
  }

  /**
   * The operation's stream, to the node at `address`, broke or was given up. Returns false when the operation must not be sent
   * again: the caller releases it.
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

  /** Whether everything that the queue has on its stream may be sent again although it may have arrived. */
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

  /** The operation may have taken effect. Earlier operations on the same key that are still unanswered are then superseded. */
  private markSuperseded(row: number, queue: ShardQueue<Stream>): void {
    const { table } = this;
    const { sent, refused } = queue;
    const number = table.numberOf(row);
    queue.lastDone = Math.max(queue.lastDone, number);
    if (table.operation(row).kind === OperationKind.clear)
      queue.lastClear = Math.max(queue.lastClear, number);
    if (hasEarlier(table, sent, number) || hasEarlier(table, refused, number)) table.markEarlierOnKey(row);
  }

  /** The operation has another id from now on: late results of this attempt find nothing. */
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
   * Another cluster has replaced the old one, and no operation is on a stream. Returns the operations that must not go to the
   * new cluster, with their errors; the caller releases them. A write in doubt may be in the backup that was restored.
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

  /** Slots belong to other shards: `remap` is to be called in each turn. */
  onSlotsMoved(): void {
    this.isRemapDue = this.isMapNew = true;
    this.markReady(this.queues[0] as ShardQueue<Stream>);
  }

  /**
   * Moves what waits to the queues of the new shards, in the order of the calls. Not while a queue that loses keys has sent
   * something unanswered: operations on a key could overtake each other on two queues. Nor while it has a write in doubt: the new
   * shard doesn't know what the old one applied.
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
    const isPlacedAnew = !placements.hasSlotsOf(this.placements);
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const queue = this.queues[this.queueOfSlot[slot] as number] as ShardQueue<Stream>;
      if (!isPlacedAnew && queue.shard === shardOf(slot)) continue;
      queue.isLosingKeys = true;
      if (queue.replicaQueue !== null) queue.replicaQueue.isLosingKeys = true;
    }
    this.wakeAll();
  }

  /** Returns the queues that have slots. */
  private assignSlots(
    shardOf: (slot: Slot) => GroupId,
    placements: KeyPlacements,
    now: MonoMs,
  ): ReadonlySet<ShardQueue<Stream>> {
    const { queues, queueOfSlot, formerShardOfSlot } = this;
    const isPlacedAnew = !placements.hasSlotsOf(this.placements);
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
      if (former !== NO_SHARD && (isPlacedAnew || former !== shard)) queue.trialsUntil = now + TRIALS_MS;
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
