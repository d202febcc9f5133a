/**
 * Loads the table memory for the next few keys into the CPU cache (docs/design/data.md#the-table).
 *
 * A lookup misses the cache in the index and again at the item, and each miss stalls the CPU. When this memory is read
 * for many keys in one tight loop, the misses overlap. Prefetching never changes a result: a wrong guess only costs
 * time. But hashes are remembered by their position in a buffer, so the buffer of a batch of reads must never be reused.
 *
 * The gain grows with the table. If the table fits in the CPU cache, the extra pass costs about as much as it saves.
 */
import { EMPTY_BYTES, readU32 } from '../../../foundation/base/index.js';
import { isCall, operandsAt } from '../../protocol/index.js';
import type { KeyHasher, Table, UseTable } from '../../store/index.js';

/**
 * The maximum number of keys that are prefetched together, in one round. Their memory must stay in the cache until they
 * are looked up.
 */
export const PREFETCHED_KEYS_MAX = 32;
/** With fewer keys, too few misses overlap to pay for the extra pass. */
export const PREFETCHED_KEYS_MIN = 4;
/** Longer keys are skipped, because the time to hash them here isn't charged to any request. */
const KEY_BYTES_MAX = 256;
/** The size of two fields: a command's id, and the length of its first argument. */
const CALL_HEAD_BYTES = 6;

export class KeyPrefetcher {
  /** The buffer that holds this round's keys. The keys are added in the order of their offsets. */
  private bytes: Uint8Array = EMPTY_BYTES;
  private readonly starts: number[] = [];
  private readonly ends: number[] = [];
  private readonly hashes: number[] = [];
  private count = 0;
  /** The index of the key at which `hash32` resumes its search. Lookups have moved beyond the earlier keys. */
  private next = 0;

  constructor(private readonly hasher: KeyHasher) {}

  /** Begins a round. `bytes` must not change until the next round, or `release`. */
  begin(bytes: Uint8Array): void {
    this.bytes = bytes;
    this.count = this.next = 0;
  }

  release(): void {
    this.begin(EMPTY_BYTES);
  }

  /** Adds the first argument of the request at `[start, end)`, which is usually its key. The request may be malformed. */
  addRequest(start: number, end: number): void {
    const { bytes } = this;
    if (end - start < CALL_HEAD_BYTES || !isCall(bytes[start] as number)) return;
    const keyStart = operandsAt(bytes, start) + CALL_HEAD_BYTES;
    if (keyStart > end) return;
    const keyEnd = keyStart + readU32(bytes, keyStart - 4);
    if (keyEnd <= end) this.addKey(keyStart, keyEnd);
  }

  private addKey(start: number, end: number): void {
    if (end - start > KEY_BYTES_MAX) return;
    const at = this.count++;
    this.starts[at] = start;
    this.ends[at] = end;
    this.hashes[at] = this.hasher.hash32(this.bytes, start, end);
  }

  prefetchIn(table: Table, uses: UseTable | null): void {
    table.prefetch(this.hashes, this.count);
    uses?.prefetch(this.hashes, this.count);
  }

  /** Like `KeyHasher.hash32`, but reuses the hashes of this round's keys. */
  hash32(bytes: Uint8Array, start: number, end: number): number {
    if (bytes === this.bytes) {
      const { starts, count } = this;
      let { next } = this;
      while (next < count && (starts[next] as number) < start) next++;
      this.next = next;
      if (next < count && starts[next] === start && this.ends[next] === end)
        return this.hashes[next] as number;
    }
    return this.hasher.hash32(bytes, start, end);
  }
}
