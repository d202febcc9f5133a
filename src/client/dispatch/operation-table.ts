/**
 * The pending operations, one per row, stored as parallel arrays. Lists of rows are linked through the arrays, so the
 * dispatcher allocates no object per operation.
 *
 * An operation's ID on the wire is a 32-bit counter, which repeats only after four billion operations. A late result
 * matches no operation's ID, and is dropped.
 */
import { assert, QuorateError, type MonoMs } from '../../base/index.js';
import { isRead, NO_KEYS, type ClientOperation } from '../connections/operation.js';
import type { ClientSession } from './client-session.js';
import { KeyIndex, type IndexedOperations } from './key-index.js';

const ROWS_MIN = 8192;
/** A table with more rows than this shrinks when its last operation is removed. */
const ROWS_KEPT_MAX = 1 << 18;

export const NO_ROW = -1;

/**
 * Which list an operation is in. `fresh` operations were never sent, `refused` ones await a retry, and `sent` ones are
 * in flight.
 */
export const Place = { free: 0, fresh: 1, refused: 2, sent: 3 } as const;
export type Place = (typeof Place)[keyof typeof Place];

/** Rows in call order. `first` and `last` are `NO_ROW` when the list is empty. */
export interface OperationList {
  readonly place: Place;
  first: number;
  last: number;
  count: number;
}

export function createList(place: Place): OperationList {
  return { place, first: NO_ROW, last: NO_ROW, count: 0 };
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
  answeredAt: MonoMs;
}

export class OperationTable {
  private capacity = ROWS_MIN;
  private operations = new Array<ClientOperation | null>(ROWS_MIN).fill(null);
  /** Why the last attempt failed. Null for an operation that was never sent. */
  private refusals = new Array<QuorateError | null>(ROWS_MIN).fill(null);
  /** The session that a write was sent in, and its sequence number. Null and 0 without a session. */
  private sessions = new Array<ClientSession | null>(ROWS_MIN).fill(null);
  private sequences = new Float64Array(ROWS_MIN);
  private places = new Uint8Array(ROWS_MIN);
  private queues = new Int32Array(ROWS_MIN);
  private next = new Int32Array(ROWS_MIN);
  private previous = new Int32Array(ROWS_MIN);
  private numbers = new Float64Array(ROWS_MIN);
  private deadlines = new Float64Array(ROWS_MIN);
  /** The batch call that the operation belongs to, or null for a single call. */
  private batches = new Array<OperationBatch | null>(ROWS_MIN).fill(null);
  private ids = new Uint32Array(ROWS_MIN);
  /** Maps the low bits of an operation's ID to its row. */
  private rowOfId = new Int32Array(ROWS_MIN).fill(NO_ROW);
  private lastId = 0;
  private keys = this.createIndex(ROWS_MIN);
  /**
   * A stack of free rows, starting at index `count`. Reusing the most recently freed row keeps the active rows in few
   * cache lines.
   */
  private freeRows = allRows(ROWS_MIN);
  private lastNumber = 0;
  count = 0;
  bytes = 0;
  /** The share of `count` and `bytes` that belongs to batch calls. */
  batchedCount = 0;
  batchedBytes = 0;

  /** Adds an operation without putting it in a list. */
  add(
    operation: ClientOperation,
    queue: number,
    deadline: MonoMs,
    bytes: number,
    batch: OperationBatch | null = null,
  ): number {
    if (this.count * 2 >= this.capacity) this.grow();
    const row = this.freeRows[this.count] as number;
    this.operations[row] = operation;
    this.queues[row] = queue;
    this.numbers[row] = operation.barrier || ++this.lastNumber;
    this.deadlines[row] = deadline;
    this.batches[row] = batch;
    this.giveId(row);
    this.keys.add(row);
    this.count++;
    this.bytes += bytes;
    if (batch !== null) {
      this.batchedCount++;
      this.batchedBytes += bytes;
    }
    return row;
  }

  /** Frees a row that isn't in any list, and returns its operation. */
  release(row: number, bytes: number): ClientOperation {
    const operation = this.operation(row);
    if (this.places[row] !== Place.free) assert(false, `operation ${row} is still in a list`);
    this.keys.remove(row);
    this.operations[row] = null;
    this.refusals[row] = null;
    this.setSession(row, null, 0);
    this.rowOfId[this.lowBitsOf(row)] = NO_ROW;
    if (this.batches[row] !== null) {
      this.batches[row] = null;
      this.batchedCount--;
      this.batchedBytes -= bytes;
    }
    this.freeRows[--this.count] = row;
    this.bytes -= bytes;
    if (this.count === 0 && this.capacity > ROWS_KEPT_MAX) this.startSmall();
    return operation;
  }

  idOf(row: number): number {
    return this.ids[row] as number;
  }

  /** Returns the row with this ID, or `NO_ROW` if the operation has completed or was retried with another ID. */
  rowOf(id: number): number {
    const row = this.rowOfId[id & (this.capacity - 1)] as number;
    return row !== NO_ROW && this.ids[row] === id ? row : NO_ROW;
  }

  /** Gives the operation a new ID, so that results of its earlier attempts are dropped. */
  renew(row: number): void {
    this.rowOfId[this.lowBitsOf(row)] = NO_ROW;
    this.giveId(row);
  }

  private lowBitsOf(row: number): number {
    return (this.ids[row] as number) & (this.capacity - 1);
  }

  /**
   * Gives the row the next ID whose entry in `rowOfId` is free. The search is short, because at most half of the
   * entries are in use.
   */
  private giveId(row: number): void {
    do this.lastId = (this.lastId + 1) >>> 0;
    while (this.rowOfId[this.lastId & (this.capacity - 1)] !== NO_ROW);
    this.ids[row] = this.lastId;
    this.rowOfId[this.lastId & (this.capacity - 1)] = row;
  }

  operation(row: number): ClientOperation {
    const operation = this.operations[row];
    if (operation === null || operation === undefined) assert(false, `row ${row} holds no operation`);
    return operation;
  }

  /** Whether the row still holds this operation, which means that the operation is pending. */
  holds(row: number, operation: ClientOperation): boolean {
    return this.operations[row] === operation;
  }

  placeOf(row: number): Place {
    return this.places[row] as Place;
  }

  /** The index of the operation's shard queue. */
  queueOf(row: number): number {
    return this.queues[row] as number;
  }

  setQueue(row: number, queue: number): void {
    this.queues[row] = queue;
  }

  /** Operations are numbered in call order. */
  numberOf(row: number): number {
    return this.numbers[row] as number;
  }

  /** Reserves the next position in the call order. */
  takeNumber(): number {
    return ++this.lastNumber;
  }

  deadlineOf(row: number): MonoMs {
    return this.deadlines[row] as number;
  }

  /**
   * Returns false if the operation's deadline has passed. For a batch without an explicit deadline, it first moves the
   * deadline to `timeoutMs` after the batch's last response.
   */
  renewDeadline(row: number, now: MonoMs): boolean {
    const batch = this.batchOf(row);
    if (batch !== null && !batch.isForAll) this.deadlines[row] = batch.answeredAt + batch.timeoutMs;
    return this.deadlineOf(row) > now;
  }

  batchOf(row: number): OperationBatch | null {
    return this.batches[row] ?? null;
  }

  /**
   * Marks earlier writes to the operation's key as superseded. Call it once the operation has completed or may have
   * taken effect.
   */
  markEarlierOnKey(row: number): void {
    this.keys.markEarlier(row);
  }

  /** Whether a later operation on the same key has completed or may have taken effect. */
  isSuperseded(row: number): boolean {
    return this.keys.isSuperseded(row);
  }

  refusalOf(row: number): QuorateError | null {
    return this.refusals[row] ?? null;
  }

  /**
   * Records why an attempt failed. Once an unknown outcome is recorded, only NOT_APPLIED can replace it. That error is
   * the shard's confirmation that no attempt was applied.
   */
  setRefusal(row: number, refusal: QuorateError): void {
    if (!this.isInDoubt(row) || refusal.code === 'NOT_APPLIED') this.refusals[row] = refusal;
  }

  sessionOf(row: number): ClientSession | null {
    return this.sessions[row] ?? null;
  }

  sequenceOf(row: number): number {
    return this.sequences[row] as number;
  }

  setSession(row: number, session: ClientSession | null, sequence: number): void {
    this.sessions[row] = session;
    this.sequences[row] = sequence;
  }

  /** Whether an attempt may have taken effect. A later rejection doesn't rule that out. */
  isInDoubt(row: number): boolean {
    return this.refusals[row]?.code === 'OUTCOME_UNKNOWN';
  }

  /** The next row in the same list, or `NO_ROW`. */
  after(row: number): number {
    return this.next[row] as number;
  }

  /** Inserts the row in call order. It searches from the end, because the row is almost always last. */
  insert(list: OperationList, row: number): void {
    const number = this.numbers[row] as number;
    let before = list.last;
    while (before !== NO_ROW && (this.numbers[before] as number) > number)
      before = this.previous[before] as number;
    const behind = before === NO_ROW ? list.first : (this.next[before] as number);
    this.previous[row] = before;
    this.next[row] = behind;
    if (before === NO_ROW) list.first = row;
    else this.next[before] = row;
    if (behind === NO_ROW) list.last = row;
    else this.previous[behind] = row;
    this.places[row] = list.place;
    list.count++;
  }

  remove(list: OperationList, row: number): void {
    if (this.places[row] !== list.place) assert(false, `operation ${row} is in another list`);
    const before = this.previous[row] as number;
    const behind = this.next[row] as number;
    if (before === NO_ROW) list.first = behind;
    else this.next[before] = behind;
    if (behind === NO_ROW) list.last = before;
    else this.previous[behind] = before;
    this.places[row] = Place.free;
    list.count--;
  }

  /**
   * Calls `visit` for every operation whose deadline has passed. `visit` may release the row or extend the deadline.
   * Returns the earliest remaining deadline, or Infinity.
   */
  visitDue(now: MonoMs, visit: (row: number) => void): MonoMs {
    let earliest = Infinity;
    for (let row = 0; row < this.capacity; row++) {
      if (this.operations[row] === null) continue;
      if ((this.deadlines[row] as number) <= now) {
        visit(row);
        if (this.operations[row] === null || (this.deadlines[row] as number) <= now) continue;
      }
      earliest = Math.min(earliest, this.deadlines[row] as number);
    }
    return earliest;
  }

  private grow(): void {
    const from = this.capacity;
    const to = from * 2;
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
    this.rowOfId = new Int32Array(to).fill(NO_ROW);
    for (let row = 0; row < from; row++) {
      if (this.operations[row] !== null) this.rowOfId[(this.ids[row] as number) & (to - 1)] = row;
    }
    for (let row = from; row < to; row++) {
      this.batches.push(null);
      this.operations.push(null);
      this.refusals.push(null);
      this.sessions.push(null);
    }
    this.freeRows = grown(this.freeRows, allRows(to));
    this.capacity = to;
  }

  private startSmall(): void {
    this.capacity = ROWS_MIN;
    for (const list of [this.operations, this.refusals, this.sessions, this.batches]) list.length = ROWS_MIN;
    this.sequences = new Float64Array(ROWS_MIN);
    this.places = new Uint8Array(ROWS_MIN);
    this.queues = new Int32Array(ROWS_MIN);
    this.next = new Int32Array(ROWS_MIN);
    this.previous = new Int32Array(ROWS_MIN);
    this.numbers = new Float64Array(ROWS_MIN);
    this.deadlines = new Float64Array(ROWS_MIN);
    this.ids = new Uint32Array(ROWS_MIN);
    this.rowOfId = new Int32Array(ROWS_MIN).fill(NO_ROW);
    this.keys = this.createIndex(ROWS_MIN);
    this.freeRows = allRows(ROWS_MIN);
  }

  private createIndex(capacity: number): KeyIndex {
    const operations: IndexedOperations = {
      keyOf: (row) => this.operation(row).key,
      otherKeysOf: (row) => this.operation(row).otherKeys ?? NO_KEYS,
      isWrite: (row) => !isRead(this.operation(row)),
      numberOf: (row) => this.numberOf(row),
    };
    return new KeyIndex(operations, capacity);
  }
}

function allRows(count: number): Int32Array {
  const rows = new Int32Array(count);
  for (let row = 0; row < count; row++) rows[row] = row;
  return rows;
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
  const { batchedCount: count, batchedBytes: bytes } = table;
  if (count >= limits.pendingCountMax || bytes >= limits.pendingBytesMax) throw overloaded(count, bytes);
}

function overloaded(count: number, bytes: number): QuorateError {
  return new QuorateError(
    'OVERLOADED',
    `the client has too many pending operations (${count}, totaling ${bytes} bytes); retry later, or raise pendingCountMax or pendingBytesMax`,
    { pendingCount: count, pendingBytes: bytes },
  );
}
