/**
 * Adds the items of a snapshot to an empty index. They come in no particular order, so adding each one at once would miss
 * the CPU cache every time. Instead, they wait in buckets of neighboring pages, and a bucket is indexed when it is full.
 * The buckets take less than 2 bytes per item, and only during the load.
 */
import type { PageIndex } from './page-index.js';

/** A bucket covers 512 pages, which fit in the CPU cache. */
const BUCKET_PAGE_BITS = 9;
const BUCKET_PAGES = 1 << BUCKET_PAGE_BITS;
/** Indexing a full bucket takes less than a millisecond. */
const BUCKET_ITEMS_MAX = 4096;
/** Scratch space of `indexBucket`: each item's page, the items in the order of their pages, and where each page begins. */
const pages = new Uint16Array(BUCKET_ITEMS_MAX);
const sorted = new Int32Array(2 * BUCKET_ITEMS_MAX);
const offsets = new Uint16Array(BUCKET_PAGES + 1);

export class UnindexedItems {
  /** Each item's hash and position. */
  private buckets: Int32Array[] = [];
  private counts: number[] = [];
  /** The number of items that are still expected. */
  private left = 0;

  constructor(private readonly index: PageIndex) {}

  expect(itemCount: number): void {
    this.left = this.index.expect(itemCount);
    const length = ((this.index.directory.pageCount - 1) >>> BUCKET_PAGE_BITS) + 1;
    // The sizes differ, so that the buckets don't all fill up at the same time.
    const sizeOf = (bucket: number): number => BUCKET_ITEMS_MAX - ((bucket * 631) % (BUCKET_ITEMS_MAX / 2));
    this.buckets = Array.from({ length }, (_, i) => new Int32Array(2 * Math.min(this.left, sizeOf(i))));
    this.counts = this.buckets.map(() => 0);
  }

  /** Once all expected items have been added, none is left waiting, so that pages can be split. */
  add(hash: number, position: number): void {
    const { index, buckets, counts } = this;
    if (this.left === 0) {
      index.open(hash);
      return index.insert(hash, position);
    }
    const bucket = index.directory.pageOf(hash) >>> BUCKET_PAGE_BITS;
    const words = buckets[bucket] as Int32Array;
    const count = counts[bucket] as number;
    words[2 * count] = hash;
    words[2 * count + 1] = position;
    counts[bucket] = count + 1;
    if (--this.left === 0) this.finish();
    // Toward the end, the buckets are indexed sooner, so that `finish` has little to do.
    else if (2 * count + 2 === words.length || count * buckets.length > this.left) this.indexBucket(bucket);
  }

  finish(): void {
    for (let bucket = 0; bucket < this.buckets.length; bucket++) this.indexBucket(bucket);
    this.buckets = [];
    this.left = 0;
  }

  /** Sorts the bucket by page, so that each page is opened once, and grows at most once. */
  private indexBucket(bucket: number): void {
    const words = this.buckets[bucket] as Int32Array;
    const count = this.counts[bucket] as number;
    if (count === 0) return;
    this.counts[bucket] = 0;
    const { index } = this;
    const { directory } = index;
    const firstPage = bucket << BUCKET_PAGE_BITS;
    offsets.fill(0);
    for (let i = 0; i < count; i++) {
      const page = (pages[i] = directory.pageOf(words[2 * i] as number) - firstPage);
      offsets[page] = (offsets[page] as number) + 1;
    }
    for (let page = 0, end = 0; page <= BUCKET_PAGES; page++) offsets[page] = end += offsets[page] as number;
    for (let i = count - 1; i >= 0; i--) {
      const page = pages[i] as number;
      const to = (offsets[page] = (offsets[page] as number) - 1);
      sorted[2 * to] = words[2 * i] as number;
      sorted[2 * to + 1] = words[2 * i + 1] as number;
    }
    for (let page = 0; page < BUCKET_PAGES; page++) {
      const first = offsets[page] as number;
      const end = offsets[page + 1] as number;
      if (first < end) index.insertAll(firstPage + page, sorted, first, end - first);
    }
  }
}
