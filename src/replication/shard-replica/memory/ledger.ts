/**
 * A shard's memory as its leader sees it: what the shard holds, what the entries in flight will add and free, and its
 * limits. The ledger is plain data, which ledger-keeper.ts fills in. The functions here are pure arithmetic on it.
 */
import { MemoryPressure, type MonoMs } from '../../../foundation/base/index.js';
import type { Budget } from '../../../shard/store/index.js';
import type { Amount, Amounts } from './need.js';
import type { BudgetLimits, Outlook } from './outlook.js';
import { pinnedBytesMax, shardBytesMax } from './pinned-memory.js';

/** The *slack* is the fraction of the budget that may be evicted for what writes may turn out not to add. */
export const SLACK_SHARE = 1 / 64;
/** For this long after an eviction, a shard counts as full, whatever its leader's node has. Another of its nodes may be smaller. */
const FULL_FOR_MS = 60_000;

export interface Room {
  bytes: number;
  items: number;
}

/** One unit's figures, either bytes or items. */
export class Account {
  /** What the applied state holds. */
  held = 0;
  /** What the writes in flight may add, and the part of that which they may turn out not to add. */
  reserved = 0;
  unsure = 0;
  /** What they get from the values that they replace. */
  reused = 0;
  /** What the evictions in flight free. */
  freed = 0;
  /** The lower of the applied budget and a proposed one, which the writes behind it in the log must fit into. */
  limit = Infinity;
}

export class Ledger {
  nowMs: MonoMs = 0;
  readonly bytes = new Account();
  readonly items = new Account();
  /** The applied budget. */
  budget: Budget = { version: 0, bytesMax: 0, itemsMax: 0 };
  /** See `NodeOutlook.firstBytesMax`. It is Infinity once the shard has a budget. */
  firstBytesMax = Infinity;
  /** The budget that the shard shrinks into before it is proposed (`WriteAdmission.prepareBudget`). */
  nextBudget: Budget | null = null;
  /** The last budget version under which a write has waited in vain for a larger one. Later writes don't wait. */
  finalBudgetVersion = 0;
  /** The overwritten items that a checkpoint in progress keeps in memory. Eviction can't free them. */
  pinnedBytes = 0;

  /** Whether the entries of earlier leaders are applied. Until then, the shard's size is unknown. */
  isSettled = true;
  /** Whether a long entry is partly applied. Its writes so far count twice, as held and as reserved. */
  isPaused = false;
  /** The writes in flight that were admitted in their turn, and those that passed a waiting write. */
  writesInTurn = 0;
  passedWrites = 0;
  /** Whether a command in flight may move a value away from its key without freeing its memory, as RENAME does. */
  hasMoves = false;

  hasEvictor = false;
  evictionsInFlight = 0;
  evictedAtMs: MonoMs = -Infinity;
  /** What the evictor could free. It is counted only once a write lacks bytes (`VictimPicker.countEvictable`). */
  evictableBytes = 0;
  /** The evictor has found no victim yet, but there may be some in the pages that it hasn't reached. */
  isSearching = false;

  /** See memory-ceiling.ts. */
  pressure: MemoryPressure = MemoryPressure.none;
  ceilingBytes = Infinity;
  collectsUntilMs: MonoMs = 0;
}

// ---- does it fit? ------------------------------------------------------------------------------------------------

/** What the shard will hold once the entries in flight are applied, with `more` added. */
export function projected({ held, reserved, freed }: Account, more: number): number {
  return held + reserved - freed + more;
}

/** Whether a shard without a budget has taken its part of the node's memory. */
export function awaitsFirstBudget({ bytes, firstBytesMax }: Ledger): boolean {
  return projected(bytes, 0) >= firstBytesMax;
}

/** How far that is over the budget, or 0. */
export function excess(account: Account, more: number): number {
  return Math.max(0, projected(account, more) - account.limit);
}

export function fitsBudget(need: Amounts, { bytes, items }: Ledger): boolean {
  return excess(bytes, need.bytes.max) === 0 && excess(items, need.items.max) === 0;
}

/** Whether the write wouldn't fit even into an empty shard with these limits. */
export function isLargerThan({ bytes, items }: Amounts, limits: BudgetLimits): boolean {
  return (
    bytes.max + bytes.reused > shardBytesMax(limits) ||
    (limits.itemsMax > 0 && items.max + items.reused > limits.itemsMax)
  );
}

/** Whether a checkpoint pins too much for `moreBytes`. It also pins what is replaced, so that memory isn't reused. */
export function isBlockedByCheckpoint(moreBytes: number, { bytes, budget, pinnedBytes }: Ledger): boolean {
  if (pinnedBytes === 0) return false;
  const totalBytes = projected(bytes, moreBytes) + bytes.reused + pinnedBytes;
  return totalBytes > shardBytesMax(budget) + pinnedBytesMax(budget);
}

export function hasCeiling({ pressure }: Ledger): boolean {
  return pressure !== MemoryPressure.none;
}

export function isCritical({ pressure }: Ledger): boolean {
  return pressure === MemoryPressure.critical;
}

export function isBelowCeiling(moreBytes: number, ledger: Ledger): boolean {
  if (!hasCeiling(ledger) || moreBytes === 0) return true;
  return !isCritical(ledger) && projected(ledger.bytes, moreBytes) <= ledger.ceilingBytes;
}

/** How many bytes to evict, so that `moreBytes` fit into the budget and below the ceiling. */
export function bytesToFree(moreBytes: number, ledger: Ledger): number {
  const { bytes, ceilingBytes } = ledger;
  if (!hasCeiling(ledger)) return excess(bytes, moreBytes);
  // Nothing is evicted for a write that can't fit anyway.
  const wanted = isCritical(ledger) || moreBytes > ceilingBytes ? 0 : moreBytes;
  return Math.max(excess(bytes, moreBytes), projected(bytes, wanted) - ceilingBytes);
}

export function lacksMemory(need: Amounts, ledger: Ledger): boolean {
  return bytesToFree(need.bytes.max, ledger) + excess(ledger.items, need.items.max) > 0;
}

/** Whether the write would lack memory even if the writes in flight turned out to add nothing. */
export function lacksMoreThanReserved(need: Amounts, ledger: Ledger): boolean {
  const { bytes, items } = ledger;
  return (
    bytesToFree(need.bytes.max, ledger) > bytes.reserved || excess(items, need.items.max) > items.reserved
  );
}

/** Whether evictions can make room. If they can't, they would only empty the cache. */
export function canEvictEnough(need: Amounts, ledger: Ledger): boolean {
  const lackedBytes = bytesToFree(need.bytes.max, ledger);
  return lackedBytes === 0 || lackedBytes <= ledger.evictableBytes - ledger.bytes.freed;
}

// ---- growth that may not happen (docs/design/memory.md#real-growth) ---------------------------------------------

/** Whether the applied state is what a write that is admitted now will find. */
export function isNextWrite(ledger: Ledger): boolean {
  const inFlight = ledger.writesInTurn + ledger.passedWrites + ledger.evictionsInFlight;
  return ledger.isSettled && !ledger.isPaused && inFlight === 0;
}

/** The lower of the applied budget and the ceiling. */
export function usableBytes({ budget, ceilingBytes }: Ledger): number {
  return Math.min(shardBytesMax(budget), ceilingBytes);
}

export function isWithinSlack(bytes: number, items: number, ledger: Ledger): boolean {
  const itemsMax = ledger.budget.itemsMax || Infinity;
  return bytes <= SLACK_SHARE * usableBytes(ledger) && items <= Math.ceil(SLACK_SHARE * itemsMax);
}

/** How much less a write may lack once the writes in flight are applied. */
export function possibleOverestimate(need: Amount, account: Account, { hasMoves }: Ledger): number {
  return account.unsure + (hasMoves ? need.ifMoved : 0);
}

/** How much of that is beyond the slack. Nothing is evicted for it. */
export function bytesBeyondSlack(need: Amounts, ledger: Ledger): number {
  return beyondSlack(need.bytes, ledger.bytes, usableBytes(ledger), ledger);
}

export function itemsBeyondSlack(need: Amounts, ledger: Ledger): number {
  return beyondSlack(need.items, ledger.items, ledger.budget.itemsMax, ledger);
}

function beyondSlack(need: Amount, account: Account, limit: number, ledger: Ledger): number {
  const beyond = account.unsure + need.unsure - SLACK_SHARE * limit;
  return Math.max(0, Math.min(possibleOverestimate(need, account, ledger), beyond));
}

// ---- the budget's future -----------------------------------------------------------------------------------------

/** How far the shard is sure to exceed its next budget. It isn't positive if the shard fits, or there is no such budget. */
export function excessOverNextBudget(unit: 'bytes' | 'items', ledger: Ledger): number {
  const { nextBudget } = ledger;
  if (nextBudget === null || nextBudget.version <= ledger.budget.version) return 0;
  const account = unit === 'bytes' ? ledger.bytes : ledger.items;
  const limit = unit === 'bytes' ? nextBudget.bytesMax : nextBudget.itemsMax;
  return projected(account, -account.unsure) - (limit || Infinity);
}

/** `margin` is a fraction of that budget. */
export function isOverNextBudget(ledger: Ledger, margin = 0): boolean {
  const { nextBudget } = ledger;
  return (
    nextBudget !== null &&
    (excessOverNextBudget('bytes', ledger) > margin * nextBudget.bytesMax ||
      excessOverNextBudget('items', ledger) > margin * nextBudget.itemsMax)
  );
}

export function isBudgetReduced({ nowMs }: Ledger, { reducedUntilMs }: Outlook): boolean {
  return nowMs < reducedUntilMs;
}

export function mayBudgetGrow(ledger: Ledger, outlook: Outlook): boolean {
  const isExpected = outlook.spare !== 'none' || outlook.isLoading || isBudgetReduced(ledger, outlook);
  return isExpected && ledger.budget.version > ledger.finalBudgetVersion;
}

/** Whether the shard is within its budget, hasn't evicted lately, and could grow into unused memory. */
export function isFilling(ledger: Ledger, outlook: Outlook): boolean {
  const { bytes, items } = ledger;
  if (outlook.spare !== 'unused' || hasCeiling(ledger) || isBudgetReduced(ledger, outlook)) return false;
  if (ledger.nowMs - ledger.evictedAtMs < FULL_FOR_MS || isOverNextBudget(ledger)) return false;
  return excess(bytes, -bytes.reserved) + excess(items, -items.reserved) === 0;
}

/**
 * Whether writes wait for a larger budget instead of evicting. A burst may fill one shard faster than the shares follow, and
 * would otherwise lose keys although they all fit. A restore or a copy never evicts while it can expect more memory.
 */
export function postponesEviction(ledger: Ledger, outlook: Outlook): boolean {
  return (outlook.isLoading || isFilling(ledger, outlook)) && mayBudgetGrow(ledger, outlook);
}

/** Whether the shard evicts for its writes, once it knows its size. */
export function isEvictionOn(ledger: Ledger, outlook: Outlook): boolean {
  return ledger.hasEvictor && !postponesEviction(ledger, outlook);
}

/** What the applied budget has left for further writes, if the shard evicts all that it may. */
export function roomOf(ledger: Ledger, outlook: Outlook): Room {
  const { bytes, items } = ledger;
  const isEvicting = isEvictionOn(ledger, outlook) && ledger.evictableBytes > bytes.freed;
  return {
    bytes: bytes.limit - projected(bytes, 0) + (isEvicting ? ledger.evictableBytes - bytes.freed : 0),
    items: isEvicting ? items.limit : items.limit - projected(items, 0),
  };
}

export function mayEvictNow(ledger: Ledger, outlook: Outlook): boolean {
  return ledger.isSettled && !ledger.isPaused && isEvictionOn(ledger, outlook);
}
