/**
 * A rule sets options, such as a TTL or a memory limit, for the keys with a given prefix. `Rule` is an active rule in a
 * shard: its options, the options that it inherits from rules with shorter prefixes, and its usage.
 */
import type { Ownership } from '../../../foundation/base/index.js';
import { POLICY_PARTS, type EvictionScope } from '../../store/index.js';
import { OrderedIndex } from './ordered-index.js';
import type { RuleEviction, RuleOptions } from './rule-encoding.js';
import { RuleEvictor } from './rule-evictor.js';
import { partOfLimit, shareOfRule } from './rule-share.js';
import { RuleUsage } from './rule-usage.js';

/**
 * A rule that evicts items or moves them to disk may exceed its limit until the leader has freed enough space. The
 * allowed excess, or overdraft, is `OVERDRAFT_SHARE` of the limit or `OVERDRAFT_BYTES`, whichever is larger. It is
 * never more than the limit itself. Both constants affect command results, so changing them requires a new cluster
 * version.
 */
const OVERDRAFT_SHARE = 1 / 8;
const OVERDRAFT_BYTES = 1024 * 1024;
/** The `fullness` of a rule that has no room left. */
const FULL = 2 ** 24;

export class Rule {
  readonly usage: RuleUsage;
  /** Null unless this rule itself is `ordered`. */
  readonly index: OrderedIndex | null;
  /** The shortest TTL among this rule and its parents, or Infinity if there is none. */
  readonly ttlMs: number;
  /** This rule's eviction policy, or that of the nearest parent that has one. */
  readonly eviction: RuleEviction;
  /** The keys that `eviction` allows to be evicted, or null if the cluster's policy decides. */
  readonly scope: EvictionScope | null;
  /** Whether `eviction` allows items to be evicted regardless of the cluster's policy. */
  readonly evicts: boolean;
  /**
   * Whether this rule or a parent sets `redeliver`, which requeues popped elements if the popping node dies before it
   * confirms their delivery.
   */
  readonly redelivers: boolean;
  /** The fraction of the rule's limits that this shard has. */
  readonly share: number;
  /** This shard's part of the rule's own memory limit, or 0 if there is none. */
  readonly bytesMax: number;
  /** The same for the limit on cold items (items on disk). */
  readonly diskBytesMax: number;
  /** Whether this rule or a parent allows keys to move to disk (docs/design/storage.md#cold-tier). */
  readonly hasTier: boolean;
  /** `ceilingBytes` without orphaned keys. */
  private readonly ownCeilingBytes: number;
  /** How much the running slot migration would raise that, if the rule `hasHardLimit`. */
  private readonly gainedBytes: number;
  /**
   * The memory from which on keys move to disk. While a slot migration copies keys here, it includes their share, or
   * they would all arrive on disk.
   */
  private readonly tierBytesMax: number;
  /**
   * Chooses which in-memory items to evict or move to disk. Null if the rule has no memory limit, or neither evicts nor
   * has a disk limit. Not part of the replicated state.
   */
  readonly evictor: RuleEvictor | null = null;
  /** Chooses which items on disk to evict. Null unless the rule evicts. */
  readonly coldEvictor: RuleEvictor | null = null;
  /** The number of writes rejected since the node last collected this count. Not part of the replicated state. */
  rejectedWrites = 0;
  /** Whether the leader's last command for this rule built its index. Not part of the replicated state. */
  hasJustIndexed = false;

  constructor(
    readonly options: RuleOptions,
    /** The rule with the next shorter prefix that also matches this rule's keys. */
    readonly parent: Rule | null,
    /** The rule with the same prefix that this one replaces. */
    former: Rule | null,
    ownership: Ownership,
  ) {
    const { prefix, ttlMs, eviction } = options;
    const share = (this.share = shareOfRule(prefix, ownership));
    const bytesMax = (this.bytesMax = partOfLimit(options.bytesMax, share));
    const diskBytesMax = partOfLimit(options.diskBytesMax ?? 0, share);
    const nextShare = ownership.next === null ? share : shareOfRule(prefix, ownership.next);
    this.tierBytesMax = partOfLimit(options.bytesMax, Math.max(share, nextShare));
    this.usage = former?.usage ?? new RuleUsage();
    this.index = options.ordered ? (former?.index ?? new OrderedIndex(options.prefix)) : null;
    this.ttlMs = Math.min(ttlMs || Infinity, parent?.ttlMs ?? Infinity);
    if (former !== null && this.ttlMs < former.ttlMs) this.usage.scanAgain();
    this.eviction = eviction === 'inherited' && parent !== null ? parent.eviction : eviction;
    this.scope = scopeOf(this.eviction);
    this.evicts = this.scope !== null && this.scope !== 'none';
    this.redelivers = options.redeliver === true || parent?.redelivers === true;
    this.diskBytesMax = diskBytesMax;
    this.hasTier = diskBytesMax > 0 || parent?.hasTier === true;
    // Writes are checked against the sum, so unused memory allowance can be spent on disk. A rule with only a memory limit
    // counts the keys that a parent's tier has moved to disk too.
    this.ownCeilingBytes = bytesMax === 0 ? Infinity : this.ceilingOf(bytesMax + diskBytesMax);
    this.gainedBytes =
      partOfLimit(options.bytesMax + (options.diskBytesMax ?? 0), nextShare) - this.ownCeilingBytes;
    if (this.evicts) this.coldEvictor = new RuleEvictor('oldest', this.usage, options.prefix);
    if (bytesMax === 0 || (!this.evicts && diskBytesMax === 0)) return;
    const policy = this.evicts && this.eviction !== 'lfu' ? 'lru' : 'lfu';
    this.evictor =
      former?.evictor?.policy === policy
        ? former.evictor
        : new RuleEvictor(policy, this.usage, options.prefix);
    this.evictor.searchAgain();
  }

  /**
   * A write is rejected if it would raise the combined memory and disk usage above this value. Infinity means no limit.
   * Orphaned keys count against their owner's share, so they raise it.
   */
  get ceilingBytes(): number {
    return this.ownCeilingBytes + this.usage.orphanedBytes - this.withheldBytes;
  }

  /** Whether the rule has a limit, and nothing would remove an excess. */
  private get hasHardLimit(): boolean {
    return this.bytesMax > 0 && !this.evicts;
  }

  get withheldBytes(): number {
    return this.hasHardLimit ? this.usage.withheldBytes : 0;
  }

  /** What the shard holds beyond its part of a hard limit. */
  get overshootBytes(): number {
    return this.hasHardLimit ? Math.max(0, this.usage.bytes - this.ownCeilingBytes) : 0;
  }

  /** How much of the shard's part of a hard limit is used or withheld, from 0 to `FULL`. */
  get fullness(): number {
    if (!this.hasHardLimit) return 0;
    const takenBytes = this.usage.bytes - this.usage.orphanedBytes + this.withheldBytes;
    return Math.ceil(FULL * Math.min(1, takenBytes / this.ownCeilingBytes));
  }

  /** The part that a target gains must be as full as the source's was, however few of the prefix's keys came with it. */
  onPrepared(sourceFullness: number): void {
    if (!this.hasHardLimit) return;
    const takenBytes = Math.floor(this.gainedBytes * Math.min(1, sourceFullness / FULL));
    this.usage.nextWithheldBytes = Math.max(0, takenBytes - this.usage.orphanedBytes);
  }

  /** Likewise, a source gains no room by dropping more orphaned keys than it has estimated. */
  addOrphaned(database: number, bytes: number): void {
    const { usage } = this;
    const expectedBytes = usage.orphanedBytes + bytes;
    usage.addOrphaned(database, bytes);
    if (this.hasHardLimit && this.share < 1) usage.withheldBytes += usage.orphanedBytes - expectedBytes;
  }

  /** How many bytes of items in memory the rule has to evict or move to disk. */
  get excessBytes(): number {
    const { usage } = this;
    if (this.evictor === null) return 0;
    if (this.diskBytesMax > 0) return Math.max(0, usage.bytesInMemory - this.tierBytesMax);
    return Math.max(0, usage.bytes - usage.orphanedBytes - this.bytesMax);
  }

  /** How many bytes of cold items the rule has to evict. */
  get coldExcessBytes(): number {
    const { coldBytes, orphanedBytes } = this.usage;
    if (!this.evicts || coldBytes === 0) return 0;
    if (this.diskBytesMax === 0) return Math.min(coldBytes, this.excessBytes);
    return Math.max(0, coldBytes - orphanedBytes - this.diskBytesMax);
  }

  /**
   * Whether another of this rule's keys may move to disk. The key's size isn't considered, so the disk limit can be
   * exceeded by one key.
   */
  get hasDiskRoom(): boolean {
    const { diskBytesMax, parent, usage } = this;
    if (diskBytesMax > 0 && usage.coldBytes - usage.orphanedBytes >= this.ceilingOf(diskBytesMax))
      return false;
    return parent?.hasTier === true ? parent.hasDiskRoom : diskBytesMax > 0;
  }

  /** Whether this many additional bytes may stay in memory until the leader has moved other items to disk. */
  hasMemoryFor(bytes: number): boolean {
    const isBounded = this.diskBytesMax > 0 && this.tierBytesMax > 0;
    if (isBounded && this.usage.bytesInMemory + bytes > withOverdraft(this.tierBytesMax)) return false;
    return this.parent?.hasMemoryFor(bytes) ?? true;
  }

  onWriteRejected(): void {
    this.rejectedWrites++;
  }

  /** Notifies the evictors of this rule and its parents that there may be new items to evict. */
  searchAgain(): void {
    this.evictor?.searchAgain();
    this.coldEvictor?.searchAgain();
    this.parent?.searchAgain();
  }

  private ceilingOf(limitBytes: number): number {
    return this.evicts ? withOverdraft(limitBytes) : limitBytes;
  }
}

function scopeOf(eviction: RuleEviction): EvictionScope | null {
  return eviction === 'inherited' ? null : POLICY_PARTS[eviction === 'never' ? 'none' : eviction].scope;
}

function withOverdraft(limitBytes: number): number {
  return (
    limitBytes + Math.max(Math.floor(limitBytes * OVERDRAFT_SHARE), Math.min(limitBytes, OVERDRAFT_BYTES))
  );
}
