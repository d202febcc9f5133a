/**
 * What the tables of one shard share for their cold items: the store, and which cold keys were used. None of it is part of the
 * state (docs/decisions/0059-cold-tier.md).
 *
 * A cold key is wanted back in memory when it is used for the second time within about a thousand uses of cold keys. A key that is
 * read seldom, as by a job that goes through all keys, stays on disk: to move it, and another one out, costs all replicas
 * together as much as ten reads.
 */
import type { Counter } from '../../base/index.js';
import type { ColdStore } from '../../ports/index.js';

/** A power of two. */
const SEEN_SLOTS = 1024;
/** Keys that one `promote` command names at most. */
export const PROMOTE_COUNT_MAX = 256;

export interface ColdTierDeps {
  readonly store: ColdStore;
  /** The node's metrics; absent in a state machine that belongs to no node. */
  readonly counters?: Readonly<Record<'hits' | 'demoted' | 'promoted', Counter>>;
}

export class ColdTier {
  /** Hashes of cold keys that were used once. Newer ones replace older ones. */
  private seen: Uint32Array | null = null;
  private readonly wanted = new Set<number>();

  constructor(
    readonly deps: ColdTierDeps,
    /** Only the lookups of read commands are uses. */
    private readonly state: { readonly isReading: boolean },
  ) {}

  get memoryBytes(): number {
    return this.seen?.byteLength ?? 0;
  }

  /** Whether `takeWanted` has any. */
  get hasWanted(): boolean {
    return this.wanted.size > 0;
  }

  /** A lookup has found a cold item. */
  onFound(hash: number): void {
    if (!this.state.isReading) return;
    this.deps.counters?.hits.inc();
    this.onUse(hash);
  }

  /** A cold item is read or overwritten. */
  onUse(hash: number): void {
    const seen = (this.seen ??= new Uint32Array(SEEN_SLOTS));
    const slot = hash & (SEEN_SLOTS - 1);
    if (seen[slot] !== hash) seen[slot] = hash;
    else if (this.wanted.size < PROMOTE_COUNT_MAX) this.wanted.add(hash);
  }

  /** The hashes of the keys that were wanted back since the last call. */
  takeWanted(): number[] {
    const hashes = [...this.wanted];
    this.wanted.clear();
    return hashes;
  }
}
