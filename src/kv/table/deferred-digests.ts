/**
 * Large items that were edited and whose digests are not computed yet. Otherwise each byte that is written to a value of
 * 8 MiB would cost a pass over all of it. Their total size is bounded, so that computing the table's sum takes bounded
 * time.
 */

/** About 10 ms of hashing. A larger value is then the only one. */
export const DEFERRED_DIGEST_BYTES_MAX = 16 * 1024 * 1024;

export class DeferredDigests {
  private bytes = 0;
  /** Length by position, the oldest first. */
  private readonly lengths = new Map<number, number>();

  get count(): number {
    return this.lengths.size;
  }

  get isFull(): boolean {
    return this.bytes > DEFERRED_DIGEST_BYTES_MAX && this.count > 1;
  }

  /** Position of the oldest item; there must be one. */
  get oldest(): number {
    return this.lengths.keys().next().value as number;
  }

  add(position: number, length: number): void {
    this.lengths.set(position, length);
    this.bytes += length;
  }

  delete(position: number): void {
    this.bytes -= this.lengths.get(position) ?? 0;
    this.lengths.delete(position);
  }

  clear(): void {
    this.lengths.clear();
    this.bytes = 0;
  }
}
