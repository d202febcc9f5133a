/** What admission remembers about a batch, as its `WriteBatch.reservation`. */

/** How much memory a proposed batch will add when it is applied, and how much it will free. */
export interface MemoryReservation {
  /**
   * Identifies the period of leadership in which the batch was proposed. Reservations from earlier ones are ignored.
   */
  readonly leadership: number;
  /** An upper bound on what the batch's writes add, apart from their claims (key-claims.ts). */
  bytes: number;
  items: number;
  /** The part of that which they may turn out not to add. */
  unsureBytes: number;
  unsureItems: number;
  /** The memory that the batch's `evict` command frees. */
  freedBytes: number;
  freedItems: number;
  /** The number of writes that were admitted in their turn, and not by passing a write that waits. */
  writesInTurn: number;
  /** The number of writes that did pass. */
  passedWrites: number;
}
