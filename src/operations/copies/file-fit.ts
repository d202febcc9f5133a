/**
 * Decides whether a file certainly can't fit in a cluster. Every doubt counts in the file's favor, because a file that
 * would load must never be refused.
 */
import { QuorateError } from '../../foundation/base/index.js';
import type { PrefixRule } from '../../foundation/settings/index.js';
import { SCRIPT_OVERDRAFT_BYTES } from '../../shard/kv/index.js';
import { POLICY_PARTS } from '../../shard/store/index.js';
import { savedBytesOf } from '../compression.js';
import { bytesText, count } from '../text.js';
import type { Capacity } from './capacity.js';
import { keyIdOf } from './copy-counts.js';
import { KeyPrefixes } from './key-prefixes.js';
import type { StoredKey } from './stored-keys.js';

/** The shards get 7/8 of the limit. An import may add a tenth to that, and a shard may exceed its budget by 1/16. */
const BYTES_RATIO = 33 / 32;
/** The same for the number of keys, where nothing is set aside. */
const KEYS_RATIO = 6 / 5;
/** A rule may be exceeded by as much as its limit. */
const RULE_RATIO = 2;
/** A key that expires this soon may make room while the file is being written. */
const SOON_MS = 60_000;
/** This many keys are remembered, to notice a file that lists keys more than once. */
const REMEMBERED_MAX = 100_000;

interface RuleUse {
  readonly rule: PrefixRule;
  readonly prefix: KeyPrefixes;
}

/** A key that stays in memory. */
interface Staying {
  readonly bytes: number;
  readonly rules: readonly RuleUse[];
}

class Totals {
  keys = 0;
  bytes = 0;
  readonly bytesByRule = new Map<PrefixRule, number>();

  add(key: Staying | null): void {
    if (key === null) return;
    this.keys++;
    this.bytes += key.bytes;
    for (const { rule } of key.rules)
      this.bytesByRule.set(rule, (this.bytesByRule.get(rule) ?? 0) + key.bytes);
  }
}

export interface FitOptions {
  /** Whether the import provides all of the cluster's keys, so that none is evicted for lack of memory. */
  readonly isWhole: boolean;
  /** With placements, several shards may each get a rule's whole limit. */
  readonly hasPlacements: boolean;
  readonly nowMs: number;
}

export class FileFit {
  /** The longest prefix comes first. */
  private readonly rules: readonly RuleUse[];
  private readonly all = new Totals();
  private readonly remembered = new Map<string, Staying | null>();
  private hasRepeats = false;

  constructor(
    private readonly capacity: Capacity,
    private readonly options: FitOptions,
  ) {
    this.rules = capacity.rules
      .toSorted((a, b) => b.pattern.length - a.pattern.length)
      .map((rule) => ({ rule, prefix: new KeyPrefixes([rule.pattern.slice(0, -1)]) }));
  }

  /** The key as the cluster will store it. */
  asStored(stored: StoredKey): StoredKey {
    const { entry, bytes } = stored;
    if (!this.capacity.mayCompressKey(entry.key, 0, entry.key.length)) return stored;
    return { ...stored, bytes: bytes - savedBytesOf(entry) };
  }

  /** Call it for each key that will be written. */
  add(key: StoredKey): void {
    const staying = this.stayingOf(key);
    this.all.add(staying);
    const id = keyIdOf(key.entry);
    if (id === null) return;
    const isRepeat = this.remembered.has(id);
    this.hasRepeats ||= isRepeat;
    if (isRepeat || this.remembered.size < REMEMBERED_MAX) this.remembered.set(id, staying);
  }

  /** Throws REJECTED if the keys can't fit. */
  check(name: string): void {
    const { bytesMax, keysMax, shards, settings } = this.capacity;
    const { keys, bytes, bytesByRule } = this.totals();
    const which = this.options.isWhole ? 'its keys' : "its keys that can't be evicted";
    const refuse = (sizes: string, remedy: string): never => {
      throw new QuorateError('REJECTED', `${name} doesn't fit: ${sizes}`, {
        next: `nothing was changed; ${remedy}, or select fewer keys with --prefix`,
      });
    };
    // An import adds shards for its data, and each one that can't evict gets a further allowance.
    const allowance = (shards + Math.floor((2 * bytes) / settings.splitBytes)) * SCRIPT_OVERDRAFT_BYTES;
    if (bytes > BYTES_RATIO * (bytesMax + allowance))
      refuse(
        `${which} need ${bytesText(bytes)} of memory, and the cluster has ${bytesText(bytesMax)} for each replica of its data`,
        'raise memory.max or add nodes',
      );
    if (keys > KEYS_RATIO * keysMax + shards)
      refuse(
        `${which} number ${keys}, and the cluster can hold ${count(Math.floor(keysMax), 'key')}`,
        'raise memory.maxItems or add nodes',
      );
    if (this.options.hasPlacements) return;
    for (const [{ pattern, maxMemoryBytes }, ruleBytes] of bytesByRule)
      if (maxMemoryBytes !== null && ruleBytes > RULE_RATIO * maxMemoryBytes)
        refuse(
          `${which} need ${bytesText(ruleBytes)} of memory under the rule ${pattern}, which allows ${bytesText(maxMemoryBytes)}`,
          "raise the rule's --max-memory",
        );
  }

  /** A key's last value wins. If keys repeat, only the remembered ones are known to be distinct. */
  private totals(): Totals {
    if (!this.hasRepeats) return this.all;
    const totals = new Totals();
    for (const key of this.remembered.values()) totals.add(key);
    return totals;
  }

  /** Null if the key may expire, move to disk or be evicted during the import. */
  private stayingOf({ entry, bytes, firstExpiryMs }: StoredKey): Staying | null {
    const { isWhole, nowMs } = this.options;
    const rules = this.rules.filter(({ prefix }) => prefix.includes(entry.key));
    const ttlMs = Math.min(firstExpiryMs - nowMs, ...rules.map(({ rule }) => rule.ttlMs ?? Infinity));
    if (ttlMs < SOON_MS || rules.some(({ rule }) => rule.maxDiskBytes !== null)) return null;
    const ownPolicy = rules.find(({ rule }) => rule.evict !== null)?.rule.evict ?? null;
    // In a whole import, only a rule's own limit evicts.
    const isLimited = ownPolicy !== null && rules.some(({ rule }) => rule.maxMemoryBytes !== null);
    if (isWhole && !isLimited) return { bytes, rules };
    const policy = ownPolicy ?? this.capacity.settings.evictionPolicy;
    const { scope } = POLICY_PARTS[policy === 'never' ? 'none' : policy];
    if (scope === 'all' || (scope === 'expiring' && ttlMs !== Infinity)) return null;
    return { bytes, rules };
  }
}
