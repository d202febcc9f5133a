/**
 * Decides what happens to a write that needs memory (docs/design/memory.md#admission). `decide` is pure: it reads only its
 * arguments, and changes nothing. write-admission.ts acts on the result.
 *
 * A write gets OOM (`OUT_OF_MEMORY`) if it doesn't fit into its shard's budget, evictions can't make room, and the node has
 * no memory that the budget could grow into. `OUTCOMES` lists every other case, and `decide` asks in this order:
 *
 *   1. Can evictions make room? Then evict, and ask again.
 *   2. Is it unclear whether the write fits, until the writes in flight are applied? Then wait for them.
 *   3. Does it fit into the budget, or may it soon? Otherwise wait for a larger budget if one may come, or reject it.
 *   4. Does it fit below the ceiling that a node near its container's limit imposes?
 *
 * A command that needs no memory never gets here, so deletes and reads work in a full shard.
 */
import type { ErrorReason } from '../../../foundation/base/index.js';
import { isLargestBudget } from '../../../shard/store/index.js';
import {
  awaitsFirstBudget,
  bytesBeyondSlack,
  bytesToFree,
  canEvictEnough,
  excess,
  fitsBudget,
  isBelowCeiling,
  isBlockedByCheckpoint,
  isBudgetReduced,
  isCritical,
  isEvictionOn,
  isFilling,
  isLargerThan,
  isNextWrite,
  itemsBeyondSlack,
  lacksMemory,
  lacksMoreThanReserved,
  mayBudgetGrow,
  mayEvictNow,
  possibleOverestimate,
  type Ledger,
} from './ledger.js';
import { NO_NEED, type Need } from './need.js';
import type { Outlook } from './outlook.js';

/** How long a write waits for something that normally takes a round trip or less. */
export const SHORT_WAIT_MS = 1000;
/**
 * How long a write waits for the entries in flight, or for the budget to grow. Raising a budget takes two round trips
 * between the nodes and the coordinator, because other shards must shrink first.
 */
export const LONG_WAIT_MS = 3000;
/** How long a write waits for a larger budget if it could evict instead. The rest of its time is for those evictions. */
const EVICTION_DELAY_MS_MAX = LONG_WAIT_MS - SHORT_WAIT_MS;
/** How far overwrites may exceed the budget, as a fraction of it, while their values may be removed first. */
const OVERWRITE_SHARE = 1 / 16;

/** Every reason for a decision, with its action or the error that the client gets. */
const OUTCOMES = {
  fits: 'admit',
  /** It replaces a value that is at least as large. */
  overwrite: 'admit',
  /** Its keys go straight to the cold tier. */
  goesToDisk: 'admit',
  /** A script may free memory, so it runs when any other write would be rejected. It fails if it then stores too much. */
  scriptChecksItself: 'admit',
  /** The same, if the rejection would have been for a full shard (`isFull`). */
  scriptInFullShard: 'admit',

  /** The victims are evicted in the write's entry, ahead of it. */
  makesRoom: 'evict',
  /** All evictable keys together are too few for the write, but the shard exceeds its limits even without it. */
  overLimit: 'evict',

  // These wait for up to `SHORT_WAIT_MS`.
  /** Entries from an earlier leader aren't applied yet, so the shard's size is unknown. */
  earlierLeader: 'wait',
  /** A long entry is partly applied, so the shard may only appear to be full. */
  pausedEntry: 'wait',
  /** A checkpoint in progress keeps too many overwritten items in memory. */
  checkpoint: 'wait',
  /** The writes in flight may delete keys, or add evictable ones. */
  writesAhead: 'wait',
  /** Evictions or a garbage collection may make room below the ceiling. */
  ceiling: 'wait',

  // These wait for up to `LONG_WAIT_MS`.
  /** One entry evicts only so many items, and the search for a few evictable keys takes several turns. */
  evictions: 'wait',
  /** The writes in flight may add much less than they have reserved (docs/design/memory.md#real-growth). */
  realGrowth: 'wait',
  /** A large write may add much less than its bound. A trial run tells, but only while no other write is in flight. */
  trialRun: 'wait',
  /** The same, behind a long entry that is partly applied. */
  trialAfterEntry: 'wait',
  /** The node has memory for a larger budget, or a slot migration has reduced the budget for a while. */
  largerBudget: 'wait',
  /** A new shard has filled its part of the node before the coordinator has divided the memory. */
  firstBudget: 'wait',
  /** The shard could evict, but its node has unused memory. */
  unusedMemory: 'wait',
  /** That memory hasn't come, so the next attempt evicts after all. */
  unusedMemoryIsLate: 'wait',

  /** It doesn't fit, and no other shard of the node has memory to give. */
  nodeFull: 'OUT_OF_MEMORY',
  /** It is larger than the node's free and evictable memory together. */
  largerThanFreeable: 'OUT_OF_MEMORY',
  /** The node has memory, but the budget hasn't grown. That happens without a coordinator, or while a shard has no leader. */
  shareFull: 'MEMORY_SHARE_EXCEEDED',
  /** The same for a write that is larger than the whole budget. */
  largerThanShare: 'MEMORY_SHARE_EXCEEDED',
  /** Like `largerThanFreeable`, but a slot migration will return some memory. */
  largerDuringMigration: 'MEMORY_SHARE_EXCEEDED',
  /** The shard has reached `SHARD_BYTES_MAX`. */
  shardFull: 'SHARD_FULL',
  /** It wouldn't fit even if the node were empty. */
  largerThanNode: 'TOO_LARGE',
  /** One of the shard's nodes is near its container's memory limit. */
  aboveCeiling: 'LOW_MEMORY',
  /** Its time is up, or too many writes wait. The shard is slow, and not full. */
  tooSlow: 'OVERLOADED',
} as const satisfies Record<string, 'admit' | 'evict' | 'wait' | ErrorReason>;

export type Reason = keyof typeof OUTCOMES;

export interface Decision {
  readonly action: 'admit' | 'evict' | 'wait' | 'reject';
  readonly reason: Reason;
  /** Set if the action is 'reject'. */
  readonly error: ErrorReason | null;
  /** Only a larger budget can make room for the write, so the shard should ask for one, whatever the action. */
  readonly lacksBudget: boolean;
}

export const DECISIONS: Readonly<Record<Reason, Decision>> = allDecisions(false);
const DECISIONS_LACKING_BUDGET = allDecisions(true);

export function decide(need: Need, ledger: Ledger, outlook: Outlook): Decision {
  if (need.basis === 'unknown')
    return DECISIONS[isHarmlessOverwrite(need, ledger) ? 'overwrite' : awaitTrialRun(need, ledger)];
  const eviction = evictionFor(need, ledger, outlook);
  if (eviction !== null) return DECISIONS[eviction];
  if (dependsOnWritesInFlight(need, ledger)) {
    if (isHarmlessOverwrite(need, ledger)) return DECISIONS[checkTrialRun('overwrite', need, ledger)];
    return DECISIONS[mayAwaitWrites(need) ? 'realGrowth' : 'tooSlow'];
  }
  const reason = isLargerThan(need, ledger.budget)
    ? ifLargerThanBudget(need, ledger, outlook)
    : withThisBudget(need, ledger, outlook);
  if (reason !== null) return DECISIONS[confirm(reason, need, ledger)];
  const lacking = exemptionOf(need, ledger) ?? withoutRoom(need, ledger, outlook);
  return DECISIONS_LACKING_BUDGET[confirm(lacking, need, ledger)];
}

/** Whether the write found no room, and has no larger budget left to wait for. */
export function isFull(reason: Reason): boolean {
  return (
    reason === 'nodeFull' ||
    reason === 'shareFull' ||
    reason === 'largerThanShare' ||
    reason === 'shardFull' ||
    reason === 'scriptInFullShard'
  );
}

// ---- 1. evictions ------------------------------------------------------------------------------------------------

function evictionFor(need: Need, ledger: Ledger, outlook: Outlook): Reason | null {
  if (!need.mayEvict || !mayEvictNow(ledger, outlook)) return null;
  if (isLargerThan(need, ledger.budget) || risksNeedlessEviction(need, ledger)) return null;
  if (need.checksItself || canEvictEnough(need, ledger))
    return lacksMemory(need, ledger) ? 'makesRoom' : null;
  return lacksMemory(NO_NEED, ledger) ? 'overLimit' : null;
}

/**
 * Whether the write can afford to wait for a larger budget, so that a valuable key stays. It must not fail for that, unless
 * the key `isOwn`, and evicting it would discard what the write adds to.
 */
export function maySpareKey(need: Need, ledger: Ledger, outlook: Outlook, isOwn: boolean): boolean {
  const hasTime = isOwn || (need.waitedMs < EVICTION_DELAY_MS_MAX && need.line === 'hasRoom');
  return need.bytes.max > 0 && hasTime && mayBudgetGrow(ledger, outlook) && !isBudgetReduced(ledger, outlook);
}

/** Whether making room would evict more than the slack for growth that may not happen. */
function risksNeedlessEviction(need: Need, ledger: Ledger): boolean {
  if (!ledger.hasEvictor || need.checksItself) return false;
  return (
    (bytesBeyondSlack(need, ledger) > 0 && bytesToFree(need.bytes.max, ledger) > 0) ||
    (itemsBeyondSlack(need, ledger) > 0 && excess(ledger.items, need.items.max) > 0)
  );
}

// ---- 2. the writes in flight -------------------------------------------------------------------------------------

/** Whether the write lacks memory, and must see what the writes in flight really add before it evicts or fails. */
function dependsOnWritesInFlight(need: Need, ledger: Ledger): boolean {
  if (!lacksMemory(need, ledger) || need.checksItself || ledger.isPaused) return false;
  if (isCritical(ledger) || isLargerThan(need, ledger.budget)) return false;
  const mayFit =
    bytesToFree(need.bytes.max, ledger) <= possibleOverestimate(need.bytes, ledger.bytes, ledger) &&
    excess(ledger.items, need.items.max) <= possibleOverestimate(need.items, ledger.items, ledger);
  return mayFit || risksNeedlessEviction(need, ledger);
}

/** The number of waiting commands is no reason to fail, because the writes in flight are all that this one waits for. */
function mayAwaitWrites({ waitedMs, line }: Need): boolean {
  return waitedMs < LONG_WAIT_MS && line !== 'tooManyBytes';
}

function awaitTrialRun(need: Need, { isPaused }: Ledger): Reason {
  if (!mayAwaitWrites(need)) return 'tooSlow';
  return isPaused ? 'trialAfterEntry' : 'trialRun';
}

/** A write that has had a trial run is admitted only if nothing can have changed its result. */
function checkTrialRun(admission: Reason, need: Need, ledger: Ledger): Reason {
  const isValid = need.basis === 'bound' || (need.basis === 'exact' && isNextWrite(ledger));
  return isValid ? admission : awaitTrialRun(need, ledger);
}

// ---- 3. the budget -----------------------------------------------------------------------------------------------

/** Returns null if a larger budget would make room. */
function ifLargerThanBudget(need: Need, ledger: Ledger, outlook: Outlook): Reason | null {
  const possible = need.possibleBudget;
  if (possible === null || isLargerThan(need, possible)) return 'largerThanNode';
  const exemption = exemptionOf(need, ledger);
  if (exemption !== null || need.bytes.max <= possible.obtainableBytes) return exemption;
  // Other shards must not evict for a write that wouldn't fit anyway.
  return isBudgetReduced(ledger, outlook) ? 'largerDuringMigration' : 'largerThanFreeable';
}

/** Returns null if only a larger budget would make room. */
function withThisBudget(need: Need, ledger: Ledger, outlook: Outlook): Reason | null {
  const { isSettled } = ledger;
  if (awaitsFirstBudget(ledger)) {
    const exemption = exemptionOf(need, ledger);
    if (exemption !== null || need.line !== 'hasRoom') return exemption ?? 'tooSlow';
    return need.waitedMs < LONG_WAIT_MS ? 'firstBudget' : 'shareFull';
  }
  if (fitsBudget(need, ledger)) {
    const isBlocked = isBlockedByCheckpoint(need.bytes.max + need.bytes.reused, ledger);
    if (isSettled && !isBlocked) return 'fits';
    if (mayWaitBriefly(need)) return isBlocked ? 'checkpoint' : 'earlierLeader';
    return exemptionOf(need, ledger) ?? 'tooSlow';
  }
  if (ledger.isPaused) return mayWaitBriefly(need) ? 'pausedEntry' : 'tooSlow';
  if (!isSettled && mayWaitBriefly(need)) return 'earlierLeader';
  if (!isEvictionOn(ledger, outlook)) return null;
  // A new leader starts to evict once it knows the shard's size. A script doesn't wait for a search or for other writes,
  // or so would every script that takes jobs from a full queue.
  const isEvicting = !isSettled || ledger.evictionsInFlight > 0 || (ledger.isSearching && !need.checksItself);
  if (isEvicting) return awaitEvictions(need, ledger, outlook);
  // The evictor has just been asked, so there are no victims. Writes that passed this one don't count, because they may
  // never end.
  const mayChange = ledger.writesInTurn > 0 || !lacksMoreThanReserved(need, ledger);
  return mayChange && !need.checksItself && mayWaitBriefly(need) ? 'writesAhead' : null;
}

function awaitEvictions(need: Need, ledger: Ledger, outlook: Outlook): Reason {
  if (mayWaitBriefly(need)) return 'evictions';
  const exemption = exemptionOf(need, ledger);
  if (exemption !== null) return exemption;
  if (need.checksItself) return withoutRoom(need, ledger, outlook);
  return need.waitedMs < LONG_WAIT_MS && need.line === 'hasRoom' ? 'evictions' : 'tooSlow';
}

/** Waits for a larger budget if one may come, and otherwise names what is full. */
function withoutRoom(need: Need, ledger: Ledger, outlook: Outlook): Reason {
  const { waitedMs, line } = need;
  if (mayBudgetGrow(ledger, outlook)) {
    if (ledger.hasEvictor && !outlook.isLoading && isFilling(ledger, outlook)) {
      const isLate = waitedMs >= EVICTION_DELAY_MS_MAX || line === 'tooManyBytes';
      return isLate ? 'unusedMemoryIsLate' : 'unusedMemory';
    }
    if (waitedMs < LONG_WAIT_MS) return line === 'hasRoom' ? 'largerBudget' : 'tooSlow';
  }
  if (isLargerThan(need, ledger.budget)) return 'largerThanShare';
  if (isLargestBudget(ledger.budget) && excess(ledger.bytes, need.bytes.max) > 0) return 'shardFull';
  return outlook.spare === 'none' ? 'nodeFull' : 'shareFull';
}

function mayWaitBriefly({ waitedMs, line }: Need): boolean {
  return waitedMs < SHORT_WAIT_MS && line === 'hasRoom';
}

/** Why the write may run although memory is full, if it may. */
function exemptionOf(need: Need, ledger: Ledger): Reason | null {
  if (need.mayGoToDisk) return 'goesToDisk';
  return isHarmlessOverwrite(need, ledger) ? 'overwrite' : null;
}

export function isHarmlessOverwrite(need: Need, ledger: Ledger): boolean {
  if (!ledger.isSettled || isBlockedByCheckpoint(0, ledger)) return false;
  return (need.bytes.max === 0 && need.items.max === 0) || mayCountOnOldValue(need, ledger);
}

/**
 * A rename, script or eviction in flight may remove the value that an overwrite replaces, and the write would then add its
 * full size. There may be no room for that: a renamed value keeps its memory, and evicted memory goes to other writes.
 * While such a command is in flight, overwrites may therefore exceed the budget only by `OVERWRITE_SHARE`.
 */
function mayCountOnOldValue(need: Need, ledger: Ledger): boolean {
  if (!need.isOverwrite) return false;
  if (!ledger.hasMoves && ledger.evictionsInFlight === 0) return true;
  return (
    excess(ledger.bytes, need.bytes.max) <= OVERWRITE_SHARE * ledger.budget.bytesMax &&
    excess(ledger.items, 1) <= OVERWRITE_SHARE * ledger.budget.itemsMax
  );
}

// ---- 4. the ceiling, and the last word ---------------------------------------------------------------------------

/** Checks what the budget has admitted against the ceiling and its trial run, and lets a rejected script run anyway. */
function confirm(byBudget: Reason, need: Need, ledger: Ledger): Reason {
  const isAbove = OUTCOMES[byBudget] === 'admit' && !isBelowCeiling(need.bytes.max, ledger);
  const reason = isAbove ? ifAboveCeiling(need, ledger) : byBudget;
  const outcome = OUTCOMES[reason];
  if (outcome === 'admit') return checkTrialRun(reason, need, ledger);
  if (outcome === 'wait' || !need.checksItself) return reason;
  return isFull(reason) ? 'scriptInFullShard' : 'scriptChecksItself';
}

function ifAboveCeiling(need: Need, ledger: Ledger): Reason {
  if (!isCritical(ledger) && mayCountOnOldValue(need, ledger)) return 'overwrite';
  // Nothing is evicted while an entry is paused.
  const mayEvictSoon = ledger.isPaused && ledger.hasEvictor;
  const isEvicting =
    !isCritical(ledger) && (ledger.evictionsInFlight > 0 || ledger.isSearching || mayEvictSoon);
  if ((isEvicting || ledger.nowMs < ledger.collectsUntilMs) && mayWaitBriefly(need)) return 'ceiling';
  // Scripts are checked when they run, because only then is it known whether they drain a queue.
  return need.isOnlyScripts ? 'scriptChecksItself' : 'aboveCeiling';
}

function allDecisions(lacksBudget: boolean): Record<Reason, Decision> {
  const decisions = (Object.keys(OUTCOMES) as Reason[]).map((reason): [Reason, Decision] => {
    const outcome = OUTCOMES[reason];
    return outcome === 'admit' || outcome === 'evict' || outcome === 'wait'
      ? [reason, { action: outcome, reason, error: null, lacksBudget }]
      : [reason, { action: 'reject', reason, error: outcome, lacksBudget }];
  });
  return Object.fromEntries(decisions) as Record<Reason, Decision>;
}
