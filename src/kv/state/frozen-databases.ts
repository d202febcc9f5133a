/**
 * A view of all databases of a shard as they were at one moment, one after the other. Of the items in memory those of database 0
 * are the last. A replica that loads a snapshot then knows how many they are: the header has only the number for all databases.
 * Cold items follow, because they take long to read, and their view keeps no memory meanwhile.
 */
import type { Item } from '../table/item.js';
import type { FrozenItems } from '../table/table.js';

/** The items of one database in one tier. */
export interface FrozenPart {
  readonly database: number;
  readonly isCold: boolean;
  readonly items: FrozenItems;
  readonly itemCount: number;
}

export class FrozenDatabases implements FrozenItems {
  private index = 0;

  constructor(private readonly parts: readonly FrozenPart[]) {}

  /** The part whose items `next` returns; undefined behind the last. */
  get part(): FrozenPart | undefined {
    return this.parts[this.index];
  }

  next(into: Item): boolean {
    for (; this.part !== undefined; this.nextPart()) {
      if (this.part.items.next(into)) return true;
      if (this.isCutOff) return false;
    }
    return false;
  }

  nextPart(): void {
    this.index++;
  }

  get isCutOff(): boolean {
    return this.parts.some(({ items }) => items.isCutOff);
  }

  get garbageShare(): number {
    let share = 0;
    for (const { items } of this.parts) share = Math.max(share, items.garbageShare);
    return share;
  }

  release(): void {
    for (const { items } of this.parts) items.release();
  }
}
