/**
 * Which of a shard's items may be evicted or moved to disk when its memory is full, and how many bytes they take
 * (docs/design/memory.md#what-is-evictable). `has` and `bytes` state the same rule, for one item and for all of them.
 *
 * The count is too high by the keys that a transaction or a slot migration holds, and by the large collections under a rule
 * with a cold tier. It is approximate while a new rule counts its keys.
 */
import { DATABASE_COUNT } from '../../protocol/index.js';
import type { EvictionCandidates, EvictionScope, Item, LifetimeCharges } from '../../store/index.js';
import type { Rule } from '../rules/rule.js';
import type { ShardState } from './shard-state.js';

const TAG_LIFETIMES = ['evictableTag', 'protectedTag'] as const;

export class EvictableItems implements EvictionCandidates {
  constructor(
    private readonly state: ShardState,
    /** The scope of the cluster's policy. It applies to the keys for which no rule decides. */
    private readonly scope: EvictionScope,
    /** Whether items may only move to disk for now, whatever the policy and the rules say. */
    private readonly keepsKeys = (): boolean => false,
  ) {}

  get timestampMs(): number {
    return this.state.timestampMs;
  }

  /** Whether the item that is being swept may be evicted or moved to disk. */
  has(item: Item): boolean {
    const { state } = this;
    const database = state.databases.sweptDatabase;
    const mayDelete =
      !this.keepsKeys() &&
      state.rules.mayEvict(item, this.scope, state.keepsResults) &&
      !state.placements.isQueue(database) &&
      state.mayChange(database, item);
    return mayDelete || state.rules.mayDemote(item);
  }

  /**
   * The charges of those items, and their part of the indexes. It includes items that must stay for a while, because a
   * transaction has locked them or a slot migration is moving them, and the large collections of a cold tier.
   */
  get bytes(): number {
    const { databases, rules } = this.state;
    let sum = 0;
    for (let database = 0; database < DATABASE_COUNT; database++) {
      const { charges } = databases.toRead(database);
      if (charges.total === 0) continue;
      sum += this.partOf(charges, database, null);
      // A rule's keys have been counted as its parent's so far.
      for (const rule of rules.list) {
        const ofRule = rule.usage.chargesIn(database);
        const bytes = this.partOf(ofRule, database, rule);
        sum += bytes - this.partOf(ofRule, database, rule.parent);
        if (rule.index !== null && !rule.hasTier && bytes > 0)
          sum += Math.floor((rule.index.charge * bytes) / rule.usage.bytesInMemory);
      }
    }
    // A rule that is still counting its keys may have fewer than a rule with a longer prefix.
    return Math.max(0, sum);
  }

  private partOf(charges: LifetimeCharges, database: number, rule: Rule | null): number {
    if (rule?.hasDiskRoom === true) return charges.total;
    const { placements, rules, keepsResults } = this.state;
    if (placements.isQueue(database) || this.keepsKeys()) return 0;
    const scope = rule?.scope ?? this.scope;
    let tags = 0;
    for (const lifetime of TAG_LIFETIMES)
      if (keepsResults ? rules.mayEvictTag(lifetime, rule, this.scope) : scope !== 'none')
        tags += charges[lifetime];
    if (scope === 'none') return tags;
    const expiring = tags + charges.expiring + (keepsResults ? 0 : charges.result);
    return scope === 'all' ? charges.lasting + expiring : expiring;
  }
}
