/**
 * Commands for key prefix rules. Only a shard's leader proposes them.
 *
 * - `setRules` replaces the shard's rules. Their version never decreases, so a late or repeated command changes
 *   nothing.
 * - `scanForRules` applies new rules to the next batch of existing keys, by counting them and shortening their
 *   expiries. After that, it adds existing keys to new indexes.
 * - `evictForRules` (shard/kv/requests/internal-commands.ts) removes items from prefixes that exceed their limits, or
 *   moves them to disk.
 *
 * The coordinator sends `readWithheld` and `lowerWithheld` (shard/protocol/withheld-encoding.ts).
 */
import { copyBytes, type ByteWriter } from '../../../foundation/base/index.js';
import type { CommandContext } from '../commands/command-context.js';
import { encodeEvictForRules } from './internal-commands.js';
import {
  amountOf,
  beginCommand,
  DATABASE_COUNT,
  expectEnd,
  Op,
  putInt,
  putNil,
  putOk,
  putWithheldStatus,
  readAmounts,
} from '../../protocol/index.js';
import { LOCK_CONFLICT } from '../lock-table.js';
import {
  chargeOfItem,
  lifetimeOf,
  SHARD_BYTES_MAX,
  type Item,
  type ItemRef,
  type SweepSource,
} from '../../store/index.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import type { ShardState } from '../state/shard-state.js';
import { putRuleList, readRuleList, type RuleList } from '../rules/rule-encoding.js';
import type { PendingEvictions, RuleEvictor } from '../rules/rule-evictor.js';
import { END_OF_HASHES } from '../rules/rule-usage.js';
import type { Rule } from '../rules/rule.js';
import { hasPrefixOf, outlives } from '../rules/shard-rules.js';

/**
 * One scan step visits this many items. Changing an item's expiry rewrites the item, so every
 * `REWRITTEN_BYTES_PER_ITEM` bytes rewritten count as one more item toward this limit. Both constants affect the state,
 * so changing them needs a new cluster version.
 */
const SCAN_ITEMS_MAX = 1024;
const REWRITTEN_BYTES_PER_ITEM = 1024;
/** Likewise, this many bytes of an indexed key count as one more item. */
const INDEXED_BYTES_PER_ITEM = 128;
/** A search that finds fewer items to evict than this is mostly wasted work. */
const WORTHWHILE_VICTIMS_MIN = 16;
/**
 * If the shard has a cold tier (items on disk), one command evicts at most this many items from memory, and this many
 * from disk. This is a few milliseconds of work.
 */
const TIER_VICTIMS_MAX = 512;

/** Rough costs for `RuleCommand.steps`. */
const SCAN_STEPS = 40 * SCAN_ITEMS_MAX;
const SAMPLED_ITEM_STEPS = 4;
const VICTIM_STEPS = 80;

export interface RuleCommand {
  /** About how much work it takes to build the command and to apply it (shard/compute/work-budget.ts). */
  readonly steps: number;
  /**
   * Whether the rule's next command should wait, because this search was expensive and found few items, or because the
   * scan has reached a locked key or has no memory for an index.
   */
  readonly mustPause: boolean;
  /** Call it when the command has been applied or rejected. */
  readonly onDone?: () => void;
}

export function encodeSetRules(w: ByteWriter, list: RuleList): void {
  beginCommand(w, Op.setRules);
  putRuleList(w, list);
}

/**
 * The result is the current rules' version. This also runs the first scan step, which completes the scan in a small
 * shard.
 */
export function runSetRules(context: CommandContext): void {
  const { reader, state } = context;
  const list = readRuleList(reader);
  expectEnd(reader);
  if (list.version > state.rules.version) {
    // A shard runs its part of a cross-shard transaction twice, at prepare and at commit, and both runs must have the
    // same effect. So new rules that affect writes have to wait until all locks are released.
    if (state.transactions.hasLocks && state.rules.changesWrites(list)) throw LOCK_CONFLICT;
    state.replaceRules(list);
    scanStep(state);
  }
  putInt(context.out, state.rules.version);
}

export function runScanForRules(context: CommandContext): void {
  expectEnd(context.reader);
  scanStep(context.state);
  putOk(context.out);
}

export function runReadWithheld({ reader, out }: CommandContext, state: ShardState): void {
  const { ownership, rules } = state;
  expectEnd(reader);
  if (ownership.next !== null || state.slotMigration.mayHaveOrphans) return putNil(out);
  putWithheldStatus(out, {
    epoch: ownership.epoch,
    withheld: rules.amountsOf(({ usage }) => usage.withheldBytes),
    excess: rules.amountsOf(({ overshootBytes }) => overshootBytes),
  });
}

export function runLowerWithheld({ reader, out, state }: CommandContext): void {
  const [epoch, amounts] = [reader.u64(), readAmounts(reader)];
  expectEnd(reader);
  if (epoch === state.ownership.epoch) {
    for (const { usage, options } of state.rules.list)
      usage.withheldBytes = Math.min(usage.withheldBytes, amountOf(amounts, options.prefix));
  }
  putOk(out);
}

/** Whether the leader has a command to propose for this rule. */
export function needsCommand(rule: Rule): boolean {
  return rule.usage.isScanning || rule.index?.isBuilding === true || needsEviction(rule);
}

function needsEviction(rule: Rule): boolean {
  return (
    (rule.excessBytes > 0 && rule.evictor?.isExhausted === false) ||
    (rule.coldExcessBytes > 0 && rule.coldEvictor?.isExhausted === false)
  );
}

/** Writes the next command for a rule that needs one. Writes nothing if no further item to evict was needed or found. */
export function encodeRuleCommand(
  state: ShardState,
  rule: Rule,
  w: ByteWriter,
  pending: PendingEvictions,
): RuleCommand {
  const { rules, databases, lastVersion } = state;
  const { evictor, coldEvictor, usage, excessBytes, coldExcessBytes } = rule;
  if (usage.isScanning) {
    beginCommand(w, Op.scanForRules);
    return { steps: SCAN_STEPS, mustPause: isScanAtLock(state, rule) };
  }
  // Indexing and eviction take turns, so that neither can hold up the other.
  rule.hasJustIndexed =
    rule.index?.isBuilding === true && hasRoomToIndex(state) && !(rule.hasJustIndexed && needsEviction(rule));
  if (rule.hasJustIndexed) {
    beginCommand(w, Op.scanForRules);
    return { steps: SCAN_STEPS, mustPause: false };
  }
  let visited = 0;
  const isCandidate = (item: Item): boolean => {
    visited++;
    if (!hasPrefixOf(rule, item) || pending.has(item)) return false;
    const database = databases.sweptDatabase;
    const mayDelete = !state.placements.isQueue(database) && state.mayChange(database, item);
    return (
      (mayDelete && rules.mayEvictForLimit(item, state.keepsResults)) ||
      (rule.diskBytesMax > 0 && rules.mayDemote(item))
    );
  };
  const releases: (() => void)[] = [];
  const choose = (from: RuleEvictor | null, source: SweepSource, excess: number): ItemRef[] => {
    const bytes = excess - pending.bytesOf(from);
    if (from === null || from.isExhausted || bytes <= 0) return [];
    const chosen = from
      .choose(source, isCandidate, bytes, lastVersion)
      .slice(0, databases.tier === null ? Infinity : TIER_VICTIMS_MAX);
    if (chosen.length > 0) releases.push(pending.add(from, chosen));
    return chosen;
  };
  // Cold items are evicted first, to free disk space for the items that move out of memory.
  const victims = [
    ...choose(coldEvictor, databases.onDisk, coldExcessBytes),
    ...choose(evictor, databases.inMemory, excessBytes),
  ];
  const steps = SAMPLED_ITEM_STEPS * visited + VICTIM_STEPS * victims.length;
  const isCovered = visited === 0 && pending.bytesOf(evictor) + pending.bytesOf(coldEvictor) > 0;
  if (victims.length === 0) return { steps, mustPause: !isCovered };
  encodeEvictForRules(w, victims);
  const mustPause = victims.length < WORTHWHILE_VICTIMS_MIN && visited > SCAN_ITEMS_MAX;
  return { steps, mustPause, onDone: () => releases.forEach((release) => release()) };
}

function isScanAtLock({ transactions }: ShardState, { usage }: Rule): boolean {
  for (let database = 0; database < DATABASE_COUNT; database++) {
    const hash = usage.scannedTo(database);
    if (hash < END_OF_HASHES) return transactions.isLocked(hash);
  }
  return false;
}

function scanStep(state: ReplicatedState): void {
  let itemsLeft = SCAN_ITEMS_MAX;
  for (let database = 0; database < DATABASE_COUNT && itemsLeft > 0; database++) {
    const fromHash = Math.min(...state.rules.list.map(({ usage }) => usage.scannedTo(database)));
    if (fromHash < END_OF_HASHES) itemsLeft -= scanDatabase(state, database, fromHash, itemsLeft);
  }
  for (let database = 0; database < DATABASE_COUNT && itemsLeft > 0 && hasRoomToIndex(state); database++) {
    const fromHash = Math.min(...state.rules.indexes.map((index) => index.indexedTo(database)));
    if (fromHash < END_OF_HASHES) itemsLeft -= indexDatabase(state, database, fromHash, itemsLeft);
  }
}

function hasRoomToIndex({ charge, budget }: ReplicatedState): boolean {
  return charge <= Math.min(budget.bytesMax || Infinity, SHARD_BYTES_MAX);
}

/** Like `scanDatabase`, but adds the keys to the indexes that lack them. */
function indexDatabase(state: ReplicatedState, database: number, fromHash: number, itemsMax: number): number {
  const { rules, found } = state;
  let nextHash = END_OF_HASHES;
  let lastHash = fromHash;
  let work = 0;
  state.scan(database, fromHash, () => {
    if (work >= itemsMax && found.hash !== lastHash) {
      nextHash = found.hash;
      return false;
    }
    lastHash = found.hash;
    work++;
    for (let rule = rules.ruleOf(found); rule !== null; rule = rule.parent) {
      if (rule.index === null || found.hash < rule.index.indexedTo(database)) continue;
      rule.index.insert(database, found);
      work += Math.floor((found.keyEnd - found.keyStart) / INDEXED_BYTES_PER_ITEM);
    }
    return true;
  });
  for (const index of rules.indexes) index.advance(database, nextHash);
  return work;
}

/**
 * Scans `itemsMax` items, plus any further items that have the same hash as the last one. Returns the work done, in
 * items.
 */
function scanDatabase(state: ReplicatedState, database: number, fromHash: number, itemsMax: number): number {
  const { rules, found, timestampMs } = state;
  const outliving: Uint8Array[] = [];
  let nextHash = END_OF_HASHES;
  let lastHash = fromHash;
  let work = 0;
  const visit = (): boolean => {
    const { hash } = found;
    const longest = rules.ruleOf(found);
    // The expiry of a locked key can't be shortened yet, so this step stops at the key and the next one starts there.
    const mustWait =
      state.transactions.isLocked(hash) && longest !== null && outlives(longest, found, timestampMs);
    if ((work >= itemsMax && hash !== lastHash) || (mustWait && (work === 0 || hash !== lastHash))) {
      nextHash = hash;
      return false;
    }
    lastHash = hash;
    work++;
    for (let rule = longest; rule !== null; rule = rule.parent) {
      if (rule.usage.isCounted(database, hash)) continue;
      rule.usage.add(database, chargeOfItem(found), 1);
      if (state.isOrphaned(database, found)) rule.usage.addOrphaned(database, chargeOfItem(found));
      if (found.isCold) rule.usage.addCold(database, chargeOfItem(found), 1);
      else rule.usage.chargesIn(database).add(lifetimeOf(found), chargeOfItem(found));
    }
    if (longest !== null && outlives(longest, found, timestampMs)) {
      // Keys that can't be changed now because of a slot migration are skipped. The scan is repeated after the slot
      // migration.
      if (state.mayChange(database, found))
        outliving.push(copyBytes(found.keyBytes, found.keyStart, found.keyEnd));
      if (found.forest === null) work += Math.floor(chargeOfItem(found) / REWRITTEN_BYTES_PER_ITEM);
    }
    return true;
  };
  state.scan(database, fromHash, visit);
  for (const { usage } of rules.list) usage.advance(database, nextHash);
  for (const key of outliving) {
    state.select(database);
    // Store the item again with its current expiry, which `putFoundWithExpiry` caps at the rule's TTL. Like any write,
    // this needs a lookup of the key first.
    state.find(key, 0, key.length, timestampMs);
    state.loadFound();
    state.putFoundWithExpiry(found.expiryMs);
  }
  return work;
}
