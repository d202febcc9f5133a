/**
 * The cold tier keeps rarely used (cold) keys on disk instead of in memory. This module has what all of a shard's key
 * tables share: the disk store, and a record of recently used cold keys. Neither is part of the replicated state
 * (docs/design/storage.md#cold-tier).
 *
 * A cold key becomes a candidate for promotion to memory when it is used twice within about a thousand cold key
 * accesses. A key that is rarely read, for example by a job that iterates over all keys, stays on disk. Promoting such
 * a key isn't worth it: every replica has to move that key to memory and another key to disk, which in total costs as
 * much as ten reads.
 */
import type { Counter } from '../../../foundation/base/index.js';
import type { ColdStore } from '../../../foundation/ports/index.js';

/** The size of `ColdTier.seen`. It must be a power of two. */
const SEEN_SLOTS = 1024;
/** The maximum number of keys in one `promote` command. */
export const PROMOTE_COUNT_MAX = 256;

export interface ColdTierDeps {
  readonly store: ColdStore;
  /** The node's metrics. Absent if the state machine runs without a node. */
  readonly counters?: Readonly<Record<'hits' | 'demoted' | 'promoted', Counter>>;
}

export class ColdTier {
  /** Hashes of cold keys that were used once. Newer ones replace older ones. */
  private seen: Uint32Array | null = null;
  private readonly wanted = new Set<number>();

  constructor(
    readonly deps: ColdTierDeps,
    /** Whether a read command is running. Only lookups by read commands count as uses. */
    private readonly state: { readonly isReading: boolean },
  ) {}

  get memoryBytes(): number {
    return this.seen?.byteLength ?? 0;
  }

  /** Whether `takeWanted` would return any hashes. */
  get hasWanted(): boolean {
    return this.wanted.size > 0;
  }

  /** Called when a lookup finds a cold item. */
  onFound(hash: number): void {
    if (!this.state.isReading) return;
    this.deps.counters?.hits.inc();
    this.onUse(hash);
  }

  /** Called when a cold item is read or overwritten. */
  onUse(hash: number): void {
    const seen = (this.seen ??= new Uint32Array(SEEN_SLOTS));
    const slot = hash & (SEEN_SLOTS - 1);
    if (seen[slot] !== hash) seen[slot] = hash;
    else if (this.wanted.size < PROMOTE_COUNT_MAX) this.wanted.add(hash);
  }

  /** The hashes of the keys that became candidates for promotion since the last call. */
  takeWanted(): number[] {
    const hashes = [...this.wanted];
    this.wanted.clear();
    return hashes;
  }
}
