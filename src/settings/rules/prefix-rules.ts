/**
 * Rules by key prefix, as administrators write them. The meta group stores each as a setting of the cluster:
 *
 *   rule:session:*  =  ttl=30m max-memory=1gb max-disk=20gb evict=lru redeliver=true
 */
import { describeByteSize, describeDurationMs, parseByteSize, parseDurationMs } from '../units.js';

/** The name of a rule's setting is this, followed by its pattern. */
export const RULE_SETTING = 'rule:';
export const RULES_MAX = 128;
/** What the meta group's limit for the name of a setting leaves. */
const PREFIX_LENGTH_MAX = 58;
const TTL_MS_MAX = 3650 * 86_400_000;
const BYTES_MIN = 1024;
const EVICTIONS = ['never', 'lfu', 'lru', 'volatile'] as const;
const PATTERN = /^[^*?[\\'"\s\p{C}]*\*$/u;

export interface PrefixRule {
  /** The prefix, followed by `*`. */
  readonly pattern: string;
  /** The longest time to live. Here and below null means that the rule doesn't say. */
  readonly ttlMs: number | null;
  /** For all shards together. */
  readonly maxMemoryBytes: number | null;
  /** The same for keys that go to disk when memory has no room for them. */
  readonly maxDiskBytes: number | null;
  readonly evict: (typeof EVICTIONS)[number] | null;
  /** An element that was popped through a node that died before it replied is put back. */
  readonly redeliver: boolean;
}

export type RuleOrProblem =
  | { readonly ok: true; readonly rule: PrefixRule }
  | { readonly ok: false; readonly problem: string };

/** What is wrong with a rule's pattern; null if nothing. */
export function patternProblem(pattern: string): string | null {
  if (PATTERN.test(pattern) && pattern.length <= PREFIX_LENGTH_MAX + 1) return null;
  return (
    `expected a prefix and one * at its end, such as 'session:*'; got "${pattern}". ` +
    `A prefix has at most ${PREFIX_LENGTH_MAX} characters, and no blanks, quotes or any of * ? [ \\`
  );
}

/** Reads a rule from its pattern and the value of its setting. */
export function readRule(pattern: string, text: string): RuleOrProblem {
  const problem = patternProblem(pattern);
  if (problem !== null) return { ok: false, problem };
  let rule: PrefixRule = {
    pattern,
    ttlMs: null,
    maxMemoryBytes: null,
    maxDiskBytes: null,
    evict: null,
    redeliver: false,
  };
  for (const word of text.split(' ')) {
    const [, name = '', value = ''] = /^(.*?)=(.*)$/.exec(word) ?? [];
    const expected = (what: string): RuleOrProblem => ({
      ok: false,
      problem: `${name}: expected ${what}; got "${value}"`,
    });
    if (name === 'ttl') {
      // A bare number may be meant as seconds; taken as milliseconds it would delete the keys.
      const ttlMs = /\d$/.test(value) ? 0 : (parseDurationMs(value) ?? 0);
      if (ttlMs < 1 || ttlMs > TTL_MS_MAX)
        return expected('a time with a unit such as 90s, 30m or 7d, at most 3650d');
      rule = { ...rule, ttlMs };
    } else if (name === 'max-memory') {
      const maxMemoryBytes = parseByteSize(value) ?? 0;
      if (maxMemoryBytes < BYTES_MIN) return expected('a size of at least 1kb such as 512mb or 2gb');
      rule = { ...rule, maxMemoryBytes };
    } else if (name === 'max-disk') {
      const maxDiskBytes = parseByteSize(value) ?? 0;
      if (maxDiskBytes < BYTES_MIN) return expected('a size of at least 1kb such as 512mb or 20gb');
      rule = { ...rule, maxDiskBytes };
    } else if (name === 'evict') {
      const evict = EVICTIONS.find((known) => known === value.toLowerCase());
      if (evict === undefined) return expected(EVICTIONS.join(', '));
      rule = { ...rule, evict };
    } else if (name === 'redeliver') {
      if (value !== 'true') return expected('true');
      rule = { ...rule, redeliver: true };
    } else {
      const got = word === '' ? '' : `; got "${word}"`;
      return {
        ok: false,
        problem: `a rule needs one or more of ttl, max-memory, max-disk, evict and redeliver${got}`,
      };
    }
  }
  return { ok: true, rule };
}

/** The value of the rule's setting. */
export function describeRule({ ttlMs, maxMemoryBytes, maxDiskBytes, evict, redeliver }: PrefixRule): string {
  return [
    ...(ttlMs === null ? [] : [`ttl=${describeDurationMs(ttlMs)}`]),
    ...(maxMemoryBytes === null ? [] : [`max-memory=${describeByteSize(maxMemoryBytes)}`]),
    ...(maxDiskBytes === null ? [] : [`max-disk=${describeByteSize(maxDiskBytes)}`]),
    ...(evict === null ? [] : [`evict=${evict}`]),
    ...(redeliver ? ['redeliver=true'] : []),
  ].join(' ');
}

/** The rules among the cluster's settings. One that this version can't read counts as not set. */
export function rulesOf(
  settings: readonly { readonly name: string; readonly value: string }[],
): PrefixRule[] {
  return settings.flatMap(({ name, value }) => {
    const read = name.startsWith(RULE_SETTING) ? readRule(name.slice(RULE_SETTING.length), value) : null;
    return read?.ok === true ? [read.rule] : [];
  });
}

/** A rule with its usage in some shards. A node's status has one for the shards that the node leads. */
export interface RuleReport extends PrefixRule {
  /** In memory. */
  readonly usedBytes: number;
  readonly diskBytes: number;
  /** The keys of both tiers, and those of them that are on disk. */
  readonly keys: number;
  readonly coldKeys: number;
  /** Shards in which the rule is in force, and has been applied to all existing keys. */
  readonly appliedShards: number;
  /** Shards that refused a write for this rule within the last minute. */
  readonly fullShards: number;
  /** The highest share of its part of the limits that one shard uses, of memory and disk together; 0 without a limit. */
  readonly fullestShardRatio: number;
}

/** Adds up the reports on a rule from different shards. */
export function sumOfReports(rule: PrefixRule, reports: readonly RuleReport[]): RuleReport {
  const sum = (of: (report: RuleReport) => number): number =>
    reports.reduce((total, report) => total + of(report), 0);
  return {
    ...rule,
    usedBytes: sum(({ usedBytes }) => usedBytes),
    diskBytes: sum(({ diskBytes }) => diskBytes),
    keys: sum(({ keys }) => keys),
    coldKeys: sum(({ coldKeys }) => coldKeys),
    appliedShards: sum(({ appliedShards }) => appliedShards),
    fullShards: sum(({ fullShards }) => fullShards),
    fullestShardRatio: Math.max(0, ...reports.map(({ fullestShardRatio }) => fullestShardRatio)),
  };
}
