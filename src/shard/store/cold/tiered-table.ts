/**
 * A table whose items are either in memory or on disk. Commands use it like any other table, so every command works on
 * cold keys. A shard without a cold tier doesn't use this class, and has no overhead from it.
 *
 * Invariants: a key is in at most one of the two tiers; a lookup never moves an item; `put` stores an item in the tier
 * selected by `Item.isCold`.
 */
import { Item } from '../table/item.js';
import { ANY_VERSION, type FrozenItems, type ItemRef, type Table } from '../table/table.js';
import type { LargeBuffer } from '../table/large-buffers.js';
import type { Forest } from '../table/tree.js';
import { ColdItems } from './cold-items.js';
import type { ColdTier } from './cold-tier.js';
import { END_OF_HASHES } from './cuckoo-filter.js';

export class TieredTable implements Table {
  cold: ColdItems;
  /** Earlier values of `cold` that `clear` has replaced, but that a frozen (point-in-time) view is still reading. */
  private cleared: ColdItems[] = [];
  private readonly hotItem = new Item();

  constructor(
    readonly hot: Table,
    private readonly tier: ColdTier,
  ) {
    this.cold = new ColdItems(tier.deps.store);
  }

  get itemCount(): number {
    return this.hot.itemCount + this.cold.itemCount;
  }

  get contentBytes(): number {
    return this.hot.contentBytes + this.cold.contentBytes;
  }

  get savedBytes(): number {
    return this.hot.savedBytes;
  }

  get charges(): Table['charges'] {
    return this.hot.charges;
  }

  get expiringCount(): number {
    return this.hot.expiringCount + this.cold.expiringCount;
  }

  get averageExpiryMs(): number {
    const { hot, cold, expiringCount } = this;
    const sumMs = hot.averageExpiryMs * hot.expiringCount + cold.expirySeconds * 1000;
    return expiringCount === 0 ? 0 : Math.round(sumMs / expiringCount);
  }

  get sumA(): number {
    return (this.hot.sumA + this.cold.sumA) >>> 0;
  }

  get sumB(): number {
    return (this.hot.sumB + this.cold.sumB) >>> 0;
  }

  get isSummed(): boolean {
    return this.hot.isSummed;
  }

  get isBorrowing(): boolean {
    return this.hot.isBorrowing;
  }

  get hasBacklog(): boolean {
    return this.hot.hasBacklog;
  }

  get memoryBytes(): number {
    return this.hot.memoryBytes + this.cold.memoryBytes;
  }

  get pinnedBytes(): number {
    return this.hot.pinnedBytes;
  }

  get nextDueMs(): number {
    return Math.min(this.hot.nextDueMs, this.cold.nextDueMs);
  }

  prefetch(hashes: readonly number[], count: number): void {
    this.hot.prefetch(hashes, count);
  }

  find(hash: number, bytes: Uint8Array, start: number, end: number, into: Item, needsValue = true): boolean {
    if (this.hot.find(hash, bytes, start, end, into)) return true;
    const item = this.cold.find(hash >>> 0, bytes, start, end, needsValue);
    if (item === null) return false;
    into.show(item);
    this.tier.onFound(hash >>> 0);
    return true;
  }

  findAtLookup({ hash, keyBytes, keyStart, keyEnd }: Item, into: Item): boolean {
    return this.find(hash | 0, keyBytes, keyStart, keyEnd, into);
  }

  findVersion(hash: number, version: number, into: Item, isWanted?: () => boolean): boolean {
    if (this.hot.findVersion(hash, version, into, isWanted)) return true;
    if (hash >= END_OF_HASHES) return false;
    for (const item of this.cold.withHash(hash)) {
      if (item.version !== version && version !== ANY_VERSION) continue;
      into.show(item);
      if (isWanted?.() === false) continue;
      into.show(this.cold.withValue(item));
      return true;
    }
    return false;
  }

  put(item: Item): void {
    if (item.isCold) return this.putCold(item);
    this.cold.remove(item);
    this.hot.put(item);
  }

  putAtLookup(item: Item): void {
    if (item.isCold) {
      this.tier.onUse(item.hash);
      return this.putCold(item);
    }
    this.cold.remove(item);
    this.hot.putAtLookup(item);
  }

  beginLoad(itemCount: number): void {
    this.hot.beginLoad(itemCount);
  }

  load(item: Item, buffer?: LargeBuffer): void {
    if (item.isCold) this.cold.put(item);
    else this.hot.load(item, buffer);
  }

  endLoad(): void {
    this.hot.endLoad();
  }

  finishPiece(): void {
    this.hot.finishPiece();
  }

  canEdit(item: Item): boolean {
    return !item.isCold && this.hot.canEdit(item);
  }

  forestToEdit(item: Item): Forest {
    return this.hot.forestToEdit(item);
  }

  prepareEdit(position: number, offset: number, valueLength: number): Iterable<undefined> {
    return this.hot.prepareEdit(position, offset, valueLength);
  }

  edit(...edit: Parameters<Table['edit']>): ReturnType<Table['edit']> {
    return this.hot.edit(...edit);
  }

  remove(item: Item, isExpired?: boolean): void {
    if (item.isCold) this.cold.remove(item);
    else this.hot.remove(item, isExpired);
  }

  clear(): void {
    this.hot.clear();
    this.cold.retire();
    this.cleared = [...this.cleared, this.cold].filter(({ isFrozen }) => isFrozen);
    this.cold = new ColdItems(this.tier.deps.store);
  }

  close(): void {
    this.hot.close();
    this.clear();
    for (const cold of this.cleared.splice(0)) cold.cutOffViews();
  }

  scan(fromHash: number, into: Item, visit: () => boolean, needsValues = true): void {
    const { hotItem, cold } = this;
    const coldItems = cold.from(fromHash);
    let next = coldItems.next().value;
    let shouldContinue = true;
    const visitColdBefore = (hash: number, version: number): void => {
      for (
        ;
        shouldContinue && next !== undefined;
        next = shouldContinue ? coldItems.next().value : undefined
      ) {
        if ((next.hash - hash || next.version - version) > 0) return;
        into.show(needsValues ? cold.withValue(next) : next);
        shouldContinue = visit();
      }
    };
    this.hot.scan(fromHash, hotItem, () => {
      visitColdBefore(hotItem.hash, hotItem.version);
      if (!shouldContinue) return false;
      into.show(hotItem);
      return (shouldContinue = visit());
    });
    hotItem.release();
    visitColdBefore(END_OF_HASHES, 0);
  }

  /** Visits only the items in memory, which is what evictors need. */
  sweep(cursor: number, into: Item, visit: () => void): number {
    return this.hot.sweep(cursor, into, visit);
  }

  pageEnd(hash: number): number {
    return this.hot.pageEnd(hash);
  }

  visitHuge(into: Item, visit: () => void): void {
    this.hot.visitHuge(into, visit);
  }

  /** A point-in-time view of the items in memory. The items on disk have a separate view, which `cold` provides. */
  freeze(): FrozenItems {
    return this.hot.freeze();
  }

  due(nowMs: number, countMax: number): ItemRef[] {
    const found = this.hot.due(nowMs, countMax);
    return found.length < countMax ? [...found, ...this.cold.due(nowMs, countMax - found.length)] : found;
  }

  /** The cursors of the items on disk follow those of the items in memory. */
  sweepDue(cursor: number, nowMs: number, into: Item, visit: () => void): number {
    if (cursor < END_OF_HASHES) return this.hot.sweepDue(cursor, nowMs, into, visit) || END_OF_HASHES;
    const next = this.cold.sweepDue(cursor - END_OF_HASHES, nowMs, into, visit);
    return next === 0 ? 0 : END_OF_HASHES + next;
  }

  maintain(itemsMax: number): boolean {
    return this.hot.maintain(itemsMax);
  }

  compact(itemsMax: number): boolean {
    this.cold.forget();
    return this.hot.compact(itemsMax);
  }

  /**
   * Stores the item on disk, and then removes any in-memory item with the same key. The order matters, because `item`
   * may point into the old item's bytes.
   */
  private putCold(item: Item): void {
    const { hot, hotItem } = this;
    this.cold.put(item);
    if (hot.find(item.hash, item.keyBytes, item.keyStart, item.keyEnd, hotItem)) hot.remove(hotItem);
    hotItem.release();
  }
}
