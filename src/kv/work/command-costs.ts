/**
 * What commands cost, in steps of the work budget. `CommandContext`, `ShardState` and `runNested` charge these for every
 * command, so a command only charges for computation of its own.
 *
 * A cost may depend only on replicated state, never on a replica's memory layout, caches or checkpoints. `npm run
 * bench -- scripts` shows how long a step really takes.
 */
import { DEFERRED_DIGEST_BYTES_MAX } from '../table/large-items.js';
import type { StoredItem } from '../table/item.js';
import type { WorkBudget } from '../work-budget.js';

/** Starting a command inside a transaction or a script. */
export const NESTED_COMMAND_STEPS = 50;
/** Decoding one argument of a command, and looking at it. */
export const ARGUMENT_STEPS = 4;
/** Throwing and catching the error of a command inside a transaction or a script. */
export const REJECTION_STEPS = 400;
/** Replacing a table by an empty one. */
export const CLEAR_STEPS = 2000;
/** Keeping the old table for an undo, so that the new one needs fresh memory. */
export const DETACH_STEPS = 5000;
/** Updating one rule by key prefix for a database that is emptied or swapped. */
export const RULE_STEPS = 30;
/** Starting a scan, which sorts a page of the index. */
export const SCAN_START_STEPS = 1000;
const LOOKUP_STEPS = 25;
const SCAN_ITEM_STEPS = 30;
const WRITE_STEPS = 75;
/** Reading or writing a record of the cold tier. */
const DISK_STEPS = 3000;

/** Reading, copying or hashing this many bytes. */
export function stepsForBytes(bytes: number): number {
  return Math.ceil(bytes / 8);
}

/** Checking the slot of a key, or hashing it. */
export function stepsForKey(keyBytes: number): number {
  return (keyBytes + 3) >>> 2;
}

/** Looking up a key, without reading a cold value. */
export function stepsForLookup(keyBytes: number, isCold: boolean): number {
  return LOOKUP_STEPS + 2 * stepsForKey(keyBytes) + (isCold ? DISK_STEPS : 0);
}

/** Reading the value of a cold item. */
export function stepsForLoad(item: StoredItem): number {
  return stepsForBytes(contentBytes(item));
}

export function stepsForScannedItem(item: StoredItem): number {
  return SCAN_ITEM_STEPS + stepsForKey(item.keyEnd - item.keyStart) + (item.isCold ? DISK_STEPS : 0);
}

export function stepsForWrite(item: StoredItem): number {
  return WRITE_STEPS + stepsForBytes(contentBytes(item)) + (item.isCold ? DISK_STEPS : 0);
}

export function stepsForRemoval(item: StoredItem): number {
  return WRITE_STEPS + stepsForKey(item.keyEnd - item.keyStart) + (item.isCold ? DISK_STEPS : 0);
}

/**
 * Charges for edits of large values, such as APPEND and SETBIT. An edit normally costs only the bytes that it writes,
 * because the table hashes the value later. But the table defers only so many bytes: an entry that alternates between more
 * than that has whole values hashed again and again.
 */
export class EditCosts {
  private versionBeforeEntry = 0;
  /** Bytes of the large values that this entry has written or edited. */
  private changedBytes = 0;
  /** The item that was edited last, after the edit. Hashes alone won't do: SCAN shows them, so clients can find collisions. */
  private lastEditedHash = -1;
  private lastEditedVersion = 0;
  /** Hashes of the keys that this entry has edited. Their versions don't tell, since a rollback restores those. */
  private readonly editedHashes = new Set<number>();

  beginEntry(lastVersion: number): void {
    this.versionBeforeEntry = lastVersion;
    this.changedBytes = 0;
    this.lastEditedHash = -1;
    if (this.editedHashes.size > 0) this.editedHashes.clear();
  }

  onLargeValueWritten(item: StoredItem): void {
    this.changedBytes += contentBytes(item);
  }

  /** @throws BudgetExceededError before the edit. */
  charge(
    work: WorkBudget,
    item: StoredItem,
    newVersion: number,
    writtenBytes: number,
    addedBytes: number,
  ): void {
    const wholeSteps = stepsForBytes(contentBytes(item));
    const isFirstEdit = item.version <= this.versionBeforeEntry && !this.editedHashes.has(item.hash);
    const isLastEdited = item.hash === this.lastEditedHash && item.version === this.lastEditedVersion;
    const isHashedAgain = !isFirstEdit && !isLastEdited && this.changedBytes > DEFERRED_DIGEST_BYTES_MAX;
    // Growing costs more, since the value is moved whenever its spare space is used up.
    work.charge(
      WRITE_STEPS + stepsForBytes(writtenBytes + 4 * addedBytes) + (isHashedAgain ? wholeSteps : 0),
    );
    // Even a cheap edit may have to copy the value: once for each checkpoint, or when it outgrows its buffer.
    work.shortenSlice(wholeSteps >>> 4);
    this.changedBytes += addedBytes + (isFirstEdit ? contentBytes(item) : 0);
    this.lastEditedHash = item.hash;
    this.lastEditedVersion = newVersion;
    this.editedHashes.add(item.hash);
  }
}

function contentBytes(item: StoredItem): number {
  return item.keyEnd - item.keyStart + item.valueEnd - item.valueStart;
}
