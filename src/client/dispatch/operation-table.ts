/**
 * The pending operations, one per index, stored as parallel arrays. Lists of indexes are linked through the arrays, so
 * the dispatcher allocates no object per operation.
 *
 * An operation's ID on the wire is a 32-bit counter, which repeats only after four billion operations. A late result
 * matches no operation's ID, and is dropped.
 */
import { assert, QuorateError, type MonoMs } from '../../foundation/base/index.js';
import {
  furtherKeysOf,
  isRead,
  NO_KEYS,
  operationBytes,
  orderedKeysOf,
  type ClientOperation,
} from '../connections/operation.js';
import type { ClientSession } from './client-session.js';
import { KeyIndex, type IndexedOperations, type Relation } from './key-index.js';

const CAPACITY_MIN = 8192;
/** A table with a larger capacity than this shrinks when its last operation is removed. */
const CAPACITY_KEPT_MAX = 1 << 18;

export const NO_INDEX = -1;

/**
 * Which list an operation is in. `fresh` operations were never sent, `rejected` ones await a retry, `sent` ones are in
 * flight, and `held` ones wait for an earlier operation on one of their keys (shard-queues.ts).
 */
export const Place = { free: 0, fresh: 1, rejected: 2, sent: 3, held: 4 } as const;
export type Place = (typeof Place)[keyof typeof Place];

/** Indexes in call order. `first` and `last` are `NO_INDEX` when the list is empty. */
export interface OperationList {
  readonly place: Place;
  first: number;
  last: number;
  count: number;
}

export function createList(place: Place): OperationList {
  return { place, first: NO_INDEX, last: NO_INDEX, count: 0 };
}

/**
 * The state that a batch call's operations share. A batch can have any number of operations, and they are sent only as
 * fast as the nodes respond. So by default, an operation times out only when the whole batch has received no response
 * for `timeoutMs`.
 */
export interface OperationBatch {
  readonly timeoutMs: number;
  /** The caller passed a deadline, which applies to the whole call. */
  readonly isForAll: boolean;
  /** When the batch last received a response, or when the call was made if it has received none. */
  repliedAt: MonoMs;
}

export class OperationTable {
  private capacity = CAPACITY_MIN;
  private operations = new Array<ClientOperation | null>(CAPACITY_MIN).fill(null);
  /** Why the last attempt failed. Null for an operation that was never sent. */
  private rejections = new Array<QuorateError | null>(CAPACITY_MIN).fill(null);
  /** The session that a write was sent in, and its sequence number. Null and 0 without a session. */
  private sessions = new Array<ClientSession | null>(CAPACITY_MIN).fill(null);
  private sequences = new Float64Array(CAPACITY_MIN);
  private sizes = new Int32Array(CAPACITY_MIN);
  private places = new Uint8Array(CAPACITY_MIN);
  private queues = new Int32Array(CAPACITY_MIN);
  private next = new Int32Array(CAPACITY_MIN);
  private previous = new Int32Array(CAPACITY_MIN);
  private numbers = new Float64Array(CAPACITY_MIN);
  private deadlines = new Float64Array(CAPACITY_MIN);
  /** The batch call that the operation belongs to, or null for a single call. */
  private batches = new Array<OperationBatch | null>(CAPACITY_MIN).fill(null);
  private ids = new Uint32Array(CAPACITY_MIN);
  /** Maps the low bits of an operation's ID to its index. */
  private indexOfId = new Int32Array(CAPACITY_MIN).fill(NO_INDEX);
  private lastId = 0;
  private keys = this.createIndex(CAPACITY_MIN);
  /**
   * A stack of free indexes, starting at position `count`. Reusing the most recently freed index keeps the active
   * indexes in few cache lines.
   */
  private freeIndexes = allIndexes(CAPACITY_MIN);
  private lastNumber = 0;
  count = 0;
  bytes = 0;
  /** The share of `count` and `bytes` that belongs to batch calls. */
  batchedCount = 0;
  batchedBytes = 0;
  /** The number of further keys that the gets of batch calls have. `count` and `batchedCount` don't include them. */
  furtherCount = 0;

  /** Adds an operation without putting it in a list. */
  add(
    operation: ClientOperation,
    queue: number,
    deadline: MonoMs,
    bytes: number,
    batch: OperationBatch | null = null,
  ): number {
    const pendingIndex = this.addRow(
      operation,
      queue,
      operation.barrier || ++this.lastNumber,
      deadline,
      bytes,
      batch,
    );
    this.keys.add(pendingIndex);
    this.furtherCount += furtherKeysOf(operation).length;
    return pendingIndex;
  }

  /**
   * Makes a get an ordinary one. Each of its further keys that has no result gets an operation of its own, at the same place in
   * the call order. Returns those operations, which aren't in any list yet. The get must not count in a send window.
   */
  separate(pendingIndex: number): number[] {
    const get = this.operation(pendingIndex);
    const { length } = furtherKeysOf(get);
    const added: number[] = [];
    const heirs = new Array<number>(length).fill(NO_INDEX);
    get.further?.separate((position, heir) => {
      heirs[position] = this.addRow(
        heir,
        this.queueOf(pendingIndex),
        this.numberOf(pendingIndex),
        this.deadlineOf(pendingIndex),
        operationBytes(heir),
        this.batchOf(pendingIndex),
      );
      added.push(heirs[position]);
      return heirs[position];
    });
    if (added.length > 0) this.keys.handOver(pendingIndex, heirs);
    const freedBytes = get.further?.bytes ?? 0;
    (this.sizes[pendingIndex] as number) -= freedBytes;
    this.bytes -= freedBytes;
    this.batchedBytes -= freedBytes;
    this.furtherCount -= length;
    get.further = null;
    get.otherKeys = NO_KEYS;
    return added;
  }

  private addRow(
    operation: ClientOperation,
    queue: number,
    number: number,
    deadline: MonoMs,
    bytes: number,
    batch: OperationBatch | null,
  ): number {
    if (this.count * 2 >= this.capacity) this.grow();
    const pendingIndex = this.freeIndexes[this.count] as number;
    this.operations[pendingIndex] = operation;
    this.queues[pendingIndex] = queue;
    this.numbers[pendingIndex] = number;
    this.deadlines[pendingIndex] = deadline;
    this.sizes[pendingIndex] = bytes;
    this.batches[pendingIndex] = batch;
    this.giveId(pendingIndex);
    this.count++;
    this.bytes += bytes;
    if (batch !== null) {
      this.batchedCount++;
      this.batchedBytes += bytes;
    }
    return pendingIndex;
  }

  /** Frees an index that isn't in any list, and returns its operation. */
  release(pendingIndex: number): ClientOperation {
    const bytes = this.bytesOf(pendingIndex);
    const operation = this.operation(pendingIndex);
    if (this.places[pendingIndex] !== Place.free)
      assert(false, `operation ${pendingIndex} is still in a list`);
    this.keys.remove(pendingIndex);
    this.furtherCount -= furtherKeysOf(operation).length;
    this.operations[pendingIndex] = null;
    this.rejections[pendingIndex] = null;
    this.setSession(pendingIndex, null, 0);
    this.indexOfId[this.lowBitsOf(pendingIndex)] = NO_INDEX;
    if (this.batches[pendingIndex] !== null) {
      this.batches[pendingIndex] = null;
      this.batchedCount--;
      this.batchedBytes -= bytes;
    }
    this.freeIndexes[--this.count] = pendingIndex;
    this.bytes -= bytes;
    if (this.count === 0 && this.capacity > CAPACITY_KEPT_MAX) this.startSmall();
    return operation;
  }

  bytesOf(pendingIndex: number): number {
    return this.sizes[pendingIndex] as number;
  }

  idOf(pendingIndex: number): number {
    return this.ids[pendingIndex] as number;
  }

  /** Returns the index with this ID, or `NO_INDEX` if the operation has completed or was retried with another ID. */
  indexOf(id: number): number {
    const pendingIndex = this.indexOfId[id & (this.capacity - 1)] as number;
    return pendingIndex !== NO_INDEX && this.ids[pendingIndex] === id ? pendingIndex : NO_INDEX;
  }

  /** Gives the operation a new ID, so that results of its earlier attempts are dropped. */
  renew(pendingIndex: number): void {
    this.indexOfId[this.lowBitsOf(pendingIndex)] = NO_INDEX;
    this.giveId(pendingIndex);
  }

  private lowBitsOf(pendingIndex: number): number {
    return (this.ids[pendingIndex] as number) & (this.capacity - 1);
  }

  /**
   * Gives the index the next ID whose entry in `indexOfId` is free. The search is short, because at most half of the
   * entries are in use.
   */
  private giveId(pendingIndex: number): void {
    do this.lastId = (this.lastId + 1) >>> 0;
    while (this.indexOfId[this.lastId & (this.capacity - 1)] !== NO_INDEX);
    this.ids[pendingIndex] = this.lastId;
    this.indexOfId[this.lastId & (this.capacity - 1)] = pendingIndex;
  }

  operation(pendingIndex: number): ClientOperation {
    const operation = this.operations[pendingIndex];
    if (operation === null || operation === undefined)
      assert(false, `index ${pendingIndex} holds no operation`);
    return operation;
  }

  /** Whether the index still holds this operation, which means that the operation is pending. */
  holds(pendingIndex: number, operation: ClientOperation): boolean {
    return this.operations[pendingIndex] === operation;
  }

  placeOf(pendingIndex: number): Place {
    return this.places[pendingIndex] as Place;
  }

  /** The index of the operation's shard queue. */
  queueOf(pendingIndex: number): number {
    return this.queues[pendingIndex] as number;
  }

  setQueue(pendingIndex: number, queue: number): void {
    this.queues[pendingIndex] = queue;
  }

  /** Operations are numbered in call order. */
  numberOf(pendingIndex: number): number {
    return this.numbers[pendingIndex] as number;
  }

  /** Reserves the next position in the call order. */
  takeNumber(): number {
    return ++this.lastNumber;
  }

  deadlineOf(pendingIndex: number): MonoMs {
    return this.deadlines[pendingIndex] as number;
  }

  setDeadline(pendingIndex: number, deadline: MonoMs): void {
    this.deadlines[pendingIndex] = deadline;
  }

  /**
   * Returns false if the operation's deadline has passed. For a batch without an explicit deadline, it first moves the
   * deadline to `timeoutMs` after the batch's last response.
   */
  renewDeadline(pendingIndex: number, now: MonoMs): boolean {
    const batch = this.batchOf(pendingIndex);
    if (batch !== null && !batch.isForAll) this.deadlines[pendingIndex] = batch.repliedAt + batch.timeoutMs;
    return this.deadlineOf(pendingIndex) > now;
  }

  batchOf(pendingIndex: number): OperationBatch | null {
    return this.batches[pendingIndex] ?? null;
  }

  /**
   * Marks earlier writes to the operation's key as superseded. Call it once the operation has completed or may have
   * taken effect.
   */
  markEarlierOnKey(pendingIndex: number): void {
    this.keys.markEarlier(pendingIndex);
  }

  /** See `KeyIndex.findEarlier`. */
  findEarlierOnKeys(pendingIndex: number, matches: (earlier: number) => boolean): number {
    return this.keys.findEarlier(pendingIndex, matches);
  }

  /** Whether an earlier write to one of the operation's keys is pending. */
  followsWrite(pendingIndex: number): boolean {
    return this.keys.followsWrite(pendingIndex);
  }

  /** See `KeyIndex.hasWrite`. */
  hasWriteTo(key: Uint8Array): boolean {
    return this.keys.hasWrite(key);
  }

  /** See `KeyIndex.findClosest`. */
  findClosestOnKeys(pendingIndex: number, relationOf: (earlier: number, later: number) => Relation): number {
    return this.keys.findClosest(pendingIndex, relationOf);
  }

  /** Whether a later operation on the same key has completed or may have taken effect. */
  isSuperseded(pendingIndex: number): boolean {
    return this.keys.isSuperseded(pendingIndex);
  }

  rejectionOf(pendingIndex: number): QuorateError | null {
    return this.rejections[pendingIndex] ?? null;
  }

  /** Records why an attempt failed. */
  setRejection(pendingIndex: number, rejection: QuorateError): void {
    this.rejections[pendingIndex] = rejection;
  }

  sessionOf(pendingIndex: number): ClientSession | null {
    return this.sessions[pendingIndex] ?? null;
  }

  sequenceOf(pendingIndex: number): number {
    return this.sequences[pendingIndex] as number;
  }

  setSession(pendingIndex: number, session: ClientSession | null, sequence: number): void {
    this.sessions[pendingIndex] = session;
    this.sequences[pendingIndex] = sequence;
  }

  /** Whether an attempt may have taken effect. */
  isInDoubt(pendingIndex: number): boolean {
    return this.rejections[pendingIndex]?.code === 'OUTCOME_UNKNOWN';
  }

  /** The next index in the same list, or `NO_INDEX`. */
  after(pendingIndex: number): number {
    return this.next[pendingIndex] as number;
  }

  /**
   * Inserts the index in call order. It is almost always last. Operations that were held return near the front, behind those
   * of other keys, so the search starts from both ends.
   */
  insert(list: OperationList, pendingIndex: number): void {
    const number = this.numbers[pendingIndex] as number;
    let before = list.last;
    for (let front = list.first; before !== NO_INDEX && (this.numbers[before] as number) > number;) {
      before = this.previous[(this.numbers[front] as number) > number ? front : before] as number;
      front = this.next[front] as number;
    }
    const behind = before === NO_INDEX ? list.first : (this.next[before] as number);
    this.previous[pendingIndex] = before;
    this.next[pendingIndex] = behind;
    if (before === NO_INDEX) list.first = pendingIndex;
    else this.next[before] = pendingIndex;
    if (behind === NO_INDEX) list.last = pendingIndex;
    else this.previous[behind] = pendingIndex;
    this.places[pendingIndex] = list.place;
    list.count++;
  }

  remove(list: OperationList, pendingIndex: number): void {
    if (this.places[pendingIndex] !== list.place)
      assert(false, `operation ${pendingIndex} is in another list`);
    const before = this.previous[pendingIndex] as number;
    const behind = this.next[pendingIndex] as number;
    if (before === NO_INDEX) list.first = behind;
    else this.next[before] = behind;
    if (behind === NO_INDEX) list.last = before;
    else this.previous[behind] = before;
    this.places[pendingIndex] = Place.free;
    list.count--;
  }

  /**
   * Calls `visit` for every operation whose deadline has passed. `visit` may release the index or extend the deadline.
   * Returns the earliest remaining deadline, or Infinity.
   */
  visitDue(now: MonoMs, visit: (pendingIndex: number) => void): MonoMs {
    let earliest = Infinity;
    for (let pendingIndex = 0; pendingIndex < this.capacity; pendingIndex++) {
      if (this.operations[pendingIndex] === null) continue;
      if ((this.deadlines[pendingIndex] as number) <= now) {
        visit(pendingIndex);
        if (this.operations[pendingIndex] === null || (this.deadlines[pendingIndex] as number) <= now)
          continue;
      }
      earliest = Math.min(earliest, this.deadlines[pendingIndex] as number);
    }
    return earliest;
  }

  private grow(): void {
    const from = this.capacity;
    const to = from * 2;
    this.sizes = grown(this.sizes, new Int32Array(to));
    this.places = grown(this.places, new Uint8Array(to));
    this.queues = grown(this.queues, new Int32Array(to));
    this.next = grown(this.next, new Int32Array(to));
    this.previous = grown(this.previous, new Int32Array(to));
    this.sequences = grown(this.sequences, new Float64Array(to));
    this.numbers = grown(this.numbers, new Float64Array(to));
    this.deadlines = grown(this.deadlines, new Float64Array(to));
    this.ids = grown(this.ids, new Uint32Array(to));
    this.keys.grow(to);
    // The IDs can't collide in the larger table, because IDs that differ in their low bits still differ when one more
    // bit is used.
    this.indexOfId = new Int32Array(to).fill(NO_INDEX);
    for (let pendingIndex = 0; pendingIndex < from; pendingIndex++) {
      if (this.operations[pendingIndex] !== null)
        this.indexOfId[(this.ids[pendingIndex] as number) & (to - 1)] = pendingIndex;
    }
    for (let pendingIndex = from; pendingIndex < to; pendingIndex++) {
      this.batches.push(null);
      this.operations.push(null);
      this.rejections.push(null);
      this.sessions.push(null);
    }
    this.freeIndexes = grown(this.freeIndexes, allIndexes(to));
    this.capacity = to;
  }

  private startSmall(): void {
    this.capacity = CAPACITY_MIN;
    for (const list of [this.operations, this.rejections, this.sessions, this.batches])
      list.length = CAPACITY_MIN;
    this.sequences = new Float64Array(CAPACITY_MIN);
    this.sizes = new Int32Array(CAPACITY_MIN);
    this.places = new Uint8Array(CAPACITY_MIN);
    this.queues = new Int32Array(CAPACITY_MIN);
    this.next = new Int32Array(CAPACITY_MIN);
    this.previous = new Int32Array(CAPACITY_MIN);
    this.numbers = new Float64Array(CAPACITY_MIN);
    this.deadlines = new Float64Array(CAPACITY_MIN);
    this.ids = new Uint32Array(CAPACITY_MIN);
    this.indexOfId = new Int32Array(CAPACITY_MIN).fill(NO_INDEX);
    this.keys = this.createIndex(CAPACITY_MIN);
    this.freeIndexes = allIndexes(CAPACITY_MIN);
  }

  private createIndex(capacity: number): KeyIndex {
    const operations: IndexedOperations = {
      keysOf: (pendingIndex) => orderedKeysOf(this.operation(pendingIndex)),
      isWrite: (pendingIndex) => !isRead(this.operation(pendingIndex)),
    };
    return new KeyIndex(operations, capacity);
  }
}

function allIndexes(count: number): Int32Array {
  const indexes = new Int32Array(count);
  for (let pendingIndex = 0; pendingIndex < count; pendingIndex++) indexes[pendingIndex] = pendingIndex;
  return indexes;
}

function grown<A extends Uint8Array | Uint32Array | Int32Array | Float64Array>(from: A, to: A): A {
  to.set(from);
  return to;
}

/** The maximum value of the `pendingCountMax` option. */
export const PENDING_COUNT_LIMIT = 1 << 17;
/**
 * The maximum size of one operation. A message over the server's limit (16 MiB by default) would close the stream and
 * fail all operations on it.
 */
const OPERATION_BYTES_MAX = 16 * 1024 * 1024 - 64 * 1024;

/**
 * Limits on pending operations. A call that exceeds them is rejected immediately, before any of it is sent.
 *
 * Single calls and batch calls are counted separately, so that a large batch doesn't cause single calls to be rejected.
 * While batch calls are below the limits, a new batch is accepted whatever its size, because its caller already holds
 * the keys and values in memory.
 */
export interface PendingLimits {
  /** The maximum number of pending operations, at most 131,072. */
  readonly pendingCountMax: number;
  readonly pendingBytesMax: number;
}

/** Throws TOO_LARGE. */
export function checkFitsMessage(bytes: number): void {
  if (bytes <= OPERATION_BYTES_MAX) return;
  throw new QuorateError(
    'TOO_LARGE',
    `the key and value have ${bytes} bytes, but a request can hold at most ${OPERATION_BYTES_MAX} bytes`,
  );
}

/** Throws OVERLOADED if there is no capacity for a single call of this size. */
export function checkRoomForCall(table: OperationTable, limits: PendingLimits, bytes: number): void {
  const count = table.count - table.batchedCount;
  const bytesBefore = table.bytes - table.batchedBytes;
  const isFull = count >= Math.min(limits.pendingCountMax, PENDING_COUNT_LIMIT);
  // A call that exceeds the limit on its own is accepted if it is the only one, because a retry could never succeed.
  if (isFull || (count > 0 && bytesBefore + bytes > limits.pendingBytesMax))
    throw overloaded(count, bytesBefore);
}

/** Throws OVERLOADED if batch calls are at their limit. */
export function checkRoomForBatch(table: OperationTable, limits: PendingLimits): void {
  const [count, bytes] = [table.batchedCount + table.furtherCount, table.batchedBytes];
  if (count >= limits.pendingCountMax || bytes >= limits.pendingBytesMax) throw overloaded(count, bytes);
}

function overloaded(count: number, bytes: number): QuorateError {
  return new QuorateError(
    'OVERLOADED',
    `the client has too many pending operations (${count}, totaling ${bytes} bytes); retry later, or raise pendingCountMax or pendingBytesMax`,
    { pendingCount: count, pendingBytes: bytes },
  );
}
