/**
 * The work budget of one request (docs/decisions/0072-work-budget.md). Scripts, transactions and the commands that they
 * run are all charged to it.
 *
 * Work is counted in steps, never in time, so every replica stops a request at the same point. A step is one Lua
 * instruction, or about 10 ns of other work. The limits and all charges affect command results, so changing them
 * requires a new cluster version.
 */
import type { StoredItem } from './table/item.js';
import { DEFERRED_DIGEST_BYTES_MAX } from './table/large-items.js';

/** Steps that one request may use. */
export const REQUEST_STEPS_MAX = 100_000_000;
/**
 * Bytes that one request may allocate in total, for its scripts and its undo journal. Garbage counts too, since garbage
 * collection isn't deterministic.
 */
export const REQUEST_MEMORY_BYTES_MAX = 256 * 1024 * 1024;
/**
 * A request pauses after this many steps, so that the node can send heartbeats. The work between two pauses is called a
 * slice. Pausing has no effect on results.
 */
export const SLICE_STEPS = 200_000;
/** Bytes that are copied or compared in one step, by code that V8 runs natively. */
export const BYTES_PER_STEP = 32;

/** Work that may take long. Each `yield` is a point at which it can be paused; it has no effect on the result. */
export type Pausable<T> = Generator<undefined, T, unknown>;

/** What a command returns: nothing when it is complete, or else the rest of its work. */
export type RemainingWork = Pausable<void> | void;

/** The request has used up its budget. Scripts cannot catch this. */
export class BudgetExceededError extends Error {
  override readonly name = 'BudgetExceededError';

  constructor(readonly resource: 'steps' | 'memory') {
    super(`the request exceeded its budget of ${resource}`);
  }
}

export class WorkBudget {
  /** Negative once the budget is exceeded. */
  stepsLeft = 0;
  /**
   * The current slice ends when `stepsLeft` drops below this value. It is at least 0, unless the budget was already
   * exceeded when the slice began.
   */
  sliceEnd = 0;
  memoryBytesLeft = 0;
  /** The steps that were cut from the current slice because the budget had less than a full slice left. Usually 0. */
  private spareSliceSteps = 0;
  private memoryBytesMax = 0;

  constructor(steps = REQUEST_STEPS_MAX, memoryBytes = REQUEST_MEMORY_BYTES_MAX) {
    this.reset(steps, memoryBytes);
  }

  reset(steps: number, memoryBytes = REQUEST_MEMORY_BYTES_MAX): void {
    this.stepsLeft = steps;
    this.memoryBytesLeft = this.memoryBytesMax = memoryBytes;
    this.beginSlice();
  }

  beginSlice(steps = SLICE_STEPS): void {
    const end = this.stepsLeft - steps;
    this.sliceEnd = this.stepsLeft < 0 ? end : Math.max(0, end);
    this.spareSliceSteps = this.sliceEnd - end;
  }

  /** What the request has allocated so far, including garbage. */
  get allocatedBytes(): number {
    return this.memoryBytesMax - this.memoryBytesLeft;
  }

  /** The steps left until the next pause. When a request ends, the next request continues the same slice. */
  get sliceStepsLeft(): number {
    return this.stepsLeft - this.sliceEnd + this.spareSliceSteps;
  }

  /** Brings the next pause closer, for work that is not charged because it differs between replicas. */
  shortenSlice(steps: number): void {
    this.sliceEnd += steps;
  }

  /** Whether the running `Pausable` should yield. Results must not depend on it. */
  get shouldPause(): boolean {
    return this.stepsLeft < this.sliceEnd;
  }

  /**
   * @param steps A whole number.
   * @throws BudgetExceededError
   */
  charge(steps: number): void {
    if ((this.stepsLeft -= steps) < 0) throw new BudgetExceededError('steps');
  }

  /**
   * Checks that the request can afford this many steps, without charging them. Call this before work that can't be
   * stopped halfway and is charged afterward.
   * @throws BudgetExceededError
   */
  ensure(steps: number): void {
    if (this.stepsLeft < steps) throw new BudgetExceededError('steps');
  }

  /**
   * Charges for work that can't stop halfway, without throwing. If this exceeds the budget, the next `check` throws.
   */
  spend(steps: number, memoryBytes = 0): void {
    this.stepsLeft -= steps;
    this.memoryBytesLeft -= memoryBytes;
  }

  /** @throws BudgetExceededError */
  check(): void {
    if (this.stepsLeft < 0) throw new BudgetExceededError('steps');
    if (this.memoryBytesLeft < 0) throw new BudgetExceededError('memory');
  }

  /**
   * Charges for copying or comparing bytes.
   * @throws BudgetExceededError
   */
  chargeBytes(bytes: number): void {
    this.charge(Math.ceil(bytes / BYTES_PER_STEP));
  }

  /**
   * Charges for memory, and for the steps to fill it. Call it before allocating.
   * @throws BudgetExceededError
   */
  allocate(bytes: number): void {
    if ((this.memoryBytesLeft -= bytes) < 0) throw new BudgetExceededError('memory');
    this.chargeBytes(bytes);
  }
}

/**
 * Work debt limits the total work of all requests in a log entry, and of entries that follow each other closely
 * (docs/decisions/0072-work-budget.md).
 *
 * Every request gets `FREE_STEPS`. Whatever it uses beyond that is debt. The debt is paid off over time, as measured by
 * the log entries' timestamps. As the debt approaches `DEBT_STEPS_MAX`, requests get smaller budgets.
 */

/** Enough for a script or a transaction of about a hundred commands. */
const FREE_STEPS = 50_000;
const DEBT_STEPS_MAX = 3 * REQUEST_STEPS_MAX;
/**
 * The rate at which debt is paid off. No CPU runs steps this fast, so a client that waits for its replies never hits
 * the limit.
 */
const PAID_STEPS_PER_MS = 500_000;

export const WORK_LIMITS = {
  requestStepsMax: REQUEST_STEPS_MAX,
  requestMemoryBytesMax: REQUEST_MEMORY_BYTES_MAX,
  freeSteps: FREE_STEPS,
  debtStepsMax: DEBT_STEPS_MAX,
  paidStepsPerMs: PAID_STEPS_PER_MS,
};

export class WorkDebt {
  steps = 0;

  constructor(private readonly limits: Readonly<typeof WORK_LIMITS> = WORK_LIMITS) {}

  /** The budget of the next request, in steps. */
  get allowance(): number {
    const { requestStepsMax, freeSteps, debtStepsMax } = this.limits;
    return Math.min(requestStepsMax, freeSteps + Math.max(0, debtStepsMax - this.steps));
  }

  onRequest(usedSteps: number): void {
    const { freeSteps, debtStepsMax } = this.limits;
    if (usedSteps > freeSteps) this.steps = Math.min(debtStepsMax, this.steps + usedSteps - freeSteps);
  }

  onTime(elapsedMs: number): void {
    if (this.steps > 0) this.steps = Math.max(0, this.steps - elapsedMs * this.limits.paidStepsPerMs);
  }
}

// What commands cost, in steps of the work budget. `CommandContext`, `ShardState` and `runNested` charge these for every
// command, so a command only charges for computation of its own.
//
// A cost may depend only on replicated state, never on a replica's memory layout, caches or checkpoints. `npm run
// bench -- scripts` shows how long a step really takes.

/** The cost of starting a command inside a transaction or a script. */
export const NESTED_COMMAND_STEPS = 50;
/** The cost of decoding and inspecting one command argument. */
export const ARGUMENT_STEPS = 4;
/** The cost of throwing and catching a command's error inside a transaction or a script. */
export const REJECTION_STEPS = 400;
/** The cost of replacing a table with an empty one. */
export const CLEAR_STEPS = 2000;
/** The extra cost of a flush that may be rolled back. The old table is kept, so the empty one needs fresh memory. */
export const DETACH_STEPS = 5000;
/** The cost of updating one key prefix rule when a database is flushed or swapped. */
export const RULE_STEPS = 30;
/** The cost of starting a scan, which sorts a page of the index. */
export const SCAN_START_STEPS = 1000;
const LOOKUP_STEPS = 25;
const SCAN_ITEM_STEPS = 30;
const WRITE_STEPS = 75;
/** The cost of reading or writing a cold tier record. */
const DISK_STEPS = 3000;

/** The cost of reading, copying or hashing this many bytes. */
export function stepsForBytes(bytes: number): number {
  return Math.ceil(bytes / 8);
}

/** The cost of checking a key's slot, or of hashing the key. */
export function stepsForKey(keyBytes: number): number {
  return (keyBytes + 3) >>> 2;
}

/** The cost of looking up a key, without reading a cold value. */
export function stepsForLookup(keyBytes: number, isCold: boolean): number {
  return LOOKUP_STEPS + 2 * stepsForKey(keyBytes) + (isCold ? DISK_STEPS : 0);
}

/** The cost of reading a cold item's value. */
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
 * because the table hashes the value later. But the table defers hashing for a limited number of bytes. If one log
 * entry edits several values in turn, and together they exceed that limit, whole values are hashed repeatedly.
 */
export class EditCosts {
  private versionBeforeEntry = 0;
  /** Bytes of the large values that this entry has written or edited. */
  private changedBytes = 0;
  /**
   * Key hash and new version of the last edited item. The hash alone isn't enough, because SCAN exposes hashes and
   * clients could find collisions.
   */
  private lastEditedHash = -1;
  private lastEditedVersion = 0;
  /**
   * Hashes of the keys that this entry has edited. An item's version doesn't show whether it was edited, because a
   * rollback restores the old version.
   */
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

/** The bytes that storing the item copies. Trees are shared, not copied. */
function contentBytes(item: StoredItem): number {
  return item.keyEnd - item.keyStart + (item.forest === null ? item.valueEnd - item.valueStart : 0);
}
