/**
 * Reads a stored collection piece by piece, in the portable format that is used for copying
 * (foundation/base/elements.ts). One version of the collection is retained during the read.
 */
import { copyBytes, equalBytes, must, PieceWriter } from '../../../foundation/base/index.js';
import { Item, type StoredItem } from '../table/item.js';
import { WorkBudget } from '../../compute/index.js';
import { takeCollection, type CollectionHost } from './collection.js';
import { valueTypeWithCode } from './value-types.js';

/**
 * The maximum number of versions that a shard retains. Each may use as much memory as its collection, and that memory
 * doesn't count toward any budget.
 */
const KEPT_VERSIONS_MAX = 2;
const KEPT_IDLE_MS_MAX = 30_000;

function onlyReads(): never {
  throw new Error('a collection outside of a command can only be read in order');
}

/** The host for reading a collection in order, outside a command. By default, expired hash fields are included. */
export function hostForReading(work: WorkBudget, timestampMs = 0): CollectionHost {
  return { work, timestampMs, hash: onlyReads, beginEdit: onlyReads, shouldPause: () => false };
}

const OUTSIDE = hostForReading(new WorkBudget());

/** No piece exceeds this budget. An infinite one would make V8 store the steps of all budgets as doubles. */
function outsideHost(): CollectionHost {
  OUTSIDE.work.reset(2 ** 30, 2 ** 30);
  return OUTSIDE;
}

export interface ReadPiece {
  readonly bytes: Uint8Array;
  /** The index at which the next piece begins; 0 after the last one. */
  readonly nextIndex: number;
  /** The length of the whole collection. */
  readonly size: number;
}

/** The piece of a collection that begins with its `index`-th portable element. */
export function readPiece(item: StoredItem, index: number, host = outsideHost()): ReadPiece {
  const type = must(valueTypeWithCode(item.type), 'the type of a collection');
  const collection = takeCollection(type, host, item);
  const writer = new PieceWriter(type.name);
  let nextIndex = 0;
  try {
    for (const element of collection.elementsFrom(index)) {
      if (!writer.fits(element)) {
        nextIndex = index + writer.count;
        break;
      }
      writer.add(element);
    }
    return { bytes: writer.take(true).value, nextIndex, size: collection.size };
  } finally {
    collection.close();
  }
}

/**
 * Returns a copy of the item that doesn't change until `releaseKept`. For a large collection this takes constant time.
 */
export function keepItem(item: StoredItem): Item {
  const kept = new Item();
  kept.version = item.version;
  kept.setKey(copyBytes(item.keyBytes, item.keyStart, item.keyEnd), 0, item.keyEnd - item.keyStart);
  if (item.forest !== null) kept.setForest(item.type, item.forest.clone());
  else
    kept.setValue(
      copyBytes(item.valueBytes, item.valueStart, item.valueEnd),
      0,
      item.valueEnd - item.valueStart,
    );
  kept.type = item.type;
  return kept;
}

export function releaseKept(item: Item): void {
  item.forest?.release();
  item.release();
}

/**
 * Retained versions of the collections that are being copied from this replica. They let a copy finish while clients
 * keep writing. They aren't part of the replicated state, and a reader whose version was dropped starts over.
 */
export class KeptVersions {
  private kept: { readonly database: number; readonly item: Item; usedMs: number }[] = [];

  find(database: number, key: Uint8Array, version: number, nowMs: number): Item | undefined {
    const found = this.kept.find(
      (each) =>
        each.database === database && each.item.version === version && equalBytes(each.item.keyBytes, key),
    );
    if (found !== undefined) found.usedMs = nowMs;
    return found?.item;
  }

  /** Drops the least recently used version if there are too many. */
  add(database: number, item: StoredItem, nowMs: number): void {
    this.remove(this.find(database, item.keyBytes.subarray(item.keyStart, item.keyEnd), item.version, nowMs));
    this.kept.sort((a, b) => a.usedMs - b.usedMs);
    if (this.kept.length === KEPT_VERSIONS_MAX) this.remove(this.kept[0]?.item);
    this.kept.push({ database, item: keepItem(item), usedMs: nowMs });
  }

  /**
   * Drops a retained version. It is identified by the result of `find` and not by its version number, because a key
   * that came from another shard may have the same version number as one of this shard's other keys.
   */
  remove(kept: Item | undefined): void {
    this.dropIf(({ item }) => item === kept);
  }

  /**
   * Drops versions that haven't been used for a while. Calling this once per log entry is enough: a retained version
   * takes extra memory only after its collection changes, and every change comes from a log entry.
   */
  onTime(nowMs: number): void {
    if (this.kept.length > 0) this.dropIdleSince(nowMs - KEPT_IDLE_MS_MAX);
  }

  clear(): void {
    this.dropIdleSince(Infinity);
  }

  private dropIdleSince(timeMs: number): void {
    this.dropIf(({ usedMs }) => usedMs < timeMs);
  }

  private dropIf(isDropped: (each: KeptVersions['kept'][number]) => boolean): void {
    for (const { item } of this.kept.filter(isDropped)) releaseKept(item);
    this.kept = this.kept.filter((each) => !isDropped(each));
  }
}
