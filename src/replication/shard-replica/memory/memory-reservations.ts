/** A leader's account of the memory that its proposals will take and free (write-admission.ts). */
import { mayMoveValues, type Kv } from '../../../shard/kv/index.js';
import type { Budget } from '../../../shard/store/index.js';
import { pinnedBytesMax, shardBytesMax } from './pinned-memory.js';
import { Amounts, KeyClaims } from './key-claims.js';
import type { MemoryReservation } from './reservation.js';

/**
 * Eviction-only entries follow each other until this fraction of the shard's items is being evicted. Beyond that, the
 * evictor would come around to the items that it has already chosen.
 */
const EVICTING_SHARE_MAX = 1 / 8;
/**
 * How far overwrites may exceed the budget, as a fraction of the budget. This limit applies while an in-flight command
 * might remove the values that they replace (see `mayOverwrite`).
 */
const OVERWRITE_SHARE = 1 / 16;

/**
 * Projects how many bytes and items a shard will have once all of its leader's proposals are applied. The leader
 * compares the projection with the shard's budget before it appends a write.
 */
export class MemoryReservations {
  private leadership = 0;
  readonly claims = new KeyClaims(() => this.memory);
  /** What the writes in flight may add, apart from their claims. */
  private readonly unclaimed = new Amounts();
  freedBytes = 0;
  private freedItems = 0;
  evictionsInFlight = 0;
  readonly evicted = { bytes: 0, items: 0 };
  /** See `MemoryReservation.writesInTurn`. */
  writesInTurn = 0;
  private passedWrites = 0;
  /** The writes behind this budget in the log must fit into it, although it may not be applied yet. */
  proposedBudget: Budget | null = null;

  constructor(private readonly memory: Kv) {}

  /** What the writes in flight may add. */
  get bytes(): number {
    return this.unclaimed.bytes.max + this.claims.total.bytes.max;
  }

  get items(): number {
    return this.unclaimed.items.max + this.claims.total.items.max;
  }

  /** The part of `bytes` that they may turn out not to add. */
  get unsureBytes(): number {
    return this.unclaimed.bytes.unsure + this.claims.total.bytes.unsure;
  }

  get unsureItems(): number {
    return this.unclaimed.items.unsure + this.claims.total.items.unsure;
  }

  /** Called when this replica becomes leader, at which point it has no proposals in flight. */
  restart(): void {
    this.leadership++;
    this.proposedBudget = null;
    this.claims.clear();
    this.unclaimed.reset();
    this.freedBytes = this.freedItems = this.evictionsInFlight = this.writesInTurn = this.passedWrites = 0;
  }

  create(): MemoryReservation {
    return {
      leadership: this.leadership,
      bytes: 0,
      items: 0,
      unsureBytes: 0,
      unsureItems: 0,
      freedBytes: 0,
      freedItems: 0,
      writesInTurn: 0,
      passedWrites: 0,
    };
  }

  /** Reserves `need`, which includes the claims of the open request, if there is one. */
  add(reservation: MemoryReservation, { bytes, items }: Amounts): void {
    const { claims } = this;
    const { request } = claims;
    this.addUnclaimed(reservation, -1);
    reservation.bytes += bytes.max - request.bytes.max;
    reservation.items += items.max - request.items.max;
    reservation.unsureBytes += bytes.unsure - request.bytes.unsure;
    reservation.unsureItems += items.unsure - request.items.unsure;
    this.addUnclaimed(reservation, 1);
    claims.admitOpen();
  }

  private addUnclaimed(reservation: MemoryReservation, sign: 1 | -1): void {
    const { bytes, items } = this.unclaimed;
    bytes.max += sign * reservation.bytes;
    items.max += sign * reservation.items;
    bytes.unsure += sign * reservation.unsureBytes;
    items.unsure += sign * reservation.unsureItems;
  }

  /** Records that the batch contains the command `bytes[start, end)`. */
  noteCommand(reservation: MemoryReservation, bytes: Uint8Array, start: number, end: number): void {
    if (mayMoveValues(bytes, start, end)) this.claims.addMoves(reservation, 1);
  }

  addInTurn(reservation: MemoryReservation, writes: number): void {
    reservation.writesInTurn += writes;
    this.writesInTurn += writes;
  }

  addPassed(reservation: MemoryReservation): void {
    reservation.passedWrites++;
    this.passedWrites++;
  }

  /** Whether any write or eviction has been admitted, and isn't applied yet. */
  get hasWrites(): boolean {
    return this.writesInTurn + this.passedWrites + this.evictionsInFlight > 0;
  }

  addFreed(reservation: MemoryReservation, bytes: number, items: number): void {
    if (reservation.freedItems === 0) this.evictionsInFlight++;
    reservation.freedBytes += bytes;
    reservation.freedItems += items;
    this.freedBytes += bytes;
    this.freedItems += items;
  }

  /** Releases a reservation after its batch was applied or dropped. Returns false if there was nothing to release. */
  release(reservation: MemoryReservation | null): boolean {
    if (reservation === null || reservation.leadership !== this.leadership) return false;
    this.claims.release(reservation);
    this.addUnclaimed(reservation, -1);
    this.freedBytes -= reservation.freedBytes;
    this.freedItems -= reservation.freedItems;
    // If they counted before the charge has fallen, a shard that gives up memory would seem to take in data.
    this.evicted.bytes += reservation.freedBytes;
    this.evicted.items += reservation.freedItems;
    this.writesInTurn -= reservation.writesInTurn;
    this.passedWrites -= reservation.passedWrites;
    if (reservation.freedItems > 0) this.evictionsInFlight--;
    return true;
  }

  /** Whether more evictions may be proposed before those in flight are applied. */
  mayEvictMore(entriesMax: number): boolean {
    return (
      this.evictionsInFlight < entriesMax && this.freedItems < EVICTING_SHARE_MAX * this.memory.itemCount
    );
  }

  /** Returns how far over budget the shard would be with `more` additional bytes, or 0 if they fit. */
  excessBytes(more: number): number {
    const bytesMax = Math.min(shardBytesMax(this.memory.budget), shardBytesMax(this.latestBudget));
    return Math.max(0, this.bytesWith(more) - bytesMax);
  }

  private get latestBudget(): Budget {
    const { budget } = this.memory;
    return this.proposedBudget !== null && this.proposedBudget.version > budget.version
      ? this.proposedBudget
      : budget;
  }

  /** Like `excessBytes`, but for the number of items. */
  excessItems(more: number): number {
    const itemsMax = Math.min(
      this.memory.budget.itemsMax || Infinity,
      this.latestBudget.itemsMax || Infinity,
    );
    return Math.max(0, this.itemsWith(more) - itemsMax);
  }

  itemsWith(more: number): number {
    return this.memory.itemCount + this.items - this.freedItems + more;
  }

  /**
   * Whether `more` additional bytes would put the shard too far over budget (see `pinnedBytesMax`), counting the old
   * items that a checkpoint keeps in memory. Eviction can't free those items.
   */
  isPinnedExcess(more: number): boolean {
    const { pinnedBytes, budget } = this.memory;
    if (pinnedBytes === 0) return false;
    return (
      this.bytesWith(more) + this.claims.total.bytes.reused + pinnedBytes >
      shardBytesMax(budget) + pinnedBytesMax(budget)
    );
  }

  /**
   * Whether to admit an overwrite that is no larger than the key's current value. An in-flight rename, script or
   * eviction may remove that value first, and the write would then add its full size. There may be no room for that: a
   * renamed value keeps its memory, and evicted memory goes to other writes. While such a command is in flight,
   * overwrites may therefore exceed the budget only by `OVERWRITE_SHARE`.
   */
  mayOverwrite(bytes: number): boolean {
    if (!this.claims.hasMoves && this.evictionsInFlight === 0) return true;
    const { budget } = this.memory;
    return (
      this.excessBytes(bytes) <= OVERWRITE_SHARE * budget.bytesMax &&
      this.excessItems(1) <= OVERWRITE_SHARE * budget.itemsMax
    );
  }

  bytesWith(more: number): number {
    return this.memory.charge + this.bytes - this.freedBytes + more;
  }
}
