/**
 * The log store tracks entries in runs (docs/design/storage.md#the-log). A run is a range of
 * consecutive entries from one group and one term. Its entries are stored in packs
 * (replication/codec/disk/entry-pack.ts).
 *
 *   in memory ─ a drain begins ─► placed in a generation ─ its entries are written ─► only in the generation
 *       ▲                                                                                      │
 *       └───────────────────────────────────── relocated ──────────────────────────────────────┘
 *
 * A generation is one of the LevelDB stores that hold log entries. A drain writes runs from memory to the current
 * generation. Relocation reads an old generation's remaining runs back into memory, so that the next drain moves them.
 *
 * A run can be trimmed or dropped at any stage. Its packs are never modified, so they may contain entries outside its
 * range.
 */
import type { GroupId, LogIndex, Term } from '../../../foundation/base/index.js';
import type { EntryPack, RunFields } from '../../codec/index.js';

/** Consecutive entries from one group and one term. */
export class Run implements RunFields {
  /** The number of entries, or 0 once the run has been dropped. */
  count = 0;
  bytes = 0;
  /** The run's generation, or 0 while the run is only in memory. */
  generation = 0;
  number = 0;
  /** The run's entries in memory, or null once they have been written to the generation. */
  packs: EntryPack[] | null = null;
  /** Whether entries may be appended. */
  isOpen = false;

  constructor(
    readonly group: GroupId,
    public firstIndex: LogIndex,
    readonly term: Term,
  ) {}

  get endIndex(): LogIndex {
    return this.firstIndex + this.count;
  }

  /**
   * The bytes that a drain writes for this run. This exceeds `bytes` if the run was trimmed in the middle of a pack.
   */
  get packedBytes(): number {
    return (this.packs ?? []).reduce((sum, pack) => sum + pack.bytes, 0);
  }

  /** Estimates the size of this run's entries in [lo, hi). */
  bytesBetween(lo: LogIndex, hi: LogIndex): number {
    const count = Math.min(hi, this.endIndex) - Math.max(lo, this.firstIndex);
    return count <= 0 ? 0 : Math.round((this.bytes * count) / this.count);
  }
}
