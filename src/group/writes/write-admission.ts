/**
 * Decides at the leader, before the append, whether there is memory for a write under the shard's budget
 * (docs/decisions/0011-budgets.md).
 *
 *   there is enough        the write is proposed
 *   evictions free enough  the write is proposed, behind one `evict` command in the same entry
 *   there may be soon      the write waits, for `ADMISSION_WAIT_MS` at most
 *   a cold tier has room   the write is proposed, and its keys go straight to disk
 *   it adds nothing        the write is proposed: it replaces a value that is at least as large
 *   else                   the write is refused with `OUT_OF_MEMORY`, or `TOO_LARGE` if it can never fit
 *
 * A write waits for one of these:
 * - Evictions have not freed enough yet: one entry evicts at most `EVICT_COUNT_MAX` items.
 * - Entries of an earlier leader are not applied yet, so the size of the shard is not known.
 * - An entry is paused. Its writes count twice and may be rolled back, so nothing is evicted or refused because of them.
 * - A checkpoint is being written, and keeps overwritten items in memory.
 * - The shard may be about to get a larger budget: it has placed keys, or a hand-over has borrowed memory. That wait is
 *   `BUDGET_WAIT_MS`, once for each budget.
 *
 * Invariants: commands of a connection keep their order, so a write that waits holds up the commands behind
 * it; commands that need no memory are never refused here; such a command is `urgent` if it is the only one of
 * its connection, and overtakes the waiting commands; as far as this leader knows, applied items and writes in
 * flight stay within the budget, except as `MemoryReservations.mayOverwrite` allows.
 */
import {
  ByteReader,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  readU32,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
} from '../../base/index.js';
import {
  growth,
  growthOf,
  limitGrowth,
  mayMoveValues,
  Tag,
  type Budget,
  type ItemRef,
} from '../../kv/index.js';
import type { CommandSink } from '../commands.js';
import type { HostServices } from '../host-services.js';
import type { Machine, MachineMemory } from '../machine.js';
import type { ReplicaContext } from '../replica-context.js';
import {
  pickBatch,
  withLeadingCommand,
  withReservation,
  type MemoryReservation,
  type WriteBatch,
} from './write-batch.js';

/** How long a command waits for memory. */
export const ADMISSION_WAIT_MS = 1000;
/** A larger share takes two rounds between the nodes and the coordinator: others shrink first. */
const BUDGET_WAIT_MS = 3000;
/** Enough for several values of the largest default size. */
const WAITING_BYTES_MAX = 32 * 1024 * 1024;
const WAITING_COUNT_MAX = 4096;
/** Items that one `evict` command names: bounds the work of one entry. */
export const EVICT_COUNT_MAX = 512;
/**
 * A shard without a budget is checked only above this size. Below it, the writes in flight can't make the shard
 * exceed `SHARD_BYTES_MAX`, the limit of every shard.
 */
const UNCHECKED_BYTES_MAX = 3 * 1024 ** 3;
/** Entries with an `evict` command alone that one turn may propose. */
const BARE_EVICTIONS_MAX = 4;

interface WaitingBatch {
  batch: WriteBatch;
  readonly sinceMs: MonoMs;
  /** The first command that still waits: its number, and where it is in the batch's data. */
  next: number;
  offset: number;
}

/** What writes add to the shard at most. */
interface Growth {
  bytes: number;
  items: number;
}

interface BatchGrowth extends Growth {
  /** See `MemoryReservation.moves`. */
  moves: number;
  /** Whether a command exceeds the budget alone. Its growth is not counted. */
  hasTooLarge: boolean;
}

export class WriteAdmission implements CommandSink {
  private waiting: WaitingBatch[] = [];
  private waitingBytes = 0;
  private waitingCount = 0;
  private readonly reservations: MemoryReservations;
  /**
   * Entries of earlier leaders may change the shard's size up to this index; nothing is admitted before they
   * are applied.
   */
  private settledIndex: LogIndex = 0;
  private due = false;
  /** The last attempt to admit writes failed because of a checkpoint that is being written. */
  private waitsForCheckpoint = false;
  /** The last attempt to admit writes failed while an entry was paused. */
  private waitsForEntry = false;
  /** The last eviction was for the number of items, not for bytes. */
  private evictsForCount = false;
  /** When a write was last refused because memory is full. */
  refusedAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** When a write last found no memory, whether it then waited for a larger budget or not. */
  lackedAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** See `Replica.expectBudgetUntil`. */
  expectsBudgetUntilMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** The version of the budget that did not grow while a write waited. */
  private finalBudgetVersion = 0;
  /** The items that the next `evict` command will remove. */
  private readonly victims: ItemRef[] = [];
  private readonly out = new ByteWriter(256);

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
  ) {
    this.reservations = new MemoryReservations(replica.machine);
  }

  private get memory(): MachineMemory | undefined {
    return this.replica.machine.memory;
  }

  /** Whether the next turn should try to admit waiting writes, or to evict. */
  get isDue(): boolean {
    return this.due;
  }

  /**
   * Whether this command needs no memory, and so may overtake commands that wait for some. Returns false for a
   * shard without a budget, because no command waits there.
   */
  needsNoMemory(command: Uint8Array, start: number, end: number): boolean {
    const { memory } = this;
    if (memory === undefined || (memory.budget.bytesMax === 0 && memory.budget.itemsMax === 0)) return false;
    return !growthOf(command, start, end);
  }

  /** Whether writes wait, or the shard exceeds its budget and may evict items. */
  get isBusy(): boolean {
    const { memory, reservations } = this;
    if (this.waiting.length > 0 || reservations.evictionsInFlight > 0) return true;
    if (memory === undefined || memory.evictor === null) return false;
    return reservations.excessBytes(0) + reservations.excessItems(0) > 0;
  }

  /** A leadership begins. */
  restart(): void {
    this.reservations.restart();
    this.due = false;
    this.settledIndex = this.replica.raft.lastIndex;
  }

  tick(): void {
    const first = this.waiting[0];
    const isLate = first !== undefined && this.host.clock.monoMs() - first.sinceMs >= ADMISSION_WAIT_MS;
    const mustEvict = first === undefined && this.reservations.evictionsInFlight === 0 && this.isBusy;
    // The end of a checkpoint is not reported here.
    if (isLate || mustEvict || this.waitsForCheckpoint) this.wake();
  }

  /** Takes the new batches, and returns those that may be proposed now. `stampMs` is the time of the log clock. */
  admit(batches: WriteBatch[], stampMs: number): WriteBatch[] {
    this.due = this.waitsForCheckpoint = this.waitsForEntry = false;
    const { memory } = this;
    if (memory === undefined) return batches;
    const { bytesMax, itemsMax } = memory.budget;
    const isUnchecked = bytesMax === 0 && itemsMax === 0 && memory.charge < UNCHECKED_BYTES_MAX;
    if (isUnchecked && this.waiting.length === 0) return batches;
    for (const batch of batches) this.addWaiting(batch);
    const admitted: WriteBatch[] = [];
    let bareEvictions = 0;
    for (;;) {
      const first = this.waiting[0];
      const ready = first === undefined ? this.bareEviction(stampMs) : this.admitFrom(first, stampMs);
      if (ready === null && this.waiting[0] !== first) continue; // all of its commands were refused
      if (ready === null) break;
      admitted.push(ready);
      if (ready.sinks[0] === this && ready.count === 1 && ++bareEvictions >= BARE_EVICTIONS_MAX) break;
    }
    if (this.waiting.some(({ batch }) => batch.urgent))
      this.waiting = this.waiting.filter((item) => this.takeUrgent(item, stampMs, admitted));
    return admitted;
  }

  /** Moves the urgent commands of a waiting batch to `admitted`. Returns false when no command is left in the batch. */
  private takeUrgent(item: WaitingBatch, stampMs: number, admitted: WriteBatch[]): boolean {
    if (!item.batch.urgent) return true;
    const { batch, next, offset } = item;
    const isUrgent = new Set(batch.urgent);
    const urgent: number[] = [];
    const others: number[] = [];
    for (let i = next; i < batch.count; i++) (isUrgent.has(i) ? urgent : others).push(i);
    item.batch = { ...batch, urgent: null };
    if (urgent.length === 0) return true;
    const taken = pickBatch(batch, next, offset, batch.count, others);
    item.batch = pickBatch(batch, next, offset, batch.count, urgent);
    item.next = 0;
    item.offset = ENTRY_HEADER_BYTES;
    this.waitingCount -= taken.count;
    this.waitingBytes -= taken.data.length - ENTRY_HEADER_BYTES;
    const reservation = this.reservations.create();
    for (let at = ENTRY_HEADER_BYTES; at < taken.data.length; at += 4 + readU32(taken.data, at))
      this.reservations.noteCommand(reservation, taken.data, at + 4, at + 4 + readU32(taken.data, at));
    admitted.push(withReservation(taken, stampMs, reservation));
    if (others.length > 0) return true;
    this.waitingBytes -= ENTRY_HEADER_BYTES;
    return false;
  }

  /** The batch was applied, or was not appended after all. */
  release({ reservation }: WriteBatch): void {
    if (this.reservations.release(reservation) && this.waiting.length > 0) this.wake();
  }

  onApplied(index: LogIndex): void {
    if ((index === this.settledIndex || this.waitsForEntry) && this.waiting.length > 0) this.wake();
  }

  /** Moves out all commands that wait: the leadership ends, or the replica stops. */
  takeWaiting(): WriteBatch[] {
    const left = this.waiting.map((item) => pickBatch(item.batch, item.next, item.offset));
    this.waiting = [];
    this.waitingBytes = this.waitingCount = 0;
    this.due = this.waitsForCheckpoint = false;
    return left;
  }

  // ---- CommandSink: results of the `evict` commands ------------------------------------------------------------

  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = new ByteReader(bytes, start, end);
    if (reader.u8() !== Tag.int) return;
    this.host.metrics.evicted(this.evictsForCount ? 'items' : 'memory').inc(reader.u64());
    if (this.isBusy) this.wake();
  }

  onRefused(): void {
    // The batch was not appended, so `release` was called for it.
  }

  // ---- waiting writes ------------------------------------------------------------------------------------------

  private addWaiting(batch: WriteBatch): void {
    this.waiting.push({
      batch,
      sinceMs: this.host.clock.monoMs(),
      next: 0,
      offset: ENTRY_HEADER_BYTES,
    });
    this.waitingBytes += batch.data.length;
    this.waitingCount += batch.count;
  }

  private get isSettled(): boolean {
    return this.replica.appliedIndex >= this.settledIndex;
  }

  /** Evictions of a leadership that has ended may still be applied here, but only a leader can propose more. */
  private wake(): void {
    if (this.replica.raft.role !== 'leader') return;
    this.due = true;
    this.replica.markDirty();
  }

  /** Takes as many commands from the first waiting batch as may be proposed now; null when there is none. */
  private admitFrom(item: WaitingBatch, stampMs: number): WriteBatch | null {
    const { batch } = item;
    const { reservations } = this;
    const reservation = reservations.create();
    const left = growthLeft(item, this.memory as MachineMemory);
    this.reserveVictims(left, reservation);

    const first = item.next;
    const firstOffset = item.offset;
    let refused: number[] | null = null;
    // Usually all commands fit together, and needn't be judged one by one.
    if (!left.hasTooLarge && this.fitsNow(left)) {
      reservations.add(reservation, left.bytes, left.items);
      reservations.addMoves(reservation, left.moves);
      this.waitsForCheckpoint = false;
      item.next = batch.count;
      item.offset = batch.data.length;
    }
    while (item.next < batch.count) {
      const start = item.offset + 4;
      const end = start + readU32(batch.data, item.offset);
      const verdict = growthIn(this.memory as MachineMemory, batch.data, start, end)
        ? this.judge(item)
        : 'admitted';
      if (verdict === 'waits') break;
      const isExempt = verdict === 'OUT_OF_MEMORY' && this.mayPassWhileFull();
      // A script that frees memory must run while there is none.
      if (verdict === 'admitted' || isExempt || growth.isEstimate) {
        reservations.add(reservation, growth.bytes, growth.items);
        reservations.noteCommand(reservation, batch.data, start, end);
      } else {
        (refused ??= []).push(item.next);
        this.refuse(batch, item.next, verdict, start, end);
      }
      item.next++;
      item.offset = end;
    }

    const count = item.next - first - (refused?.length ?? 0);
    const isDone = item.next === batch.count;
    this.waitingCount -= item.next - first;
    this.waitingBytes -= item.offset - firstOffset;
    if (isDone) {
      this.waiting.shift();
      this.waitingBytes -= ENTRY_HEADER_BYTES;
    }
    // A batch without commands is a time entry, and is proposed all the same.
    if (count === 0 && this.victims.length === 0 && batch.count > 0) return null;
    const taken =
      refused === null && first === 0 && isDone
        ? batch
        : pickBatch(batch, first, firstOffset, item.next, refused);
    return this.complete(taken, reservation, stampMs);
  }

  private fitsNow({ bytes, items }: Growth): boolean {
    const { reservations } = this;
    const fits = reservations.excessBytes(bytes) === 0 && reservations.excessItems(items) === 0;
    return fits && this.isSettled && !reservations.isPinnedExcess(bytes);
  }

  /** Judges the command for which `growthOf` was called last: that call has filled the shared object `growth`. */
  private judge({ sinceMs }: WaitingBatch): 'admitted' | 'waits' | ErrorReason {
    const { reservations, isSettled } = this;
    const { budget, evictor } = this.memory as MachineMemory;
    if (isTooLarge(budget)) return this.isBudgetTemporary ? 'OUT_OF_MEMORY' : 'TOO_LARGE';
    const fits = reservations.excessBytes(growth.bytes) === 0 && reservations.excessItems(growth.items) === 0;
    this.waitsForCheckpoint = fits && reservations.isPinnedExcess(growth.bytes);
    if (isSettled && fits && !this.waitsForCheckpoint) return 'admitted';
    const nowMs = this.host.clock.monoMs();
    const isQueueFull = this.waitingBytes > WAITING_BYTES_MAX || this.waitingCount > WAITING_COUNT_MAX;
    const isWaitOver = nowMs - sinceMs >= ADMISSION_WAIT_MS || isQueueFull;
    this.waitsForEntry = !fits && this.replica.machine.isPaused === true;
    if (this.waitsForEntry) return isWaitOver ? 'OVERLOADED' : 'waits';
    // A script runs even without memory. If it waited for an evictor that finds nothing, a full queue would drain very slowly.
    const isEvictionOver = evictor === null || (growth.isEstimate && reservations.evictionsInFlight === 0);
    if (!isWaitOver && !(isSettled && !fits && isEvictionOver)) return 'waits';
    if (!fits) this.lackedAtMs = nowMs;
    if (fits || !this.mayBudgetGrow) return 'OUT_OF_MEMORY';
    if (nowMs - sinceMs < BUDGET_WAIT_MS) return isQueueFull ? 'OVERLOADED' : 'waits';
    this.finalBudgetVersion = budget.version;
    return 'OUT_OF_MEMORY';
  }

  /** A hand-over borrows memory from all shards, so a write that exceeds the whole budget now may fit afterward. */
  private get isBudgetTemporary(): boolean {
    return this.host.clock.monoMs() < this.expectsBudgetUntilMs;
  }

  private get mayBudgetGrow(): boolean {
    const { budget, hasPlacedKeys } = this.memory as MachineMemory;
    const isExpected = hasPlacedKeys || this.isBudgetTemporary;
    return isExpected && budget.version > this.finalBudgetVersion;
  }

  /**
   * Such a write still reserves its whole size. So if a delete in flight removes the value that it was to replace, no other
   * write gets that memory.
   */
  private mayPassWhileFull(): boolean {
    const memory = this.memory as MachineMemory;
    if (memory.mayWriteToDisk()) return true;
    const { reservations } = this;
    if (!this.isSettled || reservations.isPinnedExcess(0)) return false;
    return reservations.mayOverwrite(growth.bytes) && memory.addsNothing();
  }

  private refuse(batch: WriteBatch, i: number, reason: ErrorReason, start: number, end: number): void {
    if (reason === 'OUT_OF_MEMORY') this.refusedAtMs = this.host.clock.monoMs();
    (batch.sinks[i] as CommandSink).onRefused(batch.tokens[i] as number, reason, 0, batch.data, start, end);
  }

  // ---- evictions -----------------------------------------------------------------------------------------------

  /** An entry with nothing but an `evict` command, for a shard that exceeds its budget while no write waits. */
  private bareEviction(stampMs: number): WriteBatch | null {
    const reservation = this.reservations.create();
    this.reserveVictims({ bytes: 0, items: 0 }, reservation);
    return this.victims.length === 0 ? null : this.complete(EMPTY_BATCH, reservation, stampMs);
  }

  /** Chooses the items to be evicted so that there is memory for `wanted`. */
  private reserveVictims(wanted: Growth, reservation: MemoryReservation): void {
    const { reservations, victims } = this;
    victims.length = 0;
    const { evictor } = this.memory as MachineMemory;
    const bytes = reservations.excessBytes(wanted.bytes);
    const items = reservations.excessItems(wanted.items);
    if ((bytes === 0 && items === 0) || evictor === null || !this.isSettled) return;
    if (this.replica.machine.isPaused === true) return;
    let freedBytes = bytes > 0 ? evictor.choose(bytes, EVICT_COUNT_MAX, victims) : 0;
    const missing = Math.min(EVICT_COUNT_MAX, items) - victims.length;
    if (missing > 0) freedBytes += evictor.choose(Number.MAX_SAFE_INTEGER, missing, victims);
    reservations.addFreed(reservation, freedBytes, victims.length);
    this.evictsForCount = bytes === 0;
  }

  /** The batch as it is proposed: with its `evict` command, if it has one. */
  private complete(batch: WriteBatch, reservation: MemoryReservation, stampMs: number): WriteBatch {
    if (this.victims.length === 0) return withReservation(batch, stampMs, reservation);
    this.out.reset();
    (this.memory as MachineMemory).encodeEviction(this.victims, this.out);
    return withLeadingCommand(batch, this.out, this, stampMs, reservation);
  }
}

const EMPTY_BATCH: WriteBatch = {
  data: new Uint8Array(ENTRY_HEADER_BYTES),
  count: 0,
  sinks: [],
  tokens: [],
  readBarrier: 0,
  reads: 0,
  urgent: null,
  reservation: null,
};

/** As `growthOf`, but no more than the rules of the command's key allow. */
function growthIn(memory: MachineMemory, bytes: Uint8Array, start: number, end: number): boolean {
  if (!growthOf(bytes, start, end, memory)) return false;
  if (memory.rules.hasLimits) limitGrowth(memory.rules);
  return true;
}

/** Whether the command for which `growthOf` was called last exceeds the budget alone. */
function isTooLarge(budget: Budget): boolean {
  const { itemsMax } = budget;
  return growth.bytes > shardBytesMax(budget) || (itemsMax > 0 && growth.items > itemsMax);
}

/** What the waiting commands of the batch add together. */
function growthLeft({ batch, next, offset }: WaitingBatch, memory: MachineMemory): BatchGrowth {
  const sum = { bytes: 0, items: 0, moves: 0, hasTooLarge: false };
  for (let i = next, from = offset; i < batch.count; i++) {
    const end = from + 4 + readU32(batch.data, from);
    if (growthIn(memory, batch.data, from + 4, end) && isTooLarge(memory.budget)) {
      sum.hasTooLarge = true;
    } else {
      sum.bytes += growth.bytes;
      sum.items += growth.items;
    }
    if (mayMoveValues(batch.data, from + 4, end)) sum.moves++;
    from = end;
  }
  return sum;
}

/** The limit for the items of one shard, whatever its budget: a table has only as many segments as these need. */
export const SHARD_BYTES_MAX = 3.5 * 1024 ** 3;
/**
 * A checkpoint that is being written keeps overwritten items in memory. They may exceed the budget by this
 * share of it and this many bytes; then writes wait for the checkpoint. (That is half of what `memory.max` x
 * 1.15 leaves, and a node writes one checkpoint at a time.)
 */
const PINNED_SHARE = 1 / 16;
const PINNED_BYTES_FREE = 4 * 1024 * 1024;
/** The share of the budget by which overwrites may exceed it when the values that they replace may be gone. */
const OVERWRITE_SHARE = 1 / 16;

/**
 * Computes how many bytes and items a shard will have once everything that its leader proposed is applied. The
 * leader compares that with the shard's budget before it appends a write.
 */
class MemoryReservations {
  private leadership = 0;
  private bytes = 0;
  private items = 0;
  private freedBytes = 0;
  private freedItems = 0;
  private moves = 0;
  evictionsInFlight = 0;

  constructor(private readonly machine: Machine) {}

  /** A leadership begins: nothing that it proposed is in flight. */
  restart(): void {
    this.leadership++;
    this.bytes = this.items = this.freedBytes = this.freedItems = 0;
    this.evictionsInFlight = this.moves = 0;
  }

  create(): MemoryReservation {
    return { leadership: this.leadership, bytes: 0, items: 0, freedBytes: 0, freedItems: 0, moves: 0 };
  }

  add(reservation: MemoryReservation, bytes: number, items: number): void {
    reservation.bytes += bytes;
    reservation.items += items;
    this.bytes += bytes;
    this.items += items;
  }

  /** The batch has the command `bytes[start, end)`. */
  noteCommand(reservation: MemoryReservation, bytes: Uint8Array, start: number, end: number): void {
    if (mayMoveValues(bytes, start, end)) this.addMoves(reservation, 1);
  }

  addMoves(reservation: MemoryReservation, moves: number): void {
    reservation.moves += moves;
    this.moves += moves;
  }

  addFreed(reservation: MemoryReservation, bytes: number, items: number): void {
    reservation.freedBytes += bytes;
    reservation.freedItems += items;
    this.freedBytes += bytes;
    this.freedItems += items;
    if (items > 0) this.evictionsInFlight++;
  }

  /** The batch was applied, or was not appended after all. Returns false when that changes nothing. */
  release(reservation: MemoryReservation | null): boolean {
    if (reservation === null || reservation.leadership !== this.leadership) return false;
    this.bytes -= reservation.bytes;
    this.items -= reservation.items;
    this.freedBytes -= reservation.freedBytes;
    this.freedItems -= reservation.freedItems;
    this.moves -= reservation.moves;
    if (reservation.freedItems > 0) this.evictionsInFlight--;
    return true;
  }

  /** By how many bytes the shard would exceed its budget with `more` of them; 0 when it would not. */
  excessBytes(more: number): number {
    return Math.max(0, this.bytesWith(more) - shardBytesMax(this.memory.budget));
  }

  /** As `excessBytes`, for the number of items. */
  excessItems(more: number): number {
    const { itemCount, budget } = this.memory;
    if (budget.itemsMax === 0) return 0;
    return Math.max(0, itemCount + this.items - this.freedItems + more - budget.itemsMax);
  }

  /**
   * Whether `more` bytes would be too much together with what a checkpoint keeps in memory. Evicting would
   * free none of that.
   */
  isPinnedExcess(more: number): boolean {
    const { pinnedBytes, budget } = this.memory;
    if (pinnedBytes === 0) return false;
    return (
      this.bytesWith(more) + pinnedBytes > shardBytesMax(budget) * (1 + PINNED_SHARE) + PINNED_BYTES_FREE
    );
  }

  /**
   * Whether a write may pass that adds nothing to the applied state. A rename, a script or an eviction in flight may take away
   * the value that it replaces and leave the memory in use. The write then adds its whole size, so that case has a limit.
   */
  mayOverwrite(bytes: number): boolean {
    if (this.moves === 0 && this.evictionsInFlight === 0) return true;
    const { budget } = this.memory;
    return (
      this.excessBytes(bytes) <= OVERWRITE_SHARE * budget.bytesMax &&
      this.excessItems(1) <= OVERWRITE_SHARE * budget.itemsMax
    );
  }

  private bytesWith(more: number): number {
    return this.memory.charge + this.bytes - this.freedBytes + more;
  }

  private get memory(): MachineMemory {
    return this.machine.memory as MachineMemory;
  }
}

/** The limit for the bytes of a shard's items. */
function shardBytesMax({ bytesMax }: Budget): number {
  return bytesMax === 0 ? SHARD_BYTES_MAX : Math.min(bytesMax, SHARD_BYTES_MAX);
}
