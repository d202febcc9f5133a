/** A leader's account of the memory that its proposals will take and free, until they are applied. */
import { assert } from '../../../foundation/base/index.js';
import { mayMoveValues, type Kv } from '../../../shard/kv/index.js';
import { isWriteOp } from '../../../shard/protocol/index.js';
import { KeyClaims } from './key-claims.js';
import type { Account, Ledger } from './ledger.js';
import { Amounts, type Amount } from './need.js';
import type { MemoryReservation } from './reservation.js';

export class MemoryReservations {
  private leadership = 0;
  readonly claims: KeyClaims;
  /** What the writes in flight may add, apart from their claims. */
  private readonly unclaimed = new Amounts();
  private freedBytes = 0;
  private freedItems = 0;
  evictionsInFlight = 0;
  /** The total that this replica has evicted as a leader. */
  readonly evicted = { bytes: 0, items: 0 };
  /** See `MemoryReservation`. */
  private writesInTurn = 0;
  private passedWrites = 0;

  constructor(kv: Kv) {
    this.claims = new KeyClaims(kv);
  }

  /** Called when this replica becomes leader, at which point it has no proposals in flight. */
  restart(): void {
    this.leadership++;
    this.claims.clear();
    this.unclaimed.reset();
    this.freedBytes = this.freedItems = this.evictionsInFlight = this.writesInTurn = this.passedWrites = 0;
  }

  copyTo(ledger: Ledger): void {
    const { unclaimed, claims } = this;
    setAccount(ledger.bytes, unclaimed.bytes, claims.total.bytes, this.freedBytes);
    setAccount(ledger.items, unclaimed.items, claims.total.items, this.freedItems);
    ledger.writesInTurn = this.writesInTurn;
    ledger.passedWrites = this.passedWrites;
    ledger.evictionsInFlight = this.evictionsInFlight;
    ledger.hasMoves = claims.hasMoves;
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

  /** Reserves `need` for a whole batch, which has that many writes, and commands that may move values. */
  addBatch(reservation: MemoryReservation, need: Amounts, writes: number, moves: number): void {
    this.reserve(reservation, need);
    if (moves > 0) this.claims.addMoves(reservation, moves);
    reservation.writesInTurn += writes;
    this.writesInTurn += writes;
  }

  /** Reserves `need` for the command `bytes[start, end)`, whose turn it is. */
  addInTurn(
    reservation: MemoryReservation,
    need: Amounts,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    const writes = isWriteOp(bytes[start] as number) ? 1 : 0;
    this.addBatch(reservation, need, writes, mayMoveValues(bytes, start, end) ? 1 : 0);
  }

  /** The same for a command that passes a waiting write. */
  addPassing(
    reservation: MemoryReservation,
    need: Amounts,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.addBatch(reservation, need, 0, mayMoveValues(bytes, start, end) ? 1 : 0);
    if (!isWriteOp(bytes[start] as number)) return;
    reservation.passedWrites++;
    this.passedWrites++;
  }

  addFreed(reservation: MemoryReservation, bytes: number, items: number): void {
    assert(items > 0, 'an eviction has victims');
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

  /** The amounts include the claims of the open request, if there is one. */
  private reserve(reservation: MemoryReservation, { bytes, items }: Amounts): void {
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
}

function setAccount(account: Account, unclaimed: Amount, claimed: Amount, freed: number): void {
  account.reserved = unclaimed.max + claimed.max;
  account.unsure = unclaimed.unsure + claimed.unsure;
  account.reused = claimed.reused;
  account.freed = freed;
}
