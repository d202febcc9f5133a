/** Marks members of a collection by their ranks. It never takes more than one bit for each member of the collection. */
import type { WorkBudget } from '../../compute/index.js';

/** The memory of one number in a `Set`. */
const ENTRY_BYTES = 64;

export class RankSet {
  private readonly ranks: Set<number> | Uint8Array;

  /**
   * Makes room for `countMax` ranks below `size`.
   * @throws BudgetExceededError
   */
  constructor(work: WorkBudget, size: number, countMax: number) {
    const bitmapBytes = Math.ceil(size / 8);
    work.allocate(Math.min(bitmapBytes, ENTRY_BYTES * countMax));
    this.ranks = ENTRY_BYTES * countMax < bitmapBytes ? new Set() : new Uint8Array(bitmapBytes);
  }

  has(rank: number): boolean {
    const { ranks } = this;
    return ranks instanceof Set ? ranks.has(rank) : ((ranks[rank >>> 3] as number) & (1 << (rank & 7))) !== 0;
  }

  add(rank: number): void {
    const { ranks } = this;
    if (ranks instanceof Set) ranks.add(rank);
    else (ranks[rank >>> 3] as number) |= 1 << (rank & 7);
  }
}
