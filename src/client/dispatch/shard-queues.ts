/**
 * Decides the order in which a client's operations are sent, and which are retried. This is a pure state machine with
 * no timers, sockets or callbacks. Its methods take an event and its time, and return what to do.
 *
 * Each shard has a main queue, and a key's slot determines its shard (docs/design/clients.md#order-and-retries):
 * - Operations are sent in call order, on one stream at a time. The shard doesn't run a write if the one before it was
 *   lost or rejected on its way.
 * - After a failure, the queue waits until it has nothing in flight. It looks up the outcome of each write that is *in
 *   doubt*, because its response was lost. It then sends the operations that haven't run again, in order and with new
 *   sequence numbers. After they complete, it continues with the operations that were never sent.
 * - A read is *independent* if no pending write may change its result. It goes in another queue, and the node doesn't order it
 *   with the stream's writes (docs/design/requests.md#independent-reads). So the two queues wait for each other's earlier
 *   operations on the same key.
 * - An operation with keys in several shards goes in another queue. So does one that is rejected for a lock or for memory,
 *   which *steps aside*, as does one whose size is on trial.
 * - An operation is *held* until the earlier operations on its keys have ended, or are ahead of it in the same stream. Operations
 *   on other keys pass it. A read doesn't wait for another read that spans shards or has stepped aside.
 * - A write is *superseded*, and isn't retried, if a later operation on its key has completed or may have taken effect.
 *   That happens without a session, or after an error that the shard stores. A transaction counts as an operation on all
 *   of its keys, and a clear as an operation on every key.
 * - An independent get may have *further keys*, but only in its first attempt. Those without a result are then *separated*:
 *   they become gets of their own, with its place in the order. A later read that has overtaken one of them is repeated.
 * - A call on all shards, such as a clear, raises a barrier. It waits for all earlier operations, and holds back all later
 *   ones until it finishes, no matter how often it restarts.
 *
 * Every operation names its queue's shard, and runs there or not at all. A queue that is losing keys stops sending, and
 * waits until it has nothing in flight or in doubt. Its operations then move to their new queues. Until then, no other
 * queue sends an operation that may use those keys.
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
} from '../../foundation/base/index.js';
import { OperationKind } from '../../foundation/cache-codec/index.js';
import { DEADLINE_MS_DEFAULT } from '../client-options.js';
import {
  clusterWasReplaced,
  dependsOnCluster,
  hasUnknownKeys,
  isOnAllKeys,
  isOutcome,
  isRead,
  isReplicaRead,
  lostWithStream,
  mayRepeat,
  NO_KEYS,
  notSentInTime,
  operationBytes,
  supersededError,
  withoutSession,
  type ClientOperation,
} from '../connections/operation.js';
import { NO_SHARD } from '../connections/routing.js';
import { InFlight } from '../connections/send-windows.js';
import { ClientSessions, type ClientSession } from './client-session.js';
import type { Relation } from './key-index.js';
import {
  createList,
  NO_INDEX,
  OperationTable,
  Place,
  type OperationBatch,
  type OperationList,
} from './operation-table.js';
import { WriteBatch } from './write-batch.js';

/** With less time left, a write to a slow shard would probably still be waiting there at its deadline. */
const WHOLE_ATTEMPT_MS = 2500;
/** After `OVERLOADED`, a retry needs this much time. If it were in flight at the deadline, its outcome would be unknown. */
const RETRY_MS_MIN = 20;

/**
 * A shard's queues. `main` has the writes, and the reads that depend on them.
 * - `reads` has the independent reads, in order.
 * - `replica` has the reads that keep no order, and are sent to any replica.
 * - `aside` has the operations that have stepped aside.
 * - `across` has the operations with keys in several shards whose first key is in this one, which stores their replies.
 */
export const Lane = { main: 0, replica: 1, aside: 2, across: 3, reads: 4 } as const;
export type Lane = (typeof Lane)[keyof typeof Lane];

/** Pending operations, in lists that are each in call order. `Stream` is the type of the stream that carries them. */
export class ShardQueue<Stream> {
  readonly main: ShardQueue<Stream>;
  /** For a main queue, the shard's other queues, by lane. Each is created for its first operation. */
  readonly others: (ShardQueue<Stream> | undefined)[] = [];
  /** Operations that were never sent from this queue. */
  readonly fresh = createList(Place.fresh);
  /** Operations that are waiting for a retry. */
  readonly rejected = createList(Place.rejected);
  readonly sent = createList(Place.sent);
  readonly held = createList(Place.held);
  /** The operations whose rejection in the current attempt concerns only them. */
  readonly mayStepAside = new Set<ClientOperation>();
  /** What `sent` takes of the queue's send window. */
  readonly inFlight = new InFlight();
  /** Only a main queue waits for it. */
  readonly batch = new WriteBatch();
  /** The number of its writes with unknown keys. No read is independent of those in its shard's main queue. */
  unknownWrites = 0;
  /** The number of writes in `sent`, and their session. */
  sentWrites = 0;
  session: ClientSession | null = null;
  /**
   * The highest number (position in the call order) of an operation that completed or may have taken effect.
   * `lastClear` is the same, but counts only clear operations.
   */
  lastDone = 0;
  lastClear = 0;
  /** The lowest number of a write that was lost or turned away in the current attempt. Later reads may have missed it. */
  firstMissed = Infinity;
  /** The stream that carries the operations in `sent`, or the last stream used if `sent` is empty. */
  stream: Stream | null = null;
  /** No operation in `rejected` is retried before this time. */
  pausedUntil: MonoMs = 0;
  /** When a node last reported that one of the shard's operations is waiting for a long request. */
  busyAt: MonoMs = -Infinity;
  /** The number of consecutive attempts that were rejected. */
  failures = 0;
  /** A rejection has already been counted for the current attempt. */
  isRejectionCounted = false;
  /** What the queue is sending: new operations, `resolve` requests, or retries. */
  phase: 'fresh' | 'resolving' | 'repeating' = 'fresh';
  /** The next operation needs a stream of its own (connections/stream-limits.ts). */
  wantsTrial = false;
  /** For a main queue, the operations that have stepped aside for a trial, with their numbers. */
  readonly trialsAside = new Map<ClientOperation, number>();
  /** The queue is in the `ready` list. */
  isReady = false;
  /** The newest map assigns some of the shard's keys to another one, and their operations haven't moved yet. */
  isLosingKeys: boolean;
  /** The hashes of the first keys of the operations in `sent` that have `isScriptTrial`. */
  readonly scriptTrials = new Set<number>();

  constructor(
    readonly index: number,
    readonly shard: GroupId,
    readonly lane: Lane = Lane.main,
    main?: ShardQueue<Stream>,
  ) {
    this.main = main ?? this;
    this.isLosingKeys = main?.isLosingKeys ?? false;
  }
}

/** Whether each of the queue's operations is sent and retried regardless of the others. */
export function isUnordered({ lane }: ShardQueue<unknown>): boolean {
  return lane === Lane.aside || lane === Lane.across;
}

/** Whether the node may run the queue's operations before the stream's earlier writes. */
export function isIndependent({ lane }: ShardQueue<unknown>): boolean {
  return lane === Lane.reads || lane === Lane.replica;
}

/** Whether the queue keeps its operations in call order, together with the shard's other such queue. */
function isInLine({ lane }: ShardQueue<unknown>): boolean {
  return lane === Lane.main || lane === Lane.reads;
}

function isEmpty<Stream>(queue: ShardQueue<Stream>): boolean {
  return queue.fresh.count + queue.rejected.count + queue.sent.count + queue.held.count === 0;
}

/** Whether the queue has something to send. */
function hasWaiting<Stream>({ fresh, rejected }: ShardQueue<Stream>): boolean {
  return fresh.count > 0 || rejected.count > 0;
}

export class ShardQueues<Stream> {
  readonly table = new OperationTable();
  readonly sessions: ClientSessions;
  private readonly queues: ShardQueue<Stream>[] = [new ShardQueue(0, NO_SHARD)];
  private readonly queueOfSlot = new Int32Array(SLOT_COUNT);
  private placements = NO_PLACEMENTS;
  private ready: ShardQueue<Stream>[] = [];
  private firstToWake = 0;
  /** `queueOfSlot` is out of date, because slots have moved to other shards. */
  private isRemapDue = false;
  /** A new map has arrived, and the queues that lose keys because of it haven't been identified yet. */
  private isMapNew = false;
  /** The indexes in `queues` of shards that no longer have slots. */
  private freeIndexes: number[] = [];
  /** The barriers that are currently raised, in ascending order. */
  private barriers: number[] = [];
  /** The first barrier, or Infinity if there is none. Operations with a higher number must wait. */
  private sendableUpTo = Infinity;
  /** The number of pending writes. */
  writeCount = 0;
  /** The pending operations that have ever been held or unordered. While there are none, `holds` has nothing to find. */
  private readonly outOfLine = new Set<number>();
  /** Those of them that have been held. */
  private readonly onceHeld = new Set<number>();
  /** The held operations, by the operation that they wait for. Some may have ended since. */
  private readonly waiters = new Map<number, Set<number>>();
  /** The pending gets that have or had further keys, those that were separated from them, and the reads that were repeated for either. */
  private readonly grouped = new Set<number>();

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
    const { table } = this;
    let queue = this.queueFor(operation, isReplicaRead(operation) ? Lane.replica : Lane.main);
    const pendingIndex = table.add(operation, queue.index, deadline, operationBytes(operation), batch);
    if (!isRead(operation)) {
      this.writeCount++;
      if (hasUnknownKeys(operation)) queue.unknownWrites++;
    } else if (queue.lane === Lane.main && queue.unknownWrites === 0 && !hasUnknownKeys(operation)) {
      if (this.writeCount === 0 || !table.followsWrite(pendingIndex)) queue = this.laneOf(queue, Lane.reads);
      table.setQueue(pendingIndex, queue.index);
    }
    table.insert(queue.fresh, pendingIndex);
    if (isUnordered(queue)) this.outOfLine.add(pendingIndex);
    this.markReady(queue);
    if (operation.further) {
      this.grouped.add(pendingIndex);
      if (!isIndependent(queue)) this.separate(pendingIndex);
    }
    return pendingIndex;
  }

  /** Returns a number that is the same for all keys that may be read by one get, or -1 if a read of the key may have to wait. */
  groupOf(key: Uint8Array): number {
    const main = this.mainQueueOf(0, key);
    const mayWait = this.writeCount > 0 && (main.unknownWrites > 0 || this.table.hasWriteTo(key));
    return mayWait ? -1 : main.index;
  }

  /** Does nothing unless the operation has further keys. */
  separate(pendingIndex: number): void {
    const { table } = this;
    if (!table.operation(pendingIndex).further) return;
    const from = this.queueOf(pendingIndex);
    const place = table.placeOf(pendingIndex) === Place.rejected ? Place.rejected : Place.fresh;
    for (const added of table.separate(pendingIndex)) {
      const queue = isIndependent(from) ? from : this.queueFor(table.operation(added), Lane.main);
      table.setQueue(added, queue.index);
      table.insert(listOf(queue, place), added);
      this.grouped.add(added);
      this.markReady(queue);
    }
  }

  /** An operation that would be in line goes to `Lane.across` if it has keys in other shards. */
  private queueFor(operation: ClientOperation, lane: Lane): ShardQueue<Stream> {
    const { key, database = 0, otherKeys = NO_KEYS } = operation;
    const main = this.mainQueueOf(database, key);
    if (lane === Lane.main || lane === Lane.reads)
      for (const other of otherKeys)
        if (this.mainQueueOf(database, other) !== main) return this.laneOf(main, Lane.across);
    return lane === Lane.main ? main : this.laneOf(main, lane);
  }

  private mainQueueOf(database: number, key: Uint8Array): ShardQueue<Stream> {
    return this.queues[
      this.queueOfSlot[this.placements.slotOf(database, key)] as number
    ] as ShardQueue<Stream>;
  }

  private laneOf(main: ShardQueue<Stream>, lane: Lane): ShardQueue<Stream> {
    return (main.others[lane] ??= this.addQueue(main.shard, lane, main));
  }

  private addQueue(shard: GroupId, lane?: Lane, main?: ShardQueue<Stream>): ShardQueue<Stream> {
    const index = this.freeIndexes.pop() ?? this.queues.length;
    return (this.queues[index] = new ShardQueue(index, shard, lane, main));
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
   * which will mark the queue as ready. A response may also end a shorter wait.
   */
  sendableAt(queue: ShardQueue<Stream>, now: MonoMs): MonoMs {
    if (this.isMapNew || !hasWaiting(queue)) return Infinity;
    if (queue.isLosingKeys && this.firstInDoubt(queue) === NO_INDEX) return Infinity;
    if (queue.rejected.count === 0)
      return this.writeCount === 0 ? 0 : queue.batch.sendableAt(queue, queue.others[Lane.reads], now);
    if (queue.sent.count > 0 && !isUnordered(queue)) return Infinity;
    return now < queue.pausedUntil ? queue.pausedUntil : 0;
  }

  /** Selects the stream for the queue's next operations. Returns false if nothing can be sent on that stream yet. */
  begin(queue: ShardQueue<Stream>, stream: Stream): boolean {
    if (queue.sent.count > 0) {
      if (stream !== queue.stream || queue.phase !== 'fresh') return false;
    } else if (!isUnordered(queue)) this.beginAttempt(queue);
    queue.stream = stream;
    queue.isRejectionCounted = false;
    return true;
  }

  /**
   * Rejected writes keep their sequence numbers until none is in doubt. Otherwise the shard would stop waiting for them,
   * and a late copy of a write in doubt could overtake them.
   */
  private beginAttempt(queue: ShardQueue<Stream>): void {
    const { table } = this;
    const { rejected } = queue;
    queue.firstMissed = Infinity;
    if (rejected.count === 0) queue.phase = 'fresh';
    else queue.phase = this.firstInDoubt(queue) === NO_INDEX ? 'repeating' : 'resolving';
    if (queue.phase === 'resolving' || rejected.count + queue.mayStepAside.size === 0) return;
    let mayStepAside = queue.mayStepAside.size > 0;
    for (const pendingIndex of this.indexesIn(rejected)) {
      const operation = table.operation(pendingIndex);
      this.leaveSession(pendingIndex, queue);
      mayStepAside &&= !isOnAllKeys(operation);
      if (table.rejectionOf(pendingIndex)?.code === 'SEVERAL_SHARDS')
        this.move(pendingIndex, this.laneOf(queue.main, Lane.across), Place.fresh);
      else if (mayStepAside && queue.mayStepAside.has(operation) && this.isFirstOnKeys(pendingIndex))
        this.move(pendingIndex, this.laneOf(queue.main, Lane.aside), Place.fresh);
    }
    queue.mayStepAside.clear();
  }

  /**
   * Lets the calls on other keys pass the operation that `next` returned. Returns false if it has to stay in line. It keeps
   * its order with every operation whose keys are unknown.
   */
  stepAside(pendingIndex: number): boolean {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    const { main } = queue;
    if (table.placeOf(pendingIndex) !== Place.fresh || !isInLine(queue)) return false;
    const unfinished = [pendingIndex, ...this.indexesIn(main.sent, main.rejected, main.held)];
    if (unfinished.some((each) => hasUnknownKeys(table.operation(each)))) return false;
    this.move(pendingIndex, this.laneOf(main, Lane.aside), Place.fresh);
    main.trialsAside.set(table.operation(pendingIndex), table.numberOf(pendingIndex));
    return true;
  }

  private isFirstOnKeys(pendingIndex: number): boolean {
    return this.table.findEarlierOnKeys(pendingIndex, () => true) === NO_INDEX;
  }

  /** The operation to send next, or `NO_INDEX`. */
  next(queue: ShardQueue<Stream>): number {
    if (queue.isLosingKeys || queue.phase === 'resolving') return this.firstInDoubt(queue);
    const { table } = this;
    const { scriptTrials } = queue;
    for (;;) {
      const pendingIndex = this.nextInOrder(queue);
      if (pendingIndex === NO_INDEX) return NO_INDEX;
      const operation = table.operation(pendingIndex);
      // Earlier operations on keys that are moving here may still be in their old shard's queue.
      if (this.isRemapDue && isOnAllKeys(operation)) return NO_INDEX;
      if (scriptTrials.size > 0 && scriptTrials.has(hashBytes(operation.key))) return NO_INDEX;
      if (queue.trialsAside.size > 0 && hasUnknownKeys(operation))
        if (Math.min(...queue.trialsAside.values()) < table.numberOf(pendingIndex)) return NO_INDEX;
      if (this.outOfLine.size > 0 && this.holds(pendingIndex, queue)) continue;
      const earlier = this.findAwaitedInLine(pendingIndex, queue);
      if (earlier !== NO_INDEX) {
        if (queue.lane === Lane.reads) this.hold(pendingIndex, queue, earlier);
        // That read waits for one in the main queue, and stopping for it would cost the writes a whole commit.
        else if (table.placeOf(earlier) === Place.held) this.move(earlier, queue, Place.fresh);
        // Later writes wait too, so that they stay in order. The read takes one round trip, or steps aside.
        else return NO_INDEX;
        continue;
      }
      const isBarrier = table.numberOf(pendingIndex) === this.sendableUpTo;
      return isBarrier && this.queues.some(this.isBeforeBarrier) ? NO_INDEX : pendingIndex;
    }
  }

  /** Holds the operation if it would otherwise overtake an earlier one. */
  private holds(pendingIndex: number, queue: ShardQueue<Stream>): boolean {
    const { table } = this;
    // `findAwaitedInLine` takes care of the independent reads.
    const isAhead = (other: number): boolean =>
      !isUnordered(queue) &&
      (this.queueOf(other) === queue.others[Lane.reads] ||
        (table.queueOf(other) === queue.index && table.placeOf(other) === Place.sent));
    const earlier = isOnAllKeys(table.operation(pendingIndex))
      ? this.findPassed(queue, table.numberOf(pendingIndex))
      : table.findEarlierOnKeys(pendingIndex, (other) => !isAhead(other));
    if (earlier !== NO_INDEX) this.hold(pendingIndex, queue, earlier);
    return earlier !== NO_INDEX;
  }

  private hold(pendingIndex: number, queue: ShardQueue<Stream>, earlier: number): void {
    const { waiters } = this;
    waiters.set(earlier, (waiters.get(earlier) ?? new Set<number>()).add(pendingIndex));
    this.onceHeld.add(pendingIndex);
    this.move(pendingIndex, queue, Place.held);
  }

  /**
   * The node doesn't order a shard's main queue with its independent reads. Returns an earlier operation in the other one that
   * this operation could overtake, or `NO_INDEX`. A write would show its value to an earlier read, and a read could return an
   * older value than an earlier read that is still in the log.
   */
  private findAwaitedInLine(pendingIndex: number, queue: ShardQueue<Stream>): number {
    const { table } = this;
    const { main } = queue;
    const reads = main.others[Lane.reads];
    // An operation that is sent again has already waited.
    if (reads === undefined || !isInLine(queue) || table.placeOf(pendingIndex) !== Place.fresh)
      return NO_INDEX;
    if (queue === main ? isEmpty(reads) : isEmpty(main) && reads.held.count === 0) return NO_INDEX;
    if (queue === reads || !hasUnknownKeys(table.operation(pendingIndex)))
      return table.findClosestOnKeys(pendingIndex, this.relationOf);
    const number = table.numberOf(pendingIndex);
    const lists = [reads.held, reads.fresh, reads.rejected, reads.sent];
    return lists.find((list) => hasEarlier(table, list, number))?.first ?? NO_INDEX;
  }

  private readonly relationOf = (earlier: number, later: number): Relation => {
    const first = this.queueOf(earlier);
    const second = this.queueOf(later);
    if (first.main !== second.main || !isInLine(first)) return 'unrelated';
    if (first !== second) return 'awaited';
    if (this.table.placeOf(earlier) !== Place.held) return 'ahead';
    return second.lane === Lane.reads ? 'awaited' : 'unrelated';
  };

  wasHeld(pendingIndex: number): boolean {
    return this.onceHeld.has(pendingIndex);
  }

  /** Returns an operation below this number that is held or has stepped aside, or `NO_INDEX`. */
  private findPassed({ held, others }: ShardQueue<Stream>, number: number): number {
    const aside = others[Lane.aside];
    const lists = aside === undefined ? [held] : [held, aside.fresh, aside.rejected, aside.sent];
    return lists.find((list) => hasEarlier(this.table, list, number))?.first ?? NO_INDEX;
  }

  /** Puts the operations that wait for this one back in line, where `next` holds those again that still have to wait. */
  private wakeWaitersOf(pendingIndex: number): void {
    const waiters = this.waiters.get(pendingIndex) ?? [];
    this.waiters.delete(pendingIndex);
    // In this order, each one is inserted at the front.
    for (const waiter of [...waiters].reverse()) {
      if (this.table.placeOf(waiter) !== Place.held) continue;
      const queue = this.queueOf(waiter);
      this.move(waiter, queue, Place.fresh);
      this.markReady(queue);
    }
  }

  /** Whether the queue has an operation that was called before the first barrier, and must run before it. */
  private readonly isBeforeBarrier = ({ lane, sent, rejected, fresh, held }: ShardQueue<Stream>): boolean =>
    lane !== Lane.replica &&
    [sent, rejected, fresh, held].some((list) => hasEarlier(this.table, list, this.sendableUpTo));

  private nextInOrder(queue: ShardQueue<Stream>): number {
    if (isUnordered(queue) && queue.rejected.count > 0) return queue.rejected.first;
    if (queue.phase === 'repeating') {
      if (queue.rejected.count > 0 || queue.sent.count > 0) return queue.rejected.first;
      queue.phase = 'fresh';
    }
    const pendingIndex = queue.fresh.first;
    const isBehindBarrier =
      pendingIndex !== NO_INDEX &&
      queue.lane !== Lane.replica &&
      this.table.numberOf(pendingIndex) > this.sendableUpTo;
    return isBehindBarrier ? NO_INDEX : pendingIndex;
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
    if (rejection !== null && !table.isInDoubt(pendingIndex) && this.isSuperseded(pendingIndex))
      return supersededError(rejection);
    const neededMs = rejection?.code === 'OVERLOADED' ? RETRY_MS_MIN : 0;
    if (this.renewDeadline(pendingIndex, now) && table.deadlineOf(pendingIndex) - now >= neededMs)
      return null;
    return notSentInTime(rejection, '', this.wasHeld(pendingIndex));
  }

  /** Returns false if the operation's deadline has passed. The default deadline restarts while its shard is busy. */
  renewDeadline(pendingIndex: number, now: MonoMs): boolean {
    const { table } = this;
    const hasTime = table.renewDeadline(pendingIndex, now);
    const deadline = this.queueOf(pendingIndex).main.busyAt + DEADLINE_MS_DEFAULT;
    if (deadline <= table.deadlineOf(pendingIndex)) return hasTime;
    const { hasDefaultDeadline, kind } = table.operation(pendingIndex);
    if (hasDefaultDeadline !== true || kind === OperationKind.get) return hasTime;
    table.setDeadline(pendingIndex, deadline);
    return deadline > now;
  }

  private isSuperseded(pendingIndex: number): boolean {
    const { table } = this;
    const operation = table.operation(pendingIndex);
    const { lane, main } = this.queueOf(pendingIndex);
    if (isRead(operation) || lane === Lane.across) return false;
    const { lastDone, lastClear } = main;
    const later = operation.kind === OperationKind.clear ? lastDone : lastClear;
    return later > table.numberOf(pendingIndex) || table.isSuperseded(pendingIndex);
  }

  /**
   * Assigns a write a sequence number in a session, unless it is in doubt and has one. Returns:
   * - 'done' if the operation can be sent, with or without a session.
   * - 'wait' if it must wait for a session.
   * - 'full' if it must wait for the queue's other writes. The queue becomes ready when they complete.
   */
  enterSession(pendingIndex: number, now: MonoMs): 'done' | 'wait' | 'full' {
    const { table } = this;
    if (isRead(table.operation(pendingIndex)) || table.sequenceOf(pendingIndex) !== 0) return 'done';
    const current = this.sessions.current(now);
    if (current === 'wait') return 'wait';
    if (current === null) return 'done';
    const queue = this.queueOf(pendingIndex);
    const session = isUnordered(queue) ? current.forLane(queue.lane) : current;
    // A shard keeps writes in order only within a session.
    if (session !== queue.session && queue.sentWrites > 0 && !isUnordered(queue)) return 'full';
    const window = session.windowOf(queue.index);
    if (window.isFull) return 'full';
    const sequence = this.sessions.nextSequence();
    window.add(sequence);
    table.setSession(pendingIndex, (queue.session = session), sequence);
    return 'done';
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
  onSent(pendingIndex: number): void {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    const operation = table.operation(pendingIndex);
    table.remove(listOf(queue, table.placeOf(pendingIndex)), pendingIndex);
    table.insert(queue.sent, pendingIndex);
    if (!isRead(operation)) queue.sentWrites++;
    if (queue.fresh.count === 0) queue.batch.onSent();
    if (operation.isScriptTrial === true && queue.lane === Lane.main)
      queue.scriptTrials.add(hashBytes(operation.key));
    if (this.waiters.size > 0) this.wakeWaitersOf(pendingIndex);
  }

  // Responses

  /** Returns the index that a result from this stream belongs to, or `NO_INDEX` if no operation is waiting for it. */
  sentOn(stream: Stream, id: number): number {
    const pendingIndex = this.table.indexOf(id);
    if (pendingIndex === NO_INDEX || this.table.placeOf(pendingIndex) !== Place.sent) return NO_INDEX;
    return this.queueOf(pendingIndex).stream === stream ? pendingIndex : NO_INDEX;
  }

  /** Removes an operation that has completed, failed or been canceled. */
  release(
    pendingIndex: number,
    mayHaveRun = this.table.placeOf(pendingIndex) === Place.sent,
  ): ClientOperation {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    const operation = table.operation(pendingIndex);
    const place = table.placeOf(pendingIndex);
    // A read that any replica can serve implies nothing about the order of operations at the leader.
    if (mayHaveRun && queue.lane === Lane.main && !isReplicaRead(operation))
      this.markSuperseded(pendingIndex, queue);
    if (place === Place.sent) this.removeSent(pendingIndex, queue, operation);
    else table.remove(listOf(queue, place), pendingIndex);
    if (!isRead(operation)) this.writeCount--;
    this.onLeaving(queue, operation);
    if (this.outOfLine.size > 0 && this.outOfLine.delete(pendingIndex)) this.onceHeld.delete(pendingIndex);
    if (this.waiters.size > 0) this.wakeWaitersOf(pendingIndex);
    if (this.grouped.size > 0) this.grouped.delete(pendingIndex);
    if (queue.isLosingKeys) this.markReady(queue);
    if (this.barriers.length > 0 && !this.isBeforeBarrier(queue)) this.wakeAll();
    this.leaveSession(pendingIndex, queue);
    return table.release(pendingIndex);
  }

  /**
   * Call this when an operation has a response. Returns true if it is a read that is sent again. That happens if it may have
   * overtaken a write or a grouped read, or if one of its further keys may be the cause of its error.
   */
  repeatsRead(pendingIndex: number, isError = false): boolean {
    const { table } = this;
    const queue = this.queueOf(pendingIndex);
    if ((isError && table.operation(pendingIndex).further) || this.hasOvertakenGrouped(pendingIndex)) {
      this.grouped.add(pendingIndex);
      this.moveBack(pendingIndex, queue, queue, queue.fresh);
      return true;
    }
    if (table.numberOf(pendingIndex) <= queue.firstMissed || !isRead(table.operation(pendingIndex)))
      return false;
    this.moveBack(pendingIndex, queue, queue);
    return true;
  }

  /** Whether this sent read has a key that an earlier call has yet to read, because it was one of a group. */
  hasOvertakenGrouped(pendingIndex: number): boolean {
    if (this.grouped.size === 0) return false;
    const { table } = this;
    const { lane, sent, fresh, rejected } = this.queueOf(pendingIndex);
    const number = table.numberOf(pendingIndex);
    return (
      lane === Lane.reads &&
      (hasEarlier(table, sent, number) ||
        hasEarlier(table, fresh, number) ||
        hasEarlier(table, rejected, number)) &&
      table.findClosestOnKeys(pendingIndex, this.relationOfGrouped) !== NO_INDEX
    );
  }

  private readonly relationOfGrouped = (earlier: number, later: number): Relation => {
    const { table } = this;
    const isInQueue = table.queueOf(earlier) === table.queueOf(later);
    const isEarlierCall = table.numberOf(earlier) < table.numberOf(later);
    return isInQueue && isEarlierCall && this.grouped.has(earlier) ? 'awaited' : 'unrelated';
  };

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
    const doubt = isOutcome(reason) ? null : this.doubtOf(pendingIndex);
    if (session !== null && reason === 'SESSION_EXPIRED') this.sessions.onRejected(session);
    if (doubt !== null && (reason === 'SESSION_EXPIRED' || reason === 'WRONG_CLUSTER'))
      return withoutSession(doubt);
    const isUnknown = doubt !== null || error.code === 'OUTCOME_UNKNOWN';
    if (isUnknown && session === null) return withoutSession(error);
    const isForSession = session !== null && (reason === 'SESSION_EXPIRED' || reason === 'SEVERAL_SHARDS');
    if (!isUnknown && !isForSession && !mayRepeat(table.operation(pendingIndex), reason)) return error;
    if (!isUnknown && this.givesUp(pendingIndex, reason, now)) return error;
    table.setRejection(pendingIndex, doubt ?? error);
    if (!isUnknown && isUnordered(queue)) this.leaveSession(pendingIndex, queue);
    if (isInLine(queue) && !isUnknown && concernsOperation(reason))
      queue.mayStepAside.add(table.operation(pendingIndex));
    // Reads don't wait for memory. If one has passed the write, that write is superseded.
    if (queue.lane === Lane.main && session !== null && !isLackOfMemory(reason))
      queue.firstMissed = Math.min(queue.firstMissed, table.numberOf(pendingIndex));
    // A read that the replica is too old for goes to the leader as a new independent read. As a retry it would stop that
    // queue for a round trip, and a stream of such reads would starve the others.
    const next =
      reason === 'TOO_STALE' && queue.lane === Lane.replica ? this.laneOf(queue.main, Lane.reads) : queue;
    this.moveBack(pendingIndex, queue, next, next === queue ? next.rejected : next.fresh);
    return null;
  }

  /** Whether an optional write that a slow shard hasn't run ends now, while its outcome is known. */
  private givesUp(pendingIndex: number, reason: ErrorReason, now: MonoMs): boolean {
    const { table } = this;
    if (table.operation(pendingIndex).isOptional !== true) return false;
    const hasTimedOut = reason === 'NOT_APPLIED' && this.doubtOf(pendingIndex) !== null;
    return (
      (reason === 'OVERLOADED' || hasTimedOut) && table.deadlineOf(pendingIndex) - now < WHOLE_ATTEMPT_MS
    );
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
    this.separate(pendingIndex);
    this.markReady(to);
  }

  /** Moves an operation that isn't in flight. */
  private move(pendingIndex: number, to: ShardQueue<Stream>, place: Place): void {
    const { table } = this;
    const from = this.queueOf(pendingIndex);
    this.separate(pendingIndex);
    this.leaveSession(pendingIndex, from);
    table.remove(listOf(from, table.placeOf(pendingIndex)), pendingIndex);
    table.setQueue(pendingIndex, to.index);
    table.insert(listOf(to, place), pendingIndex);
    if (place === Place.held || isUnordered(to)) this.outOfLine.add(pendingIndex);
    if (to === from) return;
    const operation = table.operation(pendingIndex);
    this.onLeaving(from, operation);
    if (!isRead(operation) && hasUnknownKeys(operation)) to.unknownWrites++;
    this.markReady(to);
  }

  private onLeaving(queue: ShardQueue<Stream>, operation: ClientOperation): void {
    if (!isRead(operation) && hasUnknownKeys(operation)) queue.unknownWrites--;
    if (queue.lane === Lane.aside && queue.main.trialsAside.delete(operation)) this.markReady(queue.main);
    // The main queue may have stopped for this read, or be collecting writes.
    if (queue.lane === Lane.reads && queue.main.fresh.count > 0) {
      queue.main.batch.onReadEnded();
      this.markReady(queue.main);
    }
  }

  /** A copy, so the lists may change while it is used. */
  private indexesIn(...lists: OperationList[]): number[] {
    const indexes: number[] = [];
    for (const { first } of lists)
      for (let at = first; at !== NO_INDEX; at = this.table.after(at)) indexes.push(at);
    return indexes;
  }

  private removeSent(pendingIndex: number, queue: ShardQueue<Stream>, operation: ClientOperation): void {
    this.table.remove(queue.sent, pendingIndex);
    if (!isRead(operation)) queue.sentWrites--;
    if (operation.isScriptTrial === true && queue.scriptTrials.delete(hashBytes(operation.key)))
      this.markReady(queue);
    if (queue.sent.count === 0 && hasWaiting(queue)) this.markReady(queue);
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
      const doubt = this.doubtOf(pendingIndex);
      const moot = dependsOnCluster(table.operation(pendingIndex)) ? clusterWasReplaced() : null;
      const error = doubt === null ? moot : withoutSession(doubt);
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
  remap(shardOf: (slot: Slot) => GroupId, placements = NO_PLACEMENTS): void {
    if (!this.isRemapDue) return;
    if (this.isMapNew) this.findLosingQueues(shardOf, placements);
    const losing = this.queues.filter(({ isLosingKeys }) => isLosingKeys);
    if (losing.some((queue) => queue.sent.count > 0 || this.firstInDoubt(queue) !== NO_INDEX)) return;
    this.isRemapDue = false;
    const owners = this.assignSlots(shardOf, placements);
    for (const queue of losing) {
      queue.isLosingKeys = false;
      queue.pausedUntil = queue.failures = 0;
    }
    // Operations that have stepped aside get back in line, because their keys may have gone different ways.
    for (const queue of losing) {
      const lane = queue.lane === Lane.aside ? Lane.main : queue.lane;
      for (const pendingIndex of this.indexesIn(queue.fresh)) this.separate(pendingIndex);
      for (const pendingIndex of this.indexesIn(queue.rejected, queue.held, queue.fresh)) {
        const target = this.queueFor(this.table.operation(pendingIndex), lane);
        const from = this.table.placeOf(pendingIndex);
        const to = lane === queue.lane ? from : Place.rejected;
        if (target !== queue || to !== from) this.move(pendingIndex, target, to);
      }
    }
    for (const { index, main } of losing) if (index !== 0 && !owners.has(main)) this.freeIndexes.push(index);
    this.wakeAll();
  }

  private findLosingQueues(shardOf: (slot: Slot) => GroupId, placements: KeyPlacements): void {
    this.isMapNew = false;
    const hasPlacementChanged = !placements.hasSlotsOf(this.placements);
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const queue = this.queues[this.queueOfSlot[slot] as number] as ShardQueue<Stream>;
      if (!hasPlacementChanged && queue.shard === shardOf(slot)) continue;
      queue.isLosingKeys = true;
    }
    for (const queue of this.queues) queue.isLosingKeys = queue.main.isLosingKeys;
    this.wakeAll();
  }

  /** Assigns each slot to its shard's queue, and returns the queues that have slots. */
  private assignSlots(
    shardOf: (slot: Slot) => GroupId,
    placements: KeyPlacements,
  ): ReadonlySet<ShardQueue<Stream>> {
    const { queues, queueOfSlot } = this;
    this.placements = placements;
    const byShard = new Map([[NO_SHARD, queues[0] as ShardQueue<Stream>]]);
    for (const index of queueOfSlot) {
      const queue = queues[index] as ShardQueue<Stream>;
      byShard.set(queue.shard, queue);
    }
    const owners = new Set<ShardQueue<Stream>>();
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const shard = shardOf(slot);
      const queue = byShard.get(shard) ?? this.addQueue(shard);
      byShard.set(shard, queue);
      owners.add(queue);
      queueOfSlot[slot] = queue.index;
    }
    return owners;
  }
}

function listOf<Stream>(queue: ShardQueue<Stream>, place: Place): OperationList {
  return place === Place.fresh ? queue.fresh : place === Place.held ? queue.held : queue.rejected;
}

/** Whether the shard may well accept other operations while it rejects this one, as it does if a key is locked. */
function concernsOperation(reason: ErrorReason): boolean {
  return reason === 'OVERLOADED' || isLackOfMemory(reason);
}

function hasEarlier(table: OperationTable, { first }: OperationList, number: number): boolean {
  return first !== NO_INDEX && table.numberOf(first) < number;
}
