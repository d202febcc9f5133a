/** Finds the prefixes that would reject the next write because of their rule's limit, in the shards that this node leads. */
import { decodeUtf8, hasSlots, type MetricsRegistry } from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import type { Rule, Kv } from '../../shard/kv/index.js';
import { findWriteSizes, lacksRoom, neededAfterRejection, type Room } from './next-write.js';

export interface FullPrefixesDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly metrics: MetricsRegistry;
}

interface LimitedRule {
  readonly rule: Rule;
  readonly kv: Kv;
}

export class FullPrefixes {
  private rejectedCount = 0;
  /** See `neededAfterRejection`. The key is the rule's usage, which outlasts changes of the rules. */
  private readonly neededBytes = new WeakMap<Rule['usage'], number>();
  /** The last result of `findWriteSizes`, which holds until the rule's usage changes. */
  private readonly writes = new WeakMap<Rule['usage'], { readonly room: Room; readonly sizes: number[] }>();

  constructor(private readonly deps: FullPrefixesDeps) {}

  poll(): void {
    const rejecting = this.takeRejectingPatterns();
    for (const limited of this.limitedRules()) {
      const { rule } = limited;
      const { usage } = rule;
      if (rejecting.has(patternOf(rule))) this.neededBytes.set(usage, neededAfterRejection(roomOf(rule)));
      else if (this.neededBytes.has(usage) && !this.isFull(limited)) this.neededBytes.delete(usage);
    }
  }

  /** The number of full shards for each rule's pattern. */
  count(): Map<string, number> {
    const full = Map.groupBy(
      this.limitedRules().filter((limited) => this.isFull(limited)),
      ({ rule }) => patternOf(rule),
    );
    return new Map([...full].map(([pattern, rules]) => [pattern, rules.length]));
  }

  private isFull(limited: LimitedRule): boolean {
    const { rule } = limited;
    const room = roomOf(rule);
    return (
      room.freeBytes < (this.neededBytes.get(rule.usage) ?? 0) ||
      lacksRoom(room, () => this.writeSizesOf(limited, room))
    );
  }

  private writeSizesOf({ rule, kv }: LimitedRule, room: Room): number[] {
    // Such a rule makes room for a large write.
    if (rule.evicts || rule.hasTier) return [];
    const last = this.writes.get(rule.usage);
    if (last?.room.usedBytes === room.usedBytes && last.room.keys === room.keys) return last.sizes;
    const sizes = findWriteSizes(kv, room, (item) => {
      let matching = kv.rules.ruleOf(item) ?? null;
      while (matching !== null && matching !== rule) matching = matching.parent;
      return matching !== null;
    });
    this.writes.set(rule.usage, { room, sizes });
    return sizes;
  }

  /** Empty unless a rule has rejected a write since the last call. */
  private takeRejectingPatterns(): Set<string | undefined> {
    const { metrics } = this.deps;
    const before = this.rejectedCount;
    this.rejectedCount = metrics.sum('rule_rejected_total');
    if (this.rejectedCount === before) return new Set();
    const samples =
      metrics
        .list()
        .find(({ name }) => name === 'rule_full_shards')
        ?.read?.() ?? [];
    return new Set(samples.filter(({ value }) => value > 0).map(({ labels }) => labels['rule']));
  }

  private limitedRules(): LimitedRule[] {
    return [...this.deps.host.shards()].flatMap(({ serves, kv }) =>
      serves && kv.rules.hasLimits && hasSlots(kv.ownership)
        ? kv.rules.list.filter(({ bytesMax }) => bytesMax > 0).map((rule) => ({ rule, kv }))
        : [],
    );
  }
}

/** A rule that evicts stays well below its ceiling, unless its keys can't be evicted. */
function roomOf({ ceilingBytes, usage }: Rule): Room {
  const { bytes, items } = usage;
  return { freeBytes: ceilingBytes - bytes, limitBytes: ceilingBytes, usedBytes: bytes, keys: items };
}

export function patternOf({ options }: Rule): string {
  return `${decodeUtf8(options.prefix)}*`;
}
