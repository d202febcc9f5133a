/**
 * Parses and formats prefix rules, which set options for all keys with a given prefix. The meta group stores each rule
 * as a cluster setting:
 *
 *   rule:session:*  =  ttl=30m max-memory=1gb max-disk=20gb evict=lru redeliver=true ordered=true compress=off
 */
import {
  describeByteSize,
  describeDurationMs,
  parseByteSize,
  parseDurationMs,
} from '../../base/units/index.js';

/** A rule's setting is named with this prefix, followed by the rule's pattern. */
export const RULE_SETTING = 'rule:';
export const RULES_MAX = 128;
export const NO_DISK_FOR_RULE =
  'max-disk requires disk storage, but this node runs with --storage memory; use only max-memory';
/** The maximum length of a prefix. It follows from the meta group's limit on the length of a setting's name. */
const PREFIX_LENGTH_MAX = 58;
const TTL_MS_MAX = 3650 * 86_400_000;
const BYTES_MIN = 1024;
const EVICTIONS = ['never', 'lfu', 'lru', 'volatile-lru'] as const;
const PATTERN = /^[^*?[\\'"\s\p{C}]*\*$/u;

export interface PrefixRule {
  /** The prefix, followed by `*`. */
  readonly pattern: string;
  /** The maximum TTL. Here and below, null means that the rule doesn't set the option. */
  readonly ttlMs: number | null;
  /** The memory limit for all shards together. */
  readonly maxMemoryBytes: number | null;
  /** The disk space limit for all shards together. It applies to keys that move to disk when memory is full. */
  readonly maxDiskBytes: number | null;
  readonly evict: (typeof EVICTIONS)[number] | null;
  /** Whether a popped element is requeued if the node that popped it crashes before replying. */
  readonly redeliver: boolean;
  /** Whether the keys are indexed for range scans. */
  readonly ordered: boolean;
  /** With `off`, new values are stored plain. A rule for a longer prefix can't turn compression on again. */
  readonly compress: 'off' | null;
}

export type RuleOrProblem =
  | { readonly ok: true; readonly rule: PrefixRule }
  | { readonly ok: false; readonly problem: string };

/** Describes what is wrong with a rule's pattern, or returns null if it is valid. */
export function patternProblem(pattern: string): string | null {
  const { length } = pattern.replace(/\*$/, '');
  if (length > PREFIX_LENGTH_MAX)
    return `a prefix can have at most ${PREFIX_LENGTH_MAX} characters, but "${pattern.slice(0, 20)}..." has ${length}`;
  if (PATTERN.test(pattern)) return null;
  return (
    `expected a prefix followed by a single *, such as 'session:*'; got "${pattern}". ` +
    "A prefix can't contain spaces, quotes or any of * ? [ \\"
  );
}

/** A rule that sets no option. */
export function emptyRule(pattern: string): PrefixRule {
  return {
    pattern,
    ttlMs: null,
    maxMemoryBytes: null,
    maxDiskBytes: null,
    evict: null,
    redeliver: false,
    ordered: false,
    compress: null,
  };
}

/**
 * Whether the shards need the rule. `compress` concerns only the node that receives a write, so the shards neither get
 * a rule with no other option, nor count its keys.
 */
export function concernsShards(rule: PrefixRule): boolean {
  return describeRule({ ...rule, compress: null }) !== '';
}

/** White space separates a rule's options, except next to a number within a value, as in `ttl=2 h 5 min`. */
const BETWEEN_OPTIONS = /(?<!\s)\s+(?=[\w-]+=)|(?<![\d\s])\s+(?![\d\s])/;

/** Reads a rule from its pattern and the value of its setting. */
export function readRule(pattern: string, text: string): RuleOrProblem {
  const problem = patternProblem(pattern);
  if (problem !== null) return { ok: false, problem };
  let rule = emptyRule(pattern);
  for (const word of text.trim().split(BETWEEN_OPTIONS)) {
    const [, name = '', value = ''] = /^(.*?)=(.*)$/.exec(word) ?? [];
    const expected = (what: string): RuleOrProblem => ({
      ok: false,
      problem: `${name}: expected ${what}; got "${value}"`,
    });
    if (name === 'ttl') {
      // Reject a bare number. It may be meant as seconds, and treating it as milliseconds would delete the keys.
      const ttlMs = /\d$/.test(value) ? 0 : (parseDurationMs(value) ?? 0);
      if (ttlMs < 1 || ttlMs > TTL_MS_MAX)
        return expected('a duration with a unit such as 90s, 30m or 7d, up to 3650d');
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
    } else if (name === 'redeliver' || name === 'ordered') {
      if (value !== 'true') return expected('true');
      rule = { ...rule, [name]: true };
    } else if (name === 'compress') {
      if (value.toLowerCase() !== 'off')
        return expected('off (compression is on unless a rule turns it off)');
      rule = { ...rule, compress: 'off' };
    } else {
      const got = word === '' ? '' : `; got "${word}"`;
      return {
        ok: false,
        problem: `a rule needs one or more of ttl, max-memory, max-disk, evict, redeliver, ordered and compress${got}`,
      };
    }
  }
  return { ok: true, rule };
}

/**
 * Splits a text into declared rules, such as `a:*,ttl=1h b:*,evict=lfu`. A space within a pattern or after a comma
 * doesn't end a rule, and a blank text counts as one rule, so that each mistake is reported as it was written.
 */
export function splitDeclaredRules(text: string): string[] {
  return text.trim().split(/\s*\n\s*|(?<=\*(?:\S*[^\s,])?)\s+/);
}

/** The value of the rule's setting. */
export function describeRule({
  ttlMs,
  maxMemoryBytes,
  maxDiskBytes,
  evict,
  redeliver,
  ordered,
  compress,
}: PrefixRule): string {
  return [
    ...(ttlMs === null ? [] : [`ttl=${describeDurationMs(ttlMs)}`]),
    ...(maxMemoryBytes === null ? [] : [`max-memory=${describeByteSize(maxMemoryBytes)}`]),
    ...(maxDiskBytes === null ? [] : [`max-disk=${describeByteSize(maxDiskBytes)}`]),
    ...(evict === null ? [] : [`evict=${evict}`]),
    ...(redeliver ? ['redeliver=true'] : []),
    ...(ordered ? ['ordered=true'] : []),
    ...(compress === 'off' ? ['compress=off'] : []),
  ].join(' ');
}

/** Extracts the rules from the cluster's settings. A rule that this version can't parse is treated as unset. */
export function rulesOf(
  settings: readonly { readonly name: string; readonly value: string }[],
): PrefixRule[] {
  return settings.flatMap(({ name, value }) => {
    const read = name.startsWith(RULE_SETTING) ? readRule(name.slice(RULE_SETTING.length), value) : null;
    return read?.ok === true ? [read.rule] : [];
  });
}

/**
 * A rule, and how much space its keys use in a set of shards. In a node's status, those are the shards that the node
 * leads. All figures are 0 unless the rule `concernsShards`.
 */
export interface RuleReport extends PrefixRule {
  /** The bytes in memory. */
  readonly usedBytes: number;
  readonly diskBytes: number;
  /** The size of an `ordered` rule's index, and the number of shards in which the index is incomplete. */
  readonly indexBytes: number;
  readonly indexingShards: number;
  /** The total number of keys, and how many of them are on disk. */
  readonly keys: number;
  readonly coldKeys: number;
  /** The number of shards in which the rule is active and has been applied to all existing keys. */
  readonly appliedShards: number;
  /** The number of shards that rejected a write because of this rule within the last minute. */
  readonly fullShards: number;
  /**
   * How full the fullest shard is, as a fraction of that shard's share of the limits (memory plus disk). 0 if there is
   * no limit.
   */
  readonly fullestShardRatio: number;
}

/** Adds up a rule's reports from different shards. */
export function sumOfReports(rule: PrefixRule, reports: readonly RuleReport[]): RuleReport {
  const sum = (of: (report: RuleReport) => number): number =>
    reports.reduce((total, report) => total + of(report), 0);
  return {
    ...rule,
    usedBytes: sum(({ usedBytes }) => usedBytes),
    diskBytes: sum(({ diskBytes }) => diskBytes),
    indexBytes: sum(({ indexBytes }) => indexBytes),
    indexingShards: sum(({ indexingShards }) => indexingShards),
    keys: sum(({ keys }) => keys),
    coldKeys: sum(({ coldKeys }) => coldKeys),
    appliedShards: sum(({ appliedShards }) => appliedShards),
    fullShards: sum(({ fullShards }) => fullShards),
    fullestShardRatio: Math.max(0, ...reports.map(({ fullestShardRatio }) => fullestShardRatio)),
  };
}
