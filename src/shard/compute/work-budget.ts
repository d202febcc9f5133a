/**
 * The work budget of one request (docs/design/data.md#the-work-budget). Scripts, transactions and the commands that they
 * run are all charged to it.
 *
 * Work is counted in steps, never in time, so every replica stops a request at the same point. A step is one Lua
 * instruction, or about 10 ns of other work. The limits and all charges affect command results, so changing them
 * requires a new cluster version.
 */
import {
  DEFAULT_WORK_LIMITS,
  HIGHEST_WORK_LIMITS,
  LOWEST_WORK_LIMITS,
  type WorkLimits,
} from '../../foundation/base/index.js';
import { HashSet } from './hash-set.js';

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

  /** `size` is the fixed limit on one Lua string or table. */
  constructor(readonly resource: 'steps' | 'memory' | 'size') {
    super(`the request exceeded its budget of ${resource}`);
  }
}

/** A function of its own, because V8 limits the total size of the code that it inlines. */
function throwOutOfSteps(): never {
  throw new BudgetExceededError('steps');
}

/** This many bytes of stored data earn as much as one element. */
const STORED_BYTES_PER_ELEMENT = 256;
/** This many bytes of a command's arguments earn as much as one element. */
const ARGUMENT_BYTES_PER_ELEMENT = 64;
/** The work on a longer element may need its earned steps before the command next checks its budget. */
const SHORT_ELEMENT_BYTES_MAX = 1024;
/** The memory that remembers one key as found. */
const FOUND_KEY_BYTES = 24;
/** A script's live memory is measured after it has doubled, but not before it has grown by this much. */
const COLLECTION_INTERVAL_BYTES_MIN = 32 * 1024 * 1024;
/** The same for a request that runs twice. It has to suit every memory limit. */
const REPEATABLE_INTERVAL_BYTES_MIN = LOWEST_WORK_LIMITS.requestMemoryBytesMax / 4;
/** With less than this share of its memory left, a script would spend most of its steps on measuring. */
const COLLECTION_SHARE_MIN = 1 / 8;

/**
 * A request starts with a fixed number of steps, and earns more for the stored data that it works through. The first
 * time that it finds a key that is older than the request, the key's contents become *unearned steps*. It earns them as
 * it reads or removes elements. So a request that does a bounded amount of work per element finishes, and an endless
 * one is stopped.
 *
 * Memory is either *retained* until the request ends, such as the undo journal, or part of the *heap*, which may
 * become garbage. Garbage counts until `setHeapBytes` is called.
 */
export class WorkBudget {
  /** Negative once the budget is exceeded. It stays below 2^31, so that V8 stores it as an integer. */
  stepsLeft = 0;
  /**
   * The current slice ends when `stepsLeft` drops below this value. It is at least 0, unless the budget was already
   * exceeded when the slice began.
   */
  sliceEnd = 0;
  memoryBytesMax = 0;
  memoryBytesLeft = 0;
  /** Whether a running script should measure its live memory before its next instruction. */
  isCollectionDue = false;
  /** The steps that were cut from the current slice because the budget had less than a full slice left. Usually 0. */
  private spareSliceSteps = 0;
  private startSteps = 0;
  private stepsPerElement = 0;
  private unearnedSteps = 0;
  /** Steps that were earned, but not yet added to `stepsLeft`. */
  private savedSteps = 0;
  /** All earned steps that were added to `stepsLeft`. */
  private addedSteps = 0;
  private readonly foundKeys = new HashSet();
  private retainedBytes = 0;
  private collectedBytes = 0;
  /** A collection is due once this is negative. */
  private bytesUntilCollection = 0;
  private isRepeatable = false;

  constructor(
    steps = DEFAULT_WORK_LIMITS.requestStepsMax,
    memoryBytes = DEFAULT_WORK_LIMITS.requestMemoryBytesMax,
  ) {
    this.reset(steps, memoryBytes);
  }

  /** @param stepsPerElement 0 if the request can't earn steps. */
  reset(steps: number, memoryBytes = DEFAULT_WORK_LIMITS.requestMemoryBytesMax, stepsPerElement = 0): void {
    this.stepsLeft = this.startSteps = steps;
    this.stepsPerElement = stepsPerElement;
    this.unearnedSteps = this.savedSteps = this.addedSteps = 0;
    this.foundKeys.clear();
    this.memoryBytesLeft = this.memoryBytesMax = memoryBytes;
    this.retainedBytes = this.collectedBytes = 0;
    this.isRepeatable = false;
    this.scheduleCollection(0);
    this.beginSlice();
  }

  /**
   * Call it before each run of a request that runs twice. Garbage is then collected at points that depend only on the
   * heap, and not on the limits. How much a collection frees depends on the point, so a run with a higher limit could
   * otherwise run out of memory.
   */
  makeRepeatable(): void {
    this.isRepeatable = true;
    this.scheduleCollection(0);
  }

  beginSlice(steps = SLICE_STEPS): void {
    const end = this.stepsLeft - steps;
    this.sliceEnd = this.stepsLeft < 0 ? end : Math.max(0, end);
    this.spareSliceSteps = this.sliceEnd - end;
  }

  /**
   * The steps that the request has used, but no more than it was given. How far a request exceeds its budget depends on
   * where it pauses.
   */
  get usedSteps(): number {
    return this.startSteps + this.addedSteps - Math.max(0, this.stepsLeft);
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
    if ((this.stepsLeft -= steps) < 0) throwOutOfSteps();
  }

  /**
   * Checks that the request can afford this many steps, without charging them. Call this before work on stored data
   * that can't be stopped halfway and is charged afterward. The request earns the steps in advance if it has to.
   * @throws BudgetExceededError
   */
  ensure(steps: number): void {
    if (this.stepsLeft >= steps) return;
    this.earn(steps);
    this.addEarnedSteps();
    if (this.stepsLeft < 0 || this.stepsLeft + this.savedSteps < steps)
      throw new BudgetExceededError('steps');
  }

  /** Charges for work that can't stop halfway, without throwing. If this exceeds the budget, the next `check` throws. */
  spend(steps: number): void {
    this.stepsLeft -= steps;
  }

  /** Like `spend`, for memory that is retained until the request ends. A negative number returns memory. */
  spendMemory(retainedBytes: number): void {
    this.memoryBytesLeft -= retainedBytes;
    this.retainedBytes += retainedBytes;
    if (!this.isRepeatable) this.bytesUntilCollection -= retainedBytes;
  }

  /** @throws BudgetExceededError */
  check(): void {
    this.addEarnedSteps();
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

  // Earning steps.

  /**
   * Call it when the request finds stored data that is older than the request. Only the first call with each `hash`
   * counts. Returns whether this is the first.
   */
  onFound(hash: number, elements: number, bytes: number): boolean {
    if (this.stepsPerElement === 0) return false;
    const isNew = this.foundKeys.add(hash);
    this.spend(this.foundKeys.collisions >>> 2);
    if (!isNew) return false;
    this.spendMemory(FOUND_KEY_BYTES);
    this.unearnedSteps += this.worthOf(elements, bytes);
    return true;
  }

  /** Call it when the request reads or removes elements. */
  onVisited(elements: number, bytes: number): void {
    if (this.unearnedSteps > 0) this.earn(this.worthOf(elements, bytes));
    if (bytes > SHORT_ELEMENT_BYTES_MAX) this.addEarnedSteps();
  }

  /** Call it for a command that the client has sent. Its work may be linear in the size of its arguments. */
  onArguments(bytes: number): void {
    this.savedSteps += (this.stepsPerElement * bytes) / ARGUMENT_BYTES_PER_ELEMENT;
    this.addEarnedSteps();
  }

  /**
   * Makes the earned steps available. Only commands call it, and they fill `stepsLeft` only up to the highest budget
   * that a request can start with. That limits how long a script can run without calling a command.
   */
  addEarnedSteps(): void {
    // An exceeded budget stays exceeded, because replicas may notice it at different points.
    if (this.savedSteps < 1 || this.stepsLeft < 0) return;
    const ceiling = Math.max(this.startSteps, HIGHEST_WORK_LIMITS.requestStepsMax);
    const steps = Math.min(this.savedSteps, ceiling - this.stepsLeft) | 0;
    const { sliceStepsLeft } = this;
    this.savedSteps -= steps;
    this.addedSteps += steps;
    this.stepsLeft += steps;
    this.beginSlice(sliceStepsLeft);
  }

  /** The divisors are powers of two, so fractions of a step are exact. */
  private worthOf(elements: number, bytes: number): number {
    return this.stepsPerElement * (elements + bytes / STORED_BYTES_PER_ELEMENT);
  }

  private earn(steps: number): void {
    const earned = Math.min(steps, this.unearnedSteps);
    this.unearnedSteps -= earned;
    this.savedSteps += earned;
  }

  // Memory.

  /** The memory that counts against the budget now. */
  get usedBytes(): number {
    return this.memoryBytesMax - this.memoryBytesLeft;
  }

  get heapBytes(): number {
    return this.usedBytes - this.retainedBytes;
  }

  /** All heap memory so far, including garbage. Scripts can see it, so it must not depend on the limits. */
  get allocatedBytes(): number {
    return this.heapBytes + this.collectedBytes;
  }

  /**
   * Charges for heap memory, and for the steps to fill it. Call it before allocating. The memory must either belong to
   * a Lua value (shard/lua/vm/collector.ts), or be garbage once the running command or library function has finished.
   * @throws BudgetExceededError
   */
  allocate(bytes: number): void {
    this.bytesUntilCollection -= bytes;
    if ((this.memoryBytesLeft -= bytes) < 0 || this.bytesUntilCollection < 0) this.onLowMemory();
    this.chargeBytes(bytes);
  }

  /** Like `allocate`, but charges no steps and doesn't throw. If this exceeds the budget, the next `check` throws. */
  spendHeap(bytes: number): void {
    this.memoryBytesLeft -= bytes;
    this.bytesUntilCollection -= bytes;
  }

  /**
   * Like `allocate`, for memory that is needed until the request ends.
   * @throws BudgetExceededError
   */
  retain(bytes: number): void {
    this.retainedBytes += bytes;
    this.allocate(bytes);
  }

  /** Returns the heap's garbage to the budget. `liveBytes` is at most `heapBytes`. */
  setHeapBytes(liveBytes: number): void {
    const garbageBytes = this.heapBytes - liveBytes;
    this.memoryBytesLeft += garbageBytes;
    this.collectedBytes += garbageBytes;
    this.scheduleCollection(liveBytes);
  }

  private scheduleCollection(liveBytes: number): void {
    const left = this.memoryBytesLeft;
    const intervalBytes = Math.min(Math.max(liveBytes, COLLECTION_INTERVAL_BYTES_MIN), Math.floor(left / 2));
    if (this.isRepeatable) this.bytesUntilCollection = Math.max(liveBytes, REPEATABLE_INTERVAL_BYTES_MIN);
    else this.bytesUntilCollection = left < COLLECTION_SHARE_MIN * this.memoryBytesMax ? left : intervalBytes;
    this.isCollectionDue = false;
  }

  private onLowMemory(): void {
    if (this.memoryBytesLeft < 0) throw new BudgetExceededError('memory');
    if (this.isCollectionDue) return;
    this.isCollectionDue = true;
    // Ending the slice stops the interpreter after this instruction, so every replica collects at the same point.
    this.beginSlice(Math.min(-1, this.sliceStepsLeft));
  }
}

/**
 * Work debt limits the total work of all requests in a log entry, and of entries that follow each other closely
 * (docs/design/data.md#the-work-budget).
 *
 * Every request gets `freeSteps`. Whatever it uses beyond that is debt. The debt is paid off over time, as measured by
 * the log entries' timestamps. As the debt approaches `debtStepsMax`, requests start with smaller budgets. Earned steps
 * are a separate debt, so that one request that clears a backlog doesn't lower the budgets of those behind it.
 *
 * With the default settings, an entry or a burst of entries therefore uses at most three full budgets, the free steps
 * of each request, two billion earned steps, and what one more request earns.
 */
export const WORK_LIMITS = {
  ...DEFAULT_WORK_LIMITS,
  /** Enough for a script or a transaction of about a hundred commands. */
  freeSteps: 50_000,
  /** It grows in proportion if `requestStepsMax` is raised. */
  debtStepsMax: 3 * DEFAULT_WORK_LIMITS.requestStepsMax,
  /** Requests earn nothing while the debt of earned steps is higher than this. */
  earnedDebtStepsMax: 20 * DEFAULT_WORK_LIMITS.requestStepsMax,
  /**
   * The rate at which debt is paid off. No CPU runs steps this fast, so a client that waits for its replies never hits
   * the limit.
   */
  paidStepsPerMs: 500_000,
};

export class WorkDebt {
  steps = 0;
  earnedSteps = 0;

  constructor(private readonly limits: Readonly<typeof WORK_LIMITS> = WORK_LIMITS) {}

  /** The steps that the next request starts with. */
  allowance(current: WorkLimits): number {
    const stepsLeft = Math.max(0, this.stepsMax(current) - this.steps);
    return Math.min(current.requestStepsMax, this.limits.freeSteps + stepsLeft) | 0;
  }

  get allowsEarning(): boolean {
    return this.earnedSteps <= this.limits.earnedDebtStepsMax;
  }

  /** @param allowance The steps that the request started with. */
  onRequest(usedSteps: number, allowance: number, current: WorkLimits): void {
    const { freeSteps } = this.limits;
    if (usedSteps <= freeSteps) return;
    this.steps = Math.min(this.stepsMax(current), this.steps + Math.min(usedSteps, allowance) - freeSteps);
    this.earnedSteps += Math.max(0, usedSteps - allowance);
  }

  onTime(elapsedMs: number): void {
    if (this.steps === 0 && this.earnedSteps === 0) return;
    const paidSteps = elapsedMs * this.limits.paidStepsPerMs;
    this.steps = Math.max(0, this.steps - paidSteps);
    this.earnedSteps = Math.max(0, this.earnedSteps - paidSteps);
  }

  private stepsMax({ requestStepsMax }: WorkLimits): number {
    return this.limits.debtStepsMax * Math.ceil(requestStepsMax / this.limits.requestStepsMax);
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

/** The fields of a stored item that its costs depend on. */
interface ChargedItem {
  readonly keyStart: number;
  readonly keyEnd: number;
  readonly valueStart: number;
  readonly valueEnd: number;
  readonly isCold: boolean;
  /** The trees of a large collection, or null. */
  readonly forest: object | null;
}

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
export function stepsForLoad(item: ChargedItem): number {
  return stepsForBytes(contentBytes(item));
}

export function stepsForScannedItem(item: ChargedItem): number {
  return SCAN_ITEM_STEPS + stepsForKey(item.keyEnd - item.keyStart) + (item.isCold ? DISK_STEPS : 0);
}

export function stepsForWrite(item: ChargedItem): number {
  return WRITE_STEPS + stepsForBytes(contentBytes(item)) + (item.isCold ? DISK_STEPS : 0);
}

export function stepsForRemoval(item: ChargedItem): number {
  return WRITE_STEPS + stepsForKey(item.keyEnd - item.keyStart) + (item.isCold ? DISK_STEPS : 0);
}

/** The cost of adding a key to an ordered index, or removing it. Each comparison of the search may read the whole key. */
export function stepsForIndexEdit(keyBytes: number): number {
  return WRITE_STEPS + 3 * keyBytes;
}

/**
 * The cost of editing a large value, as APPEND and SETBIT do. The table hashes the value later, at most once per entry.
 * Growing costs more, since the value is moved whenever its spare space is used up.
 */
export function stepsForEdit(writtenBytes: number, addedBytes: number): number {
  return WRITE_STEPS + stepsForBytes(writtenBytes + 4 * addedBytes);
}

/** The bytes that storing the item copies. Trees are shared, not copied. */
function contentBytes(item: ChargedItem): number {
  return item.keyEnd - item.keyStart + (item.forest === null ? item.valueEnd - item.valueStart : 0);
}
