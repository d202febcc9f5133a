/**
 * Computes how many bytes and items a shard will have once everything that its leader proposed is applied. The
 * leader compares that with the shard's budget before it appends a write (writes/write-admission.ts).
 */
import { Op, type Budget } from '../../kv/index.js';
import type { Machine, MachineMemory } from '../machine.js';

/**
 * The limit for the items of one shard, whatever its budget: a table has only as many segments as these need.
 */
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

/** The memory that one batch in the log will need, and free. */
export interface MemoryReservation {
  /** The leadership that proposed the batch: reservations of earlier ones don't count any more. */
  readonly leadership: number;
  /** What the batch's writes add at most. */
  bytes: number;
  items: number;
  /** What its `evict` command frees. */
  freedBytes: number;
  freedItems: number;
  /** Its commands that may take a value from its key without freeing that memory. */
  moves: number;
}

export class MemoryReservations {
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

  /** The batch has a command with this op. */
  noteOp(reservation: MemoryReservation, op: number | undefined): void {
    if (op !== Op.copy && op !== Op.swapDatabases && op !== Op.eval && op !== Op.transaction) return;
    reservation.moves++;
    this.moves++;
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
export function shardBytesMax({ bytesMax }: Budget): number {
  return bytesMax === 0 ? SHARD_BYTES_MAX : Math.min(bytesMax, SHARD_BYTES_MAX);
}
