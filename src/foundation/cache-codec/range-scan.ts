/**
 * Merges the shards' scan pages into one sequence of keys in byte order (docs/design/data.md#range-scans). The SDK
 * and the HTTP API send its requests.
 *
 * Keys are held as strings with one character per byte, which are compact and sort in byte order. A *bound* is such a
 * string too. It separates the keys that are less than it from all others.
 */
import { decodeLatin1, EMPTY_BYTES, hasSlots, SLOT_COUNT, type SlotRange } from '../base/index.js';
import type { ScanOperation, ScanPage } from './generated/cache.js';

const ABOVE_ALL_KEYS = '\u0100';
/** The number of keys that a shard examines for one page, without and with an index. */
const UNSORTED_PAGE_KEYS = 5000;
const SORTED_PAGE_KEYS = 1000;
/** The number of keys that are kept from one pass over the shards. */
const PASS_KEYS_MAX = 250_000;

export interface RangeQuery {
  readonly prefix: Uint8Array;
  readonly start: Uint8Array | undefined;
  /** Exclusive. */
  readonly end: Uint8Array | undefined;
  readonly isDescending: boolean;
  /** Resumes after this key. */
  readonly after?: Uint8Array | undefined;
  /** Resumes at an earlier scan's `cursor`. */
  readonly cursor?: Uint8Array | undefined;
  /** The number of keys that the caller expects to take. It may take more. */
  readonly count: number;
  /** The size of the keys that are kept from one pass. Up to twice as much is buffered, plus the latest pages. */
  readonly passBytes: number;
  /** The shards' slots. If they are out of date, the scan only takes more requests. */
  readonly shards: readonly SlotRange[];
}

/** Slots that the current pass hasn't finished. */
interface Part {
  readonly firstSlot: number;
  readonly endSlot: number;
  /** The keys before this bound have been read. */
  readonly from: string;
  /** So have the keys with lower hashes. */
  readonly cursor: number;
}

export class RangeScan {
  /** The bound at which the scan ends. */
  private readonly goal: string;
  /** The bound at which the current pass ends. It moves closer whenever the buffer overflows. */
  private passEnd = '';
  private passStart = '';
  /** All keys before this bound have been read. */
  private readTo: string;
  private parts: Part[] = [];
  private placementsDigest: number | null = null;
  /** The keys that were read but not taken. Those before `readTo` are at the end, in reverse order. */
  private keys: string[] = [];
  private keyBytes = 0;
  private lastKey: string | null = null;
  private takenCount = 0;

  constructor(private readonly query: RangeQuery) {
    const { start = EMPTY_BYTES, end, after, cursor, isDescending } = query;
    const [low, high] = [decodeLatin1(start), end === undefined ? ABOVE_ALL_KEYS : decodeLatin1(end)];
    [this.readTo, this.goal] = isDescending ? [high, low] : [low, high];
    const resumed = after ? decodeLatin1(after) + (isDescending ? '' : '\0') : cursor && decodeLatin1(cursor);
    if (resumed !== undefined && this.precedes(this.readTo, resumed)) this.readTo = resumed;
  }

  get isDone(): boolean {
    return this.keys.length === 0 && !this.precedes(this.readTo, this.goal);
  }

  /** Whether the current pass has a page from every shard, which shows that they agree about the key placements. */
  get hasReadAllShards(): boolean {
    return this.parts.every(({ from, cursor }) => cursor > 0 || from !== this.passStart);
  }

  /** A short bound between the taken keys and the others. It is valid once `onPages` has returned `advanced`. */
  get cursor(): Uint8Array {
    const { lastKey, nextKey } = this;
    const next = nextKey === null ? this.readTo : this.boundBefore(nextKey);
    if (lastKey === null) return bytesOf(next);
    const [low, high] = this.query.isDescending ? [next, lastKey] : [lastKey, next];
    let length = 0;
    while (length < low.length && low[length] === high[length]) length++;
    return bytesOf(high.slice(0, length + 1));
  }

  /** Returns the next key, or null if the scan is done or needs more pages. */
  take(): Uint8Array | null {
    const key = this.nextKey;
    if (key === null) return null;
    this.keys.pop();
    this.keyBytes -= key.length;
    this.lastKey = key;
    this.takenCount++;
    return bytesOf(key);
  }

  /** The requests for the pages that the next key waits for. Call it when `take` returns null, unless `isDone`. */
  requests(countMax: number): Partial<ScanOperation>[] {
    if (this.parts.length === 0) this.beginPass();
    const { readTo, passEnd, wantedCount } = this;
    const { prefix, isDescending } = this.query;
    const [low, high] = isDescending ? [passEnd, readTo] : [readTo, passEnd];
    const range = { prefix, start: bytesOf(low), end: high === ABOVE_ALL_KEYS ? EMPTY_BYTES : bytesOf(high) };
    return this.waitedFor(countMax).map(({ firstSlot, endSlot, cursor }) => {
      // The first page has the slots' share of the keys, with a margin that makes a second page unlikely.
      const share = readTo === this.passStart ? (wantedCount * (endSlot - firstSlot)) / SLOT_COUNT : Infinity;
      const sortedCount = Math.min(
        Math.ceil(share + 3 * Math.sqrt(share)) + 2,
        wantedCount,
        SORTED_PAGE_KEYS,
      );
      return { ...range, firstSlot, endSlot, cursor, count: UNSORTED_PAGE_KEYS, sortedCount, isDescending };
    });
  }

  /**
   * Takes the results of `requests`, in the same order. After `restarted`, the caller should wait a moment, because the
   * shards disagree about the key placements.
   */
  onPages(pages: readonly ScanPage[]): 'advanced' | 'unchanged' | 'restarted' {
    this.placementsDigest ??= (pages[0] as ScanPage).placementsDigest;
    if (pages.some(({ placementsDigest }) => placementsDigest !== this.placementsDigest)) {
      this.beginPass();
      return 'restarted';
    }
    this.waitedFor(pages.length).forEach((part, i) => this.addPage(part, pages[i] as ScanPage));
    if (this.keys.length > 2 * this.wantedCount || this.keyBytes > 2 * this.query.passBytes)
      this.shortenPass();
    this.parts = this.parts.filter(({ from }) => this.precedes(from, this.passEnd));
    const readTo = this.parts.reduce(
      (first, { from }) => (this.precedes(from, first) ? from : first),
      this.passEnd,
    );
    if (readTo === this.readTo) return 'unchanged';
    this.readTo = readTo;
    this.sortKeys();
    return 'advanced';
  }

  private beginPass(): void {
    const firstSlots = [
      ...new Set([0, ...this.query.shards.filter(hasSlots).map(({ firstSlot }) => firstSlot)]),
    ].sort((a, b) => a - b);
    const from = (this.passStart = this.readTo);
    this.parts = firstSlots.map((firstSlot, i) => ({
      firstSlot,
      endSlot: firstSlots[i + 1] ?? SLOT_COUNT,
      from,
      cursor: 0,
    }));
    this.passEnd = this.goal;
    this.placementsDigest = null;
    this.keys = [];
    this.keyBytes = 0;
  }

  private addPage(part: Part, { keys, endSlot, cursor, isLast, isSorted, nextBound }: ScanPage): void {
    const { parts } = this;
    parts.splice(parts.indexOf(part), 1);
    if (endSlot < part.endSlot) parts.push({ ...part, firstSlot: endSlot });
    if (!isLast)
      parts.push({ ...part, endSlot, cursor, from: isSorted ? decodeLatin1(nextBound) : part.from });
    for (const key of keys) {
      this.keys.push(decodeLatin1(key));
      this.keyBytes += key.length;
    }
  }

  /** Keeps the keys that come first, and leaves the others to the next pass. */
  private shortenPass(): void {
    const { keys, wantedCount } = this;
    this.sortKeys();
    let at = keys.length;
    this.keyBytes = 0;
    while (at > 0 && keys.length - at < wantedCount && this.keyBytes < this.query.passBytes)
      this.keyBytes += (keys[--at] as string).length;
    if (at > 0) this.passEnd = this.boundBefore(keys[at - 1] as string);
    this.keys = keys.slice(at);
  }

  private get wantedCount(): number {
    const left = this.query.count - this.takenCount;
    return Math.min(left > 0 ? left : this.takenCount, PASS_KEYS_MAX);
  }

  private get nextKey(): string | null {
    const key = this.keys.at(-1);
    return key !== undefined && (this.query.isDescending ? key >= this.readTo : key < this.readTo)
      ? key
      : null;
  }

  private waitedFor(countMax: number): Part[] {
    return this.parts.filter(({ from }) => from === this.readTo).slice(0, countMax);
  }

  private sortKeys(): void {
    this.keys.sort();
    if (!this.query.isDescending) this.keys.reverse();
  }

  private precedes(bound: string, other: string): boolean {
    return this.query.isDescending ? bound > other : bound < other;
  }

  private boundBefore(key: string): string {
    return this.query.isDescending ? `${key}\0` : key;
  }
}

function bytesOf(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i);
  return bytes;
}
