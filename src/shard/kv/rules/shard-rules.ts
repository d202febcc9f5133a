/**
 * A shard's prefix rules (docs/design/memory.md#prefix-rules). This class finds the rules for a key, rejects writes
 * that exceed their limits, and tracks their usage. A key is subject to every rule that matches it: the rule with the
 * longest prefix, and that rule's parents. When the rules change, the shard gets a new instance.
 *
 * An item is in one of two tiers: in memory, or on disk (the *cold* tier). To *demote* an item is to move it to disk.
 * An item's *charge* is the number of bytes that it counts for against the limits.
 */
import {
  ALL_SLOTS,
  ByteWriter,
  initialOwnership,
  type ByteReader,
  type Ownership,
} from '../../../foundation/base/index.js';
import { amountOf, PREFIX_FULL, type RuleAmounts } from '../../protocol/index.js';
import {
  chargeOfItem,
  Digest,
  Item,
  lifetimeOf,
  type EvictionOrder,
  type EvictionScope,
  type Lifetime,
  type StoredItem,
  type Table,
} from '../../store/index.js';
import type { WorkBudget } from '../../compute/index.js';
import type { OrderedIndex } from './ordered-index.js';
import { comparePrefix, putRuleList, readRuleList, type RuleList } from './rule-encoding.js';
import { Rule } from './rule.js';

/**
 * How far a command that pops an element and also stores data, such as LMOVE, may exceed a memory limit
 * (`ShardState.isDraining`). This lets workers empty a queue when memory is full. The value affects command results, so
 * changing it requires a new cluster version.
 */
export const DRAIN_OVERDRAFT_BYTES = 4 * 1024 * 1024;

/** The part of `ShardState` that the rules need when an item is stored. */
export interface WrittenShard {
  readonly table: Table;
  readonly database: number;
  readonly timestampMs: number;
  readonly isDraining: boolean;
  readonly work: WorkBudget;
  hasRoomInMemory(charge: number): boolean;
}

export class ShardRules {
  /** 0 until the shard gets its first rules. It never decreases. */
  readonly version: number;
  /** Sorted by prefix. */
  readonly list: Rule[] = [];
  /** The indexes of the `ordered` rules. */
  readonly indexes: readonly OrderedIndex[];
  readonly isEmpty: boolean;
  readonly hasLimits: boolean;
  /** Whether any rule allows keys to move to disk. */
  readonly hasTier: boolean;
  private readonly evictsAny: boolean;
  /** Whether any rule keeps keys that the cluster's policy would evict. */
  private readonly protectsAny: boolean;
  /** Whether reads have to be reported (`onRead`). */
  readonly hasEvictors: boolean;
  /** Whether any rule has `redeliver`, which requeues popped elements if the node that was delivering them dies. */
  readonly redelivers: boolean;
  /**
   * Set during writes that a limit must never reject, such as requeueing popped elements or committing a prepared
   * cross-shard transaction.
   */
  areLimitsSuspended = false;
  private readonly encodedList: Uint8Array;
  private readonly listDigest = new Digest();
  private readonly present = new Item();

  /** Each new rule inherits the usage and index of the rule in `former` that has the same prefix, if there is one. */
  constructor(list: RuleList, ownership: Ownership, former: ShardRules | null = null) {
    this.version = list.version;
    for (const options of list.rules) {
      const { prefix } = options;
      this.list.push(
        new Rule(
          options,
          this.match(prefix, 0, prefix.length),
          former?.withPrefix(prefix) ?? null,
          ownership,
        ),
      );
    }
    this.indexes = this.list.flatMap(({ index }) => index ?? []);
    this.isEmpty = this.list.length === 0;
    this.hasLimits = list.rules.some(({ bytesMax }) => bytesMax > 0);
    this.hasTier = this.list.some(({ hasTier }) => hasTier);
    this.evictsAny = this.list.some(({ evicts }) => evicts);
    this.protectsAny = this.hasTier || this.list.some(({ scope }) => scope !== null && scope !== 'all');
    this.hasEvictors = this.list.some(({ evictor }) => evictor !== null);
    this.redelivers = this.list.some(({ redelivers }) => redelivers);
    const w = new ByteWriter(64);
    putRuleList(w, list);
    this.encodedList = w.take();
    this.listDigest.bytes(this.encodedList, 0, this.encodedList.length);
  }

  /** Reads what `encode` wrote. */
  static load(reader: ByteReader, ownership: Ownership): ShardRules {
    const rules = new ShardRules(readRuleList(reader), ownership);
    for (const { usage } of rules.list) usage.load(reader);
    for (const index of rules.indexes) index.load(reader);
    return rules;
  }

  /** The same rules and usage, with the shares that belong to this ownership. */
  withOwnership(ownership: Ownership): ShardRules {
    if (this.isEmpty) return this;
    return new ShardRules(
      { version: this.version, rules: this.list.map(({ options }) => options) },
      ownership,
      this,
    );
  }

  /**
   * Call after `withOwnership`, with the rules before it. A shard that has lost keys doesn't know how many bytes of each
   * prefix they have. It takes each prefix to be as full as before, until the keys have been dropped.
   */
  onKeysMoved(former: ShardRules, gainsKeys: boolean): void {
    this.list.forEach(({ usage, share }, i) => {
      const formerShare = (former.list[i] as Rule).share;
      if (gainsKeys) usage.clearOrphaned();
      if (share < formerShare) {
        usage.disown(1 - share / formerShare);
        usage.withheldBytes = Math.ceil((usage.withheldBytes * share) / formerShare);
      }
      if (share > formerShare) usage.withheldBytes += usage.nextWithheldBytes;
      // No other shard has any of the prefix's keys.
      if (share === 1) usage.withheldBytes = 0;
      usage.nextWithheldBytes = 0;
    });
  }

  /** Call when the shard has received all keys of a slot migration. */
  onPrepared(sourceFullness: RuleAmounts): void {
    for (const rule of this.list) rule.onPrepared(amountOf(sourceFullness, rule.options.prefix));
  }

  /** The amounts that aren't 0. */
  amountsOf(amountOfRule: (rule: Rule) => number): RuleAmounts {
    return this.list
      .map((rule) => ({ prefix: rule.options.prefix, amount: amountOfRule(rule) }))
      .filter(({ amount }) => amount > 0);
  }

  /** Call when the shard has no orphaned keys. */
  clearOrphaned(): void {
    for (const { usage } of this.list) usage.clearOrphaned();
  }

  /** Records that an orphaned key grows or shrinks by this many bytes. */
  addOrphaned(database: number, item: StoredItem, bytes: number): void {
    for (let rule = this.ruleOf(item); rule !== null; rule = rule.parent)
      if (rule.usage.isCounted(database, item.hash)) rule.addOrphaned(database, bytes);
  }

  encode(w: ByteWriter): void {
    w.bytes(this.encodedList, 0, this.encodedList.length);
    for (const { usage } of this.list) usage.encode(w);
    for (const index of this.indexes) index.encode(w);
  }

  /** Mixes the rules and their usage into the hash of the state. */
  mixInto(digest: Digest): void {
    digest.word(this.listDigest.a);
    digest.word(this.listDigest.b);
    for (const { usage } of this.list) {
      digest.integer(usage.bytes);
      if (usage.coldBytes !== 0) digest.integer(usage.coldBytes);
      if (usage.orphanedBytes !== 0) digest.integer(usage.orphanedBytes);
      if (usage.withheldBytes !== 0) digest.integer(usage.withheldBytes);
    }
    for (const { charge } of this.indexes) digest.integer(charge);
  }

  /** What the indexes count against the shard's budget. They don't count against the rules' own limits. */
  get indexCharge(): number {
    let sum = 0;
    for (let i = 0; i < this.indexes.length; i++) sum += (this.indexes[i] as OrderedIndex).charge;
    return sum;
  }

  /** What creating the key `bytes[start, end)` adds to `indexCharge`, at most. */
  indexChargeOf(bytes: Uint8Array, start: number, end: number): number {
    let sum = 0;
    for (let rule = this.match(bytes, start, end); rule !== null; rule = rule.parent)
      sum += rule.index?.chargeOfKey(end - start) ?? 0;
    return sum;
  }

  /** Call when the shard's state is dropped, or when `next` replaces these rules. */
  releaseIndexes(next?: ShardRules): void {
    for (const index of this.indexes) if (next?.indexes.includes(index) !== true) index.release();
  }

  get memoryBytes(): number {
    let sum = this.indexCharge;
    for (const { evictor } of this.list) sum += evictor?.memoryBytes ?? 0;
    return sum;
  }

  /** The rule with the longest prefix that the key `bytes[start, end)` begins with. */
  match(bytes: Uint8Array, start: number, end: number): Rule | null {
    const { list } = this;
    // Binary search for the last rule whose prefix sorts at or before the key. Every rule that matches the key is
    // either that rule or one of its parents.
    let rule: Rule | null = null;
    let order = 0;
    for (let low = 0, high = list.length; low < high;) {
      const middle = (low + high) >>> 1;
      const compared = comparePrefix((list[middle] as Rule).options.prefix, bytes, start, end);
      if (compared > 0) high = middle;
      else {
        low = middle + 1;
        rule = list[middle] as Rule;
        order = compared;
      }
    }
    if (rule === null || order === 0) return rule;
    do rule = rule.parent;
    while (rule !== null && comparePrefix(rule.options.prefix, bytes, start, end) !== 0);
    return rule;
  }

  /**
   * Whether switching to the given rules could change what a write does, or make it much more expensive. That is the
   * case if they change a TTL or add the first cold tier. Such a switch must wait for prepared cross-shard transactions
   * to finish. A changed limit needn't wait, because limits are suspended while those transactions commit.
   */
  changesWrites({ rules }: RuleList): boolean {
    const timed = rules.filter(({ ttlMs }) => ttlMs > 0);
    return (
      timed.length !== this.list.filter(({ options }) => options.ttlMs > 0).length ||
      timed.some(({ prefix, ttlMs }) => this.withPrefix(prefix)?.options.ttlMs !== ttlMs) ||
      (!this.hasTier && rules.some(({ diskBytesMax = 0 }) => diskBytesMax > 0))
    );
  }

  ruleOf(item: StoredItem): Rule | null {
    return this.match(item.keyBytes, item.keyStart, item.keyEnd);
  }

  withPrefix(prefix: Uint8Array): Rule | null {
    const rule = this.match(prefix, 0, prefix.length);
    return rule?.options.prefix.length === prefix.length ? rule : null;
  }

  /** Whether the item may be evicted. `byDefault` applies if no rule decides. */
  mayEvict(item: StoredItem, byDefault: EvictionScope, keepsResults: boolean): boolean {
    const rule = this.ruleOf(item);
    const lifetime = lifetimeOf(item);
    if (keepsResults && (lifetime === 'evictableTag' || lifetime === 'protectedTag'))
      return this.mayEvictTag(lifetime, rule, byDefault);
    return isInScope(item, rule?.scope ?? byDefault, keepsResults);
  }

  /** A tag's marker is as evictable as the values that have the tag, unless its own rule is `never`. */
  mayEvictTag(
    lifetime: 'evictableTag' | 'protectedTag',
    rule: Rule | null,
    byDefault: EvictionScope,
  ): boolean {
    if (rule?.scope === 'none') return false;
    if (lifetime === 'evictableTag') return byDefault !== 'none' || this.evictsAny;
    // The values were protected when they were written, but the cluster may since have become a cache for all keys.
    return byDefault === 'all' && !this.protectsAny;
  }

  /** Whether the item's rules allow it to be evicted, to keep a prefix within its limit. */
  mayEvictForLimit(item: StoredItem, keepsResults: boolean): boolean {
    return isInScope(item, this.ruleOf(item)?.scope ?? 'none', keepsResults);
  }

  /** Whether the item may be evicted, and one of its rules needs to evict items from the item's tier. */
  isExcess(item: StoredItem, keepsResults: boolean): boolean {
    let rule = this.ruleOf(item);
    if (!isInScope(item, rule?.scope ?? 'none', keepsResults)) return false;
    while (rule !== null && (item.isCold ? rule.coldExcessBytes : rule.excessBytes) === 0) rule = rule.parent;
    return rule !== null;
  }

  /** Whether the item is in memory, and may go to disk. */
  mayDemote(item: StoredItem): boolean {
    return this.hasTier && !item.isCold && item.forest === null && this.ruleOf(item)?.hasDiskRoom === true;
  }

  /** Whether the item may move to disk, and one of its rules is over its memory limit and has a cold tier. */
  isToDemote(item: StoredItem): boolean {
    let rule = this.mayDemote(item) ? this.ruleOf(item) : null;
    while (rule !== null && (rule.diskBytesMax === 0 || rule.excessBytes === 0)) rule = rule.parent;
    return rule !== null;
  }

  /** Whether the item is allowed to have no expiry. */
  mayPersist(item: StoredItem): boolean {
    return (this.ruleOf(item)?.ttlMs ?? Infinity) === Infinity;
  }

  /**
   * The order that picks the items to evict or demote when the shard is full and the cluster's policy is `none`. It
   * applies only to items whose rule allows eviction or demotion.
   */
  get evictionOrder(): EvictionOrder | null {
    if (this.list.some(({ eviction }) => eviction === 'lfu')) return 'lfu';
    if (this.list.some(({ evicts }) => evicts)) return 'lru';
    return this.hasTier ? 'lfu' : null;
  }

  /** Whether any rule that evicts or demotes has items in memory. */
  get hasItemsToEvict(): boolean {
    for (const rule of this.list)
      if (rule.usage.itemsInMemory > 0 && (rule.evicts || rule.hasDiskRoom)) return true;
    return false;
  }

  /**
   * Call before `item` is stored. Caps its expiry unless `keepsExpiry` is set, chooses its tier, and counts it. Throws
   * `PREFIX_FULL`. `moved` is an item that the same command removes afterward, as in a rename. Only the key and the value
   * length of `moved` are read.
   */
  beforePut(shard: WrittenShard, item: StoredItem, moved: StoredItem | null, keepsExpiry = false): void {
    const { table, database, timestampMs: nowMs } = shard;
    const rule = this.ruleOf(item);
    item.isCold = false;
    if (rule === null) return;
    const { present } = this;
    // An expired item counts until it is removed.
    const exists = table.find(item.hash, item.keyBytes, item.keyStart, item.keyEnd, present, false);
    const replaced = exists ? chargeOfItem(present) : 0;
    const replacedLifetime = exists && !present.isCold ? lifetimeOf(present) : null;
    present.release();
    grow(
      this,
      rule,
      database,
      item.hash,
      chargeOfItem(item) - replaced,
      replaced === 0,
      moved,
      shard.isDraining,
    );
    if (replaced === 0) addToIndexes(rule, database, item, shard.work);
    if (!keepsExpiry) limitExpiry(rule, item, nowMs);
    noteCandidate(rule, item);
    const coldBefore = replacedLifetime === null ? replaced : 0;
    if (rule.hasTier || coldBefore > 0) place(rule, shard, item, coldBefore);
    if (replacedLifetime !== null) addInMemory(rule, database, item.hash, replacedLifetime, -replaced);
    if (!item.isCold) addInMemory(rule, database, item.hash, lifetimeOf(item), chargeOfItem(item));
  }

  /**
   * Call before the item's value is edited in place and grows by `addedBytes`. Throws `PREFIX_FULL`. An edit may change the
   * item's lifetime, so call the returned function with it after each piece.
   */
  beforeEdit(database: number, item: StoredItem, addedBytes: number): (lifetime: Lifetime) => void {
    const rule = this.ruleOf(item);
    const { hash } = item;
    grow(this, rule, database, hash, addedBytes, false, null, false);
    const charge = chargeOfItem(item) + addedBytes;
    let counted = lifetimeOf(item);
    addInMemory(rule, database, hash, counted, -chargeOfItem(item));
    addInMemory(rule, database, hash, counted, charge);
    return (lifetime) => {
      addInMemory(rule, database, hash, counted, -charge);
      addInMemory(rule, database, hash, (counted = lifetime), charge);
    };
  }

  /** Sets the expiry with which the found item is about to be stored, capped at the rule's TTL. */
  setExpiry({ database, timestampMs }: WrittenShard, item: StoredItem, expiryMs: number): void {
    const rule = this.ruleOf(item);
    if (!item.isCold) addInMemory(rule, database, item.hash, lifetimeOf(item), -chargeOfItem(item));
    item.expiryMs = expiryMs;
    if (rule !== null) {
      limitExpiry(rule, item, timestampMs);
      noteCandidate(rule, item);
    }
    if (!item.isCold) addInMemory(rule, database, item.hash, lifetimeOf(item), chargeOfItem(item));
  }

  /** Counts an item that is removed (-1) or restored (1), regardless of the limits. */
  count({ database, work }: Pick<WrittenShard, 'database' | 'work'>, item: StoredItem, change: 1 | -1): void {
    for (let rule = this.ruleOf(item); rule !== null; rule = rule.parent) {
      if (rule.usage.isCounted(database, item.hash))
        rule.usage.add(database, change * chargeOfItem(item), change);
      rule.index?.onChange(database, item, change, work);
    }
    if (item.isCold) this.countCold(database, item, change);
    else this.countInMemory(database, item, change);
  }

  /** Counts an item that is added to (1) or removed from (-1) memory. */
  countInMemory(database: number, item: StoredItem, change: 1 | -1): void {
    const rule = this.ruleOf(item);
    if (rule !== null) addInMemory(rule, database, item.hash, lifetimeOf(item), change * chargeOfItem(item));
  }

  /** Counts an item that is added to (1) or removed from (-1) the cold tier. */
  countCold(database: number, item: StoredItem, change: 1 | -1): void {
    const rule = this.ruleOf(item);
    if (rule !== null) addCold(rule, database, item.hash, change * chargeOfItem(item), change);
  }

  /** Indexes an item that was loaded from a snapshot, and counts what the snapshot's header doesn't. */
  onLoaded(database: number, item: StoredItem): void {
    if (this.indexes.length > 0) addToIndexes(this.ruleOf(item), database, item, null);
    if (item.isCold) this.countCold(database, item, 1);
    else this.countInMemory(database, item, 1);
  }

  onCleared(database: number): void {
    for (const { usage } of this.list) usage.clear(database);
    for (const index of this.indexes) index.clear(database);
  }

  onSwapped(a: number, b: number): void {
    for (const rule of this.list) {
      rule.usage.swap(a, b);
      rule.index?.swap(a, b);
      rule.searchAgain();
    }
  }
}

export const NO_RULES = new ShardRules({ version: 0, rules: [] }, initialOwnership(ALL_SLOTS));

export function hasPrefixOf(rule: Rule, item: StoredItem): boolean {
  return comparePrefix(rule.options.prefix, item.keyBytes, item.keyStart, item.keyEnd) === 0;
}

/** Whether the item would live longer than its rule allows. */
export function outlives(rule: Pick<Rule, 'ttlMs'>, item: StoredItem, nowMs: number): boolean {
  return (item.expiryMs || Infinity) > nowMs + rule.ttlMs;
}

function limitExpiry(longest: Rule, item: StoredItem, nowMs: number): void {
  if (outlives(longest, item, nowMs)) item.expiryMs = nowMs + longest.ttlMs;
}

/** Restarts the rule's search for items to evict or demote, if this may be one. */
function noteCandidate(longest: Rule, item: StoredItem): void {
  if (longest.hasTier || isInScope(item, longest.scope ?? 'none', false)) longest.searchAgain();
}

/** Whether a scope covers the item. The leader asks this, and so does each replica when it applies an eviction. */
function isInScope(item: StoredItem, scope: EvictionScope, keepsResults: boolean): boolean {
  if (scope === 'none') return false;
  const lifetime = lifetimeOf(item);
  if (lifetime === 'result') return !keepsResults;
  if (lifetime === 'evictableTag' || lifetime === 'protectedTag')
    return keepsResults ? lifetime === 'evictableTag' : scope === 'all' || item.expiryMs !== 0;
  return lifetime === 'expiring' || (lifetime === 'lasting' && scope === 'all');
}

/**
 * Chooses the tier for an item that is being written and has already been counted. `coldBefore` is the charge of the
 * cold item that it replaces, or 0. A cold key stays cold, so that overwriting it takes no extra memory, unless it
 * grows and its rule is out of disk space. Any other key goes straight to disk if memory is full and its rule has disk
 * space. That happens when writes arrive faster than the leader can demote items. A large collection always stays in
 * memory.
 */
function place(longest: Rule, shard: WrittenShard, item: StoredItem, coldBefore: number): void {
  const { database } = shard;
  const charge = chargeOfItem(item);
  if (item.forest !== null) item.isCold = false;
  else if (coldBefore > 0) item.isCold = charge <= coldBefore || longest.hasDiskRoom;
  else item.isCold = !(longest.hasMemoryFor(0) && shard.hasRoomInMemory(charge)) && longest.hasDiskRoom;
  if (coldBefore > 0) addCold(longest, database, item.hash, -coldBefore, -1);
  if (item.isCold) addCold(longest, database, item.hash, charge, 1);
}

function addToIndexes(
  longest: Rule | null,
  database: number,
  item: StoredItem,
  work: WorkBudget | null,
): void {
  for (let rule = longest; rule !== null; rule = rule.parent) rule.index?.onChange(database, item, 1, work);
}

function addInMemory(
  longest: Rule | null,
  database: number,
  hash: number,
  lifetime: Lifetime,
  bytes: number,
): void {
  for (let rule = longest; rule !== null; rule = rule.parent)
    if (rule.usage.isCounted(database, hash)) rule.usage.chargesIn(database).add(lifetime, bytes);
}

function addCold(longest: Rule, database: number, hash: number, bytes: number, items: number): void {
  for (let rule: Rule | null = longest; rule !== null; rule = rule.parent) {
    if (rule.usage.isCounted(database, hash)) rule.usage.addCold(database, bytes, items);
  }
  longest.searchAgain();
}

/**
 * Adds `bytes` to the usage of a rule and all its parents, or to none of them. A write that adds nothing is never
 * rejected.
 */
function grow(
  { areLimitsSuspended }: ShardRules,
  longest: Rule | null,
  database: number,
  hash: number,
  bytes: number,
  isNew: boolean,
  moved: StoredItem | null,
  isDraining: boolean,
): void {
  for (let rule = longest; rule !== null; rule = rule.parent) {
    const added = moved !== null && hasPrefixOf(rule, moved) ? bytes - chargeOfItem(moved) : bytes;
    if (added <= 0 || rule.usage.bytes + added <= rule.ceilingBytes || areLimitsSuspended) continue;
    if (isDraining && rule.usage.bytes <= rule.ceilingBytes + DRAIN_OVERDRAFT_BYTES) continue;
    rule.onWriteRejected();
    throw PREFIX_FULL;
  }
  for (let rule = longest; rule !== null; rule = rule.parent) {
    if (rule.usage.isCounted(database, hash)) rule.usage.add(database, bytes, isNew ? 1 : 0);
  }
}
