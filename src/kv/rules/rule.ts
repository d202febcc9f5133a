/** One rule in force in a shard: its options, what it inherits from rules with shorter prefixes, and its usage. */
import type { RuleEviction, RuleOptions } from './rule-encoding.js';
import { RuleEvictor } from './rule-evictor.js';
import { RuleUsage } from './rule-usage.js';

/**
 * A rule that evicts may exceed its limit until the leader has evicted: by this share of the limit, and a small limit by its
 * own size up to this many bytes. Both decide results, so they belong to the cluster version.
 */
const OVERDRAFT_SHARE = 1 / 8;
const OVERDRAFT_BYTES = 1024 * 1024;

export class Rule {
  readonly usage: RuleUsage;
  /** The shortest time to live of this rule and its parents; Infinity: none. */
  readonly ttlMs: number;
  /** The eviction of this rule, or of the nearest parent that has one. */
  readonly eviction: RuleEviction;
  /** Whether that eviction lets keys go, whatever the cluster's policy is. */
  readonly evicts: boolean;
  /** A write is refused if it would raise the usage above this; Infinity: never. */
  readonly ceilingBytes: number;
  /** Null unless the rule evicts to stay within a limit. Not part of the state. */
  readonly evictor: RuleEvictor | null = null;
  /** Writes that were refused since the node last took this number. Not part of the state. */
  refusedWrites = 0;

  constructor(
    readonly options: RuleOptions,
    /** The rule with the longest prefix that this rule's prefix begins with. */
    readonly parent: Rule | null,
    /** The rule with the same prefix that this one replaces. */
    former: Rule | null,
  ) {
    const { bytesMax, ttlMs, eviction } = options;
    this.usage = former?.usage ?? new RuleUsage();
    this.ttlMs = Math.min(ttlMs || Infinity, parent?.ttlMs ?? Infinity);
    if (former !== null && this.ttlMs < former.ttlMs) this.usage.scanAgain();
    this.eviction = eviction === 'inherited' && parent !== null ? parent.eviction : eviction;
    this.evicts = this.eviction !== 'inherited' && this.eviction !== 'never';
    this.ceilingBytes = bytesMax || Infinity;
    if (!this.evicts || bytesMax === 0) return;
    this.ceilingBytes += Math.max(
      Math.floor(bytesMax * OVERDRAFT_SHARE),
      Math.min(bytesMax, OVERDRAFT_BYTES),
    );
    const kept = former?.eviction === this.eviction ? former.evictor : null;
    this.evictor = kept ?? new RuleEvictor(this.eviction === 'lfu' ? 'lfu' : 'lru', this.usage);
    this.evictor.searchAgain();
  }

  /** How many bytes the rule has to evict. */
  get excessBytes(): number {
    return this.evictor === null ? 0 : Math.max(0, this.usage.bytes - this.options.bytesMax);
  }

  /** Whether the rule lets an item with this expiry be evicted; `byDefault` if it leaves that to the cluster's policy. */
  mayEvict(expiryMs: number, byDefault: boolean): boolean {
    if (this.eviction === 'inherited') return byDefault;
    return this.eviction === 'volatile' ? expiryMs !== 0 : this.evicts;
  }
}
