/**
 * A long-lived map for short-lived entries, such as requests in flight (docs/design/requests.md#short-paths).
 *
 * V8 replaces a `Map`'s table after a few deletions, and doesn't clear the discarded one. Once a map is in the old
 * generation, all its tables are allocated there, and they keep deleted entries alive until the next full collection.
 * This class regularly copies its entries to a new `Map`, whose tables die young.
 */

const INSERTIONS_PER_COPY_MIN = 32;

export class InFlightMap<K, V> {
  private map = new Map<K, V>();
  private insertions = 0;

  get size(): number {
    return this.map.size;
  }

  has(key: K): boolean {
    return this.map.has(key);
  }

  get(key: K): V | undefined {
    return this.map.get(key);
  }

  /** Must not be called during an iteration, which would miss later changes. */
  set(key: K, value: V): void {
    if (++this.insertions > INSERTIONS_PER_COPY_MIN + 8 * this.map.size) {
      this.map = new Map(this.map);
      this.insertions = 0;
    }
    this.map.set(key, value);
  }

  delete(key: K): boolean {
    return this.map.delete(key);
  }

  clear(): void {
    this.map.clear();
  }

  /** In insertion order. */
  values(): IterableIterator<V> {
    return this.map.values();
  }
}
