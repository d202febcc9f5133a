/**
 * The operations without an answer, one row each, as parallel arrays. Lists of rows are linked through the arrays, so that
 * an operation costs no object of the dispatcher's.
 *
 * The id of an operation on the wire is a running number of 32 bits, which comes back only after four thousand million
 * operations: a late result finds no operation under its id, and is dropped.
 */
import { assert, QuorateError, type MonoMs } from '../../base/index.js';
import { isRead, NO_KEYS, type ClientOperation } from '../connections/operation.js';
import type { ClientSession } from './client-session.js';
import { KeyIndex, type IndexedOperations } from './key-index.js';

const ROWS_MIN = 8192;
/** A larger table shrinks when its last operation leaves. */
const ROWS_KEPT_MAX = 1 << 18;

export const NO_ROW = -1;

/** Which list an operation is in. `fresh`: it was never sent; `refused`: it is to be sent again; `sent`: on a stream. */
export const Place = { free: 0, fresh: 1, refused: 2, sent: 3 } as const;
export type Place = (typeof Place)[keyof typeof Place];

/** Rows in the order of the calls; `first` and `last` are `NO_ROW` when the list is empty. */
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
 * What the operations of one call for many keys share. They are sent as the nodes answer, however many they
 * are. So each has time as long as answers keep coming: it fails when none came for `timeoutMs`.
 */
export interface OperationBatch {
  readonly timeoutMs: number;
  /** The caller gave a deadline, which is for the whole call. */
  readonly isForAll: boolean;
  /** When one of the operations was answered last; until then, when the call was made. */
  answeredAt: MonoMs;
}

export class OperationTable {
  private capacity = ROWS_MIN;
  private operations = new Array<ClientOperation | null>(ROWS_MIN).fill(null);
  /** Why the last attempt failed; null for an operation that was never sent. */
  private refusals = new Array<QuorateError | null>(ROWS_MIN).fill(null);
  /** The session that a write was sent under, and its sequence there; null and 0: none. */
  private sessions = new Array<ClientSession | null>(ROWS_MIN).fill(null);
  private sequences = new Float64Array(ROWS_MIN);
  private places = new Uint8Array(ROWS_MIN);
  private queues = new Int32Array(ROWS_MIN);
  private next = new Int32Array(ROWS_MIN);
  private previous = new Int32Array(ROWS_MIN);
  private numbers = new Float64Array(ROWS_MIN);
  private deadlines = new Float64Array(ROWS_MIN);
  /** The call for many keys that the operation belongs to; null: a single call. */
  private batches = new Array<OperationBatch | null>(ROWS_MIN).fill(null);
  private ids = new Uint32Array(ROWS_MIN);
  /** By the low bits of the id. */
  private rowOfId = new Int32Array(ROWS_MIN).fill(NO_ROW);
  private lastId = 0;
  private keys = this.createIndex(ROWS_MIN);
  /** From `count` on, a stack of the free rows. Reusing the last one first keeps the rows in use within few cache lines. */
  private freeRows = allRows(ROWS_MIN);
  private lastNumber = 0;
  count = 0;
  bytes = 0;
  /** The part of the two that belongs to calls for many keys. */
  batchedCount = 0;
  batchedBytes = 0;

  /** Adds an operation, which is in no list yet. */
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

  /** Frees a row that is in no list, and returns what was in it. */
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

  /** The operation with this id; `NO_ROW` when it was answered, or was sent again under another id. */
  rowOf(id: number): number {
    const row = this.rowOfId[id & (this.capacity - 1)] as number;
    return row !== NO_ROW && this.ids[row] === id ? row : NO_ROW;
  }

  /** Gives the operation another id, so that results of its attempt so far are dropped. */
  renew(row: number): void {
    this.rowOfId[this.lowBitsOf(row)] = NO_ROW;
    this.giveId(row);
  }

  private lowBitsOf(row: number): number {
    return (this.ids[row] as number) & (this.capacity - 1);
  }

  /** Takes the next id whose low bits no other operation has; at most half of them are taken. */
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

  /** Whether this very operation is in the row, so that it has no answer yet. */
  holds(row: number, operation: ClientOperation): boolean {
    return this.operations[row] === operation;
  }

  placeOf(row: number): Place {
    return this.places[row] as Place;
  }

  /** Index of the shard queue that the operation is in. */
  queueOf(row: number): number {
    return this.queues[row] as number;
  }

  setQueue(row: number, queue: number): void {
    this.queues[row] = queue;
  }

  /** Operations are numbered in the order of the calls. */
  numberOf(row: number): number {
    return this.numbers[row] as number;
  }

  /** Reserves the next place in the order of the calls. */
  takeNumber(): number {
    return ++this.lastNumber;
  }

  deadlineOf(row: number): MonoMs {
    return this.deadlines[row] as number;
  }

  /** Updates the deadline if it moves with the answers of a batch. Returns false when the deadline has passed. */
  renewDeadline(row: number, now: MonoMs): boolean {
    const batch = this.batchOf(row);
    if (batch !== null && !batch.isForAll) this.deadlines[row] = batch.answeredAt + batch.timeoutMs;
    return this.deadlineOf(row) > now;
  }

  batchOf(row: number): OperationBatch | null {
    return this.batches[row] ?? null;
  }

  /** The operation was answered, or may have taken effect: earlier writes on its key come too late from now on. */
  markEarlierOnKey(row: number): void {
    this.keys.markEarlier(row);
  }

  /** Whether an operation on the same key that was called later was answered, or may have taken effect. */
  isSuperseded(row: number): boolean {
    return this.keys.isSuperseded(row);
  }

  refusalOf(row: number): QuorateError | null {
    return this.refusals[row] ?? null;
  }

  /** A write in doubt stays in doubt, unless its shard says that no attempt was applied. */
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

  /** An attempt may have taken effect: no later refusal says that the write did not. */
  isInDoubt(row: number): boolean {
    return this.refusals[row]?.code === 'OUTCOME_UNKNOWN';
  }

  /** The next row of its list, or `NO_ROW`. */
  after(row: number): number {
    return this.next[row] as number;
  }

  /** Puts the row where its call belongs, searching from the end: nearly always it is the last. */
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
   * Calls `visit` with every operation whose deadline has passed; it may release the row or renew the deadline. Returns the
   * earliest deadline that is left, or Infinity.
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
    // Ids that differed in their last bits still do when one more bit counts.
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

/** The highest limit for single calls that the options may set. */
export const PENDING_COUNT_LIMIT = 1 << 17;
/** A message over the server's limit (16 MiB by default) would end the stream, with all operations that are on it. */
const OPERATION_BYTES_MAX = 16 * 1024 * 1024 - 64 * 1024;

/**
 * Limits for unanswered operations. Beyond them a call is rejected immediately, before any of it is sent.
 *
 * Single calls and multi-key calls are counted separately, so that a large multi-key call doesn't get single calls rejected. A
 * multi-key call is accepted whole or not at all, because its caller already holds the keys and values in memory.
 */
export interface PendingLimits {
  /** Operations without an answer; at most 131,072. */
  readonly pendingCountMax: number;
  readonly pendingBytesMax: number;
}

/** Throws TOO_LARGE. */
export function checkFitsMessage(bytes: number): void {
  if (bytes <= OPERATION_BYTES_MAX) return;
  throw new QuorateError(
    'TOO_LARGE',
    `key and value of ${bytes} bytes; at most ${OPERATION_BYTES_MAX} fit a message`,
  );
}

/** Throws OVERLOADED when there is no room for a single call of this many bytes. */
export function checkRoomForCall(table: OperationTable, limits: PendingLimits, bytes: number): void {
  const count = table.count - table.batchedCount;
  const bytesBefore = table.bytes - table.batchedBytes;
  const isFull = count >= Math.min(limits.pendingCountMax, PENDING_COUNT_LIMIT);
  if (isFull || bytesBefore + bytes > limits.pendingBytesMax) throw overloaded(count, bytesBefore);
}

/** Throws OVERLOADED when the calls for many keys are at their limit. */
export function checkRoomForBatch(table: OperationTable, limits: PendingLimits): void {
  const { batchedCount: count, batchedBytes: bytes } = table;
  if (count >= limits.pendingCountMax || bytes >= limits.pendingBytesMax) throw overloaded(count, bytes);
}

function overloaded(count: number, bytes: number): QuorateError {
  return new QuorateError(
    'OVERLOADED',
    `${count} operations of ${bytes} bytes wait for their answer: the client takes no more just now`,
    { pendingCount: count, pendingBytes: bytes },
  );
}
