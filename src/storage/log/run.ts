/**
 * Runs, the unit in which the log keeps track of entries (docs/decisions/0098-journal-and-generations.md).
 *
 *   in memory ─ a drain begins ─► placed in a generation ─ its entries are written ─► only in the generation
 *       ▲                                                                                      │
 *       └───────────────────────────────────── relocated ──────────────────────────────────────┘
 *
 * A run can be trimmed or dropped at any stage. Its packs are never changed, so they may have entries outside of its range.
 */
import type { GroupId, LogIndex, Term } from '../../base/index.js';
import type { EntryPack, RunFields } from '../../codec/index.js';

/** A group's consecutive entries of one term. */
export class Run implements RunFields {
  /** 0 once it was dropped. */
  count = 0;
  bytes = 0;
  /** 0 while it is only in memory. */
  generation = 0;
  number = 0;
  /** Null once its entries are in the generation. */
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

  /** What a drain writes for it. That is more than `bytes` if it was trimmed inside a pack. */
  get packedBytes(): number {
    return (this.packs ?? []).reduce((sum, pack) => sum + pack.bytes, 0);
  }

  /** An estimate for the part of [lo, hi) that is in this run. */
  bytesBetween(lo: LogIndex, hi: LogIndex): number {
    const count = Math.min(hi, this.endIndex) - Math.max(lo, this.firstIndex);
    return count <= 0 ? 0 : Math.round((this.bytes * count) / this.count);
  }
}
