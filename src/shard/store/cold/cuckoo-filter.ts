/**
 * Tracks the hashes of the keys that are on disk (cold keys), so that looking up a missing key needs no disk read. This
 * is a cuckoo filter (Fan, Andersen, Kaminsky and Mitzenmacher): each fingerprint is stored in one of two four-slot
 * buckets, and an insert may move other fingerprints to their alternate bucket.
 *
 * The fingerprint is the key's full 32-bit hash. That costs two more bytes than usual, but has three benefits:
 *
 * - A shard with a million cold keys reads from disk for only one in 4,000 missing keys.
 * - The filter can grow and shrink without disk reads. It consists of pages that each cover a range of hashes, and a
 *   full page is split.
 * - The filter can list its hashes in order, which scans need.
 *
 * On disk, all items whose keys have the same hash form one record. With each hash, the filter stores the earliest
 * expiry of those items, in seconds, and the record's stamp, a number that changes with each write (cold-records.ts).
 * The layout isn't part of the replicated state, so replicas may divide the same hashes into different pages.
 */

/** The exclusive upper bound for hashes. */
export const END_OF_HASHES = 2 ** 32;
/** Stamps range from 1 to this value. */
export const STAMP_MAX = 0xffff;

const BUCKET_BITS = 8;
const BUCKET_SLOTS = 4;
const PAGE_SLOTS = BUCKET_SLOTS << BUCKET_BITS;
/** The maximum number of hashes that one insert moves to their alternate bucket. This lets a page fill to about 95%. */
const KICKS_MAX = 128;
/** Two adjacent pages are merged when they hold at most this many hashes in total. */
const MERGE_COUNT_MAX = PAGE_SLOTS / 2;
const SECONDS_MAX = 2 ** 32 - 1;

interface Entry {
  hash: number;
  stamp: number;
  /** When the record's first item expires, in seconds since the epoch. 0 means never. */
  dueSeconds: number;
}

class FilterPage {
  count = 0;
  readonly hashes = new Uint32Array(PAGE_SLOTS);
  /** The stamp in each slot, or 0 if the slot is free. */
  readonly stamps = new Uint16Array(PAGE_SLOTS);
  /** Null until one of the page's records has an expiry. */
  dueSeconds: Uint32Array | null = null;
  /** A lower bound for the `dueSeconds` of the page's records. */
  leastSeconds = Infinity;

  constructor(readonly firstHash: number) {}

  /** The slot that holds this hash, or -1 if the hash is absent. */
  slotOf(hash: number): number {
    const slot = this.slotIn(firstBucket(hash), hash);
    return slot >= 0 ? slot : this.slotIn(secondBucket(hash), hash);
  }

  /**
   * Adds a hash that isn't in the page yet. Returns false if the page is full. In that case the new hash may have
   * displaced another, so `entry` is overwritten with whichever entry was left without a slot.
   */
  add(entry: Entry): boolean {
    let bucket = firstBucket(entry.hash);
    let slot = this.freeSlotIn(bucket);
    if (slot < 0) slot = this.freeSlotIn((bucket = secondBucket(entry.hash)));
    for (let kicks = 0; slot < 0 && kicks < KICKS_MAX; kicks++) {
      const taken = bucket + (((entry.hash >>> BUCKET_BITS) + kicks) % BUCKET_SLOTS);
      const pushed = this.entryAt(taken);
      this.setAt(taken, entry);
      Object.assign(entry, pushed);
      bucket = bucket === firstBucket(entry.hash) ? secondBucket(entry.hash) : firstBucket(entry.hash);
      slot = this.freeSlotIn(bucket);
    }
    if (slot < 0) return false;
    this.setAt(slot, entry);
    this.count++;
    return true;
  }

  setAt(slot: number, { hash, stamp, dueSeconds }: Entry): void {
    this.hashes[slot] = hash;
    this.stamps[slot] = stamp;
    if (dueSeconds !== 0) {
      this.dueSeconds ??= new Uint32Array(PAGE_SLOTS);
      this.leastSeconds = Math.min(this.leastSeconds, dueSeconds);
    }
    if (this.dueSeconds !== null) this.dueSeconds[slot] = dueSeconds;
  }

  entries(): Entry[] {
    const entries: Entry[] = [];
    for (let slot = 0; slot < PAGE_SLOTS; slot++)
      if (this.stamps[slot] !== 0) entries.push(this.entryAt(slot));
    return entries;
  }

  /**
   * Appends the hashes of due records (those with an expired item) to `into`, until `into` holds `countMax` hashes.
   * Also recomputes `leastSeconds`.
   */
  findDue(nowSeconds: number, countMax: number, into: number[]): void {
    this.leastSeconds = Infinity;
    for (let slot = 0; slot < PAGE_SLOTS; slot++) {
      const dueSeconds = this.dueSeconds?.[slot] ?? 0;
      if (dueSeconds === 0) continue;
      this.leastSeconds = Math.min(this.leastSeconds, dueSeconds);
      if (dueSeconds <= nowSeconds && into.length < countMax) into.push(this.hashes[slot] as number);
    }
  }

  private entryAt(slot: number): Entry {
    const dueSeconds = this.dueSeconds?.[slot] ?? 0;
    return { hash: this.hashes[slot] as number, stamp: this.stamps[slot] as number, dueSeconds };
  }

  private slotIn(bucket: number, hash: number): number {
    for (let slot = bucket; slot < bucket + BUCKET_SLOTS; slot++)
      if (this.hashes[slot] === hash && this.stamps[slot] !== 0) return slot;
    return -1;
  }

  private freeSlotIn(bucket: number): number {
    for (let slot = bucket; slot < bucket + BUCKET_SLOTS; slot++) if (this.stamps[slot] === 0) return slot;
    return -1;
  }
}

/** A bucket is identified by its first slot. */
function firstBucket(hash: number): number {
  return (hash & ((1 << BUCKET_BITS) - 1)) * BUCKET_SLOTS;
}

function secondBucket(hash: number): number {
  return (Math.imul(hash, 0x9e3779b1) >>> (32 - BUCKET_BITS)) * BUCKET_SLOTS;
}

export class CuckooFilter {
  /** Sorted by `firstHash`, which is 0 for the first page. */
  private readonly pages = [new FilterPage(0)];
  private leastSeconds = Infinity;

  get memoryBytes(): number {
    let bytes = 0;
    for (const { hashes, stamps, dueSeconds } of this.pages)
      bytes += hashes.byteLength + stamps.byteLength + (dueSeconds?.byteLength ?? 0);
    return bytes;
  }

  /** The stamp of the record with this hash, or 0 if there is no such record. */
  stampOf(hash: number): number {
    const page = this.pageAt(this.indexOf(hash));
    const slot = page.slotOf(hash);
    return slot < 0 ? 0 : (page.stamps[slot] as number);
  }

  /** Adds the hash, or updates its stamp and due time. `dueMs` is rounded up to a second, and Infinity means never. */
  set(hash: number, stamp: number, dueMs: number): void {
    const dueSeconds = dueMs === Infinity ? 0 : Math.min(SECONDS_MAX, Math.ceil(dueMs / 1000));
    if (dueSeconds !== 0) this.leastSeconds = Math.min(this.leastSeconds, dueSeconds);
    this.setEntry({ hash, stamp, dueSeconds });
  }

  delete(hash: number): void {
    const index = this.indexOf(hash);
    const page = this.pageAt(index);
    const slot = page.slotOf(hash);
    if (slot < 0) return;
    page.setAt(slot, { hash: 0, stamp: 0, dueSeconds: 0 });
    page.count--;
    if (!this.merge(index)) this.merge(index - 1);
  }

  /** Finds the page that covers `hash`, and returns the exclusive end of that page's range. */
  pageEnd(hash: number): number {
    return this.pages[this.indexOf(hash) + 1]?.firstHash ?? END_OF_HASHES;
  }

  /** The hashes in `[from, end)`, in ascending order. The cost is proportional to the number of pages in that range. */
  hashesIn(from: number, end: number): Uint32Array {
    const found: number[] = [];
    for (let index = this.indexOf(from); (this.pages[index]?.firstHash ?? end) < end; index++) {
      const { hashes, stamps } = this.pageAt(index);
      for (let slot = 0; slot < PAGE_SLOTS; slot++) {
        const hash = hashes[slot] as number;
        if (stamps[slot] !== 0 && hash >= from && hash < end) found.push(hash);
      }
    }
    return Uint32Array.from(found).sort();
  }

  /** A lower bound for the next expiry, in milliseconds since the epoch. Infinity if no record has an expiry. */
  get nextDueMs(): number {
    return this.leastSeconds * 1000;
  }

  /** Returns up to `countMax` hashes whose records are due at `nowMs`. Searches at most `countMax` pages. */
  due(nowMs: number, countMax: number): number[] {
    const found: number[] = [];
    if (this.nextDueMs > nowMs) return found;
    const nowSeconds = Math.floor(nowMs / 1000);
    let pagesLeft = countMax;
    this.leastSeconds = Infinity;
    for (const page of this.pages) {
      if (page.leastSeconds <= nowSeconds && found.length < countMax && pagesLeft-- > 0)
        page.findDue(nowSeconds, countMax, found);
      this.leastSeconds = Math.min(this.leastSeconds, page.leastSeconds);
    }
    return found;
  }

  /**
   * Searches the next page that may have due records, starting at the hash `from`. Returns their hashes in ascending
   * order, and the end of the searched range.
   */
  dueFrom(from: number, nowMs: number): { hashes: number[]; end: number } {
    const nowSeconds = Math.floor(nowMs / 1000);
    let index = this.indexOf(from);
    while (index < this.pages.length && this.pageAt(index).leastSeconds > nowSeconds) index++;
    const due: number[] = [];
    this.pages[index]?.findDue(nowSeconds, PAGE_SLOTS, due);
    const end = this.pages[index + 1]?.firstHash ?? END_OF_HASHES;
    if (end === END_OF_HASHES)
      this.leastSeconds = this.pages.reduce((least, page) => Math.min(least, page.leastSeconds), Infinity);
    return { hashes: Array.from(Uint32Array.from(due.filter((hash) => hash >= from)).sort()), end };
  }

  private setEntry(entry: Entry): void {
    const index = this.indexOf(entry.hash);
    const page = this.pageAt(index);
    const slot = page.slotOf(entry.hash);
    if (slot >= 0) return page.setAt(slot, entry);
    if (page.add(entry)) return;
    const entries = [...page.entries(), entry];
    const middle = Uint32Array.from(entries, ({ hash }) => hash).sort()[entries.length >>> 1] as number;
    this.pages.splice(index, 1, new FilterPage(page.firstHash), new FilterPage(middle));
    for (const each of entries) this.setEntry(each);
  }

  /** Merges the page with the next page if they hold few enough hashes. */
  private merge(index: number): boolean {
    if (index < 0 || index + 1 >= this.pages.length) return false;
    const next = this.pageAt(index + 1);
    if (this.pageAt(index).count + next.count > MERGE_COUNT_MAX) return false;
    this.pages.splice(index + 1, 1);
    for (const entry of next.entries()) this.setEntry(entry);
    return true;
  }

  private indexOf(hash: number): number {
    let low = 0;
    for (let high = this.pages.length - 1; low < high;) {
      const middle = (low + high + 1) >>> 1;
      if (this.pageAt(middle).firstHash <= hash) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  private pageAt(index: number): FilterPage {
    return this.pages[index] as FilterPage;
  }
}
